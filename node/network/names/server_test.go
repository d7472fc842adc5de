package names

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func table() *Table {
	endpoints := func(app string, slots ...int) (out []workload.Endpoint) {
		for _, s := range slots {
			out = append(out, workload.Endpoint{Instance: fmt.Sprint(app, s), Slot: s, Host: 2})
		}
		return out
	}
	return NewTable(rules.State{
		Network: workload.ClusterNetwork{
			Range: topology.NetworkRanges()[0], Slot: 1,
			Networks: []workload.AppNetwork{{Number: 1}, {Number: 2, Internal: true}, {Number: 3}},
			Services: []workload.NetworkService{
				{App: "blog", Name: "db", Number: 16, Networks: []workload.ServiceNetwork{{Number: 2}, {Number: 3}}, Endpoints: endpoints("blog", 1)},
				{App: "shop", Name: "db", Number: 17, Networks: []workload.ServiceNetwork{{Number: 1}, {Number: 2, Aliases: []string{"Database"}}}, Endpoints: endpoints("shop", 1, 2, 3)},
			},
		},
		// 127.0.0.1 is none of theirs: the tests ask with Lookup for what depends on the asker.
		Local:  []rules.Container{{App: "shop", Host: 5, Networks: []int{2}}, {App: "web", Host: 6, Networks: []int{1, 2}}, {App: "alone", Host: 7, Networks: []int{3}}},
		Serves: func(e workload.Endpoint) bool { return e.Slot != 3 },
	})
}

func TestLookup(t *testing.T) {
	shop, web, alone := "10.210.8.69", "10.210.8.38", "10.210.8.103"
	for _, c := range []struct{ from, name, want string }{
		{shop, "db.", "10.210.0.17"}, {shop, "DB", "10.210.0.17"}, {shop, "db.blog.", "10.210.0.16"}, {shop, "db.dns.podman.", "10.210.0.17"},
		{shop, "database.", "10.210.0.17"}, {web, "database.", "10.210.0.17"}, {shop, "tasks.db.", "10.210.8.66 10.210.16.66"}, {web, "tasks.db.shop.", "10.210.8.34 10.210.16.34"},
		{alone, "db.", "10.210.0.16"}, {alone, "database.", "?"}, {alone, "db.shop.", "?"}, {"192.168.1.9", "db.", "?"}, {shop, "example.org.", "?"},
	} {
		got := "?"
		if addresses, known := table().Lookup(c.name, netip.MustParseAddr(c.from)); known {
			got = strings.Trim(fmt.Sprint(addresses), "[]")
		}
		if got != c.want {
			t.Errorf("%s asks for %s: %s, want %s", c.from, c.name, got, c.want)
		}
	}
	if !table().Inside(netip.MustParseAddr(shop)) || table().Inside(netip.MustParseAddr(web)) || table().Inside(netip.MustParseAddr("192.168.1.9")) {
		t.Error("Inside is wrong")
	}
}

// TestServer asks one server through another, with Go's own resolver, by UDP and TCP.
func TestServer(t *testing.T) {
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
		go func() { ended <- s.serve(ctx, udp, tcp) }()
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
	local.askers[netip.MustParseAddr("127.0.0.1")] = rules.Container{App: "shop", Networks: []int{1, 2}}
	outer.Set(local)
	at := start(outer)
	inner := NewServer(slog.New(slog.DiscardHandler))
	inner.resolvers = func() []string { return []string{"127.0.0.1:1", at} } // nobody answers at the first
	inner.Set(NewTable(rules.State{}))
	via := start(inner)
	for _, network := range []string{"udp", "tcp"} {
		r := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, via)
		}}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if got, err := r.LookupHost(ctx, "tasks.db.shop."); err != nil || !slices.Equal(got, []string{"10.210.8.34", "10.210.16.34"}) {
			t.Errorf("%s: %v, %v", network, got, err)
		}
		if got, err := r.LookupHost(ctx, "nobody."); err == nil || !strings.Contains(err.Error(), "no such host") {
			t.Errorf("%s: %v, %v", network, got, err)
		}
	}
}
