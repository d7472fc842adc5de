package web

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// origin describes a request as its client sent it.
type origin struct {
	client       netip.Addr
	scheme, host string
	// hidden means that a trusted proxy sent an invalid address, so client is that proxy.
	hidden bool
}

// originOf returns a request's origin. It honors X-Forwarded headers only from the host's trusted proxies.
func originOf(r *http.Request, host string, w workload.Web) origin {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	o := origin{client: peer.Addr().Unmap().WithZone(""), scheme: "http", host: host}
	if r.TLS != nil {
		o.scheme = "https"
	}
	proxies, _ := w.Proxies() // the masters have validated them
	trusted := func() bool { return contains(proxies, o.client) }
	if !trusted() {
		return o
	}
	if scheme := strings.ToLower(lastValue(r.Header, "X-Forwarded-Proto")); scheme == "http" || scheme == "https" {
		o.scheme = scheme
	}
	o.host = cmp.Or(lastValue(r.Header, "X-Forwarded-Host"), o.host)
	// Each proxy appends its peer. Entries to the left of the nearest untrusted address may be forged by the client.
	for _, hop := range slices.Backward(listValues(r.Header, "X-Forwarded-For")) {
		a, err := netip.ParseAddr(hop)
		if err != nil || !trusted() {
			o.hidden = hop != "" && trusted()
			break
		}
		o.client = a.Unmap().WithZone("")
	}
	return o
}

// listValues returns the elements of a comma-separated header across all of its lines. A missing header yields one
// empty element.
func listValues(h http.Header, name string) []string {
	values := strings.Split(strings.Join(h.Values(name), ","), ",")
	for i := range values {
		values[i] = strings.TrimSpace(values[i])
	}
	return values
}

func lastValue(h http.Header, name string) string {
	values := listValues(h, name)
	return values[len(values)-1]
}

func (o origin) setHeaders(h http.Header) {
	h.Set("X-Forwarded-For", o.client.String())
	h.Set("X-Real-IP", o.client.String()) // many apps trust this header too
	h.Set("X-Forwarded-Proto", o.scheme)
	h.Set("X-Forwarded-Host", o.host)
}
