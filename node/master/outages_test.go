package master

import (
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestServiceOutagesRaiseAlerts(t *testing.T) {
	type instances = []workload.InstanceStatus
	on := func(node string, state workload.InstanceState, failures int) workload.InstanceStatus {
		return workload.InstanceStatus{App: "iot", Service: "db", Node: node, State: state, Failures: failures}
	}
	lost, starting, crashing := on("n-3", workload.StateLost, 0), on("n-1", workload.StateStarting, 0), on("n-1", workload.StateBackOff, 2)
	active := map[string]workload.Alert{"AppDown-iot.db": {ID: "AppDown-iot.db", Node: "n-3", Message: "before"}}
	for name, c := range map[string]struct {
		down      string
		instances instances
		standing  map[string]workload.Alert
		want      string
	}{
		"no replacement":          {"now", instances{lost, on("", workload.StatePending, 0)}, nil, "AppDown-iot.db n-3 now 5s"},
		"a replacement starts":    {"now", instances{lost, starting}, nil, "AppDown-iot.db n-3 now 1m0s"},
		"the replacement crashes": {"now", instances{lost, crashing}, nil, ""},
		"no board is lost":        {"now", instances{starting}, nil, ""},
		"its board is back":       {"now", instances{starting}, active, "AppDown-iot.db n-3 before 1m0s"},
		"it crashes there":        {"now", instances{crashing}, active, "AppDown-iot.db  now 1m0s"},
		"it is ready":             {"", instances{lost}, active, ""},
	} {
		got := ""
		for _, o := range outages([]workload.AppStatus{{Name: "iot", Services: []workload.ServiceStatus{{Name: "db", Down: c.down}}}}, c.instances, c.standing) {
			got += fmt.Sprint(o.ID, " ", o.Node, " ", o.Message, " ", o.delay)
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestLossDuringMaintenanceRaisesNoAppDown(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	apps := []workload.AppStatus{{Name: "iot", Services: []workload.ServiceStatus{{Name: "db", Down: "down"}}}}
	lost := []workload.InstanceStatus{
		{App: "iot", Service: "db", Node: "n-3", State: workload.StateLost, Since: now.Add(-time.Hour)},
	}
	reported := map[string]workload.Alert{"AppDown-iot.db": {ID: "AppDown-iot.db", Node: "n-3"}}
	for name, c := range map[string]struct {
		status topology.NodeStatus
		active map[string]workload.Alert
		want   string
	}{
		"a reboot":                   {topology.StatusMaintenance, nil, ""},
		"resumed, but still lost":    {topology.StatusNotReady, nil, "AppDown-iot.db n-3"},
		"maintenance after the loss": {topology.StatusMaintenance, reported, "AppDown-iot.db n-3"},
	} {
		instances := withoutPlannedLosses(lost, []topology.Node{{ID: "n-3", Status: c.status}}, c.active)
		conditions, _ := troubles(nil, apps, instances, nil, c.active, now)
		got := ""
		for _, o := range append(conditions, outages(apps, instances, c.active)...) {
			got += o.ID + " " + o.Node
		}
		if got != c.want {
			t.Errorf("%s: got the alerts %q, want %q", name, got, c.want)
		}
	}
}

func TestRestartLoopRaisesAnAlert(t *testing.T) {
	var history restartHistory
	var standing map[string]workload.Alert
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	i := workload.InstanceStatus{ID: "a", App: "crash", Service: "job", Node: "n-1", NodeName: "board1", State: workload.StateRunning, Restarts: 100}
	look := func(after time.Duration) (next time.Duration) {
		now = now.Add(after)
		list := []workload.InstanceStatus{i}
		var loops map[string]workload.Alert
		history, loops, next = history.observe(list, standing, now)
		due, _ := troubles(nil, nil, list, loops, standing, now)
		standing = map[string]workload.Alert{}
		for _, a := range due {
			standing[a.ID] = a.Alert
		}
		return next
	}
	restart := func(times int, every time.Duration, failures int) {
		for range times {
			i.Restarts, i.Failures = i.Restarts+1, failures
			look(every)
			i.Failures = 0
			look(0)
		}
	}
	expect := func(when, message string) {
		t.Helper()
		if got := standing["AppDown-crash"].Message; got != message || len(standing) > 1 {
			t.Fatalf("%s: %v, want %q", when, standing, message)
		}
	}
	const message = "crash/job keeps restarting on board1"
	look(0)
	restart(10, time.Second, 2)
	expect("after a burst of failures", "")
	restart(10, time.Hour, 1)
	expect("with a restart every hour", "")
	look(time.Hour)
	restart(4, 20*time.Second, 1)
	expect("after four restarts", "")
	restart(1, 20*time.Second, 1)
	expect("after five", message)
	history = nil
	look(0)
	if next := look(9 * time.Minute); next != time.Minute {
		t.Errorf("the next check is after %v", next)
	}
	expect("under a new leader", message)
	look(time.Minute)
	expect("after ten quiet minutes", "")
}

func TestAlertsNameALackOfMemory(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	i := workload.InstanceStatus{
		ID: "a", App: "shop", Service: "web", Slot: "1", Node: "n-1", NodeName: "board1",
		State: workload.StateRunning, ReasonCode: workload.ReasonOutOfMemory, Since: now.Add(-time.Hour),
	}
	var history restartHistory
	var loops map[string]workload.Alert
	for i.Restarts = 0; i.Restarts <= loopRestarts; i.Restarts++ {
		history, loops, _ = history.observe([]workload.InstanceStatus{i}, nil, now)
	}
	i.State = workload.StateFailed
	failed, _ := troubles(nil, nil, []workload.InstanceStatus{i}, nil, nil, now)
	if len(failed) != 1 {
		t.Fatalf("got %v, want one alert", failed)
	}
	for want, got := range map[string]workload.Alert{
		"shop/web keeps restarting on board1: it runs out of memory":      loops["shop"],
		"app shop is not healthy: web-1 is Failed: it runs out of memory": failed[0].Alert,
	} {
		if got.Message != want || got.Hint != i.MemoryHint() {
			t.Errorf("got %q with the hint %q, want %q with a hint about memory", got.Message, got.Hint, want)
		}
	}
}

func TestAppDownResolvesOnlyWhenTheServiceIsReadyOrUnwanted(t *testing.T) {
	active := map[string]workload.Alert{
		"AppDown-iot":    {ID: "AppDown-iot"},
		"AppDown-iot.db": {ID: "AppDown-iot.db"},
	}
	for name, c := range map[string]struct {
		state        workload.AppState
		wanted, good int
		standing     map[string]workload.Alert
		want         int
	}{
		"a deploy is starting it": {state: workload.AppDeploying, wanted: 1, standing: active, want: 2},
		"it was never down":       {state: workload.AppDeploying, wanted: 1},
		"it is ready":             {state: workload.AppRunning, wanted: 1, good: 1, standing: active},
		"the app is stopped":      {state: workload.AppStopped, wanted: 1, standing: active},
		"it is scaled to zero":    {state: workload.AppRunning, standing: active},
	} {
		service := workload.ServiceStatus{Name: "db", Wanted: c.wanted, Good: c.good}
		apps := []workload.AppStatus{{Name: "iot", State: c.state, Services: []workload.ServiceStatus{service}}}
		ofApp, _ := troubles(nil, apps, nil, nil, c.standing, time.Now())
		if got := len(ofApp) + len(outages(apps, nil, c.standing)); got != c.want {
			t.Errorf("%s: got %d alerts, want %d", name, got, c.want)
		}
	}
}

func TestOutageAlertOutlastsItsNode(t *testing.T) {
	for kind, want := range map[string]bool{appDown: false, nodeLost: true} {
		if got := endsWithNode(workload.Alert{Kind: kind, Node: "n-3"}); got != want {
			t.Errorf("%s ends with its node: got %t, want %t", kind, got, want)
		}
	}
}

func TestUnplacedInstanceRaisesAppDownAfterAMinute(t *testing.T) {
	type instances = []workload.InstanceStatus
	unplaced := workload.InstanceStatus{App: "shop", Service: "db", State: workload.StatePending}
	stopped := workload.InstanceStatus{App: "shop", Service: "db", Node: "n-1", State: workload.StateStopped}
	moved := workload.InstanceStatus{App: "shop", Service: "db", Node: "n-2", State: workload.StateHealthy}
	crashing := workload.InstanceStatus{App: "shop", Node: "n-1", State: workload.StateBackOff, Failures: 7}
	raised := map[string]workload.Alert{"AppDown-shop": {ID: "AppDown-shop"}}

	var term leaderTerm
	now := time.Now()
	for _, step := range []struct {
		name       string
		after      time.Duration
		instances  instances
		active     map[string]workload.Alert
		wantAlerts int
		wantCheck  time.Duration
	}{
		{name: "its volume moves", instances: instances{unplaced, stopped}, wantCheck: time.Minute},
		{name: "it has followed the volume", after: time.Second, instances: instances{moved}},
		{name: "it waits again", after: time.Hour, instances: instances{unplaced}, wantCheck: time.Minute},
		{name: "another instance keeps crashing", instances: instances{unplaced, crashing}, wantAlerts: 1},
		{name: "an earlier leader has raised the alert", instances: instances{unplaced}, active: raised, wantAlerts: 1},
		{name: "it has waited for a minute", after: time.Minute, instances: instances{unplaced}, wantAlerts: 1},
	} {
		now = now.Add(step.after)
		conditions, _ := troubles(nil, nil, step.instances, nil, step.active, now)
		due, check := term.dueAlerts(conditions, step.active, now)
		if len(due) != step.wantAlerts || check != step.wantCheck {
			t.Errorf("%s: got %d alerts and a check in %s, want %d and %s",
				step.name, len(due), check, step.wantAlerts, step.wantCheck)
		}
	}
}
