package workload

import (
	"testing"
	"time"
)

func TestEpoch(t *testing.T) {
	now := time.Now()
	first := FirstEpoch()
	a, b := first.Next("n-a", "test", now, 0, 0), Epoch{}.Next("n-b", "test", now, 0, 0)
	switch {
	case !a.Newer(first), first.Newer(a), a.Newer(a):
		t.Errorf("Newer of %v and %v", first, a)
	case a.Number != 2, b.Number != 2:
		t.Errorf("want an unset epoch to count as the first, got %v, %v", a, b)
	case !a.Rival(b), a.Rival(a), a.Rival(first), first.Rival(Epoch{}):
		t.Errorf("Rival of %v, %v and %v", first, a, b)
	case a.Newer(b), !a.Next("n-b", "", now, 0, 0).Newer(b):
		t.Errorf("the next one of %v must end what %v is", a, b)
	}
}
