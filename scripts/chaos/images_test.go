package main

import "testing"

func TestComparisonIgnoresOnlyPassingDifferences(t *testing.T) {
	c := comparison{}
	for i, attempt := range []struct {
		copy  blocks
		equal bool
	}{
		{blocks{1, 1, 0}, false},
		{blocks{1, 0, 1}, false},
		{blocks{0, 1, 1}, true},
	} {
		if err := c.equal("images", blocks{0, 0, 0}, attempt.copy); (err == nil) != attempt.equal {
			t.Errorf("attempt %d: got %v", i, err)
		}
	}
}
