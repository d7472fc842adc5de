//go:build lab && long

package system

import (
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestMobileSite: two boards behind a router on a mobile link (150 ms each way, 10 % loss, ports that change) become
// members with nothing but a join, go on while the link is cut, and return at another address.
func TestMobileSite(t *testing.T) {
	c := start(t, lab.Up(t, 3, lab.Options{Switch: "tap"}), 1)
	cloud, farm := c.Board(1), c.Boards()[1:]
	c.BehindMobile(farm...)
	c.piccolo(cloud, ok(), "node set board1 --site cloud")
	cloud.Containers(0)
	for _, b := range farm {
		c.join(b, "--site", "farm")
		c.joined(b)
		b.Containers(0)
	}
	reached := func() {
		t.Helper()
		c.states(ready, isReady, farm...)
		c.shows(cloud, "topology show", `board2 +sub +Ready +3\d\d\.\d ms`, `board3 +sub +Ready +3\d\d\.\d ms`)
	}
	for _, b := range farm {
		c.shows(cloud, "node show "+b.Name, "through its tunnel", "Link +wan")
	}
	reached()
	c.deploy(field, ok("4 of 4 instances are ready"))
	c.farmAnswers(farm[0])
	before := c.running(farm...)

	c.Cut(cloud, farm[0])
	c.states(ready, isUnreachable, farm...)
	c.shows(farm[0], "network ls --links", "board3 .* 0 %")
	c.farmAnswers(farm[0])
	farm[0].SetAddress("10.77.0.99")
	c.Heal()
	reached()
	c.shows(cloud, "app ls", "client 1/1, report 1/1, web 2/2")
	c.same(before, c.running(farm...))
}
