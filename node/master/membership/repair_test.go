package membership

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestOnlyAMasterThatRunsAnOldReleaseIsTooOld(t *testing.T) {
	for name, c := range map[string]struct {
		formats        []int // the first master is judged
		attached, want bool
	}{
		"it runs format 4": {[]int{4, 6, 6}, true, true},
		"it runs 1.0":      {[]int{5, 6, 6}, true, false},
		"it has not reported since an installation": {[]int{4, 6, 6}, false, false},
		"most masters run format 4":                 {[]int{4, 4, 6}, true, false},
		"one of two runs format 0":                  {[]int{0, 6}, true, false},
	} {
		var masters []topology.Node
		for _, format := range c.formats {
			masters = append(masters, topology.Node{Format: format})
		}
		if err := tooOld(masters[0], c.attached, masters); errors.Is(err, topology.ErrOutdated) != c.want {
			t.Errorf("%s: got %v, want too old = %t", name, err, c.want)
		}
	}
}
