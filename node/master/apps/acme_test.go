package apps

import (
	"context"
	"crypto"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/network/web"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// directory is an ACME directory for which all names lead to 127.0.0.1, where it asks at a port.
func directory(t *testing.T, port int) *httptest.Server {
	t.Helper()
	return pebble(t, port, nameServer(t, func(q dns.Question) []dns.RR {
		if q.Qtype != dns.TypeA {
			return nil
		}
		return []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, 1)}}
	}))
}

// nameServer starts a DNS server and returns its TCP address.
func nameServer(t *testing.T, records func(dns.Question) []dns.RR) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	names := &dns.Server{Listener: listener, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
		answer := new(dns.Msg).SetReply(question)
		answer.Answer = records(question.Question[0])
		_ = w.WriteMsg(answer)
	})}
	runtest.Run(t, "names", func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { _ = names.Shutdown() })()
		return names.ActivateAndServe()
	})
	return listener.Addr().String()
}

func clusterCA(t *testing.T) *pki.CA {
	clock, err := pki.NewClock(pki.ClockOptions{})
	runtest.OK(t, err)
	own, err := pki.NewCA("home", clock)
	runtest.OK(t, err)
	return own
}

// pebble starts an ACME server that resolves all names at one DNS server.
func pebble(t *testing.T, port int, resolver string) *httptest.Server {
	server, _ := pebbleWithManagement(t, port, resolver)
	return server
}

// pebbleWithManagement is like pebble, and also returns the server's management API.
func pebbleWithManagement(t *testing.T, port int, resolver string) (server, management *httptest.Server) {
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	t.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	logger, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	authority := ca.New(logger, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {}})
	front := wfe.New(logger, store, va.New(logger, port, port, false, resolver, store), authority, []string{"pebble"}, false, false, 0, 0)
	server = httptest.NewTLSServer(front.Handler())
	t.Cleanup(server.Close)
	management = httptest.NewServer(front.ManagementHandler())
	t.Cleanup(management.Close)
	return server, management
}

// Hosts get certificates of the directory that the cluster's configuration names, and prove by any board that
// they lead here.
func TestHostsGetCertificatesFromTheACMEDirectory(t *testing.T) {
	testACME(t, func(c *cluster) error {
		restart := func(r *workload.AppRecord, _ workload.Rollout) error {
			r.Turns = map[string]int{"a": 1}
			return nil
		}
		_, err := c.EditApp(t.Context(), "shop", Change{By: "test"}, restart)
		return err
	})
}

func TestUnchangedDeployRetriesFailedACMEOrder(t *testing.T) {
	testACME(t, func(c *cluster) error { return c.deploy(at(named("shop", nil), "shop.example.org")) })
}

// testACME calls retry after the first order has failed.
func testACME(t *testing.T, retry func(*cluster) error) {
	var c *cluster
	board := web.New(web.Options{Logger: slog.New(slog.DiscardHandler)})
	var forwarded atomic.Bool
	http80 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !forwarded.Load() {
			http.NotFound(w, r)
			return
		}
		plan, _ := c.opts.Plans.Get("n-board")
		routes := map[string]web.Route{}
		for _, host := range plan.Value.Network.Hosts() {
			routes[host.Host] = web.Route{Web: host}
		}
		board.Set(routes)
		board.ServeHTTP(w, r)
	}))
	defer http80.Close()
	port := int(netip.MustParseAddrPort(http80.Listener.Addr().String()).Port())
	acme, production := directory(t, port), directory(t, port)
	var chosen atomic.Pointer[httptest.Server]
	chosen.Store(acme)
	own := clusterCA(t)
	c = networked(t, func(o *Options) {
		o.SignHost, o.ACMEClient, o.Account = own.SignHost, acme.Client(), func() (crypto.Signer, error) { return own.AccountKey() }
		o.Config = func() (topology.Config, bool) {
			config := topology.DefaultConfig()
			config.ACMEDirectory = chosen.Load().URL + wfe.DirectoryPath
			return config, true
		}
	})
	c.newNodes()
	putRow(c.t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", TunnelKey: []byte("key")})
	runtest.OK(t, c.deploy(at(named("shop", nil), "shop.example.org")))
	runtest.Eventually(t, "the first order fails", func() string {
		if len(c.Certs.Uncertified()) == 0 {
			return "no failure is reported"
		}
		return ""
	})
	forwarded.Store(true)
	runtest.OK(t, retry(c))
	runtest.Eventually(t, "a certificate of the directory", func() string {
		plan, _ := c.opts.Plans.Get("n-board")
		for _, w := range plan.Value.Network.Hosts() {
			if w.Trusted && w.Challenge == nil {
				return ""
			}
		}
		have, _ := c.Certs.Get("shop.example.org")
		return "there is none: " + have.Problem
	})
	f, err := c.FileFor(t.Context(), "", "n-board", workload.KindCertificate, "shop.example.org")
	runtest.OK(t, err)
	if err := workload.CheckCertificate(f.Content, "shop.example.org", c.now()); err != nil {
		t.Error(err)
	}
	if why := c.Certs.Uncertified(); len(why) > 0 {
		t.Errorf("it is refused: %v", why)
	}

	chosen.Store(production)
	c.Replan()
	runtest.Eventually(t, "a certificate of the other directory", func() string {
		have, _ := c.Certs.Get("shop.example.org")
		if have.Directory != production.URL+wfe.DirectoryPath || have.Version == f.Version {
			return "it is of " + have.Directory + ": " + have.Problem
		}
		return ""
	})
	if hosts := c.Certs.Due(production.URL + wfe.DirectoryPath); len(hosts) > 0 {
		t.Errorf("%v would be ordered again", hosts)
	}
}
