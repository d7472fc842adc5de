package master

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// One alert for each lost board and each app that is down, whatever ran
// there, and none for what passes by itself.
func TestOneAlertPerLostNodeAndFailedApp(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	long, just := now.Add(-time.Hour), now.Add(-10*time.Second)
	board := func(name string, lost time.Time) topology.Node {
		n := topology.Node{ID: "n-" + name, Name: name, Status: topology.StatusReady}
		if !lost.IsZero() {
			n.Status, n.Reasons, n.LostSince = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}, &lost
		}
		return n
	}
	instance := func(app, node string, state workload.InstanceState, since time.Time, failures int) workload.InstanceStatus {
		return workload.InstanceStatus{App: app, Service: "web", Slot: "1", Node: node, State: state, Since: since, Failures: failures}
	}
	var twenty []workload.InstanceStatus
	for i := range 20 {
		twenty = append(twenty, instance(fmt.Sprint("app", i), "n-b", workload.StateLost, long, 0), instance(fmt.Sprint("pinned", i), "", workload.StatePending, time.Time{}, 0))
	}
	down := map[string]workload.Alert{"AppDown-shop": {ID: "AppDown-shop", Kind: appDown, Message: "as it was"}}
	for name, c := range map[string]struct {
		nodes     []topology.Node
		instances []workload.InstanceStatus
		standing  map[string]workload.Alert
		want      []string
		next      time.Duration
	}{
		"all healthy":                       {nodes: []topology.Node{board("a", time.Time{})}, instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateHealthy, long, 0)}},
		"a lost board with twenty apps":     {nodes: []topology.Node{board("a", time.Time{}), board("b", long)}, instances: twenty, want: []string{"NodeLost-n-b"}},
		"a board that restarts":             {nodes: []topology.Node{board("b", just)}, next: 50 * time.Second},
		"an app that crashes":               {instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateBackOff, long, 7)}, want: []string{"AppDown-shop"}},
		"an app that has just crashed":      {instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateBackOff, just, 1)}, next: 50 * time.Second},
		"an app whose next attempt is near": {instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateBackOff, just, 7)}, want: []string{"AppDown-shop"}, next: 50 * time.Second},
		"an app that fits nowhere":          {instances: []workload.InstanceStatus{instance("shop", "", workload.StatePending, time.Time{}, 0)}, want: []string{"AppDown-shop"}},
		"it fits nowhere, and a board goes": {nodes: []topology.Node{board("b", just)}, instances: []workload.InstanceStatus{instance("shop", "", workload.StatePending, time.Time{}, 0)}, standing: down, want: []string{"AppDown-shop"}, next: 50 * time.Second},
		"it is tried again":                 {instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateRunning, just, 7)}, standing: down, want: []string{"AppDown-shop"}},
		"it runs well again":                {instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateRunning, long, 0)}, standing: down},
		"it was stopped":                    {instances: []workload.InstanceStatus{instance("shop", "n-a", workload.StateStopped, long, 7)}, standing: down},
		"it was removed":                    {standing: down},
	} {
		due, next := troubles(c.nodes, nil, c.instances, nil, c.standing, now)
		var got []string
		for _, a := range due {
			got = append(got, a.ID)
			if c.standing != nil && a.Message != "as it was" {
				t.Errorf("%s: the alert says %q now", name, a.Message)
			}
		}
		if !slices.Equal(got, c.want) || next != c.next {
			t.Errorf("%s: %v, and again after %v; want %v, %v", name, got, next, c.want, c.next)
		}
	}
}
