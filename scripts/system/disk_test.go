//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// TestFullDiskLosesNothing fills the disk of a lone master, of a follower, of the leader of three, and of a starting master that
// the others' writes would crash. Nothing is lost, reads keep working, and the masters recover by themselves once
// there is space.
func TestFullDiskLosesNothing(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 1)
	first, second, third := c.Board(1), c.Board(2), c.Board(3)
	c.write(first, first, "kept")
	isFull := string(topology.StatusNotReady) + ": " + string(topology.ReasonDiskPressure)

	first.FillDisk()
	c.piccolo(first, fails(5, "disk is full", "free up space"), "node label board1 note=refused")
	c.labelled(first, first, "kept")
	first.Kill(lab.Piccolo)
	c.gone(first)
	run(first)
	c.labelled(first, first, "kept")
	c.seen(first, first, isFull)
	c.piccolo(first, fails(5, "disk is full"), "node label board1 note=refused")
	first.FreeDisk()
	c.seen(first, first, isReady)
	c.write(first, first, "again")

	c.joinMasters(second, third)
	c.fullWhileItRuns(third, second, first)
	c.fullWhileItRuns(first, third, second) // which leads
	third.FillDisk()
	third.Kill(lab.Piccolo)
	c.gone(third)
	run(third)
	c.Eventually(ready, "the full one lives without its store", func() error {
		st, err := c.api(third).Status(t.Context())
		if err == nil && (st.Value.Self.Store == nil || st.Value.Self.Store.State != api.StoreAway) {
			err = fmt.Errorf("store %+v", st.Value.Self.Store)
		}
		return err
	})
	if n, err := c.api(third).Node(t.Context(), first.Name); err != nil || n.AsOf == nil {
		t.Errorf("a master without its store did not mark a node as cached: as of %v, error %v", n.AsOf, err)
	}
	if top, err := c.api(third).Topology(t.Context()); err != nil || top.AsOf == nil {
		t.Errorf("a master without its store did not mark the topology as cached: as of %v, error %v", top.AsOf, err)
	}
	c.seen(first, third, isFull)
	c.write(second, first, "without-the-third")
	third.FreeDisk()
	c.seen(third, third, isReady)
	c.labelled(third, first, "without-the-third")
	c.write(third, first, "by-the-third")
}

// fullWhileItRuns checks that every master knows of the full disk, that writes through the others succeed, and that
// the full master's agent stays where it is.
func (c *cluster) fullWhileItRuns(full *lab.Board, others ...*lab.Board) {
	c.t.Helper()
	isFull := string(topology.StatusNotReady) + ": " + string(topology.ReasonDiskPressure)
	mark, note := len(full.Console()), "while-full-"+full.Name
	full.FillDisk()
	for _, b := range append(others, full) {
		c.seen(b, full, isFull)
	}
	c.piccolo(full, fails(5, "disk is full"), "node label board2 note=refused")
	for _, b := range others {
		c.write(b, others[0], note+b.Name)
		c.labelled(full, others[0], note+b.Name)
	}
	if said := full.Console()[mark:]; strings.Contains(said, "Offline") {
		c.t.Errorf("the agent of %s was offline:\n%s", full.Name, tail(said, 15))
	}
	full.FreeDisk()
	c.seen(others[0], full, isReady)
	c.write(full, others[0], note)
}
