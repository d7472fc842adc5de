package agent

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/budget"
)

// pacedNode runs paceReports for a plan of pending instances, in simulated time.
type pacedNode struct {
	mu      sync.Mutex
	plan    []workload.Instance
	now     workload.Report
	sent    []workload.Report
	changed chan struct{}
}

func newPacedNode(t *testing.T, instances int) *pacedNode {
	n := &pacedNode{changed: make(chan struct{}, 1)}
	for i := range instances {
		id := fmt.Sprint("web-", i)
		n.plan = append(n.plan, workload.Instance{ID: id})
		n.now.Instances = append(n.now.Instances, workload.InstanceStatus{ID: id, State: workload.StatePending})
	}
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(stop)
	go paceReports(ctx, n.changed, func() (workload.Report, []workload.Instance) {
		n.mu.Lock()
		defer n.mu.Unlock()
		r := n.now
		r.Instances, r.Containers = slices.Clone(r.Instances), slices.Clone(r.Containers)
		return r, slices.Clone(n.plan)
	}, func(r workload.Report) error {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.sent = append(n.sent, r)
		return nil
	})
	synctest.Wait()
	return n
}

// change reports whether the change is sent at once.
func (n *pacedNode) change(edit func()) bool {
	before := n.reports()
	n.mu.Lock()
	edit()
	n.mu.Unlock()
	n.changed <- struct{}{}
	synctest.Wait()
	return n.reports() > before
}

func (n *pacedNode) reports() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.sent)
}

func (n *pacedNode) set(i int, s workload.InstanceState) bool {
	return n.change(func() { n.now.Instances[i].State = s })
}

func TestProgressReportsStayWithinBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const starts = 30
		n, began := newPacedNode(t, starts), time.Now()
		for i := range starts {
			n.set(i, workload.StatePulling)
			n.set(i, workload.StateStarting)
			for _, state := range []string{"created", "running"} {
				time.Sleep(100 * time.Millisecond)
				c := workload.Container{State: state, Labels: map[string]string{workload.LabelInstance: n.plan[i].ID}}
				n.change(func() { n.now.Containers = append(n.now.Containers[:i], c) })
			}
			if !n.set(i, workload.StateRunning) {
				t.Errorf("the readiness of instance %d is delayed", i)
			}
		}
		limit := budget.ProgressReports + budget.ProgressReportsPerSecond*int(time.Since(began).Seconds())
		if got := n.reports() - starts; got > limit {
			t.Errorf("got %d reports besides those of readiness, want at most %d", got, limit)
		}
	})
}

func TestOnlyProgressIsDelayed(t *testing.T) {
	start := func(change func(*workload.Instance)) func(*pacedNode) {
		return func(n *pacedNode) { change(&n.plan[9]); n.now.Instances[9].State = workload.StateStarting }
	}
	for name, edit := range map[string]func(*pacedNode){
		"progress":             start(func(*workload.Instance) {}),
		"an exclusive start":   start(func(i *workload.Instance) { i.Exclusive = true }),
		"a start with a mount": start(func(i *workload.Instance) { i.Spec.Mounts = make([]workload.Mount, 1) }),
		"a dependent's start":  start(func(i *workload.Instance) { i.DependsOn = make([]workload.Dependency, 1) }),
		"readiness":            func(n *pacedNode) { n.now.Instances[9].State = workload.StateHealthy },
		"a failure":            func(n *pacedNode) { n.now.Instances[9].Failures++ },
		"a stop":               func(n *pacedNode) { n.now.Instances[9].Halted = true },
		"a removal":            func(n *pacedNode) { n.plan, n.now.Instances = n.plan[:9], n.now.Instances[:9] },
		"an exit":              func(n *pacedNode) { n.now.Containers = []workload.Container{{State: "exited"}} },
		"a new volume":         func(n *pacedNode) { n.now.Volumes = []string{"data"} },
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newPacedNode(t, 10)
			for i := range reportBurst - 1 {
				if !n.set(i, workload.StateStarting) {
					t.Errorf("report %d of the burst is delayed", i+2)
				}
			}
			if sent := n.change(func() { edit(n) }); sent != (name != "progress") {
				t.Errorf("%s: sent at once: %v", name, sent)
			}
			time.Sleep(reportInterval)
			synctest.Wait()
			if got := n.reports(); got != reportBurst+1 {
				t.Errorf("%s: got %d reports in the end, want %d", name, got, reportBurst+1)
			}
		})
	}
}
