package apps

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// shop is an app of one service.
func shop(image string) workload.App {
	return workload.App{Name: "shop", Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Replicas: 1, Spec: workload.ContainerSpec{Image: image, Restart: workload.Restart{Policy: workload.RestartAlways}},
	}}}
}

// What asks for the same makes none, old ones go, the good one
// stays.
func TestOnlyChangesCreateRevisionsAndOldOnesArePruned(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	put := func(image string) (workload.App, bool) {
		t.Helper()
		app, changed, err := c.PutApp(t.Context(), shop(image), Change{By: "admin", Reason: "deploy"})
		runtest.OK(t, err)
		return app, changed
	}
	if app, changed := put("a:1"); app.Revision != 1 || !changed {
		t.Fatalf("the first is %d, changed %v", app.Revision, changed)
	}
	if app, changed := put("a:1"); app.Revision != 1 || changed {
		left, _ := json.Marshal(c.Revisions("shop"))
		t.Fatalf("the same is %d, changed %v: %s", app.Revision, changed, left)
	}
	// A caller that displays a revision may fill in its empty fields.
	shown := c.Revisions("shop")[0]
	shown.Services[0].Placement.Spread = []string{}
	if app, changed := put("a:1"); changed {
		t.Fatalf("after it was shown the same is %d", app.Revision)
	}
	for n := range 2 * workload.RevisionsKept {
		put("a:" + string(rune('A'+n)))
	}
	if list := c.Revisions("shop"); len(list) != workload.RevisionsKept+1 || list[0].Revision != 2*workload.RevisionsKept+1 {
		t.Errorf("%d are kept, the newest is %d", len(list), list[0].Revision)
	}
	if _, err := c.EditApp(t.Context(), "nothing", Change{}, func(*workload.AppRecord, workload.Rollout) error { return nil }); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("an app that is not there was changed: %v, want ErrNotFound", err)
	}
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	if list := c.Revisions("shop"); len(list) != 0 {
		t.Errorf("%d revisions are left", len(list))
	}
}

// No node reports on an app that ran on none.
func TestRemovalIsPublished(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	app := shop("a:1")
	app.Services[0].Placement.Node = "n-none"
	c.mustPutApp(app)
	before := c.changes.Load()
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	if c.changes.Load() == before {
		t.Error("no change was reported")
	}
}

// What is deployed while a new revision is being made stays,
// and so does the content of images.
func TestReviseKeepsAConcurrentDeploy(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.mustPutApp(shop("a:1"))
	var seen []string
	app, changed, err := c.ReviseApp(t.Context(), "shop", Change{By: "admin", Reason: "scale"}, func(app *workload.App) error {
		if seen = append(seen, app.Services[0].Spec.Image); len(seen) == 1 {
			c.mustPutApp(shop("b:1"))
			c.mustPutImage(image("b:1", "b"))
		}
		app.Services[0].Replicas = 3
		return nil
	})
	if err != nil || !changed || app.Revision != 3 || app.Services[0].Replicas != 3 || app.Services[0].Spec.Image != "b:1" {
		t.Errorf("after %v: %+v, changed %v, %v", seen, app, changed, err)
	}
	if _, _, err := c.ReviseApp(t.Context(), "nothing", Change{By: "admin", Reason: "scale"}, nil); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("an app that is not there was changed: %v, want ErrNotFound", err)
	}
}

