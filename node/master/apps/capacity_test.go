package apps

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// sized is an app of services with that many replicas, each with a variable of that many bytes.
func sized(name string, services, replicas, bytes int) workload.App {
	app := workload.App{Name: name}
	for n := range services {
		s := shop("a:1").Services[0]
		s.Name, s.Replicas, s.Spec.Env = fmt.Sprintf("s%03d", n), replicas, map[string]string{"A": strings.Repeat("x", bytes)}
		app.Services = append(app.Services, s)
	}
	return app
}

func (c *cluster) scale(name string, replicas int) error {
	_, _, err := c.ReviseApp(c.t.Context(), name, Change{By: "admin", Reason: "scale"}, func(app *workload.App) error {
		app.Services[0].Replicas = replicas
		return nil
	})
	return err
}

func (c *cluster) setStopped(name string, stopped bool) error {
	_, err := c.EditApp(c.t.Context(), name, Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
		r.Stopped = stopped
		return nil
	})
	return err
}

func TestInstancesAboveTheLimitsAreRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	runtest.OK(t, errors.Join(c.deploy(sized("a", 2, 500, 0)), c.deploy(sized("b", 1, 10, 90<<10)), c.deploy(sized("c", 1, 900, 0)), c.setStopped("c", true)))
	for want, app := range map[string]workload.App{
		"the app would have 100000 instances: at most 1000": sized("new", 100, 1000, 0),
		"at most 1024 KiB":                           sized("new", 1, 40, 30<<10),
		"it would have 2001 instances: at most 2000": sized("new", 1, 91, 0),
		"at most 2048 KiB":                           sized("new", 1, 10, 90<<10),
	} {
		_, _, tried := c.TryApp(app, nil)
		for way, err := range map[string]error{"deploy": c.deploy(app), "dry run": tried} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", way, err, want)
			}
		}
	}
	for want, err := range map[string]error{"1001 instances": c.scale("a", 501), "2001 instances": c.scale("c", 991)} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("scale: %v, want %q", err, want)
		}
	}
	if err := c.scale("c", 990); err != nil {
		t.Errorf("scale to the limit: %v", err)
	}
}

func TestAliasLimitCountsAllApps(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	aliased := func(name string) workload.App {
		app := named(name, nil)
		use := &app.Services[0].Spec.Networks[0]
		for n := range 400 {
			use.Aliases = append(use.Aliases, fmt.Sprintf("%s%0200d", name, n))
		}
		return app
	}
	runtest.OK(t, c.deploy(aliased("one")))
	if err := c.deploy(aliased("two")); err == nil || !strings.Contains(err.Error(), "at most 128 KiB") {
		t.Errorf("a second app with 80 KiB of aliases: %v", err)
	}
}

// Such an app is planned, and can do everything but grow.
func TestAppAboveTheLimitsRunsButCannotGrow(t *testing.T) {
	runtest.Slow(t)
	c := newCluster(t)
	board := c.ready("board")
	app := sized("old", 3, 700, 400)
	app.Revision = 1
	if _, err := c.opts.Store.Commit(t.Context(), c.revisions.Collection.OpCreate(revisionKey("old", 1), app), c.apps.Collection.OpCreate("old", workload.AppRecord{Name: "old", Revision: 1})); err != nil {
		t.Fatal(err)
	}
	runtest.Eventually(t, "a full plan", func() string {
		if plan, _ := c.opts.Plans.Get(board.ID); len(plan.Value.Instances) != workload.MaxNodeInstances {
			return fmt.Sprint(len(plan.Value.Instances), " instances")
		}
		return ""
	})
	app.Revision, app.Services[0].Spec.Image = 0, "a:2"
	if err := errors.Join(c.setStopped("old", true), c.setStopped("old", false), c.deploy(app), c.scale("old", 699)); err != nil {
		t.Error(err)
	}
	if err := c.scale("old", 701); err == nil {
		t.Error("it grows further")
	}
}

// A limited user's app makes room in its own history, and cannot take the other apps' room.
func TestLimitedUserStaysWithinTheFileQuota(t *testing.T) {
	runtest.Slow(t)
	c := newCluster(t)
	bring := func(app string, n int, limited bool) (workload.File, error) {
		content := []byte(strings.Repeat(string(rune('a'+n)), workload.MaxFileBytes))
		f, _, err := c.BringFile(t.Context(), workload.KindSecret, app, "key", content, "ci", limited)
		return f, err
	}
	const fit = workload.MaxAppFilesSize / workload.MaxFileBytes
	for n := range fit + 2 {
		f, err := bring("shop", n, true)
		app := shop("a:1")
		app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: f.Name, Target: "/key"}}
		if err != nil || c.deploy(app) != nil {
			t.Fatalf("deploy %d: %v", n, err)
		}
	}
	for n := range fit + 1 {
		if _, err := bring("blog", n, true); (err != nil) != (n == fit) {
			t.Errorf("secret %d of one app: %v", n+1, err)
		}
	}
	if _, err := bring("blog", fit, false); err != nil {
		t.Errorf("an administrator has no share: %v", err)
	}
}
