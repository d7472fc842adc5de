package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/planrelay"
	"piccolo.io/piccolo/node/daemon/wiring"
	"piccolo.io/piccolo/node/feature/repair"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/network/address"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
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
	if err := errors.Join(d.mesh.Move(d.gossipIP(v)), d.mesh.SetPeers(peers), d.mesh.SetObservers(observers)); err != nil {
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
	d.opts.Logger.Error("this node was removed from its cluster", "reason", reason, "hint", "run `piccolo leave`, then join the cluster again")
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
}

// onGossipEvent dispatches a gossip event to the components.
func (d *daemon) onGossipEvent(e gossip.Event) {
	if d.master != nil {
		switch e.Kind {
		case gossip.Silent, gossip.Died:
			d.master.Lost(e.Member.ID)
		case gossip.Departed:
			d.master.Departed(e.Member.ID)
		case gossip.Rewired:
			d.master.Rewired()
		}
	}
	d.onNeighbour(e)
	isMaster := e.Member.Meta.Role == string(topology.RoleMaster)
	if isMaster {
		d.failover.HeardEpoch(e.Member.Meta.Epoch)
	}
	switch e.Kind {
	case gossip.Asked: // connectivity is back
		d.reconnect()
		d.agent.Retry()
	case gossip.Joined, gossip.Updated: // the node is reachable or has moved
		d.planRelay.Wake()
		if isMaster {
			d.agent.Retry()
		}
		if isMaster && d.seeker != nil {
			d.seeker.Moved()
		}
	case gossip.Silent, gossip.Died, gossip.Departed:
		wake.Up(d.nodeLost)
		if isMaster {
			d.suspectMaster(e.Member)
		}
	}
}

// wakePodman starts Podman's service when another node seems lost, so that a replacement on this node does not wait for
// it after move_after. The service exits by itself after 5 s.
func (d *daemon) wakePodman(ctx context.Context) error {
	for {
		select {
		case <-d.nodeLost:
			_, _ = d.features.Podman.Version(ctx) // the agent reports a Podman that is down
		case <-ctx.Done():
			return nil
		}
	}
}

// suspectMaster triggers a probe if o is the attached master.
func (d *daemon) suspectMaster(o gossip.Member) {
	at := d.agent.Status().Master
	if attached, err := netip.ParseAddrPort(at); err != nil || attached != o.Meta.API {
		return // another master, or one addressed by name, which is left to the connection's keepalives
	}
	select {
	case d.suspectedMaster <- o:
	default: // a probe is already pending
	}
}

// probeMaster probes the attached master whenever gossip suspects it, and abandons the session if it is unreachable.
func (d *daemon) probeMaster(ctx context.Context) error {
	for {
		var o gossip.Member
		select {
		case o = <-d.suspectedMaster:
		case <-ctx.Done():
			return nil
		}
		at := d.agent.Status().Master
		err := d.mesh.Reach(ctx, o.ID, o.Addr)
		if err == nil || errors.Is(err, gossip.ErrNoPath) || errors.Is(err, gossip.ErrNotRunning) || ctx.Err() != nil {
			continue
		}
		d.opts.Logger.Info("master is unreachable", "master", at, "error", err)
		d.agent.Abandon(at)
	}
}

func (d *daemon) publisher() wiring.Publisher {
	return wiring.Publisher{Hub: d.hub, Now: d.clock.Now, Check: d.logged}
}

// seed reads the initial cluster data written by `piccolo init`. It returns nil once the data has been stored.
func (d *daemon) seed() (*master.Seed, error) {
	b, err := os.ReadFile(d.dir.Join(datadir.SeedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read initial cluster data: %w", err)
	}
	var s master.Seed
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("parse initial cluster data %s: %w", d.dir.Join(datadir.SeedFile), err)
	}
	return &s, nil
}

func (d *daemon) deleteSeed() error {
	if err := os.Remove(d.dir.Join(datadir.SeedFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove initial cluster data: %w", err)
	}
	return nil
}

// buildPlanRelay creates the component that relays plans between nodes when no master is reachable.
func (d *daemon) buildPlanRelay(kept *cache.Cache) {
	o := planrelay.Options{
		Identity: d.ident, Cache: kept, Fetch: d.fetchPlans, Alone: func() bool { return d.agent.Isolated() }, Apply: d.applyRelayedPlan,
		Own:   func() (uint64, int64) { return d.agent.Epoch().Known().Number, d.agent.Status().PlanRevision },
		Known: d.knows, Neighbours: d.neighbours, Tell: d.mesh.Tell, Logger: d.opts.Logger,
	}
	if d.failover.UsesStore() {
		o.Written = func(node string) []byte { return d.master.SealedPlan(node) }
	}
	d.planRelay = planrelay.New(o)
}

// onMessage dispatches a message from another node by its first byte:
//
//	a     tunnel endpoint
//	h     cluster address handover
//	l, w  relayed plan, plan request
//	p     message to forward
//	r     daemon is stopping, but its containers keep running
//	s     ready instances
func (d *daemon) onMessage(message []byte) {
	switch {
	case len(message) > 0 && message[0] == returnKind:
		if d.master != nil {
			d.master.Returns(string(message[1:]))
		}
	case d.network != nil && len(message) > 0 && message[0] == address.Kind:
		d.addresses.Receive(message)
	case d.network != nil && d.paths.Receive(message):
	case len(message) == 0 || message[0] != endpoints.Kind:
		d.planRelay.Receive(message)
	case d.network != nil:
		d.endpoints.Receive(message)
	}
}

// fetchPlans fetches the plans of other nodes from the attached master.
func (d *daemon) fetchPlans(ctx context.Context, have map[string]int64) ([][]byte, bool, error) {
	link := d.links.Current()
	if link == nil {
		return nil, false, errors.New("no master is reachable")
	}
	return link.Plans(ctx, d.m.ID, have)
}

func (d *daemon) applyRelayedPlan(epoch workload.Epoch, p workload.Plan, signed time.Time) error {
	if err := d.agent.AcceptFromNeighbour(epoch, p, signed); !errors.Is(err, agent.ErrNotNewer) {
		return err
	}
	return nil
}

// SetNewestPlan passes the latest plan revision of other nodes to a sub's plan relay. A master already has all plans.
func (d *daemon) SetNewestPlan(newest int64) {
	if d.master == nil {
		d.planRelay.Newest(newest)
	}
}

// seal prepares a plan for relaying through other nodes. Only masters call it.
func (d *daemon) seal(key []byte, format int, epoch workload.Epoch, p workload.Plan) ([]byte, error) {
	return planrelay.Write(d.ident, key, format, epoch, p, d.clock.Now())
}

func (d *daemon) knows(node string) bool {
	return slices.ContainsFunc(d.agent.View().Nodes, func(n topology.Node) bool { return n.ID == node })
}

// neighbours returns the IDs of the live gossip members.
func (d *daemon) neighbours() []string {
	var out []string
	for _, m := range d.mesh.Members() {
		if m.State == gossip.Alive {
			out = append(out, m.ID)
		}
	}
	return out
}
