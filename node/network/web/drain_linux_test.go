package web

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
)

// drainSite is a proxy in front of a service that holds each request until the test releases it.
type drainSite struct {
	*testing.T
	front *front
	// arrived receives a channel for each request, whose close releases it.
	arrived chan chan struct{}
	drained chan error
}

func newDrainSite(t *testing.T, limits drainLimits) *drainSite {
	if os.Geteuid() != 0 {
		t.Skip("recent kernels require CAP_NET_ADMIN for a filter on a TCP socket")
	}
	d := &drainSite{T: t, arrived: make(chan chan struct{}, 1), drained: make(chan error, 1)}
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		release := make(chan struct{})
		d.arrived <- release
		select {
		case <-release:
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(service.Close)
	s := New(Options{HTTP: "127.0.0.1:0", HTTPS: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	s.drain = limits
	s.Set(map[string]Route{"shop": {To: at(service.Listener)}})
	d.front = s.open()
	t.Cleanup(d.front.close)
	if err := d.front.listen(t.Context()); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d *drainSite) request(host string) *bufio.Reader {
	c, err := net.Dial("tcp", d.front.http.Addr().String())
	if err != nil {
		d.Fatal(err)
	}
	d.Cleanup(func() { c.Close() })
	fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", host)
	return bufio.NewReader(c)
}

// hold sends a request to the service. finish releases it and checks its response.
func (d *drainSite) hold() (finish func()) {
	response := d.request("shop")
	release := <-d.arrived
	return func() {
		d.Helper()
		if len(d.drained) > 0 {
			d.Error("Drain did not wait for the request")
		}
		close(release)
		if r, err := http.ReadResponse(response, nil); err != nil || r.StatusCode != http.StatusOK {
			d.Errorf("the request got %v, %v", r, err)
		}
	}
}

// drain starts a drain, and returns once that has closed an idle connection.
func (d *drainSite) drain() {
	idle := d.request("unknown")
	if _, err := idle.Peek(1); err != nil {
		d.Fatal(err)
	}
	go func() { d.drained <- d.front.s.Drain(d.Context()) }()
	d.front.s.surrender <- d.front
	if _, err := io.ReadAll(idle); err != nil {
		d.Errorf("the idle connection ended with %v", err)
	}
}

func TestDrainFinishesRequestsBeforeAndAfterItIgnoresClientsAsRoot(t *testing.T) {
	d := newDrainSite(t, drainLimits{serve: time.Hour, finish: time.Hour})
	finishFirst := d.hold()
	d.drain()
	finishSecond := d.hold()
	finishFirst()
	for _, l := range []net.Listener{d.front.http, d.front.https} {
		runtest.Until(t, "a new client is neither accepted nor refused", func() bool {
			c, err := net.DialTimeout("tcp", l.Addr().String(), 100*time.Millisecond)
			if err == nil {
				c.Close()
			}
			return os.IsTimeout(err)
		})
	}
	finishSecond()
	if err := <-d.drained; err != nil {
		t.Error(err)
	}
}

func TestDrainDoesNotIgnoreClientsForAnEndlessRequestAsRoot(t *testing.T) {
	d := newDrainSite(t, drainLimits{begin: time.Hour, finish: time.Hour})
	d.hold()
	d.drain()
	if err := <-d.drained; err != nil {
		t.Error(err)
	}
}
