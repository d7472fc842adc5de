package apps

import (
	"fmt"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func shopWithSecret(image string) workload.App {
	app := shop(image)
	app.Services[0].Update.FailureAction = workload.FailureRollback
	app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/password", Mode: 0o444}}
	return app
}

// replaceThenDeploy replaces the secret of a running app, and deploys next before the new value has been seen to work.
func replaceThenDeploy(t *testing.T, next workload.App) (*cluster, topology.Node) {
	c := newCluster(t)
	board := c.ready("board")
	for _, id := range []string{c.self, board.ID} {
		c.change(id, func(n *topology.Node) { n.Format = topology.Format })
	}
	c.mustPutFile(workload.KindSecret, "password", "leaked")
	c.mustPutApp(shopWithSecret("a:1"))
	c.until(workload.RolloutDone, board)
	c.mustPutFile(workload.KindSecret, "password", "new")
	c.mustPutApp(next)
	// A report for the plan of revision 2 would show that the new value works.
	runtest.Until(t, "revision 3 is planned", func() bool {
		record, _ := c.apps.Get("shop")
		plan, _ := c.opts.Plans.Get(board.ID)
		isNext := func(i workload.Instance) bool { return i.Revision == 3 }
		return record.Value.Revision == 3 && slices.ContainsFunc(plan.Value.Instances, isNext)
	})
	return c, board
}

func (c *cluster) wantPlanned(board topology.Node, want string) {
	c.t.Helper()
	plan, _ := c.opts.Plans.Get(board.ID)
	var got []string
	for _, i := range plan.Value.Instances {
		f, _ := c.File(workload.KindSecret, "password")
		if version := i.Spec.Secrets[0].Version; version != f.Version {
			f, _ = c.replacedFor(plan.Value, workload.KindSecret, "password@"+version)
		}
		got = append(got, i.Spec.Image+" "+string(f.Content))
	}
	if fmt.Sprint(got) != "["+want+"]" {
		c.t.Errorf("the plan has %q, want %q", got, want)
	}
}

func TestAutomaticRollbackKeepsAnUntriedSecret(t *testing.T) {
	t.Parallel()
	c, board := replaceThenDeploy(t, shopWithSecret("a:2"))
	c.until(workload.RolloutRolledBack, board, "web")
	c.wantPlanned(board, "a:1 new")
	if _, rollout, _ := c.Rollout("shop"); rollout.Good != 2 || rollout.Proven != 0 {
		t.Errorf("got %+v, want revision 2 as the only good one", rollout)
	}
}

func TestAutomaticRollbackUndoesASecretThatMayBeTheCause(t *testing.T) {
	t.Parallel()
	unrelated := shopWithSecret("a:1")
	unrelated.Timezone = "Europe/Berlin"
	c, board := replaceThenDeploy(t, unrelated)
	c.until(workload.RolloutRolledBack, board, "web")
	c.wantPlanned(board, "a:1 leaked")
	if got := fmt.Sprint(c.OutdatedFiles()); got != "map[shop:[secret password]]" {
		t.Errorf("outdated files = %s, want the secret", got)
	}
}

func TestStalledRollbackToAnUntriedSecretContinues(t *testing.T) {
	t.Parallel()
	c, _ := replaceThenDeploy(t, shopWithSecret("a:2"))
	record, _, _ := c.Rollout("shop")
	stored := workload.Rollout{App: "shop", Revision: 3, State: workload.RolloutRollingBack, Good: 2, Proven: 1}
	stalled := stored
	stalled.Stalled = "web 1 does not become ready"
	target := placement.Target{Record: record, Rollout: stored}
	if got := c.withSafeSecrets(target, stored); got.Good != 2 {
		t.Errorf("before it stalls: got %+v, want the target 2", got)
	}
	if got := c.withSafeSecrets(target, stalled); got.Good != 1 || got.Paused() || got.Proven != 0 {
		t.Errorf("got %+v, want a rollback to revision 1", got)
	}
}

func TestAutomaticRollbackKeepsTheRestrictionsOfAWebsite(t *testing.T) {
	t.Parallel()
	c := networked(t, func(o *Options) { o.SignHost = clusterCA(t).SignHost })
	c.newNodes()
	board := topology.Node{ID: "n-board"}
	for _, id := range []string{c.self, board.ID} {
		c.change(id, func(n *topology.Node) { n.Format = topology.Format })
	}
	putRow(t, c.opts.Reports, board.ID, workload.Report{Node: board.ID, TunnelKey: []byte("key")})
	site := func(image string, web workload.Web) workload.App {
		app := shop(image)
		app.Networks = map[string]workload.Network{"default": {}}
		app.Services[0].Spec.Networks = []workload.NetworkUse{{Name: "default"}}
		app.Services[0].Update.FailureAction = workload.FailureRollback
		app.Services[0].Web = &web
		return app
	}
	wantRestricted := func(when string) {
		t.Helper()
		var sites []workload.Web
		runtest.Until(t, when+", the plan has the port of revision 1", func() bool {
			plan, _ := c.opts.Plans.Get(board.ID)
			sites = plan.Value.Network.Websites()
			return len(sites) == 1 && sites[0].Target() == 80
		})
		got := sites[0].Access
		got.Version = ""
		if want := (workload.WebAccess{Port: 80, BasicAuth: "users", AllowFrom: "10.0.0.0/24"}); got != want {
			t.Errorf("%s, the website has %+v, want %+v", when, got, want)
		}
	}
	runtest.OK(t, c.putSecret("users", "ann:one"))
	runtest.OK(t, c.deploy(site("a:1", workload.Web{Host: "shop.test", Port: 80})))
	runtest.Until(t, "the plan has the website", func() bool {
		plan, _ := c.opts.Plans.Get(board.ID)
		return len(plan.Value.Network.Websites()) > 0
	})
	c.until(workload.RolloutDone, board)
	access := workload.WebAccess{Port: 8080, BasicAuth: "users", AllowFrom: "10.0.0.0/24"}
	runtest.OK(t, c.deploy(site("a:2", workload.Web{Host: "shop.test", Access: access})))
	c.until(workload.RolloutRolledBack, board, "web")
	wantRestricted("after the rollback")
	record, _, _ := c.App("shop")
	if lost := c.describe(record, nil).LostRestrictions; len(lost) > 0 {
		t.Errorf("the status lists the lost restrictions %q, want none", lost)
	}

	runtest.OK(t, c.Restart(t.Context(), "shop", Change{}, "web"))
	c.until(workload.RolloutDone, board)
	wantRestricted("after a restart")
}
