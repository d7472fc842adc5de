package lean

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSortsMatchTheStandardLibrary(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	byTens := func(a, b int) int { return a/10 - b/10 }
	for _, n := range []int{0, 1, 2, 12, 13, 500} {
		in := slices.Values(random.Perm(n))
		if got, want := SortedFunc(in, byTens), slices.SortedFunc(in, byTens); !slices.Equal(got, want) {
			t.Errorf("SortedFunc = %v, want %v", got, want)
		}
		if got, want := SortedStableFunc(in, byTens), slices.SortedStableFunc(in, byTens); !slices.Equal(got, want) {
			t.Errorf("SortedStableFunc = %v, want %v", got, want)
		}
	}
}
