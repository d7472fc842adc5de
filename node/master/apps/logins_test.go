package apps

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestWebsiteNeedsItsLoginServiceAndNewNodes(t *testing.T) {
	t.Parallel()
	c := networked(t, func(o *Options) { o.SignHost = clusterCA(t).SignHost })
	c.newNodes()
	putRow(t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", TunnelKey: []byte("key")})
	format := func(format int) { c.change("n-board", func(n *topology.Node) { n.Format = format }) }
	planned := func(what string, matches func(workload.WebAccess) bool) {
		t.Helper()
		runtest.Until(t, "the plan has "+what, func() bool {
			plan, _ := c.opts.Plans.Get("n-board")
			return slices.ContainsFunc(plan.Value.Network.Websites(), func(w workload.Web) bool { return matches(w.Access) })
		})
	}
	wantClosed := func(when string, want int) {
		t.Helper()
		if got := c.ClosedWebsites(); len(got) != want {
			t.Errorf("%s: the closed websites are %v, want %d", when, got, want)
		}
	}
	wiki := named("wiki", nil)
	access := workload.WebAccess{Port: 80, ForwardAuth: workload.ForwardAuth{Address: "http://a.sso:4180"}}
	wiki.Services[0].Web = &workload.Web{Host: "wiki.test", Access: access}

	format(topology.Format)
	c.change(c.self, func(n *topology.Node) { n.Format = topology.Format })
	wantError(t, c.deploy(wiki), "the login service sso/a of wiki.test does not exist")
	runtest.OK(t, c.deploy(named("sso", nil)))
	format(5)
	wantError(t, c.deploy(wiki), "piccolo on board is too old for forward_auth")
	format(topology.Format)
	runtest.OK(t, c.deploy(wiki))
	planned("the login service", workload.WebAccess.Forwards)
	format(5)
	planned("a locked website", func(a workload.WebAccess) bool { return a.NeedsLogin() && !a.Forwards() })
	format(topology.Format)
	planned("the login service again", workload.WebAccess.Forwards)

	wantClosed("while the login service runs", 0)
	stop := func(app string) {
		_, err := c.EditApp(t.Context(), app, Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
			r.Stopped = true
			return nil
		})
		runtest.OK(t, err)
	}
	stop("sso")
	wantClosed("after the login service was stopped", 1)
	stop("wiki")
	wantClosed("after the website was stopped too", 0)
}
