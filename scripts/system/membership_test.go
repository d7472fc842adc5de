//go:build lab && long

package system

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// TestMembership lets boards in and puts them out.
func TestMembership(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 4, lab.Options{})
	c := start(t, l, 2)
	shortLived := strings.Fields(c.piccolo(c.Board(1), ok(), "token create --ttl 1m").Out)
	expires := time.Now().Add(time.Minute)
	c.chapter("approval", approval)
	c.chapter("refused removals", refusedRemovals)
	c.chapter("removal of a board that is away", removedAway)
	c.chapter("a stolen identity", stolen)
	c.chapter("a token that has expired", func(c *cluster) {
		c.Eventually(time.Until(expires)+ready, "the token has expired", func() error {
			if list := c.piccolo(c.Board(1), ok(), "token ls").Out; !strings.Contains(list, "expired") {
				return fmt.Errorf("the tokens: %s", list)
			}
			return nil
		})
		c.expect(c.Board(4), fails(6, "expired", "piccolo token create"), append(shortLived, "--foreground")...)
	})
}

// pending waits until the master asks its administrator about a board.
func (c *cluster) pending(b *lab.Board) {
	c.t.Helper()
	c.states(ready, string(topology.StatusPending), b)
}

func (c *cluster) forgotten(b *lab.Board) error {
	if n, err := c.find(b); err == nil {
		return fmt.Errorf("it is %s", state(n))
	}
	return nil
}

func approval(c *cluster) {
	master, b := c.Board(1), c.Board(3)
	c.apply(ok(`revision \d+`), set("approval", "manual"))
	mark := len(b.Console())
	c.join(b)
	c.pending(b)
	c.says(b, mark, "piccolo node approve board3")
	c.piccolo(master, ok("1 Pending", "piccolo node approve"), "status")
	c.piccolo(master, ok("being removed|rejected"), "node rm board3 --yes")
	c.says(b, mark, "rejected by")
	c.gone(b)
	c.Eventually(soon, "board3 is forgotten", func() error { return c.forgotten(b) })
	c.piccolo(b, fails(3, "belongs to no cluster"), "run")

	c.join(b)
	c.pending(b)
	c.piccolo(master, fails(4), "node maintenance board3")
	// The power goes while it waits. It goes on with the same key.
	asked := c.node(b).ID
	b.Kill(lab.Piccolo)
	c.gone(b)
	mark = len(b.Console())
	c.join(b)
	c.says(b, mark, "piccolo node approve board3")
	if now := c.node(b).ID; now != asked {
		c.t.Errorf("board3 asked as %s and, after an interruption, as %s", asked, now)
	}
	c.piccolo(master, ok("approved"), "node approve board3")
	c.states(ready, isReady, b)
	c.piccolo(master, fails(4), "node approve board3")
	c.apply(ok(), set("approval", "token"))
}

func refusedRemovals(c *cluster) {
	master := c.Board(1)
	c.piccolo(master, fails(2, "--yes"), "node rm board3")
	c.piccolo(master, fails(4, "has the only copy of the cluster's data"), "node rm board1 --yes")
	c.piccolo(c.Board(3), fails(2, "--yes"), "leave")
	c.piccolo(master, fails(4, "master"), "leave --yes")
}

// barn is an app with something to lose on a board, of which a part must not go on for
// long without a master.
const barn = `
name: barn
services:
  diary:
    image: localhost/worker:1
    volumes: ["pages:/data"]
    deploy: &here {placement: {constraints: [node.hostname==board3]}, update_config: {monitor: 500ms}}
  fan:
    image: localhost/worker:1
    x-piccolo: {offline: {stop_after: 15s}}
    deploy: *here
volumes: {pages: {}}
`

// removedAway checks that a board learns of its removal when it returns. Its containers follow the rule for running
// without masters, its data stays, and it shows how to join again.
func removedAway(c *cluster) {
	master, b := c.Board(1), c.Board(3)
	b.Containers(0)
	c.deploy(barn, ok("2 of 2 instances are ready"))
	before := c.running(b)
	volumes := b.Exec("podman", "volume", "ls", "--quiet")
	b.Unplug()
	c.piccolo(master, ok("being removed", "barn/pages"), "node rm board3 --yes")
	c.shows(master, "app show barn", "its volume barn/pages was on removed node board3")
	mark := len(b.Console())
	b.Plug()
	c.says(b, mark, "was removed by")
	c.shows(b, "status", "Removed", "was removed by", "`piccolo leave` here, then `piccolo join`")
	c.runs(b, 1)
	maps.DeleteFunc(before, func(name, _ string) bool { return strings.Contains(name, "fan") })
	c.same(before, c.running(b))

	c.piccolo(master, ok(), "app rm barn")
	c.Eventually(soon, "board3 is forgotten", func() error { return c.forgotten(b) })
	c.piccolo(b, ok("was already removed", "piccolo join"), "leave --yes")
	c.join(b)
	c.states(ready, isReady, b)
	c.runs(b, 0) // its first plan has nothing of it
	if left := b.Exec("podman", "volume", "ls", "--quiet"); volumes == "" || left != volumes {
		c.t.Errorf("its volumes were %q and are %q", volumes, left)
	}
}

// stolen runs a copy of board2's data directory on board4.
func stolen(c *cluster) {
	master, original, thief := c.Board(1), c.Board(2), c.Board(4)
	w := c.watch("node")
	archive := original.Exec("sh", "-c", "tar -C "+dataDir+" -cf - . | base64")
	c.expectWith(thief, archive, ok(), "sh", "-c", "base64 -d | tar -C "+dataDir+" -xf -")
	run(thief)
	c.shows(thief, "status", "in use by another machine")
	c.shows(master, "status", `error board2: a second machine at 10.77.0.14`)
	c.online(original)
	if states := w.changesOf(original, 4*time.Second); strings.Contains(fmt.Sprint(states), "NotReady") {
		c.t.Errorf("the original was %v while its identity was used elsewhere", states)
	}
	thief.Kill(lab.Piccolo)
	c.gone(thief)
	c.piccolo(thief, ok(), "reset --yes")
}
