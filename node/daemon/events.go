package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/daemon/wiring"
	"piccolo.io/piccolo/node/feature/repair"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Apply applies a plan. A role change completes asynchronously and resumes from the saved plan after a power cut.
func (d *daemon) Apply(p workload.Plan) error {
	var level slog.Level
	if err := level.UnmarshalText([]byte(p.LogLevel)); err != nil {
		return fmt.Errorf("log level %q: %w", p.LogLevel, err)
	}
	d.opts.Level.Set(level)
	if p.Role != "" {
		d.failover.WantRole(p.Role)
	}
	if err := d.files.Apply(p.Instances, p.Network.Websites()); err != nil {
		d.opts.Logger.Warn("cannot remove the in-memory files of a removed container", "error", err)
	}
	d.features.Apply(p)
	d.images.Apply(p)
	d.installer.SetOrder(p.Upgrade)
	d.logs.setPlan(p)
	if d.network != nil {
		d.network.SetPlan(p.Network, p.Instances)
		d.web.Update(d.network.State)
		wake.Up(d.hostsChanged)
		d.addresses.SetPlan(p.Network)
	}
	if err := d.mesh.SetPlan(p.Revision); err != nil {
		d.opts.Logger.Warn("cannot gossip the applied plan revision", "error", err)
	}
	return nil
}

// SaveEpoch saves a newer epoch.
func (d *daemon) SaveEpoch(e workload.Epoch) error { return d.dir.RaiseEpoch(e) }

// SetView updates the gossip peers and other components from a new view. On a sub, it also notifies watchers.
func (d *daemon) SetView(v workload.View) {
	d.files.Wake()
	d.logs.Wake()
	var peers []netip.AddrPort
	var observers, others []string
	nodes := map[string]any{}
	for _, n := range v.Nodes {
		nodes[n.ID] = known(n)
		if n.Role == topology.RoleMaster && n.Status != topology.StatusPending {
			observers = append(observers, n.ID)
		} else {
			others = append(others, n.ID)
		}
		if at := n.GossipAddress(); at.IsValid() && n.ID != d.m.ID && n.Status != topology.StatusPending {
			peers = append(peers, at)
		}
	}
	if d.network != nil { // every node must detect lost nodes to route around them
		observers = append(observers, others...)
		observers = observers[:min(len(observers), gossip.MaxObservers)]
		d.network.Refresh()
		d.addresses.Check()
		d.paths.Changed()
	}
	err := errors.Join(d.mesh.Move(d.gossipIP(v)), d.mesh.SetPeers(peers), d.mesh.SetObservers(observers))
	if err != nil {
		d.opts.Logger.Warn("cannot update gossip peers", "error", err)
	}
	if d.master == nil {
		d.logged(d.hub.Replace("node", "", nodes))
		return
	}
	d.peers.SetMasters(v)
}

// SetContainers passes container changes to the components and to a sub's watchers. On a master, the control plane
// notifies watchers.
func (d *daemon) SetContainers(containers []workload.Container) {
	wake.Up(d.containersChanged)
	d.repairs.Notify(repair.Containers)
	d.features.ContainersChanged()
	wake.Up(d.features.Changed)
	d.logs.Wake()
	d.ownInstances()
	if d.master != nil {
		return
	}
	values := map[string]any{}
	for _, c := range containers {
		values[d.m.ID+"/"+c.ID] = c
	}
	d.logged(d.hub.Replace("container", "", values))
}

func (d *daemon) logged(err error) {
	if err != nil && !errors.Is(err, feed.ErrClosed) {
		d.opts.Logger.Warn("cannot notify watchers", "error", err)
	}
}

// SetKeyring saves and then installs new gossip keys. It does nothing if the keys are unchanged.
func (d *daemon) SetKeyring(k workload.Keyring) {
	keyring, err := masterconn.GossipKeyring(k)
	if err == nil && !keyring.Equal(d.mesh.Keys()) {
		err = errors.Join(d.dir.Write(datadir.GossipFile, keyring.Encode()), d.mesh.SetKeys(keyring))
	}
	if err != nil {
		d.opts.Logger.Error("cannot update gossip keys", "error", err)
	}
}

// OnEvent rechecks gossip members and relayed plans when the agent's mode changes.
func (d *daemon) OnEvent(kind, _ string) {
	if kind == "Mode" {
		d.mesh.CheckMembers()
		d.planRelay.Wake()
		wake.Up(d.features.Changed)
	}
}

// Removed stops the components that require cluster membership. Containers keep running until the user intervenes, and
// the local socket reports the reason.
func (d *daemon) Removed(reason string) {
	d.asMember.end()
	if d.leaving.Load() {
		d.opts.Logger.Info("the cluster has confirmed that this node is leaving")
		return
	}
	d.opts.Logger.Error("this node was removed from its cluster",
		"reason", reason,
		"hint", "run `piccolo leave`, then join the cluster again")
	d.opts.Status("removed from the cluster: " + reason)
}

// ObserveTime passes the master's time to a sub's clock as a hint. t must come from an authenticated heartbeat. A
// master ignores it, because it is the master's own time.
func (d *daemon) ObserveTime(t time.Time) {
	link := d.links.Current()
	if link == nil || d.master != nil {
		return
	}
	if err := d.clock.Observe(t, link.Master); err != nil {
		d.opts.Logger.Debug("rejected the master's time", "time", t, "error", err)
	}
	// The master's time counts only while the certificate of this connection is valid. If that has expired by both
	// clocks, as after months without power, only a new connection lets this node follow.
	expiry := link.Master.NotAfter
	if t.After(expiry) && time.Now().After(expiry) {
		d.opts.Logger.Info("reconnecting, because the master's certificate has expired since this session began")
		_ = link.Close() // the session ends with its own error
	}
}

func (d *daemon) publisher() wiring.Publisher {
	return wiring.Publisher{Hub: d.hub, Now: d.clock.Now, Check: d.logged}
}
