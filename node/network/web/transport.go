package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

// errConnect means that nothing has been sent yet, so that the request may safely go to another instance.
var errConnect = errors.New("cannot connect to an instance")

// transport picks an instance for each request. Its connections belong to instances, not to services, so that a change
// of readiness applies to the next request.
type transport struct {
	http1, http2 *http.Transport
	// current returns the present version of a route.
	current func(request) Route

	mu   sync.Mutex
	open map[*connection]bool
}

func newTransport(current func(request) Route) *transport {
	t := &transport{current: current, open: map[*connection]bool{}}
	// Compression is left to the client and the service.
	t.http1 = &http.Transport{
		DialContext:         t.dial,
		DialTLSContext:      t.dialTLS("http/1.1"),
		IdleConnTimeout:     idleConnTimeout,
		DisableCompression:  true,
		MaxIdleConnsPerHost: maxIdleConns,
	}
	t.http2 = &http.Transport{
		DialContext:        t.dial,
		DialTLSContext:     t.dialTLS("h2"),
		IdleConnTimeout:    idleConnTimeout,
		DisableCompression: true,
		Protocols:          new(http.Protocols),
		HTTP2:              &http.HTTP2Config{MaxReceiveBufferPerStream: streamBuffer}, // the default is 4 MB for each slow client
	}
	t.http2.Protocols.SetUnencryptedHTTP2(true)
	t.http2.Protocols.SetHTTP2(true)
	return t
}

// RoundTrip uses HTTP/2 for the services that need it, and HTTP/1.1 for all others. It retries while no instance
// accepts a connection, since the service may be restarting.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	known := r.Context().Value(target{}).(*request)
	route := known.route
	deadline := time.Now().Add(dialTimeout)
	for turn := rand.IntN(1 << 30); ; turn++ {
		err := errConnect
		if len(route.To) > 0 {
			var response *http.Response
			if response, err = t.send(r, route, route.To[turn%len(route.To)]); !errors.Is(err, errConnect) {
				return response, err
			}
		}
		if time.Now().After(deadline) || !wake.Sleep(r.Context(), dialPause) {
			return nil, errors.Join(err, r.Context().Err())
		}
		route = t.current(*known)
	}
}

// attempt is one try to send a request to an instance. It wraps the request's body, and is the value of the context key
// attemptKey.
type attempt struct {
	io.ReadCloser
	to      Instance
	refused atomic.Bool
}

type attemptKey struct{}

// Close leaves the body open for the next attempt if no connection was made.
func (a *attempt) Close() error {
	if a.refused.Load() {
		return nil
	}
	return a.ReadCloser.Close()
}

func (t *transport) send(r *http.Request, route Route, to Instance) (*http.Response, error) {
	a := &attempt{ReadCloser: r.Body, to: to}
	r = r.WithContext(context.WithValue(r.Context(), attemptKey{}, a))
	if r.Body != nil {
		r.Body = a
	}
	url := *r.URL
	r.URL = &url
	url.Host = to.Address.String()
	if route.Web.TLS {
		url.Scheme = "https"
	}
	if route.Web.H2C || isGRPC(r.Header) {
		return t.http2.RoundTrip(r)
	}
	return t.http1.RoundTrip(r)
}

// connection is an open connection to an instance.
type connection struct {
	*net.TCPConn
	to Instance
	of *transport
}

func (c *connection) Close() error {
	c.of.mu.Lock()
	delete(c.of.open, c)
	c.of.mu.Unlock()
	return c.TCPConn.Close()
}

func (t *transport) dial(ctx context.Context, network, address string) (net.Conn, error) {
	a := ctx.Value(attemptKey{}).(*attempt)
	dialer := net.Dialer{Timeout: dialTime}
	if from := ctx.Value(target{}).(*request).route.From; from.IsValid() {
		dialer.LocalAddr = &net.TCPAddr{IP: from.AsSlice()}
		dialer.Control = deferPortChoice
	}
	tcp, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		a.refused.Store(true)
		return nil, fmt.Errorf("%w: %w", errConnect, err)
	}
	c := &connection{TCPConn: tcp.(*net.TCPConn), to: a.to, of: t}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[c] = true
	return c, nil
}

// dialTLS returns a dial function for an application protocol. It accepts any certificate: such services sign their
// own, and the cluster network already ensures that the address is the instance's.
func (t *transport) dialTLS(protocol string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		plain, err := t.dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		c := tls.Client(plain, &tls.Config{
			ServerName:         ctx.Value(target{}).(*request).host,
			NextProtos:         []string{protocol},
			InsecureSkipVerify: true,
		})
		ctx, cancel := context.WithTimeout(ctx, headTime)
		defer cancel()
		if err := c.HandshakeContext(ctx); err != nil {
			_ = plain.Close()
			return nil, err
		}
		return c, nil
	}
}

// disconnect closes the connections to the instances that are gone, which ends their requests.
func (t *transport) disconnect(gone func(Instance) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.open {
		if gone(c.to) {
			delete(t.open, c)
			_ = c.TCPConn.Close()
		}
	}
}

// isGRPC reports whether the content type is gRPC. It is false for gRPC-Web, which works over HTTP/1.1.
func isGRPC(h http.Header) bool {
	kind, _, _ := strings.Cut(h.Get("Content-Type"), "+")
	return kind == "application/grpc"
}

// grpcStatusAsTrailer moves the status of a gRPC response without a body to its trailers. A client accepts a status in
// the headers only if they end the stream, but the proxy flushes headers immediately.
func grpcStatusAsTrailer(r *http.Response) error {
	if !isGRPC(r.Header) || r.Header.Get("Grpc-Status") == "" {
		return nil
	}
	r.Trailer = r.Header
	r.Header = http.Header{"Content-Type": r.Trailer["Content-Type"]}
	r.Trailer.Del("Content-Type")
	r.Trailer.Del("Content-Length")
	return nil
}
