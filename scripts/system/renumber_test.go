//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// renumber gives every board its new address, even if another board still has it.
func renumber(boards []*lab.Board, ips ...string) {
	for i, b := range boards {
		b.SetAddress(fmt.Sprintf("10.77.0.%d", 201+i))
	}
	for i, b := range boards {
		b.SetAddress(ips[i])
	}
}

// blackout takes the power from all boards and gives it back when they are in
// another network.
func (c *cluster) blackout(boards []*lab.Board, ips ...string) {
	for _, b := range boards {
		b.PowerCut()
	}
	renumber(boards, ips...)
	for _, b := range boards {
		b.Start()
		run(b)
	}
}

// written waits until a master accepts a write.
func (c *cluster) written(b *lab.Board, mark string) {
	c.t.Helper()
	c.Eventually(ready, "a write on "+b.Name, func() error {
		if out := b.Do("piccolo", "node", "label", b.Name, "mark="+mark); out.Code != 0 {
			return errors.New(out.Err)
		}
		return nil
	})
}

// whole waits until every board, of which the last is a sub, is Ready where it is
// now, as every other one knows it, and each master accepts a write; what took how
// long is logged.
func (c *cluster) whole(mark string, boards ...*lab.Board) {
	c.t.Helper()
	began := time.Now()
	for _, b := range boards[:len(boards)-1] {
		c.written(b, mark)
		c.t.Logf("%s: a write on %s after %v", mark, b.Name, time.Since(began).Round(100*time.Millisecond))
	}
	for _, b := range boards {
		c.at(b, boards...)
		c.attached(b)
	}
	c.t.Logf("%s: every board Ready, as every other one knows it, after %v", mark, time.Since(began).Round(100*time.Millisecond))
}

// All addresses change, as with a new router. The nodes find each other without the user's help.
func TestRenumberedNodesReconnect(t *testing.T) {
	t.Parallel()
	c := startAnywhere(t, lab.Up(t, 4, lab.Options{}))
	all := c.Boards()
	masters := all[:3]
	c.promoted(masters...)

	c.chapter("one of three masters while it runs", func(c *cluster) {
		all[0].SetAddress("10.77.0.21")
		c.at(all[0], masters...)
		c.attached(all[3])
		c.Eventually(ready, "the store has the new address", func() error {
			var events string
			for _, b := range masters { // the leader has recorded it
				events += b.Do("piccolo", "events").Out
			}
			if !strings.Contains(events, "address changed to 10.77.0.21:7443") {
				return errors.New(events)
			}
			return nil
		})
	})
	c.chapter("two of three masters while they run", func(c *cluster) {
		renumber(masters[:2], "10.77.0.31", "10.77.0.32")
		c.whole("two", all...)
	})
	c.chapter("all masters and the sub while they run", func(c *cluster) {
		renumber(all, "10.77.0.41", "10.77.0.42", "10.77.0.43", "10.77.0.44")
		c.whole("running", all...)
	})
	c.chapter("all masters and the sub after a power cut", func(c *cluster) {
		c.blackout(all, "10.77.0.51", "10.77.0.52", "10.77.0.53", "10.77.0.54")
		c.whole("blackout", all...)
	})
	c.chapter("the boards have each other's addresses after a power cut", func(c *cluster) {
		c.blackout(all, "10.77.0.52", "10.77.0.53", "10.77.0.54", "10.77.0.51")
		c.whole("exchanged", all...)
	})
	c.chapter("a master comes back later than the others, which have its address", func(c *cluster) {
		late, rest := masters[2], []*lab.Board{all[0], all[1], all[3]}
		late.PowerCut()
		late.SetAddress("10.77.0.63")
		c.blackout(rest, "10.77.0.61", "10.77.0.54", "10.77.0.64")
		c.written(all[0], "late")
		late.Start()
		run(late)
		c.whole("late", all...)
	})
	c.chapter("the store knows them all", func(c *cluster) {
		for _, b := range all {
			b.PowerCut()
		}
		for _, b := range all {
			b.Start()
			run(b)
		}
		c.whole("again", all...)
	})
}
