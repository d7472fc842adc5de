package podman_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"piccolo.io/piccolo/podman"
)

func TestPullErrorsWithStatus(t *testing.T) {
	for _, c := range []struct {
		status int
		text   string
		want   error
	}{
		{500, `short-name "db:1" did not resolve to an alias`, nil},
		{429, "reading manifest 1: slow down", podman.ErrPullLimit},
		{401, "reading manifest 1: no", podman.ErrUnauthorized},
		{404, "reading manifest 1: manifest unknown", podman.ErrImageNotFound},
		{500, "pinging container registry: dial tcp: connection refused", podman.ErrNoRegistry},
		{500, "something else", podman.ErrRejected},
	} {
		socket := serve(t, podmanHeader("6.0.0", func(w http.ResponseWriter, r *http.Request) {
			switch ref := r.URL.Query().Get("reference"); {
			case ref == "db:1":
				w.WriteHeader(c.status)
				fmt.Fprintf(w, `{"message":%q}`, c.text)
			case ref == "docker.io/library/db:1", strings.Contains(r.URL.Path, "/abc/"):
				fmt.Fprint(w, `{"id":"abc"}`)
			default:
				http.NotFound(w, r)
			}
		}))
		if _, err := engine(t, socket, podman.Timeouts{}).Pull(t.Context(), "db:1", podman.PullOptions{Platform: "linux/arm64"}, nil); !errors.Is(err, c.want) {
			t.Errorf("%d %s: got %v, want %v", c.status, c.text, err, c.want)
		}
	}
}

func TestNetworksAreNotIsolated(t *testing.T) {
	for want, n := range map[string]podman.Network{
		`"options":{"isolate":"false"}`: {Name: "plain"},
		`"options":{"isolate":"true"}`:  {Name: "own", Options: map[string]string{"isolate": "true"}},
		`"dns_enabled":false}`:          {Name: "lan", Driver: "macvlan"},
	} {
		socket := serve(t, podmanHeader("6.0.0", func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if r.Method == http.MethodGet {
				fmt.Fprint(w, "[]")
			} else if fmt.Fprintf(w, "%s", body); !strings.Contains(string(body), want) {
				t.Errorf("got %s, want %s", body, want)
			}
		}))
		_, err := engine(t, socket, podman.Timeouts{}).EnsureNetwork(t.Context(), n)
		ok(t, err)
	}
	older := serve(t, podmanHeader("6.0.0", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `[{"name":"older","driver":"bridge"}]`) }))
	_, err := engine(t, older, podman.Timeouts{}).EnsureNetwork(t.Context(), podman.Network{Name: "older"})
	ok(t, err)
}

func TestMissingBusIsNotMissingCommand(t *testing.T) {
	socket := serve(t, podmanHeader("5.4.2", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "crun: cannot open sd-bus: No such file or directory: OCI runtime attempted to invoke a command that was not found", 500)
	}))
	err := engine(t, socket, podman.Timeouts{}).Start(t.Context(), "c1")
	if errors.Is(err, podman.ErrNoCommand) || !errors.Is(err, podman.ErrRejected) || !strings.Contains(err.Error(), "cannot reach D-Bus") {
		t.Errorf("error = %v, want ErrRejected about D-Bus, and not ErrNoCommand", err)
	}
}
