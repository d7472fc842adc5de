package workload_test

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func same(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

// An app is Deploying even before its rollout has seen the change, and a stopped app is Stopped in any rollout state.
func TestChangedAppIsDeployingOrStopped(t *testing.T) {
	shown := workload.App{Services: []workload.Service{{Name: "web"}}}
	of := func(r workload.AppRecord, state workload.RolloutState) workload.AppState {
		return workload.Describe(r, shown, workload.Rollout{Revision: 2, State: state, Good: 1}, nil).State
	}
	record := workload.AppRecord{Name: "shop", Revision: 2}
	restarted, stopped := record, record
	restarted.Turns, stopped.Stopped = map[string]int{"web": 1}, true
	same(t, "done", string(of(record, workload.RolloutDone)), "Running")
	same(t, "restarted", string(of(restarted, workload.RolloutDone)), "Deploying")
	same(t, "restarted after a rollback", string(of(restarted, workload.RolloutRolledBack)), "Deploying")
	same(t, "rolled back", string(of(record, workload.RolloutRolledBack)), "RolledBack")
	same(t, "stopped while paused", string(of(stopped, workload.RolloutPaused)), "Stopped")
}

// An instance that the user has stopped does not count as starting.
func TestInstanceKeptStoppedDegradesItsApp(t *testing.T) {
	shown := workload.App{Services: []workload.Service{{Name: "db", Mode: workload.ModeReplicated, Replicas: 1}}}
	for reason, want := range map[string]string{workload.StoppedInMaintenance: "Degraded", workload.StoppedLocally: "Degraded", "": "Deploying"} {
		list := []workload.InstanceStatus{{Service: "db", Slot: "1", State: workload.StateStopped, ExitCode: 143, Reason: reason, Node: "n-1"}}
		got := workload.Describe(workload.AppRecord{Name: "shop", Revision: 1}, shown, workload.Rollout{Revision: 1, State: workload.RolloutDone, Good: 1}, list)
		same(t, reason, string(got.State), want)
	}
}

func TestAppIsFailingBetweenTwoCrashes(t *testing.T) {
	shown := workload.App{Services: []workload.Service{{Name: "web", Replicas: 1}}}
	rollout := workload.Rollout{Revision: 1, State: workload.RolloutDone, Good: 1}
	for name, c := range map[string]struct {
		failures, restarts int
		word               string
		crashing           int
	}{
		"one crash":          {1, 1, "Running", 0},
		"crash loop":         {2, 2, "Failing", 1},
		"steady since":       {0, 9, "Running", 0},
		"after failed pulls": {5, 0, "Running", 0},
	} {
		got := workload.Describe(workload.AppRecord{Name: "shop", Revision: 1}, shown, rollout, []workload.InstanceStatus{
			{Service: "web", State: workload.StateHealthy, Node: "n-1", Failures: c.failures, Restarts: c.restarts},
		})
		if crashing := got.Services[0].Crashing; got.Word() != c.word || crashing != c.crashing {
			t.Errorf("%s: got %s with %d crashing, want %s with %d", name, got.Word(), crashing, c.word, c.crashing)
		}
	}
}

// A job that a drain has moved stays on its old node for a moment. That must not end the wait for another service.
func TestMovingJobDoesNotDegradeItsApp(t *testing.T) {
	shown := workload.App{Services: []workload.Service{{Name: "db", Replicas: 1}, {Name: "job", Replicas: 1}}}
	for slot, want := range map[string]string{"1": "Deploying", "2": "Degraded"} {
		got := workload.Describe(workload.AppRecord{Name: "shop", Revision: 1}, shown, workload.Rollout{Revision: 1, State: workload.RolloutDone, Good: 1}, []workload.InstanceStatus{
			{Service: "db", Slot: "1", State: workload.StateStarting, Node: "n-1"},
			{Service: "job", Slot: "1", State: workload.StateStopped, ExitCode: 143, ReasonCode: workload.ReasonMaintenance, Node: "n-1"},
			{Service: "job", Slot: slot, State: workload.StateIdle, Node: "n-2"},
		})
		same(t, "ready job in slot "+slot, string(got.State), want)
	}
}

// A running instance is ready once its health check has passed, or if it has none. An older node does not report
// whether it has one, so the Compose file decides.
func TestReadinessFollowsTheHealthCheck(t *testing.T) {
	none, minute := topology.Duration(0), topology.Duration(time.Minute)
	figures := &workload.HealthCheck{Interval: minute}
	for _, c := range []struct {
		name     string
		file     *workload.HealthCheck
		reported *topology.Duration
		good     bool
	}{
		{"the image's", nil, &minute, false},
		{"none", nil, &none, true},
		{"figures for the image's", figures, &minute, false},
		{"figures for none", figures, &none, true},
		{"older, none", nil, nil, true},
		{"older, taken away", &workload.HealthCheck{Test: []string{"NONE"}}, nil, true},
		{"older, figures", figures, nil, false},
		{"older, the file's", &workload.HealthCheck{Test: []string{"CMD", "true"}}, nil, false},
	} {
		i := workload.InstanceStatus{State: workload.StateRunning, HealthyWithin: c.reported}
		if got := i.Good(workload.Service{Spec: workload.ContainerSpec{Health: c.file}}); got != c.good {
			t.Errorf("%s: ready = %t, want %t", c.name, got, !got)
		}
	}
}

func TestHaltedIsNotReady(t *testing.T) {
	s := workload.Service{Spec: workload.ContainerSpec{Restart: workload.Restart{Policy: workload.RestartOnFailure}}}
	for _, completed := range []bool{false, true} {
		if i := (workload.InstanceStatus{State: workload.StateStopped, Halted: true, Completed: completed}); i.Good(s) != completed {
			t.Errorf("completed %v: ready = %v, want %v", completed, i.Good(s), !i.Good(s))
		}
	}
}

func TestAppGetsTimeToRecoverOnceItsLostInstanceIsReplaced(t *testing.T) {
	now := time.Now()
	longAgo := now.Add(-time.Hour)
	app := workload.AppStatus{Name: "shop", State: workload.AppDegraded, Revision: 1, Running: 1}
	instances := []workload.InstanceStatus{
		{App: "shop", Service: "db", Slot: "1", Node: "n-1", State: workload.StateLost, Since: longAgo},
		{App: "shop", Service: "web", Slot: "1", Node: "n-2", State: workload.StateUnhealthy, Since: now},
	}
	if got, _ := app.Judge(instances, now); got != workload.VerdictDegraded {
		t.Errorf("without a replacement: got %q, want %q", got, workload.VerdictDegraded)
	}

	replacement := workload.InstanceStatus{
		App: "shop", Service: "db", Slot: "1", Node: "n-2", State: workload.StateHealthy, Since: now,
	}
	instances = append(instances, replacement)
	if got, _ := app.Judge(instances, now); got != workload.VerdictPending {
		t.Errorf("just after the replacement became healthy: got %q, want %q", got, workload.VerdictPending)
	}
	if got, _ := app.Judge(instances, now.Add(time.Minute)); got != workload.VerdictDegraded {
		t.Errorf("a minute later: got %q, want %q", got, workload.VerdictDegraded)
	}
}
