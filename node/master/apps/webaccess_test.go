package apps

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestRestrictedWebsiteIsValidated(t *testing.T) {
	t.Parallel()
	c := networked(t, func(o *Options) { o.SignHost = clusterCA(t).SignHost })
	c.newNodes()
	putRow(t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", TunnelKey: []byte("key")})
	app := at(named("shop", nil, nil), "shop.test")
	app.Services[1].Web = &workload.Web{Host: "shop.test", Path: "/admin", Access: workload.WebAccess{Port: 80, BasicAuth: "users"}}
	planned := func(want workload.WebAccess) {
		t.Helper()
		runtest.Until(t, fmt.Sprint("the plan has ", want), func() bool {
			plan, _ := c.opts.Plans.Get("n-board")
			return slices.ContainsFunc(plan.Value.Network.Websites(), func(w workload.Web) bool { return w.Path != "" && w.Port == 0 && w.Access == want })
		})
	}
	wantError(t, c.deploy(app), "secret users not found")
	runtest.OK(t, c.putSecret("users", "hunter2"))
	wantError(t, c.deploy(app), "line 1 is not USER:PASSWORD")
	runtest.OK(t, c.putSecret("users", "ann:one"))
	runtest.OK(t, c.deploy(app))
	for content, want := range map[string]string{
		"# nobody": "no user", "ann:": "line 1", "ann:a\nann:b": "line 2 repeats", "ann:$apr1$salt$hash": "bcrypt", "ann:{SHA}hash": "bcrypt",
		"ann:$2y$20$" + strings.Repeat("a", 53): "cost",
	} {
		wantError(t, c.putSecret("users", content), want)
	}
	wantError(t, c.RemoveFile(t.Context(), workload.KindSecret, "users"), "used by shop")

	runtest.OK(t, c.putSecret("users", "ann:two"))
	access := app.Services[1].Web.Access
	access.Version, _ = c.fileVersion(workload.KindSecret, "users")
	planned(access)
	if f, err := c.FileFor(t.Context(), "", "n-board", workload.KindSecret, "users"); string(f.Content) != "ann:two" || len(c.Revisions("shop")) != 1 {
		t.Errorf("got %q, %v and %d revisions", f.Content, err, len(c.Revisions("shop")))
	}

	app.Services[1].Web.Port = 80
	wantError(t, app.Validate(), "instead of port")
	app.Services[1].Web.Port, app.Services[1].Web.Access = 0, workload.WebAccess{} // as a client that lacks the field sends it
	wantError(t, app.Validate(), "invalid port 0")
}

func TestRollbackReportsLostRestriction(t *testing.T) {
	t.Parallel()
	c := networked(t, func(o *Options) { o.SignHost = clusterCA(t).SignHost })
	c.newNodes()
	board := topology.Node{ID: "n-board"}
	open, closed := shop("a:1"), shop("a:2")
	open.Networks = map[string]workload.Network{"default": {}}
	closed.Networks = map[string]workload.Network{"default": {Internal: true}}
	for _, app := range []workload.App{open, closed} {
		app.Services[0].Spec.Networks = []workload.NetworkUse{{Name: "default"}}
		app.Services[0].Update.FailureAction = workload.FailureRollback
	}
	const want = "service web is no longer limited to internal networks"
	runtest.OK(t, c.deploy(open))
	c.until(workload.RolloutDone, board)
	runtest.OK(t, c.deploy(closed))
	if _, notes := c.Adapt(open); !slices.Contains(notes, want) {
		t.Errorf("a deploy notes %q", notes)
	}
	c.until(workload.RolloutRolledBack, board, "web")
	record, _, _ := c.App("shop")
	if lost := c.describe(record, nil).LostRestrictions; !slices.Equal(lost, []string{want}) {
		t.Errorf("after the rollback: %q", lost)
	}
}

func (c *cluster) putSecret(name, content string) error {
	_, _, err := c.PutFile(c.t.Context(), workload.KindSecret, name, []byte(content), "test")
	return err
}

func wantError(t *testing.T, err error, want string) {
	if t.Helper(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
