package apps

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestRollbackRestoresASecret(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t), t.Context()
	board := c.ready("board")
	for _, id := range []string{c.self, board.ID} {
		c.change(id, func(n *topology.Node) { n.Format = topology.Format })
	}
	wantContent := func(want string) {
		t.Helper()
		plan, _ := c.opts.Plans.Get(board.ID)
		version := plan.Value.Instances[0].Spec.Secrets[0].Version
		f, err := c.FileFor(ctx, "", board.ID, workload.KindSecret, "password")
		if f.Version != version {
			f, err = c.FileFor(ctx, "", board.ID, workload.KindSecret, "password@"+version)
		}
		if err != nil || string(f.Content) != want {
			t.Fatalf("the node gets %q, %v; want %q", f.Content, err, want)
		}
	}
	app := shop("a:1")
	app.Services[0].Update.FailureAction = workload.FailureRollback
	app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/run/secrets/password", Mode: 0o444}}
	c.mustPutFile(workload.KindSecret, "password", "first")
	c.mustPutApp(app)
	c.until(workload.RolloutDone, board)

	c.mustPutFile(workload.KindSecret, "password", "wrong")
	c.until(workload.RolloutRolledBack, board, "web")
	wantContent("first")
	if got := c.Revisions("shop")[0]; got.Revision != 2 || got.Reason != "secret password changed" {
		t.Errorf("revision %d: %s", got.Revision, got.Reason)
	}
	c.mustPutFile(workload.KindSecret, "password", "second")
	c.until(workload.RolloutDone, board)
	wantContent("second")
	if _, changed, err := c.PutApp(ctx, app, Change{By: "admin", Reason: "deploy"}); changed || err != nil {
		t.Errorf("the same app again: changed %v, %v", changed, err)
	}
	first := c.Revisions("shop")[2]
	if _, err := c.FileFor(ctx, "", board.ID, workload.KindSecret, "password@"+first.FileVersions["secret password"]); err == nil {
		t.Error("a node got a version that its plan does not use")
	}

	_, _, err := c.ReviseApp(ctx, "shop", Change{By: "admin", Reason: "rollback"}, func(a *workload.App) error { *a = first; return nil })
	runtest.OK(t, err)
	c.until(workload.RolloutDone, board)
	wantContent("first")
	if got := fmt.Sprint(c.OutdatedFiles()); got != "map[shop:[secret password]]" {
		t.Errorf("outdated: %s", got)
	}
	c.mustPutFile(workload.KindSecret, "password", "second")
	c.until(workload.RolloutDone, board)
	wantContent("second")

	for n := range 2 * workload.RevisionsKept {
		c.mustPutFile(workload.KindSecret, "password", fmt.Sprint(n))
	}
	if versions, revisions := len(c.replaced.All()), len(c.Revisions("shop")); versions != revisions-1 {
		t.Errorf("%d replaced versions for %d revisions", versions, revisions)
	}
	runtest.OK(t, c.RemoveApp(ctx, "shop", Change{}))
	if n := len(c.replaced.All()); n > 0 {
		t.Errorf("%d replaced versions outlast the app", n)
	}
}

func TestSecretVariableMustBeText(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t), t.Context()
	for _, id := range []string{c.self, c.ready("board").ID} {
		c.change(id, func(n *topology.Node) { n.Format = topology.Format })
	}
	app := shop("a:1")
	app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Env: "PASSWORD", Mode: 0o400}}
	c.mustPutFile(workload.KindSecret, "password", "a\x00b")
	if _, _, err := c.PutApp(ctx, app, Change{By: "admin", Reason: "deploy"}); err == nil {
		t.Error("deployed a variable with a NUL byte")
	}
	c.mustPutFile(workload.KindSecret, "password", "text")
	c.mustPutApp(app)
	if _, _, err := c.PutFile(ctx, workload.KindSecret, "password", []byte("\xff"), "admin"); err == nil {
		t.Error("replaced a variable with invalid UTF-8")
	}
}
