package daemon

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"syscall"

	"golang.org/x/crypto/curve25519"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/repair"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/address"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/network/paths"
	"piccolo.io/piccolo/node/network/ports"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// buildNetwork creates the cluster network components, unless the network is disabled on this node, or a test has
// replaced the machine's.
func (d *daemon) buildNetwork(context.Context) error {
	if len(d.opts.Tunnel) == 0 || d.opts.Network != nil {
		return nil
	}
	key, err := d.ident.Derive("tunnel", curve25519.ScalarSize)
	if err != nil {
		return err
	}
	if d.tunnelKey, err = curve25519.X25519(key, curve25519.Basepoint); err != nil {
		return err
	}
	view := func() workload.View { return d.agent.View() }
	d.paths = paths.New(paths.Options{
		Self:    topology.Node{ID: d.m.ID, Name: d.m.Name},
		Mesh:    d.mesh,
		View:    view,
		Plan:    func() workload.ClusterNetwork { return d.network.State().Network },
		Refresh: func() { d.network.Refresh() },
		Renew:   func() { d.network.Renew() },
		Reset:   func(node string, silent bool) { d.network.Reset(node, silent) },
		Warn:    func(message, hint string) { d.agent.Warn(paths.AlertTunnel, message, hint) },
		Logger:  d.opts.Logger,
	})
	d.endpoints = endpoints.New(endpoints.Options{
		Identity: d.ident,
		Run:      d.mesh.Instance,
		Probe:    d.paths.Probe,
		Send:     d.paths.Send,
		OnChange: d.endpointsChanged,
		Logger:   d.opts.Logger,
	})
	d.network = network.New(network.Options{
		Key:          [32]byte(key),
		Port:         config.TunnelPort,
		StartTunnel:  d.startTunnel,
		Forward:      func() error { return repair.Forward(d.opts.Start) },
		Address:      d.paths.TunnelAddress,
		Behind:       func() bool { return paths.BehindNAT(view(), d.m.ID) },
		Relay:        d.paths.Relay,
		Endpoints:    d.endpoints,
		OnPortsTaken: d.portsTaken,
		LANAddress:   d.lanAddress,
		OnFailure:    d.networkFailed,
		Logger:       d.opts.Logger,
	})
	drain := func(ctx context.Context) error { return d.web.Drain(ctx) } // the proxy is built later
	d.addresses = address.New(address.Options{
		Hears:    d.isAlive,
		Send:     d.mesh.Tell,
		Drain:    drain,
		OnChange: d.addressesChanged,
		Logger:   d.opts.Logger,
	})
	return nil
}

// networkFailed raises an alert, or clears it if err is nil.
func (d *daemon) networkFailed(err error) {
	message := ""
	if err != nil {
		message = fmt.Sprintf(
			"cannot configure the cluster network, so published ports and service names may not work: %.300v", err)
	}
	d.agent.Warn("NetworkFailed", message, "run `ssh NODE sudo piccolo check`")
}

// isAlive reports whether a node is alive according to both gossip and the masters.
func (d *daemon) isAlive(id string) bool {
	lost := func(n topology.Node) bool { return n.ID == id && n.Lost() }
	return d.mesh.Hears(id) && !slices.ContainsFunc(d.agent.View().Nodes, lost)
}

// addressesChanged is called when the cluster addresses assigned to this node change.
func (d *daemon) addressesChanged() {
	d.agent.ReportSoon()
	wake.Up(d.hostsChanged)
}

// onLinkChange must be called when the node's links or addresses change.
func (d *daemon) onLinkChange() {
	if d.addresses != nil {
		d.addresses.Check()
		d.network.Refresh()
		d.reportPublicAddresses()
		d.addressesChanged()
	}
}

// reportPublicAddresses lets the masters say where ports are open or closed. Closing them does not depend on it.
func (d *daemon) reportPublicAddresses() {
	places, err := netmon.Places()
	if err != nil {
		d.opts.Logger.Warn("cannot list the node's addresses", "error", err)
		return
	}
	var all []netip.Addr
	for _, p := range places {
		all = append(all, p.Addr)
	}
	d.features.Report(workload.PublicAddressesReport, workload.FirstPublic(all))
}

// portTaken reports whether another program on this node is using a published port.
func (d *daemon) portTaken(p workload.PublishedPort) bool {
	return d.network != nil && d.network.PortTaken(p)
}

