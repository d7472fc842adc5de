package podman

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"
)

// Routes selects which of a container's networks carries which traffic. By default, Podman adds a default route and a
// name server for each network, in random order.
type Routes struct {
	// Default is the network with the default route.
	Default string
	// Via is the network that carries traffic to and from Ranges. Its gateway is the name server.
	Via    string
	Ranges []netip.Prefix
	// Filter is an nftables script to load in the container's network namespace. If it is set, Via may be empty.
	Filter string
}

// Init sets up a container's networks and mounts without starting its process. It succeeds if the container is already
// initialized or running. It returns the same errors as Start.
func (e *Engine) Init(ctx context.Context, id string) error {
	e.keepHook(ctx)
	inspect := request{op: "start container " + id, path: "/containers/%s/json", values: []string{id}}
	c, err := fetch(ctx, e, inspect, decodeJSON[attached])
	if err != nil {
		return err
	}
	for c.awaitsCleanup() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("start container %s: Podman is still cleaning up its previous run: %w", id, ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
	}
	return e.ask(ctx, request{
		op: "start container " + id, method: http.MethodPost, path: "/containers/%s/init", values: []string{id},
		limit: e.limits.Act, fine: http.StatusNotModified,
	})
}

// Route sets the routes and the filter of an initialized or running container. They last until the container stops, and
// the routes only until its networks are reloaded.
//
// Route runs nsenter and ip, because Podman supports static routes only since 4.6, and only when a network is
// created.
func (e *Engine) Route(ctx context.Context, id string, r Routes) error {
	op := "set the routes of container " + id
	c, err := fetch(ctx, e, request{op: op, path: "/containers/%s/json", values: []string{id}}, decodeJSON[attached])
	if err != nil {
		return err
	}
	script, err := c.script(r)
	if err == nil {
		err = runOnHost(ctx, "nsenter", "--net="+c.NetworkSettings.SandboxKey, "sh", "-ec", script)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

// attached holds the network settings from a container inspection.
type attached struct {
	ID, ConmonPidFile string
	State             struct{ Status string }
	ResolvConfPath    string
	HostsPath         string
	NetworkSettings   struct {
		SandboxKey string // path of the network namespace
		Networks   map[string]struct{ Gateway netip.Addr }
	}
}

// awaitsCleanup reports whether the conmon of the container's previous run still exists. Its last act is to run `podman
// container cleanup`, which would remove a network namespace that Init has made. Start would then make another one,
// without the routes and the filter.
func (c attached) awaitsCleanup() bool {
	pid, err := os.ReadFile(c.ConmonPidFile)
	if err != nil || c.State.Status != "exited" && c.State.Status != "stopped" {
		return false
	}
	command, _ := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/cmdline") // missing once it has exited
	return bytes.Contains(command, []byte(c.ID))
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// replyTable is a routing table inside the container.
const replyTable = "7947"

// script returns an idempotent shell script that applies r. It avoids dollar signs, which systemd would expand.
func (c attached) script(r Routes) (string, error) {
	via := c.NetworkSettings.Networks[r.Via].Gateway
	if !via.IsValid() && (r.Via != "" || r.Filter == "") || c.NetworkSettings.SandboxKey == "" {
		return "", fmt.Errorf("%w: not attached to network %s", ErrNotRunning, cmp.Or(r.Via, r.Default))
	}
	var b strings.Builder
	w := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	if r.Filter != "" {
		w("nft %s", shellQuote(r.Filter))
	}
	if r.Via == "" {
		return b.String(), nil
	}
	for _, to := range r.Ranges {
		w("ip route replace %s via %s", to, via)
	}
	if c.ResolvConfPath != "" { // Podman 4.3 lists only the `dns:` servers if any are set; keep those
		file := shellQuote(c.ResolvConfPath)
		w("if grep -qxF 'nameserver %[1]s' %[2]s; then "+
			"{ grep -v ^nameserver %[2]s || :; echo 'nameserver %[1]s'; } >%[2]s.new; "+
			"cmp -s %[2]s.new %[2]s || cat %[2]s.new >%[2]s; fi", via, file)
	}
	if gateway := c.NetworkSettings.Networks[r.Default].Gateway; gateway.IsValid() {
		w("ip route replace default via %s metric 10", gateway) // Podman's routes have metric 100
	}
	// Replies from a published port must return through the host, even to a client on the macvlan's own LAN.
	w("ip route replace default via %s table %s", via, replyTable)
	for _, from := range r.Ranges {
		w("ip route replace throw %s table %s", from, replyTable)
		w("ip rule list from %[1]s table %[2]s | grep -q . || ip rule add from %[1]s table %[2]s priority 32000",
			from, replyTable)
	}
	return b.String(), nil
}
