package lean

import (
	"iter"
	"slices"
	"sort"
)

// SortFunc is like [slices.SortFunc], which adds a copy of the algorithm to the binary for every element type.
func SortFunc[E any](s []E, cmp func(a, b E) int) {
	if len(s) > 1 {
		sort.Slice(s, func(i, j int) bool { return cmp(s[i], s[j]) < 0 })
	}
}

// SortStableFunc is like [SortFunc], but keeps the order of equal elements.
func SortStableFunc[E any](s []E, cmp func(a, b E) int) {
	if len(s) > 1 {
		sort.SliceStable(s, func(i, j int) bool { return cmp(s[i], s[j]) < 0 })
	}
}

// SortedFunc collects seq and sorts it with [SortFunc].
func SortedFunc[E any](seq iter.Seq[E], cmp func(a, b E) int) []E {
	s := slices.Collect(seq)
	SortFunc(s, cmp)
	return s
}

// SortedStableFunc collects seq and sorts it with [SortStableFunc].
func SortedStableFunc[E any](seq iter.Seq[E], cmp func(a, b E) int) []E {
	s := slices.Collect(seq)
	SortStableFunc(s, cmp)
	return s
}
