package names

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// container is an instance on the cluster's networks of these numbers.
func container(app, service string, host int, networks ...int) rules.Container {
	i := &workload.Instance{ID: app + "-" + service + "-1-0", App: app, Service: service, Host: host, Networks: map[string]workload.Network{}}
	for _, n := range networks {
		i.Networks[fmt.Sprint(n)] = workload.Network{Number: n}
		i.Spec.Networks = append(i.Spec.Networks, workload.NetworkUse{Name: fmt.Sprint(n), Cluster: true})
	}
	return rules.Container{App: app, Host: host, Networks: networks, Instance: i}
}

// The containers of table.
const shop, web, alone, plex, mixed = "10.210.8.69", "10.210.8.38", "10.210.8.103", "10.210.8.104", "10.210.8.73"

func table() *Table {
	endpoints := func(service string, slots ...int) (out []workload.Endpoint) {
		for _, s := range slots {
			out = append(out, workload.Endpoint{Instance: fmt.Sprintf("%s-%d-0", service, s), Slot: s, Host: 2})
		}
		return out
	}
	on := func(network int, aliases ...string) workload.ServiceNetwork {
		return workload.ServiceNetwork{Number: network, Aliases: aliases}
	}
	both := container("shop", "proxy", 9, 2)
	both.Instance.Spec.Networks = append(both.Instance.Spec.Networks, workload.NetworkUse{Name: "fixed"})
	both.Instance.Spec.DNS = []string{"127.0.0.1", "10.210.0.17", "10.210.0.18", "10.210.8.34", "192.0.2.1"}
	return NewTable(rules.State{
		Network: workload.ClusterNetwork{
			Range: topology.NetworkRanges()[0], Slot: 1,
			Networks: []workload.AppNetwork{{Number: 1}, {Number: 2, Internal: true}, {Number: 3}},
			Services: []workload.NetworkService{
				{App: "blog", Name: "db", Number: 16, Networks: []workload.ServiceNetwork{on(2, "db.shop", "tasks.db"), on(3, "db.shop", "plex")}, Endpoints: endpoints("blog-db", 1)},
				{App: "shop", Name: "db", Number: 17, Networks: []workload.ServiceNetwork{on(1), on(2, "Database")}, Endpoints: endpoints("shop-db", 1, 2, 3)},
				{App: "tv", Name: "plex", Number: 18, Networks: []workload.ServiceNetwork{on(3, "media")}},
			},
		},
		Local: []rules.Container{container("shop", "api", 5, 2), container("web", "web", 6, 1, 2), container("alone", "a", 7, 3), container("tv", "plex", 8, 3), both},
		// The second instance is not healthy yet, and the third does not run.
		Serves: func(e workload.Endpoint) bool { return e.Slot == 1 },
		Runs:   func(e workload.Endpoint) bool { return e.Slot != 3 },
	})
}

