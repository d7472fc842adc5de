package board

import (
	"encoding/json"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

func TestLostRuns(t *testing.T) {
	now := time.Now()
	failed := &workload.RuleRun{Start: now, Error: "exited with code 137"}
	running := &entry{Ref: Ref{"shop", "dump", "running"}, record: record{Requested: now}, running: true}
	b := &board{entries: []*entry{{Ref: Ref{"shop", "dump", "stays"}}}, stored: map[string]record{
		"shop/dump/running":        running.record,
		"shop/dump/stays":          {Requested: now},
		"shop/dump/failed-earlier": {Failed: failed},
		"shop/dump/resumed":        {Interrupted: true, Served: now},
		"shop/dump/power-cut":      {Interrupted: true, Failed: failed},
	}}
	want := func(date time.Time, names string) {
		t.Helper()
		failures, _ := b.lostRuns(date)
		got := ""
		for _, f := range failures {
			got += f.Name + ";"
		}
		if got != names {
			t.Errorf("got %q, want %q", got, names)
		}
	}
	b.findDeparted([]*entry{running})
	want(now, "power-cut;")
	running.running, running.Requested, running.Failed = false, time.Time{}, failed
	want(time.Time{}, "power-cut;running;")
	b.plan.Features = map[string]json.RawMessage{movedName: []byte(`[{"app": "shop", "service": "dump", "name": "power-cut"}]`)}
	b.findDeparted(nil)
	want(now, "running;")
	want(now.Add(lostFor), "")
}