// A service is given a secret's new content, only nodes that run it
// get it, and it cannot be removed meanwhile.
func TestSecretReachesOnlyTheNodesThatUseIt(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	app := shop("a:1")
	app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/run/secrets/password", Mode: 0o444}}
	if _, _, err := c.PutApp(t.Context(), app, Change{By: "admin", Reason: "deploy"}); !errors.Is(err, topology.ErrInvalid) {
		t.Fatalf("deployed without its secret: %v, want ErrInvalid", err)
	}
	first, _, err := c.PutFile(t.Context(), workload.KindSecret, "password", []byte("one"), "admin")
	runtest.OK(t, err)
	c.mustPutApp(app)
	if s, err := c.situation(nil); err != nil || s.Targets[0].Wanted.Services[0].Spec.Secrets[0].Version != first.Version {
		t.Fatalf("what is placed does not name the secret's content: %+v, %v", s.Targets, err)
	}
	if _, changed, err := c.PutFile(t.Context(), workload.KindSecret, "password", []byte("one"), "admin"); err != nil || changed {
		t.Errorf("the same content again: changed %v, %v", changed, err)
	}
	second, changed, err := c.PutFile(t.Context(), workload.KindSecret, "password", []byte("two"), "admin")
	if err != nil || !changed || second.Version == first.Version {
		t.Errorf("another content: changed %v, version %q after %q, %v", changed, second.Version, first.Version, err)
	}
	if r, _, err := c.App("shop"); err != nil || r.Revision != 2 {
		t.Errorf("the app that uses it has no new revision: %+v, %v", r, err)
	}
	if err := c.RemoveFile(t.Context(), workload.KindSecret, "password"); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("it was removed while it is used: %v, want ErrTransition", err)
	}
	for _, f := range c.Files(workload.KindSecret) {
		if f.Content != nil || len(f.UsedBy) != 1 {
			t.Errorf("it is listed as %+v", f)
		}
	}
	if _, err := c.FileFor(t.Context(), "", "n-0", workload.KindSecret, "password"); err == nil {
		t.Error("an unauthorized node received the secret")
	}
}

// Each content that comes with an app is a file of its own, which
// is there as long as a revision has it.
func TestAppFileLastsAsLongAsItsRevisions(t *testing.T) {
	runtest.Slow(t)
	c := newCluster(t)
	bring := func(content string) (workload.File, bool) {
		t.Helper()
		f, changed, err := c.BringFile(t.Context(), workload.KindConfig, "shop", "shop_conf", []byte(content), "admin", false)
		runtest.OK(t, err)
		return f, changed
	}
	deploy := func(f workload.File) {
		t.Helper()
		app := shop("a:1")
		app.Services[0].Spec.Configs = []workload.SecretUse{{Name: f.Name, Target: "/conf", Mode: 0o444}}
		c.mustPutApp(app)
	}
	first, _ := bring("first")
	deploy(first)
	if again, changed := bring("first"); changed || again.Name != first.Name {
		t.Errorf("the same content is %s after %s, changed: %v", again.Name, first.Name, changed)
	}
	second, changed := bring("second")
	if !changed || second.Name == first.Name {
		t.Errorf("another content is %s after %s, changed: %v", second.Name, first.Name, changed)
	}
	deploy(second)
	if kept, err := c.File(workload.KindConfig, first.Name); err != nil || string(kept.Content) != "first" {
		t.Errorf("the revision that may come back has %q, %v", kept.Content, err)
	}
	if _, _, err := c.PutFile(t.Context(), workload.KindConfig, first.Name, []byte("other"), "admin"); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("it was given another content: %v, want ErrInvalid", err)
	}
	for n := range 2 * workload.RevisionsKept {
		f, _ := bring(fmt.Sprint(n))
		deploy(f)
	}
	if list := c.Files(workload.KindConfig); len(list) != len(c.Revisions("shop")) {
		t.Errorf("%d files are kept for %d revisions", len(list), len(c.Revisions("shop")))
	}
	const atOnce = workload.MaxFilesSize / workload.MaxFileBytes
	large := strings.Repeat("x", workload.MaxFileBytes-10)
	for n := range atOnce / 2 {
		c.mustPutFile(workload.KindConfig, fmt.Sprint("other-", n), large)
	}
	for n := range atOnce { // the oldest revisions make room
		f, _ := bring(fmt.Sprint(n) + large)
		deploy(f)
	}
	left := c.Revisions("shop")
	if _, _, err := c.PutFile(t.Context(), workload.KindConfig, "other", []byte(large), "admin"); err == nil {
		t.Error("there was room for one more")
	}
	// What only the oldest revision has stays while it is being deployed again, though
	// another file of the same deployment needs room.
	old := left[len(left)-1].Services[0].Spec.Configs[0].Name
	kept, err := c.File(workload.KindConfig, old)
	runtest.OK(t, err)
	bring(string(kept.Content))
	bring("new" + large)
	if _, err := c.File(workload.KindConfig, old); err != nil {
		t.Error(err)
	}
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	if list := c.Files(workload.KindConfig); len(list) != atOnce/2 {
		t.Errorf("the app is gone, and %d files stay", len(list))
	}
}

