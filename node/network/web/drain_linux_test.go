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
)

// TestDrainAsRoot checks that a drain closes idle connections, waits for a request in progress, and neither accepts nor refuses
// new clients.
func TestDrainAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("recent kernels require CAP_NET_ADMIN for a filter on a TCP socket")
	}
	arrived, finish := make(chan struct{}), make(chan struct{})
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		select {
		case <-finish:
		case <-r.Context().Done():
		}
	}))
	defer service.Close()
	s := New(Options{HTTP: "127.0.0.1:0", HTTPS: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	s.Set(map[string]Route{"shop": {To: at(service.Listener)}})
	f := s.open()
	defer f.close()
	if err := f.listen(t.Context()); err != nil {
		t.Fatal(err)
	}
	request := func(host string) *bufio.Reader {
		c, err := net.Dial("tcp", f.http.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", host)
		return bufio.NewReader(c)
	}
	idle, busy := request("unknown"), request("shop")
	<-arrived
	drained := make(chan error, 1)
	go func() { drained <- s.Drain(t.Context()) }()
	s.surrender <- f
	if _, err := io.ReadAll(idle); err != nil {
		t.Errorf("the idle connection ended with %v", err)
	}
	for _, l := range []net.Listener{f.http, f.https} {
		if _, err := net.DialTimeout("tcp", l.Addr().String(), 100*time.Millisecond); !os.IsTimeout(err) {
			t.Fatalf("a new client got %v, want a timeout", err)
		}
	}
	if len(drained) > 0 {
		t.Error("Drain did not wait for the request")
	}
	close(finish)
	if r, err := http.ReadResponse(busy, nil); err != nil || r.StatusCode != http.StatusOK {
		t.Errorf("the request in progress got %v, %v", r, err)
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
}
