//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// field is an app of two sites: what the farm needs is there.
const field = `
name: field
services:
  web:
    image: localhost/web:1
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
    x-piccolo: {site: farm}
  client:
    image: localhost/web:1
    command: [ask, -every, 50ms, "http://web:8080/"]
    healthcheck: {disable: true}
    x-piccolo: {pin: board2}
  report:
    image: localhost/web:1
    x-piccolo: {site: cloud}
`

// TestCutOffSiteKeepsWorking: a site that is cut off goes on alone and comes back in order, while machines in the cloud come and go.
func TestCutOffSiteKeepsWorking(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 4, lab.Options{}), 1)
	cloud, farm, late := c.Board(1), c.Boards()[1:3], c.Board(4)
	c.piccolo(cloud, ok("is at site cloud"), "node set board1 --site cloud")
	for _, b := range farm {
		c.join(b, "--site", "farm")
	}
	c.states(ready, isReady, farm...)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	c.deploy(strings.Replace(field, "site: cloud", "site: moon", 1), fails(2, "moon", "site"))
	c.deploy(field, ok("4 of 4 instances are ready"))
	c.farmAnswers(farm[0])
	before := c.running(farm...)

	for _, b := range farm {
		c.Cut(cloud, b)
		c.Cut(late, b)
	}
	c.states(ready, isUnreachable, farm...)
	c.farmAnswers(farm[0])
	c.join(late, "--site", "cloud")
	c.states(ready, isReady, late)
	c.piccolo(cloud, ok(), "app scale field report=2 --detach")
	c.runs(late, 1)
	c.same(before, c.running(farm...))

	c.Heal()
	c.states(ready, isReady, c.Boards()...)
	c.shows(cloud, "app ls", "field +[0-9]+ +Running +client 1/1, report 2/2, web 2/2")
	c.piccolo(late, ok(), "leave --yes")
	c.runs(late, 0)
	c.shows(cloud, "app ls", "field +[0-9]+ +Running +client 1/1, report 2/2, web 2/2")
	c.farmAnswers(farm[0])
	c.same(before, c.running(farm...))
}

// farmAnswers waits until the client on a board has a second without a failed request.
func (c *cluster) farmAnswers(b *lab.Board) {
	c.t.Helper()
	c.Eventually(ready, "the farm's client is answered", func() error {
		got := b.Do("sh", "-c", "podman logs --tail 1 $(podman ps -q --filter label=io.piccolo.service=client) 2>&1")
		if !strings.Contains(got.Out, "bad=0 ") {
			return fmt.Errorf("exit code %d: %s", got.Code, got.Out)
		}
		return nil
	})
}
