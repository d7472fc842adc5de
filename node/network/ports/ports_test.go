package ports

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
)

// service answers with what it is sent, and its address.
func service(t *testing.T) netip.AddrPort {
	t.Helper()
	var l net.Listener
	var u *net.UDPConn
	var at netip.AddrPort
	for try := 1; u == nil; try++ { // a free TCP port may be in use for UDP
		var err error
		if l, err = net.Listen("tcp4", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
		at = netip.MustParseAddrPort(l.Addr().String())
		if u, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at)); err != nil {
			l.Close()
			if try == 10 {
				t.Fatal(err)
			}
		}
	}
	t.Cleanup(func() { l.Close(); u.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); _, _ = io.Copy(c, c) }()
		}
	}()
	go func() {
		packet := make([]byte, 2000)
		for {
			n, from, err := u.ReadFromUDP(packet)
			if err != nil {
				return
			}
			_, _ = u.WriteToUDP(packet[:n], from)
		}
	}()
	return at
}

func ask(network, address, what string) (string, error) {
	c, err := net.Dial(network, address)
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(10 * time.Second)) // a busy machine
	if _, err := io.WriteString(c, what); err != nil {
		return "", err
	}
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.CloseWrite() // the answer comes after that too
		answer, err := io.ReadAll(c)
		return string(answer), err
	}
	packet := make([]byte, 2000)
	n, err := c.Read(packet)
	return string(packet[:n]), err
}

// free returns an unused port.
func free(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp4", "0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

func TestPublishedPortsForwardTCPAndUDP(t *testing.T) {
	to, number := service(t), free(t)
	tcp, udp := Port{"tcp", number}, Port{"udp", number}
	p := New(slog.New(slog.DiscardHandler))
	defer p.Close()
	if taken := p.Set(map[Port]netip.AddrPort{tcp: to, udp: to}); len(taken) > 0 {
		t.Fatal(taken)
	}
	for _, host := range []string{"127.0.0.1", "::1"} {
		for _, network := range []string{"tcp", "udp"} {
			at := netip.AddrPortFrom(netip.MustParseAddr(host), uint16(number)).String()
			for _, what := range []string{"hello", strings.Repeat("x", 1400)} {
				if answer, err := ask(network, at, what); err != nil || answer != what {
					t.Errorf("echo over %s from %s = %.20q, %v, want %.20q", network, at, answer, err, what)
				}
			}
		}
	}

	theirs, err := net.Listen("tcp4", "127.0.0.2:0") // on one address only
	if err != nil {
		t.Fatal(err)
	}
	other := Port{"tcp", theirs.Addr().(*net.TCPAddr).Port}
	want := map[Port]netip.AddrPort{other: to, udp: to}
	if taken := p.Set(want); len(taken) != 1 || !taken[other] {
		t.Errorf("taken: %v, want %v", taken, other)
	}
	if _, err := ask("tcp", netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(number)).String(), "x"); err == nil {
		t.Error("a port that is published no more is open")
	}
	theirs.Close()
	if taken := p.Set(want); len(taken) > 0 {
		t.Errorf("%v is free, and not served", taken)
	}
}

// published serves a free port that leads to a target, and returns its address on localhost.
func published(t *testing.T, p *Ports, protocol string, to netip.AddrPort) string {
	t.Helper()
	t.Cleanup(p.Close)
	for range 100 {
		if number := free(t); len(p.Set(map[Port]netip.AddrPort{{protocol, number}: to})) == 0 {
			return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(number)).String()
		}
	}
	t.Fatal("no port is free")
	return ""
}

func dial(t *testing.T, network, address string) net.Conn {
	t.Helper()
	c, err := net.Dial(network, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(time.Minute)) // it is open
	return c
}

func echo(c net.Conn) error {
	if _, err := io.WriteString(c, "x"); err != nil {
		return err
	}
	_, err := c.Read(make([]byte, 1))
	return err
}

