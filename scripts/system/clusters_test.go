//go:build lab && long

package system

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// stall is an app that a parent gives to its children.
const stall = `
name: stall
services:
  web:
    image: localhost/web:1
    ports: ["8000:8080"]
    configs: [greeting]
    deploy: {replicas: 2}
configs:
  greeting: {content: REVISION}
`

// A cluster on a mobile link joins a parent, which lists it, queries it and deploys an app to it. Both keep working
// while the link is down.
func TestChildJoinsParent(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 1)
	hq, barn, shed := c.Board(1), c.Board(2), c.Board(3)
	c.BehindMobile(barn, shed)
	barn.Spawn("piccolo", "init", "--name", barn.Name, "--cluster", "farm", "--advertise", barn.Address(), "--foreground")
	var line []string
	c.Eventually(ready, "the farm's init prints the line to join with", func() (err error) {
		line, err = joinLineOf(barn)
		return err
	})
	shed.Spawn(append(line, "--name", shed.Name, "--foreground")...)
	c.joined(shed)
	for _, b := range []*lab.Board{barn, shed} {
		b.Containers(0)
	}

	join := strings.Fields(c.piccolo(hq, ok("piccolo cluster join 10.77.0.11:7443 --token"), "cluster token").Out)
	c.expect(barn, ok("Joined parent cluster .* as farm"), append(join, "--label", "site=farm")...)
	c.expect(barn, fails(4, "is already a child of", "piccolo cluster detach"), join...)
	c.shows(hq, "cluster ls", "farm +connected +2 of 2 ready .*site=farm")
	c.shows(hq, "topology show", "Child clusters", "farm +connected")
	c.piccolo(hq, ok(`"board1" -- "cluster farm"`), "topology show -o dot")
	c.piccolo(hq, ok("(?m)^board2 +master", "(?m)^board3 +sub"), "--cluster farm node ls")
	c.piccolo(hq, fails(6, "only the cluster's own administrators may create or revoke tokens"), "--cluster farm token create")
	c.piccolo(hq, fails(2, "acts on this machine"), "--cluster farm leave --yes")

	deploy := func(revision string) {
		t.Helper()
		c.expectWith(hq, strings.Replace(stall, "REVISION", revision, 1), ok("stall +site=farm +farm"), "piccolo", "deploy", "--clusters", "site=farm", "-f", "-")
	}
	deploy("one")
	c.shows(hq, "cluster app ls", "farm +newest +Running")
	c.reaches([]*lab.Board{barn, shed}, "http://localhost:8000/")

	hq.Unplug()
	c.piccolo(barn, ok("1 of 1 instances are ready"), "app scale stall web=1")
	c.shows(hq, "cluster ls", "farm +disconnected for .* +2 of 2 ready")
	c.piccolo(hq, fails(5, "not connected: last seen at"), "--cluster farm status")
	deploy("two")
	c.piccolo(hq, ok("farm +older +Running +the cluster is not connected"), "cluster app ls")
	c.piccolo(barn, ok("web 1/1"), "app ls")
	hq.Plug()
	barn.SetAddress("10.77.0.99") // the link has another address when it is back
	c.shows(hq, "cluster app ls", "farm +newest +Running")
	c.shows(barn, "app ls", "web 2/2")

	c.piccolo(hq, ok("It keeps running independently"), "cluster rm farm")
	c.piccolo(barn, ok(), "cluster detach")
	c.piccolo(barn, ok("web 2/2"), "app ls")
}
