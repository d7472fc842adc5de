package rest_test

import (
	"context"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/api/rest/resttest"
	"piccolo.io/piccolo/node/auth"
)

// leader is another master, which remembers the last request.
type leader struct{ asked *http.Request }

func (l *leader) RoundTrip(r *http.Request) (*http.Response, error) {
	l.asked = r
	return &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(strings.NewReader("{}")), Request: r}, nil
}

// TestPassedToTheLeader: a master passes on what only the leader knows, and nobody gets more rights by that.
func TestPassedToTheLeader(t *testing.T) {
	if os.Getuid() != 0 {
		t.Fatal("this test needs root, whom alone the local socket serves")
	}
	c, l := resttest.New(t, true), &leader{}
	const viewersKey = "key-of-anna"
	h := c.Handler(t, func(o *rest.HandlerOptions) {
		o.Authenticate = func(ctx context.Context, bearer string) (auth.Principal, error) {
			if bearer == viewersKey {
				return auth.Principal{Kind: auth.KindUser, ID: "anna", Rights: &auth.Rights{Role: auth.RoleViewer, Apps: []string{"shop"}}}, nil
			}
			return c.Authenticate(ctx, bearer)
		}
		o.Leader = func() (rest.Leader, error) { return rest.Leader{Address: "10.0.0.2:7443", Via: l}, nil }
	})
	s, socket, _ := c.Serve(t, func(o *rest.Options) { o.Handler = h })
	ask := func(x *caller, change ...func(*http.Request)) *http.Request {
		t.Helper()
		l.asked = nil
		if res := x.ask("GET", "/api/v1/clusters", "", change...); res.StatusCode != 200 || l.asked == nil {
			t.Fatalf("%s, the leader was asked %v", res.Status, l.asked)
		}
		if to := l.asked.URL.String(); to != "https://10.0.0.2:7443/api/v1/clusters" {
			t.Errorf("%s was asked", to)
		}
		return l.asked
	}
	forged := header("Piccolo-Root", "1")
	if r := ask(tlsCaller(t, c, s, nil, true).admin(), forged); r.Header.Get("Piccolo-Root") != "" || r.Header.Get("Authorization") == "" {
		t.Errorf("an administrator asks as %v", r.Header)
	}
	// A proxy drops the headers that Connection names. Without a key the leader would see only this master's certificate.
	hop := header("Connection", "Authorization")
	if r := ask(tlsCaller(t, c, s, nil, false).as(viewersKey), hop); r.Header.Get("Authorization") != "Bearer "+viewersKey {
		t.Errorf("a viewer asks as %v", r.Header)
	}
	if r := ask(socketCaller(t, c, socket)); r.Header.Get("Piccolo-Root") == "" {
		t.Errorf("root asks as %v", r.Header)
	}
	l.asked = nil
	isProblem(t, tlsCaller(t, c, s, c.Sub, true).ask("GET", "/api/v1/clusters", "", forged), 403, api.KindDenied, "")
	isProblem(t, tlsCaller(t, c, s, nil, true).ask("GET", "/api/v1/clusters", "", forged), 401, api.KindUnauthenticated, "")
	if l.asked != nil {
		t.Errorf("the leader was asked for a sub or a stranger: %v", l.asked.Header)
	}
}
