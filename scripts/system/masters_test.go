//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// catchesUp shows that a master which was cut off for a while, without losing its
// link, has the others' news soon. TCP by itself would try its connections again
// 25 s after the cut (RFC 6298: each pause is twice as long as the one before).
func (c *cluster) catchesUp(cutOff, changed *lab.Board) {
	c.t.Helper()
	const away, soonAfter = 14 * time.Second, 5 * time.Second
	for _, b := range c.Boards() {
		if b != cutOff {
			c.Cut(cutOff, b)
		}
	}
	<-time.After(away)
	c.Heal()
	news := "news"
	_, err := c.api(c.Board(1)).PatchNode(c.t.Context(), changed.Name, api.NodePatch{Labels: map[string]*string{"turn": &news}})
	if err != nil {
		c.t.Fatal(err)
	}
	c.Eventually(soonAfter, cutOff.Name+" has the news", func() error {
		n, err := c.api(cutOff).Node(c.t.Context(), changed.Name)
		if err == nil && n.Value.Labels["turn"] != news {
			err = fmt.Errorf("labels %v", n.Value.Labels)
		}
		return err
	})
}

// TestSubSurvivesLostMasters loses each of three masters in a different way. A sub switches between them and stays Ready.
func TestSubSurvivesLostMasters(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 4, lab.Options{}), 1)
	first, second, third, sub := c.Board(1), c.Board(2), c.Board(3), c.Board(4)
	c.joinMasters(second)
	c.shows(first, "status", "can tolerate the loss of its standby")

	c.piccolo(second, ok("has left its cluster"), "leave --yes")
	c.gone(second)
	if left := second.Do("sh", "-c", "ls "+dataDir+" | grep -v -e lock -e lost+found").Out; left != "" {
		t.Errorf("a standby that left keeps %s", left)
	}
	c.Eventually(soon, "board2 is forgotten", func() error { return c.forgotten(second) })
	c.joinMasters(second, third)
	c.join(sub)
	c.states(ready, isReady, sub)
	c.shows(third, "status", "can tolerate the loss of one more master")

	for i, loss := range []struct {
		lose, back func(*lab.Board)
		lost, asks *lab.Board
	}{
		{func(b *lab.Board) { b.Kill(lab.Piccolo) }, func(b *lab.Board) { run(b) }, first, second},
		{func(b *lab.Board) { b.Freeze(lab.Piccolo) }, func(b *lab.Board) { b.Thaw(lab.Piccolo) }, second, third},
		{func(b *lab.Board) { b.Unplug() }, func(b *lab.Board) { b.Plug() }, third, first},
	} {
		w := c.watchOn(loss.asks, "node")
		loss.lose(loss.lost)
		value := fmt.Sprint("v", i)
		c.Eventually(ready, "a write without "+loss.lost.Name, func() error {
			_, err := c.api(loss.asks).PatchNode(t.Context(), sub.Name, api.NodePatch{Labels: map[string]*string{"turn": &value}})
			return err
		})
		c.seen(loss.asks, loss.lost, isUnreachable)
		c.seen(loss.asks, sub, isReady)
		c.online(sub)
		loss.back(loss.lost)
		for _, b := range []*lab.Board{first, second, third} {
			c.seen(loss.asks, b, isReady)
		}
		c.Eventually(ready, loss.lost.Name+" has what was written without it", func() error {
			n, err := c.api(loss.lost).Node(t.Context(), sub.Name)
			if err == nil && n.Value.Labels["turn"] != value {
				err = fmt.Errorf("labels %v", n.Value.Labels)
			}
			return err
		})
		c.nobodyLost(w, time.Second, loss.lost)
	}
	c.catchesUp(third, sub)
	c.replaced(third, sub)
	c.piccolo(second, ok("is restarting as a sub"), "node demote board4")
	c.Eventually(time.Minute, "board4 is a sub", func() error {
		n, err := c.api(first).Node(t.Context(), sub.Name)
		if err == nil && (n.Value.Role != topology.RoleSub || n.Value.Status != topology.StatusReady || n.Value.APIPort != 0) {
			err = fmt.Errorf("it is a %s, %s", n.Value.Role, state(n.Value))
		}
		return err
	})
	if left := sub.Do("sh", "-c", "ls "+dataDir).Out; strings.Contains(left, "ca.key") || strings.Contains(left, "etcd") {
		t.Errorf("a sub keeps what only masters hold: %s", left)
	}
}

// replaced puts a sub in the place of a master that is lost for good, as
// docs/recovery.md says.
func (c *cluster) replaced(lost, heir *lab.Board) {
	c.t.Helper()
	first := c.Board(1)
	lost.PowerCut()
	c.seen(first, lost, isUnreachable)
	c.piccolo(first, ok(), "node rm --yes "+lost.Name)
	c.piccolo(first, ok(), "node promote "+heir.Name)
	c.Eventually(time.Minute, heir.Name+" votes", func() error {
		n, err := c.api(first).Node(c.t.Context(), heir.Name)
		// The store may give it a vote before its agent has reattached and reported its port.
		if err == nil && (n.Value.Seat != topology.SeatVoter || n.Value.Status != topology.StatusReady || n.Value.APIPort == 0) {
			err = fmt.Errorf("its membership is %q, its port %d, it is %s", n.Value.Seat, n.Value.APIPort, state(n.Value))
		}
		return err
	})
	c.shows(first, "status", "can tolerate the loss of one more master")
}
