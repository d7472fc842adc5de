package rest_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon"
)

// leader is another master, which remembers the last request.
type leader struct{ asked *http.Request }

func (l *leader) RoundTrip(r *http.Request) (*http.Response, error) {
	l.asked = r
	return &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(strings.NewReader("{}")), Request: r}, nil
}

// TestForwardingGrantsNoRights covers requests that a master forwards because only the leader can answer them.
func TestForwardingGrantsNoRights(t *testing.T) {
	t.Parallel()
	c, l := start(t, daemon.Features), &leader{}
	const viewersKey = "key-of-anna"
	h := c.Handler(func(o *rest.HandlerOptions) {
		o.Authenticate = func(ctx context.Context, bearer string) (auth.Principal, error) {
			if bearer == viewersKey {
				return auth.Principal{Kind: auth.KindUser, ID: "anna", Rights: &auth.Rights{Role: auth.RoleViewer, Apps: []string{"shop"}}}, nil
			}
			return c.Master.Authenticate(ctx, bearer)
		}
		o.Leader = func() (rest.Leader, error) { return rest.Leader{Address: "10.0.0.2:7443", Via: l, ViaLong: l}, nil }
	})
	s, socket, _ := c.Serve(func(o *rest.Options) { o.Handler = h })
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
	isProblem(t, tlsCaller(t, c, s, c.board, true).ask("GET", "/api/v1/clusters", "", forged), 403, api.KindDenied, "")
	isProblem(t, tlsCaller(t, c, s, nil, true).ask("GET", "/api/v1/clusters", "", forged), 401, api.KindUnauthenticated, "")
	if l.asked != nil {
		t.Errorf("the leader was asked for a sub or a stranger: %v", l.asked.Header)
	}
}

// talkative is a child that has written a line, and keeps its answer open.
type talkative struct {
	api.Children
	ended chan struct{}
}

func (c talkative) Reach(p auth.Principal, _ string) (http.RoundTripper, string, error) {
	return c, p.ID, nil
}

func (c talkative) RoundTrip(r *http.Request) (*http.Response, error) {
	body, w := io.Pipe()
	go func() {
		_, _ = io.WriteString(w, "a line\n")
		<-r.Context().Done()
		w.CloseWithError(r.Context().Err())
		close(c.ended)
	}()
	return &http.Response{StatusCode: 200, Header: http.Header{}, ContentLength: -1, Body: body, Request: r}, nil
}

func TestStreamOfAChildEndsWithTheCredential(t *testing.T) {
	t.Parallel()
	c, child := start(t), talkative{ended: make(chan struct{})}
	child.Children = c.Service.Hooks.Children
	c.Service.Hooks.Children = child
	h := c.Handler(func(o *rest.HandlerOptions) { o.Heartbeat = 20 * time.Millisecond })
	s, _, _ := c.Serve(func(o *rest.Options) { o.Handler = h })
	res, err := tlsCaller(t, c, s, nil, true).admin().do(t.Context(), "GET", "/clusters/farm/api/v1/logs?app=shop&follow=1", "")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if line, err := bufio.NewReader(res.Body).ReadString('\n'); line != "a line\n" {
		t.Fatalf("read %q, %v, want \"a line\"", line, err)
	}
	c.RevokeToken()
	select {
	case <-child.ended:
	case <-time.After(testTimeout):
		t.Error("the stream outlives the token")
	}
}
