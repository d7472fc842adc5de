package outbox

import (
	"math"
	"strings"
	"testing"
)

// bootOne is what a master says of the boots of a rig that was never booted again.
func bootOne(uint64) string { return "one" }

// Entries that the masters acknowledged and then lost are queued again. A gap marks those that the node no longer
// has, also after a restart.
func TestEntriesLostByTheMastersAreResent(t *testing.T) {
	r := newRig(t, nil)
	for range 150 {
		r.must(KindEvent, strings.Repeat("x", 1000))
	}
	r.b.Ack(150)
	r.must(KindEvent, "one more")
	r.b.Ack(151)
	if err := r.b.flush(); err != nil { // prunes the oldest files, which Run would do only eventually
		t.Fatal(err)
	}
	for range 2 {
		r.b.Resume(20, bootOne)
		entries, err := r.b.Range(0, math.MaxInt)
		if err != nil || len(entries) < 2 || entries[0].Gap == nil {
			t.Fatalf("%d entries, %v", len(entries), err)
		}
		to := entries[0].Sequence
		if want := (Gap{From: 21, To: to, Count: to - 20, Why: whyGone}); *entries[0].Gap != want {
			t.Errorf("%+v, want %+v", *entries[0].Gap, want)
		}
		for n, e := range entries[1:] {
			if e.Gap != nil || e.Sequence != to+uint64(n)+1 {
				t.Fatalf("entry %d, gap %v, at %d behind %d", e.Sequence, e.Gap, n, to)
			}
		}
		if last := entries[len(entries)-1]; last.Message != "one more" || r.b.Stats().Waiting != len(entries)-1 {
			t.Errorf("the last entry is %d; %+v", last.Sequence, r.b.Stats())
		}
		r.reopen()
	}
	r.b.Resume(151, bootOne)
	r.b.Ack(151)
	r.want()
}
