package store

import "testing"

// TestUrgentWriteCountsOnce: a write that needs several tries, over a slow link for
// example, takes its part of the little that a full disk still has once.
func TestUrgentWriteCountsOnce(t *testing.T) {
	m := &Member{}
	write := func() *txn {
		return newTxn(t.Context(), m, []Op{{key: "a", size: urgentBytes * 2 / 3, urgent: true}}, 0)
	}
	first := write()
	for try := range 3 {
		if !first.admitted() {
			t.Fatalf("refused at try %d", try+1)
		}
	}
	if write().admitted() {
		t.Error("a second write is done, which is too much together with the first")
	}
}
