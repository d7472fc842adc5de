package master

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestFailingAppIsNotShownAsRunning(t *testing.T) {
	c := newCluster(t, nil)
	b := c.ready("one")
	app := workload.App{Name: "shop", Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Replicas: 1, Spec: workload.ContainerSpec{Image: "web:1", Restart: workload.Restart{Policy: workload.RestartAlways}},
	}}}
	if _, _, err := c.apps.PutApp(t.Context(), app, apps.Change{By: "admin", Reason: "deploy"}); err != nil {
		t.Fatal(err)
	}
	shows := func(state workload.InstanceState, failures int, word string, alerted bool) {
		t.Helper()
		eventually(t, "the app is "+word, func() string {
			plan, _ := c.plans.Get(b.id)
			r := b.report()
			for _, i := range plan.Value.Instances {
				r.Instances = append(r.Instances, workload.InstanceStatus{
					ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, State: state, Failures: failures, HealthyWithin: new(topology.Duration),
				})
			}
			b.applyPlans()
			b.send(r)
			if got := c.apps.Apps(); len(got) != 1 || got[0].Word() != word || c.alerts.Has(alertID(appDown, "shop")) != alerted {
				return fmt.Sprintf("%+v", got)
			}
			return ""
		})
	}
	shows(workload.StateRunning, 0, "Running", false)
	shows(workload.StateBackOff, 7, "Down", true)
	shows(workload.StateRunning, 7, "Failing", true)
	shows(workload.StateRunning, 0, "Running", false)
}

func TestUnheldAddressesRaiseAlerts(t *testing.T) {
	got := unheldAddresses([]workload.ClusterAddress{
		{Address: netip.MustParseAddr("192.0.2.1"), Holder: "one", Nodes: []string{"one"}},
		{Address: netip.MustParseAddr("192.0.2.2"), Nodes: []string{"one"}},
		{Address: netip.MustParseAddr("198.51.100.1")},
	})
	if len(got) != 2 || !strings.Contains(got[0].Hint, "one") || !strings.Contains(got[1].Message, "198.51.100.1: no node is in its subnet") {
		t.Errorf("conditions = %+v, want one naming node one, and one for an address outside all subnets", got)
	}
}
