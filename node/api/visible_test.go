package api

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func TestHealthCheckOutputIsHiddenFromViewers(t *testing.T) {
	const cause, output = "its health check failed 3 times in a row", ": no answer from db://me:hunter2@db"
	if now := workload.CheckFailed(3, output[2:]); now != cause+output {
		t.Errorf("a node says %q, one of format 0 %q", now, cause+output)
	}
	for role, want := range map[auth.Role]string{auth.RoleViewer: cause, auth.RoleOperator: cause + output} {
		p := auth.Principal{Kind: auth.KindUser, ID: "anna", Rights: &auth.Rights{Role: role}}
		app, instance, event := workload.AppStatus{Reason: cause + output}, workload.InstanceStatus{Reason: cause + output}, Event{Message: cause + output}
		if !seeApp(p, &app) || !seeInstance(p, &instance) || !seeEvent(p, &event) || app.Reason != want || instance.Reason != want || event.Message != want {
			t.Errorf("a %s sees %q, %q and %q", role, app.Reason, instance.Reason, event.Message)
		}
		summary := []workload.AppSummary{{Reason: cause + output}}
		child := workload.ChildCluster{Summary: workload.ClusterSummary{Apps: summary}}
		given := workload.ClusterAppStatus{Clusters: []workload.ClusterAppState{{Reason: cause + output}}}
		if !seeChild(p, &child) || !seeClusterApp(p, &given) || child.Summary.Apps[0].Reason != want || given.Clusters[0].Reason != want || summary[0].Reason != cause+output {
			t.Errorf("of a child a %s sees %+v and %+v", role, child, given)
		}
	}
}

// TestRolloutEventsAreFilteredByRoleAndApp uses the messages that a test of node/master/apps expects from the masters.
func TestRolloutEventsAreFilteredByRoleAndApp(t *testing.T) {
	for role, want := range map[auth.Role]string{auth.RoleViewer: "[true false false false]", auth.RoleOperator: "[true true false false]"} {
		p := auth.Holder("ci", auth.Rights{Role: role, Apps: []string{"shop"}})
		var seen []bool
		for _, message := range []string{
			"app shop: revision 3 is paused", "app shop said: no database", "app other: revision 3 is paused", "app other said: no database",
		} {
			seen = append(seen, seeEvent(p, &Event{Kind: "App", Message: message}))
		}
		if got := fmt.Sprint(seen); got != want {
			t.Errorf("a %s sees %s, want %s", role, got, want)
		}
	}
}

func TestNamesOfOtherApps(t *testing.T) {
	p := auth.Holder("ci", auth.Rights{Role: auth.RoleOperator, Apps: []string{"shop"}})
	self := seeSelf(p, SelfStatus{Volumes: []string{"shop/data", "shop-db/data"}, StoppedLocally: []string{"shop-db-x-1", "shop-web-1"}},
		[]workload.InstanceStatus{{ID: "shop-db-x-1", App: "shop-db"}, {ID: "shop-web-1", App: "shop"}})
	file := workload.File{UsedBy: []string{"shop", "vault"}}
	sees := seeFile(p, &file)
	if got := fmt.Sprint(self.Volumes, self.StoppedLocally, sees, file.UsedBy); got != "[shop/data] [shop-web-1] true [shop]" {
		t.Error(got)
	}
	const pending = "a: port 53/udp is taken by vault-dns-1-0123abcd; b: 9 MB of 512 MB are free, 64 MB are asked for" +
		"; on b vault/db reserves 300 MB and need not be there: deploy vault with the constraint node.hostname!=b for it"
	if got := seeUnmarked(p, pending); got != "a: port 53/udp is taken; b: 9 MB of 512 MB are free, 64 MB are asked for" {
		t.Error(got)
	}
}

