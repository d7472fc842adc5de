package client

import (
	"context"
	"net"
	"net/http"
	"strings"
	"time"
)

// relayTimeout is the timeout for the headers of a relayed response. A deploy must first parse files and query
// registries.
const relayTimeout = 3 * time.Minute

// Relay returns a RoundTripper that forwards requests to the server, adding the token if there is one. Each request
// uses a new connection, so none hangs on an old connection to a master that lost power.
func (c *HTTP) Relay() http.RoundTripper {
	t := &http.Transport{
		DisableKeepAlives:     true,
		DisableCompression:    true,
		ResponseHeaderTimeout: relayTimeout,
		DialContext:           c.transport.DialContext,
	}
	if dial := c.transport.DialTLSContext; dial != nil {
		t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
			defer cancel()
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			if tcp := tcpOf(conn); tcp != nil { // keepalives only speed up the detection of a lost master
				keepAlive := net.KeepAliveConfig{
					Enable:   true,
					Idle:     4 * time.Second,
					Interval: 2 * time.Second,
					Count:    3,
				}
				_ = tcp.SetKeepAliveConfig(keepAlive)
			}
			return conn, nil
		}
	}
	return relay{c, t}
}

type relay struct {
	c         *HTTP
	transport *http.Transport
}

func (t relay) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme, r.URL.Host, _ = strings.Cut(t.c.base, "://")
	if token := t.c.opts.Token; token != "" {
		r.Header.Set("Authorization", "Bearer "+token.Reveal())
	}
	res, err := t.transport.RoundTrip(r)
	if err != nil {
		return nil, t.c.explain(r.Context(), err)
	}
	return res, nil
}
