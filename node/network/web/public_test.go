package web

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// addressed is a connection that has only addresses.
type addressed struct {
	net.Conn
	local, remote string
}

func (c addressed) LocalAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.local))
}

func (c addressed) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.remote))
}

func TestPublicAddressServesOnlyPublicNamesOnListedPorts(t *testing.T) {
	lan := addressed{local: "192.168.1.2:443", remote: "192.168.1.9:4000"}
	direct := addressed{local: "[::ffff:203.0.113.5]:443", remote: "198.51.100.1:4000"}
	ipv6 := addressed{local: "[2001:db8::5]:443", remote: "[2001:db8:1::1]:4000"}
	forwarded := addressed{local: "192.168.1.2:443", remote: "198.51.100.1:4000"}
	closed := workload.PublicAccess{Ports: "none"}
	for name, c := range map[string]struct {
		host   string
		access workload.PublicAccess
		conn   addressed
		served bool
	}{
		"private name on the LAN":      {"nas.home.arpa", closed, lan, true},
		"private name":                 {"nas.home.arpa", workload.PublicAccess{Ports: "443"}, direct, false},
		"private name without a limit": {"nas.local", workload.PublicAccess{}, direct, false},
		"private name over IPv6":       {"nas", workload.PublicAccess{}, ipv6, false},
		"private name behind a router": {"nas.lan", workload.PublicAccess{}, forwarded, false},
		"unlisted port":                {"shop.example.org", closed, direct, false},
		"unlisted port over IPv6":      {"shop.example.org", closed, ipv6, false},
		"listed port":                  {"shop.example.org", workload.PublicAccess{Ports: "443"}, direct, true},
		"no limit":                     {"shop.example.org", workload.PublicAccess{}, ipv6, true},
		"port forwarding at home":      {"shop.example.org", closed, forwarded, true},
		"advertised address":           {"shop.example.org", workload.PublicAccess{Ports: "none", Forwarded: true}, forwarded, false},
	} {
		s := New(Options{Logger: slog.New(slog.DiscardHandler)})
		s.forward = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
		s.Set(map[string]Route{c.host: {Public: c.access}})
		s.certificates = map[string]certificate{c.host: {}}
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, c.conn.LocalAddr())
		r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, "https://"+c.host+"/", nil), httptest.NewRecorder()
		r.RemoteAddr = c.conn.remote
		s.ServeHTTP(w, r)
		_, err := s.certificate(&tls.ClientHelloInfo{ServerName: c.host, Conn: c.conn})
		if (w.Code == http.StatusOK) != c.served || (err == nil) != c.served {
			t.Errorf("%s: status %d and certificate error %v, want served: %t", name, w.Code, err, c.served)
		}
	}
}
