package workload

import (
	"slices"
	"strings"
	"testing"
)

func TestLostRestrictionsAreListed(t *testing.T) {
	before := App{Revision: 2, Networks: map[string]Network{"back": {Internal: true}}, Services: []Service{
		{Name: "admin", Web: &Web{Host: "shop", Path: "/admin", Access: WebAccess{BasicAuth: "users", AllowFrom: "10.0.0.0/24"}}},
		{Name: "db", Spec: ContainerSpec{Networks: []NetworkUse{{Name: "back"}}}},
		{Name: "web", Web: &Web{Host: "shop"}, Spec: ContainerSpec{Egress: []string{"10.0.0.0/24", "internet:443"}}},
	}}
	const both = "website shop/admin is no longer limited by allow_from; website shop/admin no longer requires a password"
	for _, c := range []struct {
		change func(a *App, admin *Web)
		want   string
	}{
		{func(*App, *Web) {}, ""},
		{func(a *App, _ *Web) { a.Services = a.Services[1:2] }, ""},
		{func(a *App, _ *Web) { a.Services[0].Name = "renamed" }, ""},
		{func(_ *App, w *Web) { w.Access.AllowFrom, w.Access.BasicAuth = "10.0.0.7", "newer" }, ""},
		{func(a *App, _ *Web) { a.Services[2].Spec.Egress = []string{"10.0.0.7:80", "internet:443"} }, ""},
		{func(_ *App, w *Web) { w.Access = WebAccess{} }, both},
		{func(a *App, _ *Web) { a.Services = a.Services[1:] }, both},
		{func(a *App, _ *Web) { a.Services[1].Web = &Web{Host: "shop", Path: "/admin/db"} }, strings.ReplaceAll(both, "admin", "admin/db")},
		{func(a *App, w *Web) { a.Services, w.Host, w.Access.BasicAuth = a.Services[:1], "new", "" }, "website new/admin no longer requires a password"},
		{func(_ *App, w *Web) { w.Access.AllowFrom = "10.0.0.0/8" }, "website shop/admin allows more addresses"},
		{func(_ *App, w *Web) { w.TrustedProxies = "10.1.0.1" }, "website shop/admin lets more proxies state a client's address"},
		{func(a *App, w *Web) { a.Revision, w.Access.BasicAuth = 1, "older" }, "website shop/admin accepts its earlier passwords again"},
		{func(a *App, _ *Web) { a.Services[2].Spec.Egress = nil }, "service web is no longer limited by egress"},
		{func(a *App, _ *Web) { a.Services[2].Spec.Egress = []string{"internet"} }, "the egress of service web allows more destinations"},
		{func(a *App, _ *Web) { a.Networks["back"] = Network{} }, "service db is no longer limited to internal networks"},
	} {
		next := before.Clone()
		c.change(&next, next.Services[0].Web)
		if got := strings.Join(before.LostRestrictions(next), "; "); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestProbesUseTheWebsitesName(t *testing.T) {
	s := Service{Web: &Web{Host: "shop.test", Port: 80}, Spec: ContainerSpec{
		Live: &HealthCheck{Test: []string{"HTTP", "8080/health"}}, Ready: &HealthCheck{Test: []string{"HTTPS", "80"}},
	}}
	i := App{}.Instance(s)
	got := Plan{Instances: []Instance{i}}.OnNode()[0].Spec
	if len(got.Live.Test) != 2 || !slices.Equal(got.Ready.Test, []string{"HTTPS", "80", "shop.test"}) || !got.Ready.Dials() || len(s.Spec.Ready.Test) != 2 {
		t.Errorf("the node probes %q and %q, and the plan has %q", got.Live.Test, got.Ready.Test, s.Spec.Ready.Test)
	}
}

func TestStricterSettingsOfAWebsiteAreKept(t *testing.T) {
	limited := func(users, clients, proxies string) Web {
		return Web{Host: "shop", TrustedProxies: proxies, Access: WebAccess{Port: 80, BasicAuth: users, AllowFrom: clients}}
	}
	open := Web{Host: "shop", Port: 80}
	const lan, one = "10.0.0.0/24", "10.0.0.7"
	for name, c := range map[string]struct{ good, failed, want Web }{
		"no restriction":    {open, open, open},
		"added":             {open, limited("users", lan, one), limited("users", lan, one)},
		"removed":           {limited("users", lan, ""), open, limited("users", lan, "")},
		"new passwords":     {limited("old", "", ""), limited("new", "", ""), limited("new", "", "")},
		"narrowed":          {limited("", lan, ""), limited("", one, ""), limited("", one, "")},
		"widened":           {limited("", one, ""), limited("", lan, one), limited("", one, "")},
		"fewer proxies":     {limited("", lan, lan), limited("", lan, one), limited("", lan, one)},
		"another mechanism": {limited("users", "", ""), limited("", lan, ""), limited("users", lan, "")},
	} {
		for _, service := range []string{"web", "renamed"} {
			good := App{Revision: 1, Services: []Service{{Name: "web", Web: new(c.good)}}}
			failed := App{Revision: 2, Services: []Service{{Name: service, Web: new(c.failed)}}}
			got, changed := good.WithRestrictionsOf(failed)
			if w := *got.Services[0].Web; w != c.want || changed != (c.want != c.good) || *good.Services[0].Web != c.good {
				t.Errorf("%s: got %+v (changed: %t), want %+v", name, w, changed, c.want)
			}
			if lost := failed.LostRestrictions(got); len(lost) > 0 {
				t.Errorf("%s: still loses %q", name, lost)
			}
		}
	}
}
