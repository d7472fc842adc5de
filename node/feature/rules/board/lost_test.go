package board

import (
	"encoding/json"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestLostRunsAreReportedUntilMovedOrExpired(t *testing.T) {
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

func TestLaterSuccessResolvesTheLostRunOfAMovedJob(t *testing.T) {
	ref := Ref{App: "shop", Service: "dump", Name: "run"}
	lostAt := time.Now()
	for name, c := range map[string]struct {
		on []string
		// after is the time from the lost run to the last success.
		after time.Duration
		want  bool
	}{
		"one replica":               {on: []string{"a"}, after: time.Minute, want: true},
		"replicas on two nodes":     {on: []string{"a", "b"}, after: time.Minute, want: true},
		"replicas on one node":      {on: []string{"a", "a"}, after: time.Minute, want: true},
		"a success of the same run": {on: []string{"a", "a"}, after: time.Second},
	} {
		nodes := []topology.Node{{ID: "a"}, {ID: "b"}, {ID: "old"}}
		plans := map[string][]workload.Instance{}
		for _, node := range c.on {
			plans[node] = append(plans[node], workload.Instance{App: ref.App, Service: ref.Service})
		}
		old := &board{departed: []*entry{{Ref: ref, record: record{Requested: lostAt}}}}
		failures, _ := old.lostRuns(lostAt)
		failures[0].Node = "old"

		asked := movedJobs(nodes, plans, failures, func(string) []Failure { return nil })
		answered := movedJobs(nodes, plans, failures, func(node string) []Failure {
			list, _ := json.Marshal(asked[node])
			b := &board{plan: workload.Plan{Features: map[string]json.RawMessage{movedName: list}}}
			return b.successes(&entry{Ref: ref, runs: []workload.RuleRun{{Start: lostAt.Add(c.after)}}})
		})
		if len(asked["old"]) > 0 {
			t.Errorf("%s: resolved without a success", name)
		}
		if got := len(answered["old"]) > 0; got != c.want {
			t.Errorf("%s: resolved = %t, want %t", name, got, c.want)
		}
	}
}
