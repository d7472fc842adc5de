package workload

import (
	"testing"
	"time"
)

func TestEpochsAreOrderedOrRivals(t *testing.T) {
	now := time.Now()
	first := FirstEpoch()
	a, b := first.Next("n-a", "test", now, 0, 0), Epoch{}.Next("n-b", "test", now, 0, 0)
	switch {
	case !a.Newer(first), first.Newer(a), a.Newer(a):
		t.Errorf("want %v to be older than %v, and no epoch newer than itself", first, a)
	case a.Number != 2, b.Number != 2:
		t.Errorf("want an unset epoch to count as the first, got %v, %v", a, b)
	case !a.Rival(b), a.Rival(a), a.Rival(first), first.Rival(Epoch{}):
		t.Errorf("want %v to have no rival, and only %v and %v to be rivals", first, a, b)
	case a.Newer(b), !a.Next("n-b", "", now, 0, 0).Newer(b):
		t.Errorf("want only the successor of %v to be newer than its rival %v", a, b)
	}
}
