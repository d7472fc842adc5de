//go:build lab && long

package system

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// TestDetection shows what is no loss: a leader that was stopped, a link that is
// cut while others reach the node, lost packets; and that a real one is seen
// beside them.
func TestDetection(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 2)
	c.join(c.Board(3), "--link", "wifi")
	c.states(ready, isReady, c.Board(3))
	c.piccolo(c.Board(1), ok("Link         wifi"), "node show board3")
	c.chapter("the leader is frozen", func(c *cluster) {
		w := c.watch("node")
		c.Board(1).Freeze(lab.Piccolo)
		<-time.After(5 * time.Second)
		c.Board(1).Thaw(lab.Piccolo)
		c.nobodyLost(w, 5*time.Second)
		c.states(ready, isReady, c.Boards()...)
	})
	c.chapter("one link is cut", func(c *cluster) {
		w, a, b := c.watch("node"), c.Board(2), c.Board(3)
		c.Cut(a, b)
		c.degraded(b, topology.Link{From: a.Name, To: b.Name}, true)
		c.piccolo(c.Board(1), ok(`Ready \(degraded\)`), "node ls")
		c.piccolo(c.Board(1), ok(a.Name+" gets no response from "+b.Name), "node show "+b.Name)
		c.nobodyLost(w, 3*time.Second)
		c.Heal()
		c.degraded(b, topology.Link{From: a.Name, To: b.Name}, false)
	})
	c.chapter("packets are lost, and a board freezes", func(c *cluster) {
		w := c.watch("node")
		for _, b := range c.Boards() {
			b.Loss(10)
		}
		c.nobodyLost(w, 8*time.Second)
		b := c.Board(2)
		b.Freeze(lab.Piccolo)
		w.state(lossTime, b, isUnreachable)
		b.Thaw(lab.Piccolo)
		w.state(ready, b, isReady)
		c.Heal()
	})
}

// nobodyLost fails if the watch shows a board NotReady that is none of but: in changes
// that have come already, or within d. The whole time passes.
func (c *cluster) nobodyLost(w *watching, d time.Duration, but ...*lab.Board) {
	c.t.Helper()
	w.until(d, func(ch feed.Change) bool {
		var n topology.Node
		if ch.Kind == feed.KindNode && json.Unmarshal(ch.Object, &n) == nil && n.Status == topology.StatusNotReady &&
			!slices.ContainsFunc(but, func(b *lab.Board) bool { return b.Name == n.Name }) {
			c.t.Errorf("%s is %s, and nothing is wrong with it", n.Name, state(n))
		}
		return false
	})
}

// degraded waits until a node is shown with a broken link and the alert is active, or until neither is true.
func (c *cluster) degraded(b *lab.Board, link topology.Link, want bool) {
	c.t.Helper()
	c.Eventually(ready, fmt.Sprintf("%s is degraded: %v", b.Name, want), func() error {
		n, err := c.find(b)
		if err != nil {
			return err
		}
		shown := false
		for _, l := range n.Degraded {
			shown = shown || l == link
		}
		out := c.piccolo(c.Board(1), ok(), "status").Out
		if alert := strings.Contains(out, link.From+" and "+link.To); shown != want || alert != want {
			return fmt.Errorf("degraded %v, the status says:\n%s", n.Degraded, out)
		}
		return nil
	})
}
