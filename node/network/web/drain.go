package web

import (
	"context"
	"errors"
	"net"
	"net/http"

	"piccolo.io/piccolo/node/host/wake"
)

// Drain prepares for the move of an address, which resets its open connections. It waits until the current requests
// have finished or ctx is done. From then on new connections get no answer, so that their clients repeat the attempt a
// second later and reach the address's next holder. Only a stop of Run may follow.
func (s *Server) Drain(ctx context.Context) error {
	var f *front
	select {
	case f = <-s.surrender:
	case <-ctx.Done():
	}
	if f == nil {
		return nil
	}
	var err error
	for _, l := range []net.Listener{f.http, f.https} {
		if tcp, ok := l.(*net.TCPListener); ok {
			err = errors.Join(err, ignoreClients(tcp))
		}
	}
	f.server.SetKeepAlivesEnabled(false)
	for f.clients.Load() > 0 && ctx.Err() == nil {
		select {
		case <-f.left:
		case <-ctx.Done():
		}
	}
	return err
}

// count tracks the open connections. Upgraded ones do not count, because they need not end.
func (f *front) count(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		f.clients.Add(1)
	case http.StateClosed, http.StateHijacked:
		f.clients.Add(-1)
		wake.Up(f.left)
	}
}
