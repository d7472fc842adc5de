package runner

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func priority(p workload.Priority) func(*workload.Instance) {
	return func(i *workload.Instance) { i.Priority = p }
}

// An instance starts after those that it displaces have stopped, and after a boot before lower ones.
func TestInstancesStartInPriorityOrder(t *testing.T) {
	run(t, func(r *rig) {
		want := func(calls string) {
			t.Helper()
			r.after(time.Minute)
			if got := strings.Join(r.order("stop", "start"), ", "); got != calls {
				t.Errorf("calls are %q, want %q", got, calls)
			}
			r.engine.edit(func() { r.engine.calls = nil })
		}
		a, b, c := instance("a", priority(workload.PriorityLow)), instance("b"), instance("c", priority(workload.PriorityHigh))
		r.applyPlan(a)
		want("start a")
		displaced := a
		displaced.Stopped, displaced.Displaced = true, true
		r.applyPlan(displaced, c)
		want("stop a, start c")
		r.applyPlan(a, c)
		want("start a")
		r.applyPlan(a, b, c)
		want("start b")
		r.powerCut(podman.StateExited)
		r.applyPlan(a, b, c)
		want("start c, start b, start a")
	})
}

// TestEgressFailsClosed: a container does not start without its rules, also after a boot.
func TestEgressFailsClosed(t *testing.T) {
	run(t, func(r *rig) {
		plc := instance("plc", func(i *workload.Instance) { i.Spec.Egress = []string{} })
		r.applyPlan(plc)
		r.after(time.Minute)
		if got := strings.Join(r.order("init", "route", "start"), ", "); got != "init plc, route plc, start plc" {
			t.Errorf("calls are %q", got)
		}
		r.engine.edit(func() { r.engine.calls, r.engine.fails["route"] = nil, errors.New("nft: not found") })
		r.powerCut(podman.StateExited)
		r.applyPlan(plc)
		r.after(time.Minute)
		r.want("plc", workload.StateBackOff, "cannot load its egress rules")
		if got := r.order("start"); len(got) > 0 {
			t.Errorf("calls are %q", got)
		}
	})
}
