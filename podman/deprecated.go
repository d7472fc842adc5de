package podman

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Kill sends a signal such as "SIGHUP", "HUP" or "1" to a container's first process.
//
// Deprecated: Use [Engine.Stop] to stop a container.
func (e *Engine) Kill(ctx context.Context, id, name string) error {
	n, ok := signal(name)
	if !ok {
		return bad("signal", "unknown signal %q", name)
	}
	return e.ask(ctx, request{
		op: "signal container " + id, method: http.MethodPost, path: "/containers/%s/kill", values: []string{id},
		query: url.Values{"signal": {strconv.Itoa(int(n))}},
	})
}

// Healthcheck runs a container's health check, and returns the resulting health and the check's output. It returns an
// error if the check does not finish within Timeouts.Act.
//
// Deprecated: Use [Engine.Exec] to run the check's command.
func (e *Engine) Healthcheck(ctx context.Context, id string) (health Health, output string, err error) {
	err = e.ask(ctx, request{op: "check container " + id, path: "/containers/%s/healthcheck", values: []string{id}})
	if err != nil && !strings.Contains(err.Error(), "exceeded timeout") { // Podman records that as a failed check
		return HealthNone, "", err
	}
	type inspected struct {
		State struct {
			Health struct {
				Status string
				Log    []struct{ Output string }
			}
		}
	}
	r := request{op: "inspect container " + id, path: "/containers/%s/json", values: []string{id}}
	in, err := fetch(ctx, e, r, decodeJSON[inspected])
	if log := in.State.Health.Log; len(log) > 0 {
		output = strings.TrimSpace(log[len(log)-1].Output)
	}
	return toHealth(in.State.Health.Status), output, err
}
