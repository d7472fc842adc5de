package web

import (
	"net/http"
	"strings"
)

// transport uses unencrypted HTTP/2 for the services that need it, and HTTP/1.1 for all others.
type transport struct{ http1, h2c *http.Transport }

func newTransport() transport {
	// Compression is left to the client and the service.
	http1 := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout, DisableCompression: true}
	h2c := &http.Transport{DialContext: dial, IdleConnTimeout: idleConnTimeout, DisableCompression: true, Protocols: new(http.Protocols)}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	h2c.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: streamBuffer} // the default is 4 MB for each slow client
	return transport{http1, h2c}
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Context().Value(target{}).(request).route.Web.H2C || isGRPC(r.Header) {
		return t.h2c.RoundTrip(r)
	}
	return t.http1.RoundTrip(r)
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
