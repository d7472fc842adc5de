package agent

import (
	"context"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// startLinger is the maximum delay of a report that has only the progress of starting containers. Each start changes
// the report several times, and every master writes every changed report to its disk.
const startLinger = 3 * time.Second

// nextReport waits for a change after the report sent, and returns the report to send next.
func (a *Agent) nextReport(ctx context.Context, sent workload.Report) (workload.Report, error) {
	var due <-chan time.Time
	for {
		select {
		case <-a.wake.report:
		case <-due:
			return a.report(), nil
		case <-ctx.Done():
			return sent, ctx.Err()
		}
		if r := a.report(); !mayLinger(sent, r) {
			return r, nil
		}
		if due == nil {
			due = time.After(startLinger)
		}
	}
}

// mayLinger reports whether an instance is starting, so that another report will follow, and next differs from sent
// only in the steps before an instance runs. The end of a start is never delayed, because a dependent service or a
// floating address may be waiting for it.
func mayLinger(sent, next workload.Report) bool {
	if !slices.ContainsFunc(next.Instances, starting) {
		return false
	}
	before := map[string]workload.InstanceStatus{}
	for _, i := range sent.Instances {
		before[i.ID] = i
	}
	for _, i := range next.Instances {
		was, known := before[i.ID]
		delete(before, i.ID)
		progress := (!known || comingUp(was)) && comingUp(i)
		if !progress && !reflect.DeepEqual(was, i) {
			return false
		}
	}
	next.Sequence, next.At, next.Instances, next.Containers, next.Networks = sent.Sequence, sent.At, sent.Instances, sent.Containers, sent.Networks
	return len(before) == 0 && reflect.DeepEqual(sent, next)
}

// starting reports whether an instance is starting, or is new and has nothing to wait for.
func starting(i workload.InstanceStatus) bool {
	return i.State == workload.StateStarting || i.State == workload.StatePending && i.Reason == "" && !i.Halted
}

// comingUp reports whether an instance is waiting for its start or is starting.
func comingUp(i workload.InstanceStatus) bool {
	return !i.Halted && (i.State == workload.StatePending || i.State == workload.StatePulling || i.State == workload.StateStarting)
}
