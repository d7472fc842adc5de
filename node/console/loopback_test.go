package console

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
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

func TestLoopbackWantsItsKey(t *testing.T) {
	const here = "http://127.0.0.1:5000"
	l := NewLoopback(netip.MustParseAddrPort("127.0.0.1:5000"), teapot{t})
	entered := serve(l, "GET", l.URL())
	if entered.Header().Get("Location") != Path || len(entered.Result().Cookies()) != 1 {
		t.Fatalf("the first address: %v", entered.Header())
	}
	cookie := entered.Result().Cookies()[0]
	good := cookie.Name + "=" + cookie.Value
	for name, x := range map[string]struct {
		target, cookie, site string
		want                 int
	}{
		"the page":         {here + "/api/v1/nodes", good, "same-origin", http.StatusTeapot},
		"a link to it":     {here + Path, good, "cross-site", http.StatusTeapot},
		"another user":     {here + "/api/v1/nodes", "", "", 401},
		"a wrong key":      {here + "/?key=x", cookie.Name + "=x", "", 401},
		"another name":     {"http://example.org:5000/api/v1/nodes", good, "same-origin", 403},
		"another site":     {here + "/api/v1/nodes", good, "cross-site", 403},
		"a page next door": {here + "/api/v1/nodes", good, "same-site", 403},
	} {
		if got := serve(l, "GET", x.target, "Cookie", x.cookie, "Sec-Fetch-Site", x.site).Code; got != x.want {
			t.Errorf("%s: %d, want %d", name, got, x.want)
		}
	}
}
