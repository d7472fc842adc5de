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
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// api is the address of this node's API.
func (d *daemon) api() string { return workload.HostPort(d.address.Get().String(), d.m.APIPort) }

// gossipIP is where the others reach this node's gossip.
func (d *daemon) gossipIP(v workload.View) netip.Addr {
	own := d.address.Get()
	for _, n := range v.Nodes {
		if n.ID == d.m.ID && n.TunnelIP != "" && n.IP == own.String() { // else it has moved since
			if at := n.GossipAddress(); at.IsValid() {
				return at.Addr()
			}
		}
	}
	return own
}

// followAddress keeps what others are told of this node's address right until ctx ends.
func (d *daemon) followAddress(ctx context.Context) error {
	return d.address.Follow(ctx, d.announceNewAddress, func() {
		d.onLinkChange()
		wake.Up(d.announce) // the same address may be on another interface
		d.agent.Retry()     // there may be a network now
	})
}

// oneOfMasters reports whether other masters hold the store together with this
// node. etcd's connections between them belong to an address: one from an
// address that is gone swallows what is written to it, for as long as TCP
// waits, a quarter of an hour. Only new ones help.
func (d *daemon) oneOfMasters() bool {
	if d.m.Role != topology.RoleMaster {
		return false
	}
	return slices.ContainsFunc(d.agent.View().Nodes, func(n topology.Node) bool { return n.Role == topology.RoleMaster && n.ID != d.m.ID })
}

// announceNewAddress tells everybody that this node is somewhere else now. What fails is said
// and does not keep the rest from being done: the next start does it again.
func (d *daemon) announceNewAddress() error {
	if d.oneOfMasters() {
		d.opts.Logger.Info("this master's parts restart at its new address")
		return failover.ErrRestart
	}
	var err error
	if d.ca != nil { // a master without its store has none
		err = d.replaceOwn(d.ca)
	}
	// The agent first: a master that knows the new address asks there when it
	// hears the goodbye from the old one.
	d.agent.SetAddress(d.advertised())
	if err = errors.Join(err, d.mesh.Move(d.gossipIP(d.agent.View()))); err != nil {
		d.opts.Logger.Error("the new address is not everywhere", "address", d.address.Get(), "error", err)
	}
	return nil
}

// advertised is the address that the agent tells; empty where it tells the one
// from which it has reached its master. A master's own agent cannot know it.
func (d *daemon) advertised() string {
	if d.m.Fixed || d.m.Role == topology.RoleMaster {
		return d.address.Get().String()
	}
	return ""
}

// announcement is what this master tells its network.
func (d *daemon) announcement() mdns.Master {
	return mdns.Master{
		ID: d.m.ID, Name: d.m.Name, Cluster: d.m.Cluster, Fingerprint: d.m.Fingerprint[:min(len(d.m.Fingerprint), mdns.FingerprintPrefix)],
		API: netip.AddrPortFrom(d.address.Get(), uint16(d.m.APIPort)),
	}
}

// announceSelf tells this master's network of it until ctx ends. A cluster that
// lives on one machine has none, and a person may not want it.
func (d *daemon) announceSelf(ctx context.Context) error {
	if d.address.Get().IsLoopback() || d.opts.NoDiscovery {
		<-ctx.Done()
		return nil
	}
	return mdns.Announce(ctx, d.announcement, d.announce, func(err error) {
		d.opts.Logger.Warn("this master is not announced on its network; `piccolo join` there needs its address", "error", err)
	})
}

// keepFirewall has Podman make its containers' firewall rules again when somebody has removed them, until ctx ends.
func (d *daemon) keepFirewall(ctx context.Context) error {
	return netmon.FirewallLost(ctx, d.opts.Logger, func(ctx context.Context) error {
		defer d.agent.NetworksReloaded()
		return podman.ReloadNetworks(ctx)
	})
}

// followCable makes the network useful as soon as its cable is back in, until
// ctx ends.
func (d *daemon) followCable(ctx context.Context) error {
	return netmon.Reconnect(ctx, d.opts.Logger, d.onLinkChange, func() {
		d.onLinkChange()
		d.failover.NetworkBack()
		d.reconnect()
		wake.Up(d.announce) // an interface that was off has kept its address, and tells nobody
	})
}

// reconnect has this master's store reach the others again, where it must.
func (d *daemon) reconnect() {
	if d.member != nil {
		d.member.Reconnect()
	}
}
