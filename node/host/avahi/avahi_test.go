package avahi

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"piccolo.io/piccolo/node/host/runtest"
)

// serveAvahi answers for every name except gone.local.
func serveAvahi(t *testing.T) (socket string) {
	socket = filepath.Join(t.TempDir(), "socket")
	l, err := net.Listen("unix", socket)
	runtest.OK(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			line, _ := bufio.NewReader(c).ReadString('\n')
			if name, ok := strings.CutPrefix(strings.TrimSpace(line), "RESOLVE-HOSTNAME-IPV4 "); ok && name != "gone.local" {
				_, _ = fmt.Fprintf(c, "+ 2 0 %s 192.0.2.1\n", name)
			} else {
				_, _ = fmt.Fprintln(c, "-15 Timeout reached")
			}
			_ = c.Close()
		}
	}()
	return socket
}

// serveDNS knows only office.local.
func serveDNS(t *testing.T) (address string) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	runtest.OK(t, err)
	t.Cleanup(func() { _ = c.Close() })
	go func() {
		for packet := make([]byte, 1500); ; {
			n, from, err := c.ReadFrom(packet)
			var m dnsmessage.Message
			if err != nil || m.Unpack(packet[:n]) != nil {
				return
			}
			m.Response, m.RCode = true, dnsmessage.RCodeNameError
			if q := m.Questions[0]; q.Name.String() == "office.local." && q.Type == dnsmessage.TypeA {
				m.RCode = dnsmessage.RCodeSuccess
				m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: [4]byte{192, 0, 2, 2}}}}
			}
			response, _ := m.Pack()
			_, _ = c.WriteTo(response, from)
		}
	}()
	return c.LocalAddr().String()
}

func TestDialResolvesLocalNames(t *testing.T) {
	socket, server := serveAvahi(t), serveDNS(t)
	for _, c := range []struct{ socket, name, want string }{
		{socket, "nas.local", "192.0.2.1"},
		{socket, "office.local", "192.0.2.2"},
		{socket, "gone.local", ""},
		{socket, "nas.example", ""},
		{socket, "db.svc.cluster.local", ""},
		{socket + ".missing", "nas.local", ""},
	} {
		r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return Dial(c.socket)(ctx, network, server)
		}}
		if got, err := r.LookupHost(t.Context(), c.name); strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, %v, want %q", c.name, got, err, c.want)
		}
	}
}
