package paths

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Links probes the link to each other node and combines the results with the state of WireGuard and the mesh.
func (p *Paths) Links(ctx context.Context) ([]api.NetworkLink, error) {
	plan := p.opts.Plan()
	if plan.Slot == 0 {
		return nil, nil
	}
	known := map[string]topology.Node{}
	for _, node := range p.opts.View().Nodes {
		known[node.ID] = node
	}
	isSelf := func(o workload.NetworkNode) bool { return o.Slot == plan.Slot }
	others := slices.DeleteFunc(slices.Clone(plan.Nodes), isSelf)
	probe := func(o workload.NetworkNode) network.Passage { return network.Probe(ctx, plan.Range, o.Slot) }
	passages := concurrently(others, probe)
	device, err := tunnel.Device(rules.Tunnel)
	if err != nil {
		return nil, err
	}
	kind := "process"
	if device.Type == wgtypes.LinuxKernel {
		kind = "kernel"
	}
	out := make([]api.NetworkLink, len(others))
	for i, other := range others {
		l := api.NetworkLink{
			From:        p.opts.Self.Name,
			To:          known[other.ID].Name,
			Kind:        kind,
			LossPercent: passages[i].Loss,
			RoundTripMS: float64(passages[i].RoundTrip.Microseconds()) / 1000,
		}
		at := slices.IndexFunc(device.Peers, func(x wgtypes.Peer) bool {
			return slices.Equal(x.PublicKey[:], other.Key)
		})
		if at >= 0 {
			peer := device.Peers[at]
			l.BytesReceived = peer.ReceiveBytes
			l.BytesSent = peer.TransmitBytes
			if peer.Endpoint != nil {
				l.Address = peer.Endpoint.String()
			}
			if !peer.LastHandshakeTime.IsZero() {
				l.HandshakeAt = &peer.LastHandshakeTime
			}
		}
		if by := p.Relay(other.ID); by != "" {
			l.Kind = "relay"
			l.Reason = "no direct connection: relayed through " + known[by].Name
		}
		if l.LossPercent == 100 {
			l.Reason = p.silent(known[other.ID], l, at >= 0)
		}
		out[i] = l
	}
	return out, nil
}

// silent returns the likely reason why a link loses every packet, and what to try.
func (p *Paths) silent(to topology.Node, l api.NetworkLink, peer bool) string {
	switch {
	case to.Lost():
		return "the node is lost"
	case !peer:
		return "the node has not reported its key yet: run `piccolo status` to check its connection"
	case slices.Contains(p.opts.Mesh.Links(), gossip.Link{From: p.opts.Self.ID, To: to.ID}):
		return "both nodes are up but cannot reach each other: check cables, Wi-Fi and firewalls"
	case l.HandshakeAt == nil || time.Since(*l.HandshakeAt) > tunnel.SessionTime:
		return fmt.Sprintf("open UDP port %d on both nodes and between them; "+
			"if a node's clock was set back, restart piccolo there", config.TunnelPort)
	}
	return fmt.Sprintf("open UDP port %d on both nodes, and allow incoming traffic on %s",
		config.TunnelPort, rules.Tunnel)
}
