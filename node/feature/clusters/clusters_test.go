package clusters

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func TestDisconnectedChildRaisesAnAlert(t *testing.T) {
	got := lostChildren([]workload.ChildCluster{{ID: "c-1", Name: "barn", Connected: true}, {ID: "c-2", Name: "farm"}})
	if len(got) != 1 || got[0].Message != "child cluster farm is not connected" {
		t.Errorf("got %+v", got)
	}
}

func TestParentRepeatsAChildsAlerts(t *testing.T) {
	hot := workload.AlertSummary{ID: "hot", Node: "roof", Severity: workload.SeverityError, Message: "is hot"}
	with := func(a ...workload.AlertSummary) *workload.ClusterSummary { return &workload.ClusterSummary{Alerts: a} }
	first := repeated("farm", with(hot), nil)
	if len(first) != 1 || first[0].Message != "cluster farm: roof: is hot" || first[0].Severity != hot.Severity {
		t.Fatalf("got %+v", first)
	}
	named := hot
	named.Message = "roof: is hot"
	if got := repeated("farm", with(named), nil); got[0] != first[0] {
		t.Errorf("with the node's name in the message: got %+v", got)
	}
	stored := first[0]
	stored.ID = "feature." + childAlert + "-" + stored.ID
	active, silenced, reworded := []workload.Alert{stored}, hot, hot
	silenced.Silenced, reworded.Message = true, "is very hot"
	for name, got := range map[string][]workload.Alert{
		"disconnected":   repeated("farm", nil, active),
		"silenced later": repeated("farm", with(silenced), active),
		"reworded":       repeated("farm", with(reworded), active),
	} {
		if len(got) != 1 || got[0] != first[0] {
			t.Errorf("%s: got %+v", name, got)
		}
	}
	hot.ID, reworded.ID = "", ""
	if got := repeated("farm", with(hot, hot), nil); got[0].ID == got[1].ID || got[0].ID != repeated("farm", with(reworded), nil)[0].ID {
		t.Errorf("from an older child: got %+v", got)
	}
	for name, got := range map[string][]workload.Alert{
		"resolved":      repeated("farm", with(), active),
		"silenced":      repeated("farm", with(silenced), nil),
		"another child": repeated("barn", nil, active),
	} {
		if len(got) != 0 {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestTrialFollowsItsCanary(t *testing.T) {
	type children = []workload.ChildCluster
	const older, newest = 1, 2
	child := func(name string, revision int, state workload.AppState) workload.ChildCluster {
		return workload.ChildCluster{ID: name, Name: name, Connected: true, Summary: workload.ClusterSummary{
			ParentApps: map[string]workload.ClusterRevision{"shop": {Number: revision}}, Apps: []workload.AppSummary{{Name: "shop", State: state}},
		}}
	}
	a, b := child("a", older, workload.AppRunning), child("b", older, workload.AppRunning)
	away, labeled, removed := a, b, child("a", newest, "")
	away.Connected, labeled.Labels, removed.Summary.Apps = false, map[string]string{canaryLabel: "true"}, nil
	failing := child("a", newest, workload.AppRunning)
	failing.Summary.Apps[0].Failing = true
	onA, onB, failed := trial{Canary: "a"}, trial{Canary: "b"}, trial{Canary: "a", FailedOn: "a"}
	for _, c := range []struct {
		name     string
		from     trial
		children children
		want     trial
	}{
		{"first by name", trial{}, children{a, b}, onA},
		{"connected", trial{}, children{away, b}, onB},
		{"none connected", trial{}, children{away}, trial{}},
		{"healthy", trial{}, children{child("a", older, workload.AppDegraded), b}, onB},
		{"labeled", onA, children{a, labeled}, onB},
		{"not delivered", onA, children{a, b}, onA},
		{"an earlier update failed", onA, children{child("a", older, workload.AppRolledBack), b}, onA},
		{"deploying", onA, children{child("a", newest, workload.AppDeploying), b}, onA},
		{"disconnected", onA, children{away, b}, onA},
		{"stopped there", onA, children{child("a", older, workload.AppStopped), b}, onB},
		{"removed there", onA, children{removed, b}, onB},
		{"no longer matches", onA, children{b}, onB},
		{"running", onA, children{child("a", newest, workload.AppRunning), b}, trial{Canary: "a", Passed: true}},
		{"between two crashes", onA, children{failing, b}, onA},
		{"rolled back", onA, children{child("a", newest, workload.AppRolledBack), b}, failed},
		{"paused", onA, children{child("a", newest, workload.AppPaused), b}, failed},
		{"repaired locally", failed, children{child("a", newest, workload.AppRunning), b}, failed},
	} {
		app := workload.ClusterApp{App: workload.App{Name: "shop"}, Revision: workload.ClusterRevision{Number: newest}}
		if got := nextTrial(clusterApp{app, &c.from}, c.children); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestOldRemovalExpiresUnlessAChildHasTheApp(t *testing.T) {
	var apps []store.Record[clusterApp]
	for i := range keptRemovals + 3 { // the first is deployed, and a child still has the second
		apps = append(apps, store.Record[clusterApp]{Key: fmt.Sprint(i), Revision: int64(i), Value: clusterApp{ClusterApp: workload.ClusterApp{Removed: i > 0}}})
	}
	child := workload.ChildCluster{Summary: workload.ClusterSummary{ParentApps: map[string]workload.ClusterRevision{"1": {}}}}
	if got := oldRemovals(apps, []workload.ChildCluster{child}); len(got) != 1 || got[0].Key != "2" {
		t.Errorf("got %+v", got)
	}
}

func TestInvalidPoliciesAreRefused(t *testing.T) {
	t.Parallel()
	c, ctx := featuretest.Start(t, Serve), t.Context()
	for want, p := range map[string]Policy{
		"rules[0]: when is required": {Rules: []alerting.Rule{{Name: "hot"}}},
		"invalid log_level":          {Config: PolicySettings{LogLevel: "loud"}},
		"heartbeat_interval 0s":      {Config: PolicySettings{HeartbeatInterval: new(topology.Duration)}},
		"reboot.at":                  {Config: PolicySettings{Reboot: &topology.RebootSchedule{At: "sunday"}}},
		"no child cluster matches":   {},
	} {
		_, err := PutPolicy.Call(ctx, c.As(auth.RoleAdmin), PolicyRequest{Policy: p})
		c.WantError(err, api.KindInvalid, want)
	}
	if got, err := GetPolicy.Call(ctx, c.As(auth.RoleAdmin), op.None{}); err != nil || len(got.Policy.Rules) > 0 || got.Policy.Config != (PolicySettings{}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
