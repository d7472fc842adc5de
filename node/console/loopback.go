package console

import (
	"crypto/rand"
	"crypto/subtle"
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
func (l *Loopback) URL() string { return "http://" + l.address.String() + "/?key=" + l.key }

func (l *Loopback) isKey(text string) bool {
	return subtle.ConstantTimeCompare([]byte(text), []byte(l.key)) == 1
}

// ServeHTTP passes on what has the key's cookie.
func (l *Loopback) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const hint = "open the address that `piccolo ui` has printed"
	port := strconv.Itoa(int(l.address.Port()))
	// A browser does not keep the cookies of ports apart. Strict would keep it from the page that a link opens.
	cookie := &http.Cookie{Name: "piccolo-ui-" + port, Value: l.key, Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}
	shown, err := r.Cookie(cookie.Name)
	switch site := r.Header.Get("Sec-Fetch-Site"); {
	case r.Host != l.address.String() && r.Host != "localhost:"+port: // another site's name may lead here, too
		refuse(w, r, &api.Error{Kind: api.KindDenied, Err: auth.ErrDenied, Message: "this port answers only as " + l.address.String(), Hint: hint})
	case r.URL.Path == "/" && l.isKey(r.URL.Query().Get("key")):
		http.SetCookie(w, cookie)
		w.Header().Set("Cache-Control", "no-store")
		http.Redirect(w, r, Path, http.StatusSeeOther)
	case err != nil || !l.isKey(shown.Value):
		refuse(w, r, Ended("this browser has not shown the key of `piccolo ui`", hint))
	case !isFile(r) && (site == "cross-site" || site == "same-site"):
		refuse(w, r, &api.Error{Kind: api.KindDenied, Err: auth.ErrDenied, Message: "a web page of another origin may not call this API", Hint: hint})
	case r.Method == http.MethodDelete && r.URL.Path == SessionPath:
		cookie.Value, cookie.MaxAge = "", -1
		http.SetCookie(w, cookie)
		w.WriteHeader(http.StatusNoContent)
	default:
		r = r.Clone(r.Context())
		r.Header.Del("Cookie")
		l.master.ServeHTTP(w, r)
	}
}
