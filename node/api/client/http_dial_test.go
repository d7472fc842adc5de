package client_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store/storeerr"
)

// closedAddress is an address at which nothing listens.
func closedAddress(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, l.Close())
	return l.Addr().String()
}

func TestAnotherMasterAnswersForALostOne(t *testing.T) {
	t.Parallel()
	c := start(t)
	first, _, lose := c.Serve()
	second, _, _ := c.Serve()
	lost, left := first.Addr().String(), second.Addr().String()
	var fallbacks []string
	x := newHTTP(t, client.HTTPOptions{
		Server: "https://" + lost, Fallbacks: []string{"https://" + closedAddress(t), "https://" + left}, TLS: c.ClientTLS(nil), Token: c.Token,
		FellBack: func(silent, answers string) { fallbacks = append(fallbacks, silent+" "+answers) },
	})
	topo, err := x.Topology(t.Context())
	if err != nil || len(fallbacks) > 0 {
		t.Fatalf("error %v, fallbacks %q; want neither", err, fallbacks)
	}
	lose()
	topo.Value.Name = "farm"
	x.Close() // the next call needs a connection of its own
	if changed, err := x.PutTopology(t.Context(), topo.Value); err != nil || changed.Revision <= topo.Value.Revision {
		t.Errorf("topology %+v, %v: want it changed once", changed, err)
	}
	x.Close()
	enough := api.Conflictf("enough")
	if err := x.Watch(t.Context(), nil, "", func(feed.Change) error { return enough }); err != enough {
		t.Errorf("watch: %v", err)
	}
	if !slices.Equal(fallbacks, []string{lost + " " + left}) {
		t.Errorf("fallbacks = %q, want once that %s answers for %s", fallbacks, left, lost)
	}
}

// TestWhenAnotherMasterIsAsked: for silence and for a node that is no master any more, not
// for a wrong answer.
func TestWhenAnotherMasterIsAsked(t *testing.T) {
	t.Parallel()
	c, other := start(t), start(t)
	s, _, _ := c.Serve()
	foreign, _, _ := other.Serve()
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // the kernel alone takes connections
	must(t, err)
	t.Cleanup(func() { frozen.Close() })
	good := s.Addr().String()
	demoted := httptest.NewUnstartedServer(http.NotFoundHandler()) // a sub has that port open for blobs
	demoted.TLS = c.board.ServerTLS()
	demoted.StartTLS()
	t.Cleanup(demoted.Close)
	for name, x := range map[string]struct {
		server, fallback string
		token            bool
		kind             api.Kind // empty: the fallback answers
		says             string
	}{
		"frozen":        {frozen.Addr().String(), good, true, "", ""},
		"demoted":       {demoted.Listener.Addr().String(), good, true, "", ""},
		"other cluster": {foreign.Addr().String(), good, true, api.KindDenied, "does not belong to the pinned cluster"},
		"refusal":       {good, good, false, api.KindUnauthenticated, "token"},
		"none is left":  {closedAddress(t), closedAddress(t), true, api.KindUnavailable, "no other master is reachable"},
		"no other one":  {closedAddress(t), foreign.Addr().String(), true, api.KindUnavailable, "no other master is reachable"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fell := false
			o := client.HTTPOptions{Server: "https://" + x.server, Fallbacks: []string{"https://" + x.fallback}, TLS: c.ClientTLS(nil), FellBack: func(string, string) { fell = true }}
			if x.token {
				o.Token = c.Token
			}
			_, err := newHTTP(t, o).Nodes(t.Context())
			if x.kind != "" {
				isError(t, err, x.kind, x.says)
			} else if err != nil {
				t.Error(err)
			}
			if fell != (x.kind == "") {
				t.Errorf("another master was asked: %v", fell)
			}
		})
	}
}

func TestStoppingMasterIsSkipped(t *testing.T) {
	t.Parallel()
	c := start(t)
	stopping, _, _ := c.Serve(func(o *rest.Options) {
		o.Handler = c.Handler(func(o *rest.HandlerOptions) {
			o.Authenticate = func(context.Context, string) (auth.Principal, error) { return auth.Principal{}, storeerr.ErrClosed }
		})
	})
	other, _, _ := c.Serve()
	connect := func() *client.HTTP {
		return newHTTP(t, client.HTTPOptions{
			Server: "https://" + stopping.Addr().String(), Fallbacks: []string{"https://" + other.Addr().String()}, TLS: c.ClientTLS(nil), Token: c.Token,
		})
	}
	topo, err := connect().Topology(t.Context())
	must(t, err)
	topo.Value.Name = "farm"
	if changed, err := connect().PutTopology(t.Context(), topo.Value); err != nil || changed.Name != "farm" {
		t.Errorf("a change returned %+v, %v", changed, err)
	}
	enough := api.Conflictf("enough")
	if err := connect().Watch(t.Context(), nil, "", func(feed.Change) error { return enough }); err != enough {
		t.Errorf("a stream returned %v", err)
	}
}

// A master that loses power during a request neither responds nor closes the connection.
func TestMasterFallsSilentDuringARequest(t *testing.T) {
	t.Parallel()
	c := start(t)
	ended := t.Context().Done()
	silent := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-ended }))
	silent.TLS = c.Main.ServerTLS()
	silent.StartTLS()
	t.Cleanup(silent.Close)
	other, _, _ := c.Serve()
	run := func(name string, test func(*testing.T, *client.HTTP)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newHTTP(t, client.HTTPOptions{
				Server:    silent.URL,
				Fallbacks: []string{"https://" + other.Addr().String()},
				TLS:       c.ClientTLS(nil),
				Token:     c.Token,
				Timeout:   3 * time.Second,
			}))
		})
	}

	run("a read fails over", func(t *testing.T, x *client.HTTP) {
		_, err := x.Nodes(t.Context())
		must(t, err)
	})
	run("a watch fails over", func(t *testing.T, x *client.HTTP) {
		enough := api.Conflictf("enough")
		if err := x.Watch(t.Context(), nil, "", func(feed.Change) error { return enough }); err != enough {
			t.Errorf("got %v, want an event", err)
		}
	})
	run("a download fails over", func(t *testing.T, x *client.HTTP) {
		var body strings.Builder
		must(t, x.Stream(t.Context(), http.MethodGet, "/api/v1/nodes", nil, &body))
		if !strings.Contains(body.String(), c.Main.ID) {
			t.Errorf("got %q, want the list of nodes", &body)
		}
	})
	run("a change is not sent twice", func(t *testing.T, x *client.HTTP) {
		_, err := x.Do(t.Context(), http.MethodDelete, "/api/v1/apps/shop", nil, nil)
		isError(t, err, api.KindUnavailable, "may or may not have taken effect")
	})
}
