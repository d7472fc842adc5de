package placement_test

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
)

func TestJudgeDrainReportsProgress(t *testing.T) {
	type list = []workload.InstanceStatus
	on := func(node string, state workload.InstanceState, failures int) workload.InstanceStatus {
		return workload.InstanceStatus{ID: "web", App: "iot", Service: "web", Slot: "1", Node: node, NodeName: node, State: state, Failures: failures}
	}
	old, parked, waits := on("old", workload.StateHealthy, 0), on("old", workload.StateStopped, 0), on("old", workload.StateStopped, 0)
	parked.Halted, parked.ReasonCode, waits.Halted, waits.Reason = true, workload.ReasonMaintenance, true, "moving its data to new"
	db := workload.InstanceStatus{ID: "db", App: "iot", Service: "db", Slot: "1", State: workload.StatePending}
	for name, c := range map[string]struct {
		action    placement.DrainAction
		instances list
		want      string // DRAIN|SLOT|MESSAGE|REASON
	}{
		"not begun":             {placement.DrainStops, list{old}, "moving|moving||"},
		"stopped":               {"", list{parked}, "done|done|stopped|"},
		"stopped to move":       {placement.DrainMoves, list{parked}, "moving|moving|stopped|"},
		"waits for its data":    {"", list{waits}, "moving|moving|stopped|"},
		"removed":               {"", nil, "done|done|stopped|"},
		"replacement starts":    {"", list{on("new", workload.StatePulling, 0)}, "moving|moving|Pulling on new|"},
		"still shutting down":   {"", list{on("old", workload.StateStopping, 0), on("new", workload.StateHealthy, 0)}, "moving|moving|Healthy on new|"},
		"moved":                 {"", list{on("new", workload.StateHealthy, 0), on("third", workload.StateLost, 0)}, "done|done|moved to new|"},
		"replacement retried":   {placement.DrainStays, list{old, on("new", workload.StateBackOff, 1)}, "moving|stuck|BackOff on new|"},
		"replacement fails":     {"", list{on("new", workload.StateBackOff, 4)}, "stuck|stuck|BackOff on new|web fails to start on new: "},
		"fits nowhere":          {placement.DrainStays, list{old, on("", workload.StatePending, 0)}, "stuck|stuck|waiting: |no other node can run iot/web, which keeps running there"},
		"deployed again":        {"", list{on("", workload.StatePending, 0)}, "done|done|waiting: |"},
		"database has no node":  {"", list{on("new", workload.StatePending, 0), db}, "done|done|Pending on new|"},
		"waits for a plan only": {"", list{on("new", workload.StatePending, 0)}, "moving|moving|Pending on new|"},
	} {
		var steps []placement.DrainStep
		if c.action != "" {
			steps = append(steps, placement.DrainStep{App: "iot", Service: "web", Slot: "1", Action: c.action})
		}
		st := placement.JudgeDrain("old", steps, c.instances, []string{"iot/web/1"})
		if got := fmt.Sprintf("%s|%s|%s|%s", st.State, st.Instances[0].State, st.Instances[0].Message, st.Reason); got != c.want || len(st.Instances) != 1 {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	if st := placement.JudgeDrain("old", nil, list{on("old", workload.StateStopping, 0)}, nil); st.State != placement.DrainMoving {
		t.Errorf("a container that has left the plan but still runs: %+v", st)
	}
}