func TestClientReadsEOFWhenServerCloses(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client := dial(t, "tcp", published(t, New(slog.New(slog.DiscardHandler)), "tcp", netip.MustParseAddrPort(l.Addr().String())))
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	server.Close()
	if _, err := client.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("after the server has closed, the client reads %v, want EOF", err)
	}
}

func TestConnectionsPastTheLimitAreClosed(t *testing.T) {
	p := New(slog.New(slog.DiscardHandler))
	p.connections = make(chan struct{}, 1)
	at := published(t, p, "tcp", service(t))
	first := dial(t, "tcp", at)
	if err := echo(first); err != nil {
		t.Fatal(err)
	}
	if _, err := dial(t, "tcp", at).Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("a connection past the limit reads %v, want EOF", err)
	}
	first.Close()
	runtest.Eventually(t, "a closed connection makes room", func() string {
		if err := echo(dial(t, "tcp", at)); err != nil {
			return err.Error()
		}
		return ""
	})
}

// TestNewUDPClientIsAlwaysServed: a new UDP client is always served, and a busy one keeps its socket.
func TestNewUDPClientIsAlwaysServed(t *testing.T) {
	p := New(slog.New(slog.DiscardHandler))
	at := published(t, p, "udp", service(t))
	busy := dial(t, "udp", at)
	var socket *net.UDPConn
	for i := range maxClients + 10 {
		if err := errors.Join(echo(dial(t, "udp", at)), echo(busy)); err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
		p.clients.mu.Lock()
		for c, s := range p.clients.sessions {
			if c.from.String() == busy.LocalAddr().String() {
				if socket = cmp.Or(socket, s.socket); socket != s.socket {
					t.Errorf("client %d has evicted the busy one", i)
				}
			}
		}
		if n := len(p.clients.sessions); n > maxClients {
			t.Errorf("%d clients have a socket", n)
		}
		p.clients.mu.Unlock()
	}
}

// TestIdlePortsHoldNoBuffers: a range of ports costs a few kilobytes a port.
func TestIdlePortsHoldNoBuffers(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const ports = 100
	to, before := service(t), heap()
	for range ports {
		if err := echo(dial(t, "udp", published(t, New(slog.New(slog.DiscardHandler)), "udp", to))); err != nil {
			t.Fatal(err)
		}
	}
	if each := (heap() - before) / ports; each > maxPacket/2 {
		t.Errorf("a port with one client holds %d bytes", each)
	}
}

// A child process that inherits the probing socket must not make a free port look taken.
func TestSetWhileProcessesStart(t *testing.T) {
	to := service(t)
	// Before a program's first child, package os checks for pidfd support with a fork that ignores ForkLock.
	if err := exec.Command("true").Run(); err != nil {
		t.Fatal(err)
	}
	runtest.Run(t, "child processes", func(ctx context.Context) error {
		for exec.CommandContext(ctx, "true").Run() == nil {
		}
		return nil
	})
	p := New(slog.New(slog.DiscardHandler))
	defer p.Close()
	for number := 17000; number < 17400; number++ { // below the ports that the kernel and other tests choose
		if taken := p.Set(map[Port]netip.AddrPort{{Protocol: "udp", Number: number}: to}); len(taken) > 0 {
			t.Fatalf("taken = %v, want none", taken)
		}
	}
}

func TestOnlyPortsOfOtherProgramsAreTaken(t *testing.T) {
	p := New(slog.New(slog.DiscardHandler))
	defer p.Close()
	other, err := net.Listen("tcp4", "127.0.0.1:0")
	runtest.OK(t, err)
	port := Port{Protocol: "tcp", Number: other.Addr().(*net.TCPAddr).Port}
	if !p.Taken(port) {
		t.Errorf("port %s of another program is not taken", port)
	}
	other.Close()
	runtest.Until(t, "the port is free", func() bool { return !p.Taken(port) })
	want := map[Port]netip.AddrPort{port: service(t)}
	runtest.Until(t, "the port is served", func() bool { return len(p.Set(want)) == 0 })
	if p.Taken(port) {
		t.Errorf("own port %s is taken", port)
	}
}
