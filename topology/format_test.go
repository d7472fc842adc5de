package topology

import (
	"errors"
	"testing"
)

// A board that is lost can only be removed.
func TestOutdatedHintSuggestsUpgradeOrRemoval(t *testing.T) {
	t.Parallel()
	shed := Node{Name: "shed", Status: StatusReady}
	attic := Node{Name: "attic", Status: StatusNotReady, Reasons: Reasons{ReasonUnreachable}}
	newer := Node{Name: "barn", Status: StatusReady, Format: 1}
	for _, c := range []struct {
		nodes []Node
		want  string
	}{
		{[]Node{newer, shed}, "upgrade piccolo on shed, or avoid x"},
		{[]Node{attic, newer}, "run `piccolo node rm attic` if attic does not come back, or avoid x"},
		{[]Node{shed, attic}, "upgrade piccolo on shed, run `piccolo node rm attic` if attic does not come back, or avoid x"},
	} {
		var e *OutdatedError
		if err := Understood(c.nodes, 1, "x"); !errors.As(err, &e) {
			t.Errorf("no node is too old: %v", err)
		} else if got := e.Hint(); got != c.want {
			t.Errorf("the hint is %q, want %q", got, c.want)
		}
	}
}
