package podman

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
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

// Address returns the address of the network namespace that process pid is in. The error matches fs.ErrNotExist if the
// process has exited.
//
// Deprecated: A container can choose the result. Use Container.Address.
func Address(pid int) (netip.Addr, error) {
	trie, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/fib_trie", pid))
	if err != nil {
		return netip.Addr{}, err
	}
	own, _ := os.ReadFile("/proc/self/net/fib_trie") // on error, assume that the container is not on the host network
	theirs := localAddresses(string(trie))
	if string(trie) == string(own) || len(theirs) > 0 && slices.Equal(theirs, localAddresses(string(own))) {
		return loopback(), nil
	}
	return reachable(theirs)
}

// localAddresses returns the non-loopback local addresses in the contents of /proc/net/fib_trie.
func localAddresses(trie string) (out []netip.Addr) {
	var last netip.Addr
	for line := range strings.Lines(trie) {
		line = strings.TrimSpace(line)
		if text, leaf := strings.CutPrefix(line, "|-- "); leaf {
			last, _ = netip.ParseAddr(text) // invalid addresses are skipped below
		} else if line == "/32 host LOCAL" && last.IsValid() && !last.IsLoopback() {
			out = append(out, last)
		}
	}
	return out
}
