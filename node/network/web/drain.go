package web

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

// drainLimits are the longest times of the steps of a drain.
type drainLimits struct {
	// serve is for the requests in progress. Other clients are served meanwhile, so an endless one delays no client.
	serve time.Duration
	// begin is for clients that have connected but not yet sent a request, and finish for the requests that have begun
	// since the drain did. New clients wait meanwhile, and repeat their attempt after one and three seconds.
	begin, finish time.Duration
}

func defaultDrainLimits() drainLimits {
	return drainLimits{serve: 10 * time.Second, begin: 500 * time.Millisecond, finish: 2 * time.Second}
}

// Drain prepares for the move of an address, which resets its open connections. It lets the requests in progress
// finish. Then new connections get no answer, so that their clients repeat the attempt and reach the address's next
// holder, and it waits for the requests that have arrived meanwhile. Only a stop of Run may follow.
func (s *Server) Drain(ctx context.Context) error {
	var f *front
	select {
	case f = <-s.surrender:
	case <-time.After(loadTime): // Run may be fetching a certificate
	case <-ctx.Done():
	}
	if f == nil {
		return nil
	}
	atStart := f.clients.states()
	wasBusy := func(c net.Conn) bool { return atStart[c] == http.StateActive }
	f.server.SetKeepAlivesEnabled(false) // a connection now ends with its request
	f.clients.await(ctx, s.drain.serve, func(c net.Conn, _ http.ConnState) bool { return wasBusy(c) })

	var err error
	for _, l := range []net.Listener{f.http, f.https} {
		if tcp, ok := l.(*net.TCPListener); ok {
			err = errors.Join(err, ignoreClients(tcp))
		}
	}
	f.clients.await(ctx, s.drain.begin, func(c net.Conn, _ http.ConnState) bool { return !wasBusy(c) })
	f.clients.await(ctx, s.drain.finish, func(c net.Conn, state http.ConnState) bool {
		return !wasBusy(c) && state == http.StateActive
	})
	return err
}

// clients tracks the open connections. Upgraded ones do not count, because they need not end.
type clients struct {
	mu      sync.Mutex
	open    map[net.Conn]http.ConnState
	changed chan struct{} // capacity 1
}

func newClients() *clients {
	return &clients{open: map[net.Conn]http.ConnState{}, changed: make(chan struct{}, 1)}
}

// track is the server's ConnState hook.
func (all *clients) track(c net.Conn, state http.ConnState) {
	all.mu.Lock()
	defer all.mu.Unlock()
	_, known := all.open[c]
	switch {
	case state == http.StateClosed, state == http.StateHijacked:
		delete(all.open, c)
	case state == http.StateNew, known: // HTTP/2 may report a state after the close
		all.open[c] = state
	}
	wake.Up(all.changed)
}

func (all *clients) states() map[net.Conn]http.ConnState {
	all.mu.Lock()
	defer all.mu.Unlock()
	return maps.Clone(all.open)
}

// await waits up to limit until no connection matches.
func (all *clients) await(ctx context.Context, limit time.Duration, matches func(net.Conn, http.ConnState) bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for all.any(matches) {
		select {
		case <-all.changed:
		case <-ctx.Done():
			return
		}
	}
}

func (all *clients) any(matches func(net.Conn, http.ConnState) bool) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	for c, state := range all.open {
		if matches(c, state) {
			return true
		}
	}
	return false
}
