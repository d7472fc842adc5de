package clusters

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// The parent pings a connection that has been idle for pingEvery and waits pingTimeout for the reply. Both are long
	// because the link may be slow or metered.
	pingEvery   = 20 * time.Second
	pingTimeout = 10 * time.Second
	// maxRequests limits the concurrent requests that a child serves.
	maxRequests = 64
)

var errEnded = errors.New("connection closed")

func onlyHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true) // the underlying connection already uses TLS
	return p
}

// requests returns an HTTP client connection over conn, which the peer dialed. Closing the result closes conn.
func requests(ctx context.Context, conn net.Conn) (*http.ClientConn, error) {
	t := &http.Transport{
		Protocols:   onlyHTTP2(),
		HTTP2:       &http.HTTP2Config{SendPingTimeout: pingEvery, PingTimeout: pingTimeout},
		DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
	}
	return t.NewClientConn(ctx, "http", "cluster:80")
}

// serve serves HTTP over conn, which this side dialed, until conn is closed or ctx is done.
func serve(ctx context.Context, conn net.Conn, h http.Handler) error {
	defer conn.Close()
	l := &oneConn{conn: make(chan net.Conn, 1), ended: make(chan struct{}), addr: conn.LocalAddr()}
	l.conn <- &lastConn{Conn: conn, close: sync.OnceFunc(func() { close(l.ended) })}
	s := &http.Server{
		Handler:   h,
		Protocols: onlyHTTP2(),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxRequests,
			SendPingTimeout:      2 * pingEvery,
			PingTimeout:          pingTimeout,
		},
		ReadHeaderTimeout: pingTimeout,
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	defer stop()
	err := s.Serve(l)
	_ = s.Close()
	if errors.Is(err, net.ErrClosed) || errors.Is(err, http.ErrServerClosed) {
		return errEnded
	}
	return err
}

// oneConn is a listener that yields one existing connection and ends when that connection is closed.
type oneConn struct {
	conn  chan net.Conn
	ended chan struct{}
	addr  net.Addr
}

func (l *oneConn) Accept() (net.Conn, error) {
	select {
	case c := <-l.conn:
		return c, nil
	case <-l.ended:
		return nil, net.ErrClosed
	}
}

func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return l.addr }

// lastConn notifies its listener when it is closed. It also hides the TLS connection type, because the HTTP server
// would otherwise use the protocol negotiated for the opposite direction.
type lastConn struct {
	net.Conn
	close func()
}

func (c *lastConn) Close() error {
	defer c.close()
	return c.Conn.Close()
}
