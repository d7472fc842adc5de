package workload_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
)

// TestHolders: the order of the subs does not matter, and who comes or goes
// changes one holder at most.
func TestHolders(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		subs := rapid.SliceOfNDistinct(rapid.StringMatching(`n-[0-9a-f]{12}`), 0, 12, rapid.ID).Draw(t, "subs")
		got := workload.Holders(subs)
		if len(got) != min(len(subs), workload.HoldersWanted) {
			t.Fatalf("%d of %d subs hold", len(got), len(subs))
		}
		shuffled := rapid.Permutation(subs).Draw(t, "order")
		if again := workload.Holders(shuffled); !slices.Equal(got, again) {
			t.Fatalf("in another order %v, not %v", again, got)
		}
		for i, gone := range subs {
			left := workload.Holders(slices.Delete(slices.Clone(subs), i, i+1))
			for _, id := range got {
				if id != gone && !slices.Contains(left, id) {
					t.Fatalf("without %s it is %v instead of %v", gone, left, got)
				}
			}
		}
	})
}
