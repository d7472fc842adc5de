package console

import (
	"crypto/rand"
	"net/http"
	"net/netip"
	"strconv"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

// Loopback serves the console on a local port with the credential of the user who started it. Other local users can
// reach the port too, so the browser must present a key.
type Loopback struct {
	address netip.AddrPort
	key     string
	master  http.Handler
}

// NewLoopback returns the handler for a listener at address. via must add the credential to requests.
func NewLoopback(address netip.AddrPort, via http.RoundTripper) *Loopback {
	return &Loopback{address: address, key: rand.Text(), master: relay(via, func(err error) error { return err })}
}

// URL returns the address that opens the console. It contains the key and must be kept secret.
func (l *Loopback) URL() string { return "http://" + l.address.String() + Path + "#proof=" + l.key }

// ServeHTTP forwards requests for static files and requests that carry the key as their proof. It sets no cookie,
// because browsers would send it to every port of this host.
func (l *Loopback) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const hint = "open the address printed by `piccolo ui`"
	switch {
	case r.Host != l.address.String() && r.Host != "localhost:"+strconv.Itoa(int(l.address.Port())):
		// guards against DNS rebinding
		refuse(w, r, &api.Error{
			Kind:    api.KindDenied,
			Err:     auth.ErrDenied,
			Message: "this port only accepts requests for " + l.address.String(),
			Hint:    hint,
		})
	case !isFile(r) && !Proves(r, l.key):
		refuse(w, r, Ended("the session requires the key from `piccolo ui`", hint))
	case r.Method == http.MethodDelete && r.URL.Path == SessionPath: // the page discards the key itself
		w.WriteHeader(http.StatusNoContent)
	default:
		r = r.Clone(r.Context())
		r.Header.Del("Cookie")
		r.Header.Del(ProofHeader)
		query := r.URL.Query()
		query.Del("proof")
		r.URL.RawQuery = query.Encode()
		l.master.ServeHTTP(w, r)
	}
}
