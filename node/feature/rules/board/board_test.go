package board

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

func TestMovedJobContinuesItsSchedule(t *testing.T) {
	stopped := time.Now()
	with := workload.Plan{Revision: 2, Instances: []workload.Instance{{App: "shop", Service: "dump", ServedUntil: stopped}}}
	for name, c := range map[string]struct {
		before workload.Plan
		want   time.Time
	}{
		"it arrives":          {workload.Plan{Revision: 1}, stopped},
		"the daemon restarts": {},
		"it gets a new rule":  {before: with},
	} {
		if got := servedElsewhere(Ref{"shop", "dump", "run"}, c.before, with); !got.Equal(c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