// LANs returns the subnets to which this node has a working link.
func (d *daemon) LANs() []string {
	if d.addresses == nil {
		return nil
	}
	all, err := netmon.LANs()
	if err != nil {
		d.opts.Logger.Warn("cannot list the node's networks", "error", err)
	}
	return sortedTexts(all, func(l netmon.LAN) string { return l.Prefix.String() })
}

// HeldAddresses returns the cluster addresses assigned to this node.
func (d *daemon) HeldAddresses() []string {
	if d.addresses == nil {
		return nil
	}
	return sortedTexts(d.addresses.Assigned(), netip.Addr.String)
}

func sortedTexts[T any](all []T, text func(T) string) []string {
	var out []string
	for _, x := range all {
		out = append(out, text(x))
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// CheckAddress returns an error if the address is outside this node's LAN or already in use.
func (d *daemon) CheckAddress(ctx context.Context, text string) error {
	a, err := netip.ParseAddr(text)
	if err != nil {
		return err
	}
	return address.Available(ctx, a)
}

// ownPorts returns the ports that piccolo uses on every node, other than the advertised API and gossip ports.
func (d *daemon) ownPorts() []workload.PublishedPort {
	return []workload.PublishedPort{
		{HostPort: config.TunnelPort, Protocol: "udp"}, {HostPort: network.NamesPort, Protocol: "udp"},
		{HostPort: network.NamesPort}, {HostPort: d.m.EtcdPeerPort},
		{HostPort: config.DiskPort},
	}
}

// Subnets returns the subnets that this node is in or has a route to.
func (d *daemon) Subnets() []string {
	if d.network == nil {
		return nil
	}
	all, err := netmon.Subnets()
	if err != nil {
		d.opts.Logger.Warn("cannot list the node's networks", "error", err)
	}
	return sortedTexts(all, netip.Prefix.String)
}

// overlap returns the local network that overlaps the cluster network, or "" if there is none.
func (d *daemon) overlap() (string, error) {
	if d.network == nil {
		return "", nil
	}
	return preflight.Overlap(d.network.Range())
}

// startTunnel starts the userspace tunnel process for kernels without WireGuard. The process outlives the daemon.
func (d *daemon) startTunnel(name string) error {
	command := append(slices.Clone(d.opts.Tunnel), name)
	if d.opts.Start != nil {
		return d.opts.Start("piccolo-tunnel", "Piccolo cluster network tunnel", command)
	}
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{}
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // the tunnel logs its own errors
	return nil
}

// onNeighbour passes a gossip event to the network components.
func (d *daemon) onNeighbour(e gossip.Event) {
	if d.network == nil {
		return
	}
	switch e.Kind {
	case gossip.Joined:
		d.paths.NodeJoined(e.Member.ID, e.Member.Meta.Instance)
		d.endpoints.NodeJoined(e.Member.ID, e.Member.Meta.Instance)
		d.addresses.NodeJoined()
	case gossip.Rewired:
		d.paths.Changed()
		d.endpoints.Resend(d.paths.Relayed()...)
		d.network.Refresh()
	case gossip.Silent, gossip.Died, gossip.Departed:
		d.paths.Suspect(e.Member.ID)
		d.endpoints.Suspect(e.Member.ID)
		d.addresses.Check()
	}
}

// ownInstances publishes the status of the local instances to the endpoint table, once it is known.
func (d *daemon) ownInstances() {
	if d.network != nil && d.agent.Listed() {
		d.endpoints.SetLocal(d.agent.Instances())
	}
}

// metElsewhere reports whether another node satisfies a dependency of app. It is true if this node cannot know that.
func (d *daemon) metElsewhere(app string, on workload.Dependency) bool {
	return d.network == nil || d.network.Meets(app, on)
}

// Drain blocks until traffic is routed away from an instance that is about to stop.
func (d *daemon) Drain(ctx context.Context, i workload.Instance) {
	if d.network != nil {
		d.network.Drain(ctx, i)
	}
}

// keepHairpins lets containers reach themselves through their service address.
func (d *daemon) keepHairpins(ctx context.Context) error {
	return netmon.Hairpin(ctx, d.opts.Logger, d.network.Contains)
}

// portsTaken raises an alert while other processes on this node occupy published ports.
func (d *daemon) portsTaken(taken []ports.Port) {
	if len(taken) == 0 {
		d.agent.Warn(workload.AlertPorts, "", "")
		return
	}
	message := fmt.Sprintf(
		"published port %s is in use by another process on this node: the app is reachable only through other nodes",
		taken[0])
	d.agent.Warn(workload.AlertPorts, message,
		"run `ssh NODE sudo ss -lntup` to find the process and stop it; the alert then clears automatically")
}
