package board

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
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

func TestFrequentJobIsMadeUpOnceAfterARestart(t *testing.T) {
	start := func(stored record, second int) (e *entry, runs bool) {
		e = &entry{record: stored}
		e.define(workload.Rule{Name: "run", Do: workload.DoRun, At: "* * * * *"}, workload.App{})
		runs, _ = e.step(rule.Facts{}, rule.Clocks{Date: time.Date(2026, 1, 2, 3, 0, second, 0, time.UTC)})
		return e, runs
	}
	first, _ := start(record{}, 50)
	first.handOver()
	if _, runs := start(first.record, 55); runs {
		t.Error("the job runs although no due time has passed")
	}
	second, runs := start(first.record, 65)
	if !runs {
		t.Error("the due time during the restart is skipped, want a run")
	}
	if _, runs := start(second.record, 70); runs {
		t.Error("the job runs again after a crash")
	}
	first.Handover.Boot = "an earlier boot"
	if _, runs := start(first.record, 65); runs {
		t.Error("the job runs after a reboot, during which another node may have run it")
	}
}
