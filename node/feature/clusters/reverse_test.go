package clusters

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The side that accepts a connection sends requests over it, even while the maximum number of slow ones is open.
func TestAcceptingSideSendsRequests(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	defer l.Close()
	dialled, err := net.Dial("tcp", l.Addr().String())
	runtest.OK(t, err)
	accepted, err := l.Accept()
	runtest.OK(t, err)
	release, arrived := make(chan struct{}), make(chan struct{}, maxRequests)
	mux := http.NewServeMux()
	mux.HandleFunc("/slow", func(http.ResponseWriter, *http.Request) { arrived <- struct{}{}; <-release })
	mux.HandleFunc("/cut", func(http.ResponseWriter, *http.Request) { _ = dialled.Close() })
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.URL.Path) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	served := make(chan error, 1)
	go func() { served <- serve(ctx, dialled, mux) }()
	over, err := requests(ctx, accepted)
	runtest.OK(t, err)
	ask := func(path string) {
		q, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://cluster"+path, nil)
		if err != nil {
			t.Error(err)
			return
		}
		res, err := over.RoundTrip(q)
		if err != nil {
			t.Errorf("request for %s failed: %v", path, err)
			return
		}
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
	}
	var slow, quick sync.WaitGroup
	for range maxRequests - 1 {
		slow.Go(func() { ask("/slow") })
	}
	for range maxRequests - 1 {
		<-arrived
	}
	for range 10 {
		ask("/quick")
	}
	close(release)
	slow.Wait()
	for range 3 * maxRequests {
		quick.Go(func() { ask("/quick") })
	}
	quick.Wait()
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://cluster/cut", nil)
	runtest.OK(t, err)
	if _, err := over.RoundTrip(q); err == nil || over.Err() == nil {
		t.Errorf("a request during which the connection was lost: %v, and the connection: %v", err, over.Err())
	}
	_ = over.Close()
	if err := <-served; err != errEnded {
		t.Errorf("the end of the connection is %v", err)
	}
}

// A child may retire its connection while a response is open.
func TestRetiredConnectionIsClosed(t *testing.T) {
	t.Parallel()
	child, parent := net.Pipe()
	served := make(chan error, 1)
	go func() {
		served <- serve(t.Context(), child, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Connection", "close")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}))
	}()
	over, err := requests(t.Context(), parent)
	runtest.OK(t, err)
	s := &session{conn: &heardConn{Conn: parent}, http: over}
	runtest.Until(t, "the child sees the end of the connection", func() bool {
		q, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://cluster/", nil)
		runtest.OK(t, err)
		_, _ = s.RoundTrip(q) // the response stays open, like that with the summaries
		return len(served) > 0
	})
}
