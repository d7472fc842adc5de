package apps

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// until makes a board report all instances as running, except those of the failing services in the wanted
// revision, until the shop's rollout reaches state.
func (c *cluster) until(state workload.RolloutState, board topology.Node, failing ...string) {
	c.t.Helper()
	runtest.Eventually(c.t, "the rollout is "+string(state), func() string {
		record, _ := c.apps.Get("shop")
		plan, _ := c.opts.Plans.Get(board.ID)
		report := workload.Report{Node: board.ID, Complete: true}
		for _, i := range plan.Value.Instances {
			s := workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, Container: "c", State: workload.StateRunning}
			if i.Revision == record.Value.Revision && slices.Contains(failing, i.Service) {
				s.State, s.Failures = workload.StateBackOff, 3
			}
			report.Instances = append(report.Instances, s)
		}
		if _, _, err := c.opts.Reports.Collection.Put(c.t.Context(), board.ID, report); err != nil {
			return err.Error()
		}
		if r, _ := c.rollouts.Get("shop"); r.Value.Revision != record.Value.Revision || r.Value.State != state {
			return fmt.Sprintf("%+v", r.Value)
		}
		return ""
	})
}

// Failed instances are retried in new containers. Healthy ones stay,
// and those that were unhealthy before the failed revision are not part of the retry.
func TestDeployAfterAPauseRetriesFailedInstances(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	board := c.ready("board")
	deploy := func(image string, turns map[string]int) {
		t.Helper()
		app := shop(image)
		app.Services[0].Update.FailureAction = workload.FailurePause
		db := app.Services[0]
		db.Name, db.Spec.Image = "db", "db:1"
		app.Services = []workload.Service{db, app.Services[0]}
		if _, changed, err := c.PutApp(t.Context(), app, Change{By: "admin", Reason: "deploy"}); err != nil || !changed {
			t.Fatalf("changed %v, %v", changed, err)
		}
		if r, _, err := c.App("shop"); err != nil || !maps.Equal(r.Turns, turns) {
			t.Errorf("revision %d has the turns %v, want %v, %v", r.Revision, r.Turns, turns, err)
		}
	}
	planned := func() []workload.Instance {
		plan, _ := c.opts.Plans.Get(board.ID)
		return plan.Value.Instances
	}
	deploy("a:1", nil)
	c.until(workload.RolloutPaused, board, "web")
	first := planned()
	deploy("a:1", map[string]int{"web": 1})
	runtest.Eventually(t, "the second revision is looked at", func() string {
		r, _ := c.rollouts.Get("shop")
		if r.Value.Revision != 2 {
			return "not yet"
		}
		if r.Value.State != workload.RolloutUpdating {
			t.Fatalf("it was not tried: %+v", r.Value)
		}
		return ""
	})
	var again []string
	for _, i := range planned() {
		if !slices.ContainsFunc(first, func(before workload.Instance) bool { return before.ID == i.ID }) {
			again = append(again, i.Service)
		}
	}
	if !slices.Equal(again, []string{"web"}) {
		t.Errorf("recreated: %v", again)
	}
	c.until(workload.RolloutDone, board)
	deploy("a:2", map[string]int{"web": 1})
	c.until(workload.RolloutPaused, board, "db", "web")
	deploy("a:2", map[string]int{"web": 2})
	c.until(workload.RolloutPaused, board, "web")
	deploy("a:1", map[string]int{"web": 1}) // as what was good
}

// Only a deployment starts an app that is stopped, and what changes
// nothing is not written.
func TestStoppedAppStaysStopped(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	deploy := func() error {
		_, _, err := c.PutApp(t.Context(), shop("a:1"), Change{By: "admin", Reason: "deploy"})
		return err
	}
	scale := func(n int) func() error { return func() error { return c.scale("shop", n) } }
	stop := func() error { return c.setStopped("shop", true) }
	ended := func(state workload.RolloutState) func() error {
		return func() error {
			r, _ := c.apps.Get("shop")
			revision, _, err := c.rollouts.Collection.Put(t.Context(), "shop", workload.Rollout{App: "shop", Revision: r.Value.Revision, State: state, Good: 2})
			return errors.Join(err, c.rollouts.Wait(t.Context(), revision))
		}
	}
	for _, step := range []struct {
		what string
		do   func() error
		want workload.AppRecord
	}{
		{"deployed", deploy, workload.AppRecord{Revision: 1, Generation: 1}},
		{"stopped", stop, workload.AppRecord{Revision: 1, Generation: 2, Stopped: true}},
		{"scaled to what it has", scale(1), workload.AppRecord{Revision: 1, Generation: 2, Stopped: true}},
		{"scaled", scale(2), workload.AppRecord{Revision: 2, Generation: 3, Stopped: true}},
		{"deployed again", deploy, workload.AppRecord{Revision: 3, Generation: 4}},
		{"stopped again", stop, workload.AppRecord{Revision: 3, Generation: 5, Stopped: true}},
		{"paused", ended(workload.RolloutPaused), workload.AppRecord{Revision: 3, Generation: 5, Stopped: true}},
		{"scaled to what has failed", scale(1), workload.AppRecord{Revision: 3, Generation: 5, Stopped: true}},
		{"rolled back", ended(workload.RolloutRolledBack), workload.AppRecord{Revision: 3, Generation: 5, Stopped: true}},
		{"asked for what it went back from", scale(1), workload.AppRecord{Revision: 4, Generation: 6, Stopped: true}},
	} {
		if err := step.do(); err != nil {
			t.Fatalf("step %s failed: %v", step.what, err)
		}
		r, _ := c.apps.Get("shop")
		if got := r.Value; got.Revision != step.want.Revision || got.Generation != step.want.Generation || got.Stopped != step.want.Stopped {
			t.Errorf("%s: %+v, want %+v", step.what, got, step.want)
		}
	}
}
