package console

import (
	"crypto/rand"
	"net/http"
	"net/netip"
	"strconv"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

// Loopback serves the console on a port of this machine, with the credential of whoever has started it. Other users
// of the machine reach that port too, so a browser must show a key first.
type Loopback struct {
	address netip.AddrPort
	key     string
	master  http.Handler
}

// NewLoopback returns the handler for a listener at address. via adds the credential.
func NewLoopback(address netip.AddrPort, via http.RoundTripper) *Loopback {
	return &Loopback{address: address, key: rand.Text(), master: relay(via, func(err error) error { return err })}
}

// URL opens the console. It is a secret.
func (l *Loopback) URL() string { return "http://" + l.address.String() + Path + "#proof=" + l.key }

// ServeHTTP passes on requests for the files, and those that have the key as their proof. It sets no cookie: that
// would go to every port of this machine.
func (l *Loopback) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const hint = "open the address that `piccolo ui` has printed"
	switch {
	case r.Host != l.address.String() && r.Host != "localhost:"+strconv.Itoa(int(l.address.Port())): // another site's name may lead here, too
		refuse(w, r, &api.Error{Kind: api.KindDenied, Err: auth.ErrDenied, Message: "this port answers only as " + l.address.String(), Hint: hint})
	case !isFile(r) && !Proves(r, l.key):
		refuse(w, r, Ended("the session needs the key of `piccolo ui`", hint))
	case r.Method == http.MethodDelete && r.URL.Path == SessionPath: // the page forgets the key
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
