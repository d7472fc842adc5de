package paths

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// AlertTunnel is the kind of the alert raised when the tunnel to a live node loses every packet.
const AlertTunnel = "TunnelDown"

const (
	// watchInterval is the polling interval for WireGuard's counters. WireGuard has no event for a failed handshake.
	watchInterval = 30 * time.Second
	// handshakeSize is the size of a handshake initiation. One interval's keepalives, which get no reply, add up to
	// less.
	handshakeSize = 148
	// alertAfter is the number of consecutive failed intervals that raises the alert.
	alertAfter = 2
	// meshTime is the period after startup in which a newly seen node is assumed to have been running already.
	meshTime = 10 * time.Second
)

// runs detects restarts of other nodes' daemons.
type runs struct {
	started time.Time // when this daemon started
	wake    chan struct{}

	mu      sync.Mutex
	current map[string]string    // by node
	silent  map[string]time.Time // when the current run was first suspected
	ended   map[string]time.Time // when the previous run ended, for restarts not yet checked
}

func newRuns(now time.Time) runs {
	return runs{
		started: now,
		wake:    make(chan struct{}, 1),
		current: map[string]string{},
		silent:  map[string]time.Time{},
		ended:   map[string]time.Time{},
	}
}

func (r *runs) joined(id, run string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ended, missed := r.silent[id]
	delete(r.silent, id)
	previous, met := r.current[id]
	r.current[id] = run
	if previous == run || !met && now.Sub(r.started) < meshTime {
		return
	}
	if !missed {
		ended = now
	}
	r.ended[id] = ended
	wake.Up(r.wake)
}

func (r *runs) suspect(id string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, missed := r.silent[id]; !missed {
		r.silent[id] = now
	}
}

// restarted returns the nodes that have restarted since the last call, each with the end of its previous run.
func (r *runs) restarted() map[string]time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	ended := r.ended
	r.ended = map[string]time.Time{}
	return ended
}

// NodeJoined records that the mesh has seen a node with the given daemon run.
func (p *Paths) NodeJoined(id, run string) {
	p.runs.joined(id, run, time.Now())
	p.Changed()
}

// Suspect records that the mesh has lost contact with a node.
func (p *Paths) Suspect(id string) { p.runs.suspect(id, time.Now()) }

// mustReset reports whether to reset a peer after a probe. ended is the end of its previous run, or zero if it has not
// restarted. A working session from before that time proves that only its daemon restarted. Otherwise the node may have
// booted with its clock behind, even if it responds: handshakes that this node initiates succeed, but its own would be
// dropped as replays.
func mustReset(answered bool, handshake, ended time.Time) bool {
	return !handshake.IsZero() && (!answered || !ended.IsZero() && handshake.After(ended))
}

// unanswered reports whether packets went to a peer between two readings and none came back.
func unanswered(before, now wgtypes.Peer) bool {
	return now.TransmitBytes-before.TransmitBytes >= handshakeSize && now.ReceiveBytes == before.ReceiveBytes
}

// Watch resets the tunnels to nodes that have rebooted or stopped responding, and raises an alert for those that keep
// losing every packet, until ctx is canceled. It sends nothing through an idle tunnel.
func (p *Paths) Watch(ctx context.Context) error {
	var monitor tunnel.Monitor
	defer monitor.Close()
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	var before map[wgtypes.Key]wgtypes.Peer
	failures := map[string]int{} // by node
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.runs.wake:
			ended := p.runs.restarted()
			p.check(ctx, &monitor, ended, func(n workload.NetworkNode) bool { return !ended[n.ID].IsZero() })
		case <-tick.C:
			var now map[wgtypes.Key]wgtypes.Peer
			if p.opts.Plan().Slot > 0 {
				now, _ = monitor.Peers(rules.Tunnel) // package network logs why the tunnel is missing
			}
			failed := p.check(ctx, &monitor, nil, func(n workload.NetworkNode) bool {
				key := wgtypes.Key(n.Key)
				return (failures[n.ID] > 0 || unanswered(before[key], now[key])) && p.opts.Mesh.Hears(n.ID)
			})
			next := map[string]int{}
			for _, id := range failed {
				next[id] = failures[id] + 1
			}
			before = now
			failures = next
			p.opts.Warn(tunnelAlert(p.opts.View().Nodes, failures))
		}
	}
}

// check probes the selected nodes, resets those that need it, and returns those that did not answer.
func (p *Paths) check(
	ctx context.Context, monitor *tunnel.Monitor, ended map[string]time.Time, selected func(workload.NetworkNode) bool,
) (failed []string) {
	plan := p.opts.Plan()
	nodes := slices.DeleteFunc(slices.Clone(plan.Nodes), func(n workload.NetworkNode) bool {
		return n.Slot == plan.Slot || len(n.Key) != wgtypes.KeyLen || !selected(n)
	})
	if plan.Slot == 0 || len(nodes) == 0 {
		return nil
	}
	answered := concurrently(nodes, func(n workload.NetworkNode) bool {
		return network.Probe(ctx, plan.Range, n.Slot).Loss < 100
	})
	peers, _ := monitor.Peers(rules.Tunnel) // without a tunnel there is nothing to reset
	for i, n := range nodes {
		if !answered[i] {
			failed = append(failed, n.ID)
		}
		if mustReset(answered[i], peers[wgtypes.Key(n.Key)].LastHandshakeTime, ended[n.ID]) {
			p.opts.Logger.Debug("resetting the tunnel to a node", "node", n.ID, "answered", answered[i])
			p.opts.Reset(n.ID, !answered[i])
		}
	}
	return failed
}

// tunnelAlert returns the alert for the given counts of failed intervals. The message is empty if there is none.
func tunnelAlert(nodes []topology.Node, failures map[string]int) (message, hint string) {
	var names []string
	for _, n := range nodes {
		if failures[n.ID] >= alertAfter && !n.Lost() {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return "", ""
	}
	slices.Sort(names)
	return fmt.Sprintf("the tunnel to %s loses every packet: containers on this node cannot reach containers there",
			strings.Join(names, ", ")),
		fmt.Sprintf("check that UDP port %d is open between the nodes; "+
			"run `ssh NODE sudo piccolo network ls --links` for details", config.TunnelPort)
}
