package backuprecord_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload/backuprecord"
)

// The order of the subs does not matter, and a sub that joins or leaves changes at most one holder.
func TestBackupHoldersAreStable(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		subs := rapid.SliceOfNDistinct(rapid.StringMatching(`n-[0-9a-f]{12}`), 0, 12, rapid.ID).Draw(t, "subs")
		got := backuprecord.Holders(subs)
		if len(got) != min(len(subs), backuprecord.HoldersWanted) {
			t.Fatalf("%d of %d subs are holders, want %d", len(got), len(subs), min(len(subs), backuprecord.HoldersWanted))
		}
		shuffled := rapid.Permutation(subs).Draw(t, "order")
		if again := backuprecord.Holders(shuffled); !slices.Equal(got, again) {
			t.Fatalf("holders of the shuffled subs = %v, want %v", again, got)
		}
		for i, gone := range subs {
			left := backuprecord.Holders(slices.Delete(slices.Clone(subs), i, i+1))
			for _, id := range got {
				if id != gone && !slices.Contains(left, id) {
					t.Fatalf("holders without %s = %v, want the rest of %v kept", gone, left, got)
				}
			}
		}
	})
}
