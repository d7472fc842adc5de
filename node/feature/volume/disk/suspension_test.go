package disk

import (
	"testing"

	"piccolo.io/piccolo/node/master/apps"
)

func TestRecordRestsWhileItsWriterIsExpectedBack(t *testing.T) {
	for name, c := range map[string]struct {
		suspension apps.Suspension
		lost, want bool
	}{
		"an ordinary loss fails over":                {apps.Suspension{}, true, false},
		"a stopping service may need a release":      {apps.Suspension{Stage: apps.Stopping}, false, false},
		"a writer that is lost early keeps its role": {apps.Suspension{Stage: apps.Stopping}, true, true},
		"a copy that is off first stays current":     {apps.Suspension{Stage: apps.PoweringOff}, false, true},
		"an old report releases nothing":             {apps.Suspension{Stage: apps.Returning, Away: []string{"writer"}}, false, true},
		"a writer that is back needs no copy":        {apps.Suspension{Stage: apps.Returning, Away: []string{"copy"}}, false, false},
		"a writer may stall while it starts":         {apps.Suspension{Stage: apps.Returning}, true, true},
	} {
		if got := rests(c.suspension, "writer", c.lost); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
