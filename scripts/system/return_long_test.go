//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestSlowBootKeepsTheReplacement returns a board whose Podman does not respond yet, which delays its first report. Its
// report from before the power cut says that its copy of the service is healthy, and must not stop the replacement.
func TestSlowBootKeepsTheReplacement(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 3)
	master, slow, other := c.Board(1), c.Board(2), c.Board(3)
	slow.Containers(0)
	other.Containers(0)
	c.deploy(`
name: shop
services:
  web:
    image: localhost/web:1
    deploy: {placement: {constraints: [node.hostname != board1]}}
`, ok())
	if slices.Contains(c.where("shop", "web"), other.Name) {
		slow, other = other, slow
	}

	slow.Sync()
	slow.PowerCut()
	c.Eventually(ready, "the service runs on the other board", func() error {
		if at := c.where("shop", "web"); !slices.Equal(at, []string{other.Name}) {
			return fmt.Errorf("it is on %v", at)
		}
		return nil
	})
	replacement := c.running(other)

	slow.Start()
	slow.Exec("podman", "--remote", "version") // starts the service
	slow.Freeze("podman")
	run(slow)
	c.Eventually(ready, "the leader removes one of the two copies", func() error {
		if !strings.Contains(master.Console(), "already running on") {
			return errors.New("it has logged no decision")
		}
		return nil
	})
	slow.Thaw("podman")
	c.same(replacement, c.settled(1))
}