// TestOtherAppsInOutages checks the texts that quote an instance's reason.
func TestOtherAppsInOutages(t *testing.T) {
	const outage = "shop/web is down: it is pending on a: waiting for %s to release port 80/tcp"
	full := fmt.Sprintf(outage, "zoo-cat-1-0123abcd")
	for want, apps := range map[string][]string{full: nil, fmt.Sprintf(outage, "another instance"): {"shop"}} {
		p := auth.Holder("ci", auth.Rights{Role: auth.RoleViewer, Apps: apps})
		shared := []workload.ServiceStatus{{Down: full}}
		app, alert := workload.AppStatus{Name: "shop", Services: shared}, workload.Alert{App: "shop", Message: full}
		if !seeApp(p, &app) || !seeAlert(p, &alert) || app.Services[0].Down != want || alert.Message != want {
			t.Errorf("apps %v: got %q and %q, want %q", apps, app.Services[0].Down, alert.Message, want)
		}
		if shared[0].Down != full {
			t.Errorf("apps %v: the shared status was modified", apps)
		}
	}
}

func TestProgramIsHiddenFromViewers(t *testing.T) {
	for _, cause := range []string{podman.ErrNoCommand.Error(), CommandFailed} {
		shown := "rule shop/dump/run failed: " + cause
		full := shown + ": crun: executable file `hunter2` not found"
		for role, want := range map[auth.Role]string{auth.RoleViewer: shown, auth.RoleOperator: full} {
			if got := seeUnmarked(auth.Holder("anna", auth.Rights{Role: role}), full); got != want {
				t.Errorf("%s: got %q, want %q", role, got, want)
			}
		}
	}
}

func TestProgramFitsInAuditEntry(t *testing.T) {
	id := strings.Repeat("a", 64)
	_, resource := Command{"n-" + id[:26], id, streamproto.ExecRequest{Command: []string{"/" + id + "/psql", "hunter2"}}}.audit()
	if got := topology.Shorten(resource); !strings.HasSuffix(got, ": psql") {
		t.Errorf("got %q", got)
	}
}

// TestRedactionIgnoresWording uses a wording that no release has written.
func TestRedactionIgnoresWording(t *testing.T) {
	why := workload.Say("blocked by ", workload.OtherApp("zoo"), workload.Output(" <hunter2>"))
	for role, want := range map[auth.Role]string{auth.RoleViewer: "blocked by another app", auth.RoleOperator: "blocked by another app <hunter2>"} {
		p := auth.Holder("ben", auth.Rights{Role: role, Apps: []string{"shop"}})
		app, instance := workload.AppStatus{Name: "shop", Services: make([]workload.ServiceStatus, 1)}, workload.InstanceStatus{App: "shop"}
		app.SetWhy(why)
		app.Services[0].SetWhy(why)
		instance.SetWhy(why)
		alert := workload.Alert{App: "shop", Message: why.Plain, MessageMarks: why.Marks}
		shared := workload.Event{App: "shop", Marks: why.Marks}.Data()
		event := Event{Message: why.Plain, Data: shared}
		if !seeApp(p, &app) || !seeInstance(p, &instance) || !seeAlert(p, &alert) || !seeEvent(p, &event) || len(shared) != 2 {
			t.Errorf("%s: an object is hidden, or shared data was modified: %v", role, shared)
		}
		for n, got := range []string{app.Reason, app.Services[0].Down, instance.Reason, alert.Message, event.Message} {
			if got != want {
				t.Errorf("%s, text %d: got %q, want %q", role, n, got, want)
			}
		}
		if seen := seeEvent(p, &Event{Data: workload.Event{App: "shop", Output: true}.Data()}); seen != (role == auth.RoleOperator) {
			t.Errorf("%s sees output: %v", role, seen)
		}
	}
}

func TestVolumeEventOfFormat2(t *testing.T) {
	if app := (Event{Kind: "VolumeMoved", Message: "app shop: volume db is now written on a instead of b"}).App(); app != "shop" {
		t.Errorf("got %q", app)
	}
}
