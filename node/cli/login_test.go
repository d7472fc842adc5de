package cli

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/topology"
)

// If the context's master is down, the other masters are used with the same token.
func TestLoginFallsBackToOtherMasters(t *testing.T) {
	b, c := newBench(t), featuretest.Start(t)
	var nodes []topology.Node
	mux := http.NewServeMux()
	mux.Handle("/", b.daemon.handler())
	mux.HandleFunc("GET /api/v1/nodes", func(w http.ResponseWriter, _ *http.Request) { b.daemon.write(w, 200, "application/json", nodes) })
	var urls []string
	var masters []*httptest.Server
	for _, name := range []string{"board-1", "board-2"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := &httptest.Server{Listener: tls.NewListener(l, c.Main.ServerTLS()), Config: &http.Server{Handler: mux}}
		s.Start()
		t.Cleanup(s.Close)
		masters, urls = append(masters, s), append(urls, "https://"+l.Addr().String())
		nodes = append(nodes, topology.Node{Name: name, Role: topology.RoleMaster, IP: "127.0.0.1", APIPort: l.Addr().(*net.TCPAddr).Port})
	}
	knows := func(want ...string) {
		t.Helper()
		cs, err := b.app(&b.out).ReadContexts()
		if s, _ := cs.Find("farm"); err != nil || !slices.Equal(s.Masters, want) {
			t.Errorf("the context has the other masters %q, want %q: %v", s.Masters, want, err)
		}
	}
	b.want(0, b.do(t.Context(), "login", urls[0], "--token", c.Token.Reveal()), "Logged in to cluster farm", "")
	knows(urls[1])
	all := nodes
	nodes = all[:1]
	b.want(0, b.do(t.Context(), "node", "ls"), "board-1", "")
	knows()
	// A server that is not in the context is verified with the cluster's CA.
	b.want(0, b.do(t.Context(), "node", "ls", "--server", urls[1]), "board-1", "")
	nodes = all
	b.want(0, b.do(t.Context(), "node", "ls"), "board-2", "")
	knows(urls[1])

	masters[0].Close()
	b.want(0, b.do(t.Context(), "node", "ls"), "board-2", "")
	if want := "master " + urls[0] + " is unavailable; using " + urls[1] + "\n"; b.err.String() != want {
		t.Errorf("stderr %q, want %q", b.err.String(), want)
	}
	masters[1].Close()
	b.want(5, b.do(t.Context(), "node", "ls"), "", "no other master is reachable")
	if strings.Contains(b.err.String(), "piccolo init") {
		t.Errorf("the cause is sought on this machine: %s", b.err.String())
	}
}

func TestTokenComesFromTheServersContext(t *testing.T) {
	cs := kit.Contexts{Current: "farm", Contexts: []kit.SavedContext{
		{Name: "farm", Server: "https://10.0.0.1:7443", Masters: []string{"https://10.0.0.2:7443"}, Token: "farm's"},
		{Name: "home", Server: "https://10.0.0.2:7443", Masters: []string{"https://10.1.0.2:7443"}, Token: "home's"},
	}}
	for server, want := range map[string]string{
		"https://10.0.0.1": "farm's", "https://10.0.0.2": "home's", "https://10.1.0.2": "home's", "https://board-3": "farm's",
	} {
		if got := cs.TokenFor(server); got != want {
			t.Errorf("%s: %q, want %q", server, got, want)
		}
	}
	if cs.Current = ""; cs.TokenFor("https://board-3") != "" {
		t.Error("without a current context a token is sent to an unknown server")
	}
}
