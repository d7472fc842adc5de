package history

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// damage makes a record one that cannot be read.
func (c *cluster) damage(prefix, key string) {
	c.t.Helper()
	if _, _, err := store.NewCollection[string](c.opts.Store, prefix, "rot").Put(c.t.Context(), key, "rot"); err != nil {
		c.t.Fatal(err)
	}
}

// A master that starts and cannot read how far it has a node's history
// finds it out from the history itself, and continues with that of all nodes.
func TestDamagedCursorIsRebuiltFromTheHistory(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	a, b := c.join("kitchen"), c.join("roof")
	a.send("old", false, pasts(1, 9, 0)...)
	a.send("a", false, pasts(1, 50, 0)...)
	b.send("b", false, pasts(1, 50, 0)...)
	c.LogEvent(workload.Event{Kind: "NodeReady", Node: "kitchen", Message: "before"})
	c.stop()
	c.damage("cursors", a.n.ID)
	c.damage("cursors", clusterPast)
	c.start(c.opts.Store)

	if r := a.send("a", false); r.Received != 50 || r.Acknowledged != 50 || r.BootOf(50) != "b" {
		t.Errorf("resume position = %+v, want 50", r)
	}
	a.send("a", true, pasts(41, 60, 0)...)
	b.send("b", true, pasts(51, 60, 0)...)
	c.LogEvent(workload.Event{Kind: "NodeReady", Node: "kitchen", Message: "after"})
	if err := c.commit(t.Context(), c.waiting()...); err != nil {
		t.Fatal(err)
	}
	if got := c.remembered("kitchen"); len(got) != 69 {
		t.Errorf("%d entries of the node with the damaged record, want 9 and 60: %v", len(got), got)
	}
	c.wantRemembered("roof", 1, 60)
	r, _ := c.cursors.Get(clusterPast)
	if said, err := c.present(t.Context(), r, 0); err != nil || len(said) != 2 {
		t.Errorf("the cluster's own history: %v, %v, want 2 entries", said, err)
	}
}

// What cannot be read of one node's history hides nothing else, and its
// number is not used again when the cursor is lost too.
func TestDamagedBatchHidesNoOtherEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	a, b := c.join("kitchen"), c.join("roof")
	b.send("b", false, pasts(1, 5, 0)...)
	sent := pasts(1, 180, 0)
	for n := range sent { // does not pack well
		sent[n].Message = fmt.Sprintf("%x", noise(500, uint64(n)))
	}
	for n := 0; n < len(sent); n += 60 { // a batch each
		a.send("a", false, sent[n:n+60]...)
	}
	c.damage("history", batchKey(a.n.ID, 2))
	c.wantRemembered("kitchen", 1, 120)
	c.wantRemembered("roof", 1, 5)

	c.stop()
	c.damage("cursors", a.n.ID)
	c.start(c.opts.Store)
	r := a.send("a", false)
	if r.Acknowledged != 120 {
		t.Errorf("resume position = %+v, want 120", r)
	}
	a.send("a", false, sent[r.Received:]...)
	c.wantRemembered("kitchen", 1, 180)
}
