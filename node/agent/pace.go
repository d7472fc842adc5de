package agent

import (
	"context"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// Each report that differs is a write on every master. After reportBurst reports in quick succession, one that only
// shows the progress of starts waits until reportInterval after the last.
const (
	reportBurst    = 4
	reportInterval = time.Second
)

// paceReports sends a report at once and after each change, until ctx is done or send fails. next also returns the
// planned instances.
func paceReports(
	ctx context.Context,
	changed <-chan struct{},
	next func() (workload.Report, []workload.Instance),
	send func(workload.Report) error,
) error {
	var last workload.Report
	var refilled time.Time // when a whole burst is allowed again
	for {
		var due <-chan time.Time
		r, plan := next()
		debt := max(0, time.Until(refilled))
		if wait := debt - (reportBurst-1)*reportInterval; wait > 0 && onlyProgress(last, r, plan) {
			due = time.After(wait)
		} else {
			last = r
			refilled = time.Now().Add(min(debt+reportInterval, reportBurst*reportInterval))
			if err := send(r); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-due:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// onlyProgress reports whether instances are starting, and r has nothing else that last lacks. Masters act on every
// state of an instance that is exclusive, has mounts or waits for another, so its start does not count.
func onlyProgress(last, r workload.Report, plan []workload.Instance) bool {
	plain := map[string]bool{}
	for _, i := range plan {
		plain[i.ID] = !i.Exclusive && !i.Stopped && i.Hold == "" && len(i.DependsOn)+len(i.Spec.Mounts) == 0
	}
	starting := func(s workload.InstanceStatus) bool {
		if !plain[s.ID] || s.Failures != 0 || s.Halted {
			return false
		}
		return s.State == workload.StatePending || s.State == workload.StatePulling || s.State == workload.StateStarting
	}
	rest := func(r workload.Report) workload.Report {
		r.Sequence = 0
		r.At = time.Time{}
		r.Networks = nil
		r.Instances = slices.DeleteFunc(append([]workload.InstanceStatus{}, r.Instances...), starting)
		r.Containers = slices.DeleteFunc(append([]workload.Container{}, r.Containers...), func(c workload.Container) bool {
			createdOrRunning := c.State == string(podman.StateCreated) || c.State == string(podman.StateRunning)
			return plain[c.Labels[workload.LabelInstance]] && createdOrRunning
		})
		return r
	}
	return slices.ContainsFunc(r.Instances, starting) && reflect.DeepEqual(rest(last), rest(r))
}
