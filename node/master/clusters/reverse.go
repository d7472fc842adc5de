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
	// pingEvery is how long a connection between clusters may be silent before the parent pings over it, and
	// pingTimeout how long the answer may take. Their link may be slow, and paid by volume.
	pingEvery   = 20 * time.Second
	pingTimeout = 10 * time.Second
	// maxRequests that one cluster answers at once.
	maxRequests = 64
)

// errEnded: the other cluster's connection is no more.
var errEnded = errors.New("the connection has ended")

func onlyHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true) // the connection below is TLS already
	return p
}

// requests makes requests over a connection that the other side has dialled, and serves. Closing it closes that.
func requests(ctx context.Context, conn net.Conn) (*http.ClientConn, error) {
	t := &http.Transport{
		Protocols:   onlyHTTP2(),
		HTTP2:       &http.HTTP2Config{SendPingTimeout: pingEvery, PingTimeout: pingTimeout},
		DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
	}
	return t.NewClientConn(ctx, "http", "cluster:80")
}

// serve answers requests over a connection that this side has dialled, until it or ctx ends.
func serve(ctx context.Context, conn net.Conn, h http.Handler) error {
	defer conn.Close()
	l := &oneConn{conn: make(chan net.Conn, 1), ended: make(chan struct{}), addr: conn.LocalAddr()}
	l.conn <- &lastConn{Conn: conn, close: sync.OnceFunc(func() { close(l.ended) })}
	s := &http.Server{
		Handler: h, Protocols: onlyHTTP2(), HTTP2: &http.HTTP2Config{MaxConcurrentStreams: maxRequests, SendPingTimeout: 2 * pingEvery, PingTimeout: pingTimeout},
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

// oneConn is a listener for a connection that is there already. It ends with that.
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

// lastConn tells its listener when it is closed. It also hides that it is TLS: the HTTP server would go by
// the protocol that was agreed on for the other direction.
type lastConn struct {
	net.Conn
	close func()
}

func (c *lastConn) Close() error {
	defer c.close()
	return c.Conn.Close()
}
