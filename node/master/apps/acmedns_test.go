package apps

import (
	"context"
	"crypto"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// dnsProvider is a provider of the zone shop.test.
type dnsProvider struct {
	config topology.ACMEDNS
	// nameServer and cloudflare are addresses.
	nameServer, cloudflare string
	// good lists valid secrets, and bad maps invalid ones to their errors.
	good []string
	bad  map[string]string
}

// certifies gets a certificate from Pebble for a host that has no address.
func (p dnsProvider) certifies(t *testing.T) {
	server, own := pebble(t, 0, p.nameServer), clusterCA(t)
	transport := server.Client().Transport.(*http.Transport)
	transport.TLSClientConfig.ServerName = "example.com" // the name in httptest's certificate
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != server.Listener.Addr().String() {
			address = p.cloudflare
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	var current atomic.Pointer[topology.Config]
	current.Store(new(topology.DefaultConfig()))
	c := networked(t, func(o *Options) {
		o.SignHost, o.Account = own.SignHost, func() (crypto.Signer, error) { return own.AccountKey() }
		o.ACMEClient, o.NameServer = server.Client(), p.nameServer
		o.Config = func() (topology.Config, bool) { return *current.Load(), true }
	})
	config := topology.DefaultConfig()
	config.ACMEDirectory, config.ACMEDNS = server.URL+wfe.DirectoryPath, p.config
	config.ACMEDNS.Zones, config.ACMEDNS.Secret = "Shop.test.", "dns"
	runtest.OK(t, config.Validate())
	c.newNodes()
	wantError(t, c.Certs.CheckDNS(t.Context(), config), "not found")
	for secret, want := range p.bad {
		runtest.OK(t, c.putSecret("dns", secret))
		wantError(t, c.Certs.CheckDNS(t.Context(), config), want)
	}

	// The provider refuses the first order, as after the token was revoked. A new secret ends the pause.
	current.Store(&config)
	putRow(t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", TunnelKey: []byte("key")})
	const host = "lan.shop.test"
	runtest.OK(t, c.deploy(at(named("shop", nil), host)))
	runtest.Until(t, "the order fails", func() bool { return c.Certs.Uncertified()[host] != "" })
	for _, secret := range p.good {
		runtest.OK(t, c.putSecret("dns", secret))
	}
	runtest.Eventually(t, "a trusted certificate", func() string {
		if have, _ := c.Certs.Get(host); !have.Trusted {
			return "there is none: " + have.Problem
		}
		return ""
	})
	for _, name := range []string{"_acme-challenge." + host, "_piccolo-check.shop.test"} {
		if left, err := askDNS(p.nameServer, name, dns.TypeTXT); err != nil || len(left.Answer) > 0 {
			t.Errorf("after the order: %v, %v", left, err)
		}
	}
	for secret, want := range p.bad {
		wantError(t, c.putSecret("dns", secret), want)
	}
	wantError(t, c.RemoveFile(t.Context(), workload.KindSecret, "dns"), workload.UsedByACME)
	other := config
	other.ACMEDNS.Zones = "shop.test, other.test"
	wantError(t, c.Certs.CheckDNS(t.Context(), other), "zone other.test")
}

func askDNS(server, name string, kind uint16) (*dns.Msg, error) {
	answer, _, err := (&dns.Client{Net: "tcp"}).Exchange(new(dns.Msg).SetQuestion(name+".", kind), server)
	return answer, err
}

// TestDNSChallengeSucceedsWithCloudflare uses a mock of the API, whose name server gets each record late.
func TestDNSChallengeSucceedsWithCloudflare(t *testing.T) {
	type record struct{ ID, Name, Content, Comment string }
	var records, asked sync.Map
	api := http.NewServeMux()
	handle := func(method, path string, result func(*http.Request) any) {
		api.HandleFunc(method+" api.cloudflare.com/client/v4/zones"+path, func(w http.ResponseWriter, r *http.Request) {
			if token := r.Header.Get("Authorization"); token == "Bearer right" || token == "Bearer read-only" && method == "GET" {
				_ = json.NewEncoder(w).Encode(map[string]any{"success": true, "result": result(r)})
				return
			}
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, `{"success": false, "errors": [{"code": 10000, "message": "Authentication error"}], "result": null}`)
		})
	}
	handle("GET", "", func(r *http.Request) any {
		return map[string][]map[string]any{"shop.test": {{"id": "z", "name_servers": []string{"ns.shop.test"}}}}[r.FormValue("name")]
	})
	handle("GET", "/z/dns_records", func(r *http.Request) any {
		found := []any{record{ID: "foreign", Name: r.FormValue("name")}}
		if own, ok := records.Load(r.FormValue("name")); ok {
			found = append(found, own)
		}
		return found
	})
	handle("POST", "/z/dns_records", func(r *http.Request) any {
		var in record
		_ = json.NewDecoder(r.Body).Decode(&in) // an empty record fails the order
		in.ID = in.Name
		records.Store(in.ID, in)
		return in
	})
	handle("DELETE", "/z/dns_records/{id}", func(r *http.Request) any {
		old, ok := records.LoadAndDelete(r.PathValue("id"))
		if !ok {
			t.Errorf("record %s was deleted", r.PathValue("id"))
		}
		return old
	})
	mock := httptest.NewTLSServer(api)
	defer mock.Close()
	names := nameServer(t, func(q dns.Question) []dns.RR {
		r, ok := records.Load(strings.TrimSuffix(q.Name, "."))
		if _, again := asked.Swap(r, true); !ok || !again || q.Qtype != dns.TypeTXT {
			return nil
		}
		txt, _ := dns.NewRR(q.Name + " TXT " + r.(record).Content)
		return []dns.RR{txt}
	})
	dnsProvider{
		config: topology.ACMEDNS{Provider: topology.DNSCloudflare}, nameServer: names, cloudflare: mock.Listener.Addr().String(),
		good: []string{"right\r\n"}, bad: map[string]string{"wrong": "Authentication error", "read-only": "DNS:Edit", "TOKEN=right": "only Cloudflare's API token"},
	}.certifies(t)
}
