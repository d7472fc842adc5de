package apps

import (
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// at has a host lead to an app's first service.
func at(app workload.App, host string) workload.App {
	app.Services[0].Web = &workload.Web{Host: host, Port: 8080}
	return app
}

// Each host's name belongs to one app, and the ports for it to none.
func TestHostBelongsToOneApp(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	runtest.OK(t, errors.Join(c.deploy(at(named("shop", tcp(81)), "shop.example.org")), c.deploy(named("other", tcp(82)))))
	alone := at(named("alone", nil), "alone.example.org")
	alone.Networks = map[string]workload.Network{"default": {Subnets: []string{"10.9.0.0/24"}}}
	for _, x := range []struct {
		app  workload.App
		is   error
		want string
	}{
		{at(named("blog", nil), "shop.example.org"), topology.ErrHostTaken, "shop.example.org belongs to app shop"},
		{named("blog", tcp(443)), topology.ErrPortTaken, "a of app blog publishes 443/tcp, on which every node serves host shop.example.org of app shop"},
		{at(named("blog", tcp(80)), "blog.example.org"), topology.ErrPortTaken, "a of app blog publishes 80/tcp"},
		{alone, topology.ErrInvalid, "the networks of a are local to one node"},
	} {
		_, _, tried := c.TryApp(first(c.Adapt(x.app)), nil)
		for way, err := range map[string]error{"deploy": c.deploy(x.app), "dry run": tried} {
			if !errors.Is(err, x.is) || !strings.Contains(err.Error(), x.want) {
				t.Errorf("%s: %v, want %q", way, err, x.want)
			}
		}
	}
	if err := c.deploy(at(named("blog", nil), "blog.example.org")); err != nil {
		t.Error(err)
	}
}

// The leader makes a host's certificate and renews it in time, and gives it to
// the nodes that answer for the host.
func TestHostCertificateIsIssuedAndRenewed(t *testing.T) {
	t.Parallel()
	var later atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(later.Load())) }
	clock, err := pki.NewClock(pki.ClockOptions{Wall: now})
	runtest.OK(t, err)
	ca, err := pki.NewCA("home", clock)
	runtest.OK(t, err)
	c := networked(t, func(o *Options) { o.SignHost, o.Now = ca.SignHost, now })
	c.newNodes()
	putRow(c.t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", TunnelKey: []byte("key")})
	runtest.OK(t, c.deploy(at(named("shop", nil), "shop.example.org")))
	shown := func(not string) string {
		t.Helper()
		version := ""
		runtest.Eventually(t, "a certificate in the plan", func() string {
			plan, _ := c.opts.Plans.Get("n-board")
			for _, w := range plan.Value.Network.Hosts() {
				version = w.Certificate
			}
			if version == not {
				return fmt.Sprintf("it is %q", version)
			}
			return ""
		})
		return version
	}
	first := shown("")
	f, err := c.FileFor(t.Context(), "", "n-board", workload.KindCertificate, "shop.example.org")
	if err != nil || f.Version != first {
		t.Fatalf("version = %s, want %s; error: %v", f.Version, first, err)
	}
	if _, err := tls.X509KeyPair(f.Content, f.Content); err != nil {
		t.Error(err)
	}
	if _, err := c.FileFor(t.Context(), "", "n-board", workload.KindCertificate, "other.example.org"); err == nil {
		t.Error("a node is given what it does not answer for")
	}
	later.Store(int64(pki.HostLifetime * 3 / 4))
	c.Replan()
	ahead := shown(first)
	later.Store(0) // the clock is corrected, so that certificate is not valid yet
	c.Replan()
	second := shown(ahead)

	// One's own certificate is a secret.
	own := at(named("shop", nil), "shop.example.org")
	own.Services[0].Web.Secret = "shop-tls"
	put := func(content []byte, err error) string {
		t.Helper()
		f, _, err2 := c.PutFile(t.Context(), workload.KindSecret, "shop-tls", content, "")
		runtest.OK(t, errors.Join(err, err2))
		return f.Version
	}
	if err := c.deploy(own); err == nil || !strings.Contains(err.Error(), "secret shop-tls") {
		t.Errorf("without the secret: %v", err)
	}
	for _, bad := range []string{"text", "wiki.example.org"} {
		content, err := []byte(bad), error(nil)
		if bad != "text" {
			content, err = ca.SignHost(bad)
		}
		put(content, err)
		if err := c.deploy(own); err == nil || !strings.Contains(err.Error(), "shop.example.org") {
			t.Errorf("%s: deploy = %v, want an error that names shop.example.org", bad, err)
		}
	}
	put(ca.SignHost("shop.example.org"))
	runtest.OK(t, c.deploy(own))
	if _, _, err := c.PutFile(t.Context(), workload.KindSecret, "shop-tls", []byte("text"), ""); err == nil || !strings.Contains(err.Error(), "shop.example.org") {
		t.Errorf("a certificate in use is replaced by text: %v", err)
	}
	third := shown(second)
	before, _ := c.apps.Get("shop")
	version := put(ca.SignHost("shop.example.org"))
	if now, _ := c.apps.Get("shop"); now.Revision != before.Revision {
		t.Error("another certificate restarts containers")
	}
	if got := shown(third); got != version {
		t.Errorf("version %s is shown, not %s", got, version)
	}
	if f, err := c.FileFor(t.Context(), "", "n-board", workload.KindSecret, "shop-tls"); err != nil || f.Version != version {
		t.Errorf("the node gets %s: %v", f.Version, err)
	}
}
