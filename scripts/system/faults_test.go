//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// lossTime is for the loss of a board that says no goodbye; the promise, a
// second, is measured by `make bench`.
const lossTime = 15 * time.Second

// TestFaults checks what nodes report during and after a power cut, a freeze and a network failure.
func TestFaults(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 3)
	c.Board(2).Containers(2)
	c.chapter("the master loses power", masterAway)
	c.chapter("a sub reboots without the master", rebootAlone)
	c.chapter("a whole board is frozen", func(c *cluster) {
		w, b := c.watch("node"), c.Board(2)
		b.Freeze(lab.WholeBoard)
		w.state(lossTime, b, isUnreachable)
		b.Thaw(lab.WholeBoard)
		w.state(ready, b, isReady)
	})
	c.chapter("a cable is pulled", unplugged)
	c.chapter("the way to the master is cut", oneWay)
}

func unplugged(c *cluster) {
	w, b := c.watch("node"), c.Board(3)
	b.Unplug()
	w.state(lossTime, b, isUnreachable)
	// The board reports it to its local user, with the time.
	c.Eventually(ready, "board3 knows that it is alone", func() error {
		got := b.Do("piccolo", "status")
		if got.Code != 0 || !strings.Contains(got.Out, "Offline for") || !strings.Contains(got.Err, "as of 2") {
			return fmt.Errorf("it says: %s%s", got.Out, got.Err)
		}
		return nil
	})
	c.piccolo(b, ok("board1", "board2", "as of"), "node ls")
	b.Plug()
	w.state(ready, b, isReady)
}

// oneWay cuts what board3 sends to the master. The other sub reaches both, so
// board3 is not lost: it is degraded.
func oneWay(c *cluster) {
	w, b := c.watch("node"), c.Board(3)
	c.CutOneWay(b, c.Board(1))
	c.degraded(b, topology.Link{From: c.Board(1).Name, To: b.Name}, true)
	c.nobodyLost(w, 5*time.Second)
	c.Heal()
	c.degraded(b, topology.Link{From: c.Board(1).Name, To: b.Name}, false)
	w.state(ready, b, isReady)
}

// masterAway cuts the only master's power and restores it. The subs continue on their own meanwhile.
func masterAway(c *cluster) {
	master, sub := c.Board(1), c.Board(2)
	c.shows(master, "ps board2", `(?s)running.*running`)
	master.PowerCut()
	c.offline(sub)
	c.piccolo(sub, ok(`as of 2`, `Nodes +3`, `Containers +2, 2 running`), "status")
	c.piccolo(sub, ok(`as of 2`, `board1 +master`, `board3 +sub`), "node ls")
	c.piccolo(sub, ok(`web .*running`), "ps")
	if got := sub.Exec("podman", "ps", "--format", "{{.Names}}"); strings.Count(got, "\n") != 2 {
		c.t.Errorf("board2 has lost containers: %s", got)
	}
	master.Start()
	run(master)
	c.reattached()
}

// rebootAlone starts a sub whose master is away: it works from its cache.
func rebootAlone(c *cluster) {
	master, sub := c.Board(1), c.Board(3)
	c.changePlan(sub, "node log-level board3 debug")
	c.Eventually(soon, "board3 has confirmed its plan", func() error { return c.confirmed(sub) })
	master.PowerCut()
	sub.Reboot()
	run(sub)
	c.Eventually(soon, "board3 answers its own user", func() error {
		_, err := sub.TryExec(c.t.Context(), "piccolo", "status")
		return err
	})
	c.piccolo(sub, ok(`Cluster +piccolo`, `This node +board3 \(sub`, `Offline`), "status")
	c.piccolo(sub, ok(`board1 +master`, `board2 +sub`), "node ls")
	c.piccolo(sub, ok(`as of 2`), "node ls")
	// The plan came from the disk: with it the level of the log.
	c.says(sub, strings.LastIndex(sub.Console(), "gossip started"), "level=DEBUG")
	master.Start()
	run(master)
	c.reattached()
}

// reattached waits until every board is back with a master that has just
// started, and checks that none of them was lost to it meanwhile.
func (c *cluster) reattached() {
	c.t.Helper()
	for _, b := range c.Boards() {
		c.online(b)
	}
	c.states(ready, isReady, c.Boards()...)
	if events := c.piccolo(c.Board(1), ok(), "events").Out; strings.Contains(events, "NotReady") {
		c.t.Errorf("a node was lost while the master returned:\n%s", events)
	}
}
