package console

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

// teapot is a master that must not be shown the laptop's cookies.
type teapot struct{ t *testing.T }

func (m teapot) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Header.Get("Cookie") != "" {
		m.t.Errorf("the master gets the cookie %q", r.Header.Get("Cookie"))
	}
	w := httptest.NewRecorder()
	w.WriteHeader(http.StatusTeapot)
	return w.Result(), nil
}

func TestLoopbackRequiresItsKey(t *testing.T) {
	const here = "http://127.0.0.1:5000"
	l := NewLoopback(netip.MustParseAddrPort("127.0.0.1:5000"), teapot{t})
	_, key, _ := strings.Cut(l.URL(), Path+"#proof=")
	for name, x := range map[string]struct {
		target, proof string
		want          int
	}{
		"the page":       {here + "/api/v1/nodes", key, http.StatusTeapot},
		"a stream":       {here + "/api/v1/watch?proof=" + key, "", http.StatusTeapot},
		"a file":         {here + Path, "", http.StatusTeapot},
		"another user":   {here + "/api/v1/nodes", "", 401},
		"past the files": {here + Path + "../api/v1/nodes", "", 401},
		"a wrong key":    {here + "/api/v1/nodes", "x", 401},
		"another name":   {"http://example.org:5000/api/v1/nodes", key, 403},
	} {
		if got := serve(l, "GET", x.target, "Cookie", "of=another-port", ProofHeader, x.proof); got.Code != x.want || len(got.Result().Cookies()) > 0 {
			t.Errorf("%s: %d with %v, want %d", name, got.Code, got.Result().Cookies(), x.want)
		}
	}
}