func TestLookupResolvesOnlyNamesVisibleToClient(t *testing.T) {
	names := table()
	names.podmanDir = t.TempDir()
	if err := os.WriteFile(filepath.Join(names.podmanDir, "piccolo-shop-fixed"), []byte("172.28.0.1\n0a1b 172.28.0.3  shop-near-1-0,near\n2c3d 172.28.0.4 fd00::4 six 192.0.2.1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ from, name, want string }{
		{shop, "db.", "10.210.0.17"}, {shop, "DB", "10.210.0.17"}, {shop, "db.blog.", "10.210.0.16"}, {shop, "db.dns.podman.", "10.210.0.17"},
		{shop, "database.", "10.210.0.17"}, {web, "database.", "10.210.0.17"}, {shop, "tasks.db.", "10.210.8.66 10.210.16.66"}, {web, "tasks.db.shop.", "10.210.8.34 10.210.16.34"},
		{alone, "db.", "10.210.0.16"}, {alone, "database.", "?"}, {"192.168.1.9", "db.", "?"}, {shop, "example.org.", "?"},
		// No alias takes a service's name, even where the service is out of reach.
		{web, "db.shop.", "10.210.0.17"}, {shop, "db.shop.", "10.210.0.17"}, {alone, "db.shop.", "?"}, {alone, "plex.", "10.210.0.18"},
		{shop, "shop-db-2.", "10.210.16.66"}, {shop, "shop-db-3.", "?"}, {alone, "shop-db-2.", "?"},
		{plex, "plex.", plex}, {plex, "media.", plex}, {plex, "plex.tv.", "?"}, {alone, "plex.tv.", "10.210.0.18"},
		{mixed, "near.dns.podman.", "172.28.0.3"}, {mixed, "six.", "172.28.0.4 fd00::4"}, {mixed, "db.", "10.210.0.17"}, {shop, "near.", "?"},
	} {
		got := "?"
		if addresses, known := names.Lookup(c.name, netip.MustParseAddr(c.from)); known {
			got = strings.Trim(fmt.Sprint(addresses), "[]")
		}
		if got != c.want {
			t.Errorf("%s asks for %s: %s, want %s", c.from, c.name, got, c.want)
		}
	}
	for from, want := range map[string]bool{shop: true, web: false, mixed: false, "192.168.1.9": false} {
		if got := names.Inside(netip.MustParseAddr(from)); got != want {
			t.Errorf("%s is inside: %t", from, got)
		}
	}
}

// localhost is the container, and `dns:` opens no way to another app.
func TestCustomDNSServersCannotReachOtherApps(t *testing.T) {
	got, chosen := table().servers(netip.MustParseAddr(mixed))
	if want := []string{mixed + ":53", "10.210.0.17:53", "192.0.2.1:53"}; !chosen || !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if _, chosen := table().servers(netip.MustParseAddr(web)); chosen {
		t.Error("a container without dns: has its own servers")
	}
}

func TestLongAnswerIsTruncatedOnlyOverUDP(t *testing.T) {
	q := dnsmessage.Question{Name: dnsmessage.MustNewName("tasks.db."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}
	for _, udp := range []bool{true, false} {
		b := found(dnsmessage.Header{}, q, slices.Repeat([]netip.Addr{netip.MustParseAddr(web)}, 100), 1, udp)
		var m dnsmessage.Message
		if err := m.Unpack(b); err != nil || m.Truncated != udp || udp != (len(b) <= plainUDP) || len(m.Answers) < 25 {
			t.Errorf("UDP %t: %d bytes, %d answers, truncated %t, %v", udp, len(b), len(m.Answers), m.Truncated, err)
		}
	}
}

// TestTunnelProbeNeedsNoUpstream: the answer to a probe of the tunnel does not depend on the board's name servers.
func TestTunnelProbeNeedsNoUpstream(t *testing.T) {
	s := NewServer(slog.New(slog.DiscardHandler))
	s.board = func() resolvConf { t.Error("the probe was forwarded"); return resolvConf{} }
	s.Set(table())
	root := dnsmessage.Question{Name: dnsmessage.MustNewName("."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}
	answered := make(chan struct{})
	s.answer(t.Context(), "udp", pack(dnsmessage.Message{Questions: []dnsmessage.Question{root}}), netip.MustParseAddr("10.210.16.1"), func([]byte) { close(answered) })
	<-answered
}

// TestSilentUpstreamIsDemoted: the next server is asked while the first is silent, and first for a while afterwards.
func TestSilentUpstreamIsDemoted(t *testing.T) {
	var servers []string
	for _, answers := range []bool{false, true} {
		c, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		servers = append(servers, c.LocalAddr().String())
		if answers {
			go func() {
				b := make([]byte, plainUDP)
				if n, from, err := c.ReadFrom(b); err == nil {
					_, _ = c.WriteTo(b[:n], from) // ask fails without it
				}
			}()
		}
	}
	u := upstream{stagger: time.Millisecond}
	if _, err := u.ask(t.Context(), "udp", servers, failure(dnsmessage.Header{}, nil, dnsmessage.RCodeSuccess)); err != nil {
		t.Fatal(err)
	}
	if got := u.order(servers); got[0] != servers[1] {
		t.Error("the silent server is still asked first")
	}
	u.demoted[servers[0]] = time.Now().Add(-2 * demotion)
	if got := u.order(servers); got[0] != servers[0] {
		t.Error("the first server is never asked first again")
	}
}

// TestServerAnswersOverUDPAndTCP asks one server through another, with Go's own resolver, by UDP and TCP.
func TestServerAnswersOverUDPAndTCP(t *testing.T) {
	start := func(s *Server) string {
		anyPort := netip.MustParseAddrPort("127.0.0.1:0")
		udp, tcp, err := listen(t.Context(), anyPort)
		for try := 0; errors.Is(err, syscall.EADDRINUSE) && try < 20; try++ { // free for UDP, taken for TCP
			udp, tcp, err = listen(t.Context(), anyPort)
		}
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan error, 1)
		go func() { ended <- s.serve(ctx, udp, &failsOnce{Listener: tcp}) }()
		t.Cleanup(func() {
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
		return udp.LocalAddr().String()
	}
	outer := NewServer(slog.New(slog.DiscardHandler))
	local := table()
	local.askers[netip.MustParseAddr("127.0.0.1")] = *container("shop", "api", 5, 1, 2).Instance
	outer.board = func() resolvConf { return resolvConf{} }
	outer.Set(local)
	at := start(outer)
	inner := NewServer(slog.New(slog.DiscardHandler))
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	inner.board = func() resolvConf {
		conf := parseConf("search none shop\n")
		conf.servers = []string{closed.Addr().String(), at}
		return conf
	}
	inner.Set(NewTable(rules.State{}))
	via := start(inner)
	for _, network := range []string{"udp", "tcp"} {
		r := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, via)
		}}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if got, err := r.LookupHost(ctx, "tasks.db.shop."); err != nil || !slices.Equal(got, []string{"10.210.8.34", "10.210.16.34"}) {
			t.Errorf("lookup of tasks.db.shop over %s = %v, %v, want 10.210.8.34 and 10.210.16.34", network, got, err)
		}
		if got, err := r.LookupHost(ctx, "db."); err != nil || !slices.Equal(got, []string{"10.210.0.17"}) {
			t.Errorf("%s: a short name in the second search domain: %v, %v", network, got, err)
		}
		if got, err := r.LookupHost(ctx, "nobody."); err == nil || !strings.Contains(err.Error(), "no such host") {
			t.Errorf("lookup of an unknown name over %s = %v, %v, want no such host", network, got, err)
		}
	}
}

// failsOnce fails its first Accept, as a listener does when the process is out of file descriptors.
type failsOnce struct {
	net.Listener
	failed bool
}

func (l *failsOnce) Accept() (net.Conn, error) {
	if !l.failed {
		l.failed = true
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

func TestServiceWithoutItsNameOnANetworkKeepsItsOtherNames(t *testing.T) {
	names := NewTable(rules.State{
		Network: workload.ClusterNetwork{
			Range: topology.NetworkRanges()[0], Slot: 1,
			Networks: []workload.AppNetwork{{Number: 1}, {Number: 2}},
			Services: []workload.NetworkService{{
				App: "shop", Name: "db", Number: 17,
				Networks: []workload.ServiceNetwork{{Number: 1}, {Number: 2, NoServiceName: true, Aliases: []string{"store"}}},
			}},
		},
		Local: []rules.Container{container("shop", "web", 6, 1), container("shop", "proxy", 5, 2)},
	})
	for _, c := range []struct {
		from, name string
		known      bool
	}{{web, "db", true}, {shop, "db", false}, {shop, "tasks.db", false}, {shop, "store", true}, {shop, "db.shop", true}} {
		if _, known := names.Lookup(c.name, netip.MustParseAddr(c.from)); known != c.known {
			t.Errorf("%s from %s: known = %t, want %t", c.name, c.from, known, c.known)
		}
	}
}
