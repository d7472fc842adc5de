package daemon

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// api returns the address of this node's API.
func (d *daemon) api() string { return workload.HostPort(d.address.Get().String(), d.m.APIPort) }

// gossipIP returns the IP address that this node advertises for gossip.
func (d *daemon) gossipIP(v workload.View) netip.Addr {
	own := d.address.Get()
	for _, n := range v.Nodes {
		// A different IP means that the view is outdated.
		if n.ID == d.m.ID && n.TunnelIP != "" && n.IP == own.String() {
			if at := n.GossipAddress(); at.IsValid() {
				return at.Addr()
			}
		}
	}
	return own
}

// followAddress keeps the advertised address up to date until ctx is done.
func (d *daemon) followAddress(ctx context.Context) error {
	return d.address.Follow(ctx, d.announceNewAddress, func() {
		d.onLinkChange()
		wake.Up(d.announce) // the address may have moved to another interface
		d.agent.Retry()     // the network may be up now
		d.agent.AddressesChanged()
	})
}

// oneOfMasters reports whether this node is one of several masters. Such a node must restart when its address changes,
// because etcd's peer connections from the old address silently drop data until TCP times out after about 15 minutes.
func (d *daemon) oneOfMasters() bool {
	if d.m.Role != topology.RoleMaster {
		return false
	}
	return slices.ContainsFunc(d.agent.View().Nodes, func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && n.ID != d.m.ID
	})
}

// announceNewAddress propagates a change of this node's address. It logs errors and continues; the next start retries.
func (d *daemon) announceNewAddress() error {
	if d.oneOfMasters() {
		d.opts.Logger.Info("restarting the master on its new address")
		return failover.ErrRestart
	}
	var err error
	if d.ca != nil { // nil on a master that is not using its store
		err = d.replaceOwn(d.ca)
	}
	// Update the agent first, so that the master probes the new address when it sees the old one leave gossip.
	d.agent.SetAddress(d.advertised())
	if err = errors.Join(err, d.mesh.Move(d.gossipIP(d.agent.View()))); err != nil {
		d.opts.Logger.Error("cannot fully switch to the new address", "address", d.address.Get(), "error", err)
	}
	return nil
}

// advertised returns the address for the agent to report, or "" to use the local address of its connection. A master's
// agent connects over loopback, so it needs an explicit address.
func (d *daemon) advertised() string {
	if d.m.Fixed || d.m.Role == topology.RoleMaster {
		return d.address.Get().String()
	}
	return ""
}

// announcement returns this master's mDNS record.
func (d *daemon) announcement() mdns.Master {
	return mdns.Master{
		ID:          d.m.ID,
		Name:        d.m.Name,
		Cluster:     d.m.Cluster,
		Fingerprint: d.m.Fingerprint[:min(len(d.m.Fingerprint), mdns.FingerprintPrefix)],
		API:         netip.AddrPortFrom(d.address.Get(), uint16(d.m.APIPort)),
	}
}

// announceSelf announces this master over mDNS until ctx is done, unless its address is loopback or discovery is
// disabled.
func (d *daemon) announceSelf(ctx context.Context) error {
	if d.address.Get().IsLoopback() || d.opts.NoDiscovery {
		<-ctx.Done()
		return nil
	}
	return mdns.Announce(ctx, d.announcement, d.announce, func(err error) {
		d.opts.Logger.Warn("cannot announce this master on the local network; pass its address to `piccolo join`",
			"error", err)
	})
}

// followCable restores connections as soon as a network link comes back up, until ctx is done.
func (d *daemon) followCable(ctx context.Context) error {
	return netmon.Reconnect(ctx, d.opts.Logger, d.onLinkChange, func() {
		d.onLinkChange()
		d.failover.NetworkBack()
		d.reconnect()
		wake.Up(d.announce) // an interface that kept its address triggers no address change
	})
}

// reconnect reconnects the store to the other masters if necessary.
func (d *daemon) reconnect() {
	if d.member != nil {
		d.member.Reconnect()
	}
}