// The same file again is another try, and an edit may take up
// the revision that came back.
func TestRedeployRetriesAFailedUpdate(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	using := func(image string) workload.App {
		app := shop(image)
		app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/run/secrets/password", Mode: 0o444}}
		return app
	}
	c.mustPutFile(workload.KindSecret, "password", "none")
	var app workload.App
	for _, image := range []string{"a:1", "a:2"} {
		var err error
		if app, _, err = c.PutApp(t.Context(), using(image), Change{By: "admin", Reason: "deploy"}); err != nil {
			t.Fatal(err)
		}
	}
	fail := func() {
		t.Helper()
		putRow(c.t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: app.Revision, State: workload.RolloutRolledBack, Good: 1})
	}
	fail()
	again, changed, err := c.PutApp(t.Context(), using("a:2"), Change{By: "admin", Reason: "deploy"})
	if err != nil || !changed || again.Revision != app.Revision+1 {
		t.Fatalf("what failed is not tried again: %d, changed %v, %v", again.Revision, changed, err)
	}
	app = again
	fail()
	if a, err := c.currentRevision("shop"); err != nil || a.Revision != 1 {
		t.Errorf("current revision = %d, %v; want 1", a.Revision, err)
	}
	before, _, err := c.App("shop")
	runtest.OK(t, err)
	after, err := c.EditApp(t.Context(), "shop", Change{}, func(r *workload.AppRecord, rollout workload.Rollout) error {
		r.TakeBack(rollout)
		return nil
	})
	if err != nil || after.Revision != 1 || after.Generation != before.Generation+1 {
		t.Errorf("%+v after %+v, %v", after, before, err)
	}
}

// What is deployed next does not ask for that restart again.
func TestDeployDoesNotRepeatAFailedRestart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	put := func(image string) workload.AppRecord {
		t.Helper()
		c.mustPutApp(shop(image))
		r, _, err := c.App("shop")
		runtest.OK(t, err)
		return r
	}
	put("a:1")
	turns := map[string]int{"web": 1}
	if _, err := c.EditApp(t.Context(), "shop", Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
		r.Turns = turns
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	putRow(c.t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: 1, Turns: turns, State: workload.RolloutRolledBack, Good: 1})
	if r := put("a:2"); len(r.Turns) > 0 || r.Revision != 2 {
		t.Errorf("after a restart that failed: %+v", r)
	}
}

// TestMovesHaveNames: moves show node names, not IDs. A preview of a deploy
// reports what the deploy lacks.
func TestMovesHaveNames(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.ready("board")
	app := shop("a:1")
	app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/a", Mode: 0o444}, {Name: "password", Target: "/b", Mode: 0o444}}
	tried, missing, err := c.TryApp(app, nil)
	if err != nil || len(tried.Moves) != 1 || fmt.Sprint(missing) != "[secret password]" {
		t.Fatalf("%+v, without %v, %v", tried.Moves, missing, err)
	}
	if m := tried.Moves[0]; m.From != "" || m.FromName != "" || m.ToName != "board" && m.ToName != "main" {
		t.Errorf("%+v; the board is %s", m, b.ID)
	}
	with, missing, err := c.TryApp(app, []string{"secret password"})
	if err != nil || len(missing) != 0 || len(with.Moves) != 1 || with.Moves[0].Instance == tried.Moves[0].Instance {
		t.Errorf("with a secret that is to come: %+v, without %v, %v", with.Moves, missing, err)
	}
	move := placement.Move{Instance: "x", From: b.ID, To: b.ID, Why: "revision 2"}
	if got := describeMove(c.named(move)); got != "x replaces an instance on board: revision 2" {
		t.Errorf("move = %q, want x to replace an instance on board with revision 2", got)
	}
}

// TestRolloutsAreEvents: every master reports a rollout's progress and the last log lines of a failure,
// whether or not it is the leader.
func TestRolloutsAreEvents(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	// As another master writes it, that leads.
	r := workload.Rollout{App: "other", Revision: 3, State: workload.RolloutPaused, Reason: "web 1 on board: BackOff", Log: []string{"no database"}}
	if _, _, err := c.rollouts.Collection.Put(t.Context(), "other", r); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"App  app other: revision 3 is " + string(workload.RolloutPaused) + ": web 1 on board: BackOff", "App  app other said: no database"} {
		runtest.Until(t, want, func() bool { return c.receivedEvent(want) })
	}
}
