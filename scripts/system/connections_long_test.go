//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/scripts/lab"
)

// brokerApp only provides two network namespaces: the test itself is the broker and the subscriber.
const brokerApp = `
name: idle
services:
  subscriber: {image: "localhost/worker:1", x-piccolo: {pin: board1}}
  broker: {image: "localhost/worker:1", x-piccolo: {pin: board2}}
`

// idlePair opens connections on which only the server speaks.
type idlePair struct {
	*cluster
	listener           net.Listener
	namespace, address string // the client's, and the service's
}

// TestIdleConnections: an idle connection lives, or both ends learn that it has ended.
func TestIdleConnections(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 2, lab.Options{}), 2)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	c.deploy(brokerApp, ok())
	service := regexp.MustCompile(`idle/broker +([0-9.]+)`).FindStringSubmatch(c.piccolo(c.Board(1), ok(), "network ls").Out)
	if service == nil {
		t.Fatal("the broker has no address")
	}
	l, err := lab.ListenIn(containerNamespace(c.Board(2)), "0.0.0.0:1883")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	p := idlePair{c, l, containerNamespace(c.Board(1)), service[1] + ":1883"}

	client, server := p.connect()
	c.Board(2).Unplug()
	p.isReset("the client of an unplugged board", client)
	if _, err := lab.DialIn(t.Context(), p.namespace, "tcp", p.address); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a new connection to an unplugged board: %v", err)
	}
	c.Board(2).Plug()
	p.isReset("the server, once its board is back", server)

	client, server = p.connect()
	c.states(ready, isReady, c.Boards()...)
	c.Board(2).Freeze("piccolo")
	c.states(ready, isUnreachable, c.Board(2))
	p.survivesExpiry(client, server) // outlasts the grace period
	c.Board(2).Thaw("piccolo")
	c.states(ready, isReady, c.Boards()...)
	p.delivers("after the daemon was frozen", client, server)

	p.survivesFlush(client, server)

	c.Board(2).PowerCut()
	p.isReset("the client of a board without power", client)
}

// containerNamespace is the network namespace of the only container of a board.
func containerNamespace(b *lab.Board) string {
	pid := strings.TrimSpace(b.Exec("sh", "-c", "podman inspect --format '{{.State.Pid}}' $(podman ps -q)"))
	return fmt.Sprintf("/proc/%d/root/proc/%s/ns/net", b.InitPID(), pid)
}

func (p idlePair) connect() (client, server net.Conn) {
	p.t.Helper()
	began := time.Now()
	p.Eventually(ready, "the subscriber connects", func() (err error) {
		client, err = lab.DialIn(p.t.Context(), p.namespace, "tcp", p.address)
		return err
	})
	p.t.Logf("connected after %v", time.Since(began))
	server, err := p.listener.Accept()
	if err != nil {
		p.t.Fatal(err)
	}
	for _, end := range []net.Conn{client, server} {
		p.t.Cleanup(func() { end.Close() })
		if err := end.(*net.TCPConn).SetKeepAlive(false); err != nil {
			p.t.Fatal(err)
		}
	}
	p.delivers("on a new connection", client, server)
	return client, server
}

func (p idlePair) delivers(when string, client, server net.Conn) {
	p.t.Helper()
	_, err := io.WriteString(server, "x")
	if err == nil {
		_ = client.SetReadDeadline(time.Now().Add(ready)) // Read reports a closed connection
		_, err = client.Read(make([]byte, 1))
	}
	if err != nil {
		p.t.Fatalf("the server speaks first %s: %v", when, err)
	}
}

func (p idlePair) isReset(who string, end net.Conn) {
	p.t.Helper()
	began := time.Now()
	_ = end.SetReadDeadline(began.Add(ready)) // Read reports a closed connection
	if _, err := end.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		p.t.Fatalf("%s: %v, want a reset", who, err)
	}
	p.t.Logf("%s is reset after %v", who, time.Since(began))
}

// expiresIn is the seconds that the client's entry on board1 has left, 0 without one.
func (p idlePair) expiresIn(client net.Conn) int {
	entry := regexp.MustCompile(fmt.Sprintf(`(\d+) ESTABLISHED .* sport=%d dport=1883 `, client.LocalAddr().(*net.TCPAddr).Port))
	found := entry.FindStringSubmatch(p.Board(1).Exec("cat", "/proc/net/nf_conntrack"))
	if found == nil {
		return 0
	}
	seconds, _ := strconv.Atoi(found[1]) // digits
	return seconds
}

// survivesExpiry shortens the entry's five days to 100 s, and waits until it is renewed.
func (p idlePair) survivesExpiry(client, server net.Conn) {
	p.t.Helper()
	const setting = " >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established"
	p.Board(1).Exec("sh", "-c", "echo 100"+setting)
	p.delivers("with a short timeout", client, server)
	p.Eventually(2*time.Minute, "the entry ages", func() error { return p.expiresWithin(client, 1, 90) })
	p.Board(1).Exec("sh", "-c", "echo 432000"+setting)
	p.Eventually(2*time.Minute, "the entry is renewed", func() error { return p.expiresWithin(client, 101, 432000) })
	p.delivers("after a long silence", client, server)
}

func (p idlePair) expiresWithin(client net.Conn, least, most int) error {
	if left := p.expiresIn(client); left < least || left > most {
		return fmt.Errorf("it expires in %d s", left)
	}
	return nil
}

// survivesFlush deletes the entry, as `conntrack -F` does, once the daemon has seen it.
func (p idlePair) survivesFlush(client, server net.Conn) {
	p.t.Helper()
	p.Eventually(2*time.Minute, "the entry is older than a check", func() error { return p.expiresWithin(client, 1000, 432000-70) })
	flushed := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		fd, err := unix.Open(fmt.Sprintf("/proc/%d/ns/net", p.Board(1).InitPID()), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			defer unix.Close(fd)
			err = unix.Setns(fd, unix.CLONE_NEWNET)
		}
		if err == nil {
			err = netlink.ConntrackTableFlush(netlink.ConntrackTable)
		}
		flushed <- err
	}()
	if err := <-flushed; err != nil {
		p.t.Fatal(err)
	}
	p.Eventually(2*time.Minute, "the entry is restored", func() error { return p.expiresWithin(client, 1, 432000) })
	p.delivers("after its entry was deleted", client, server)
}
