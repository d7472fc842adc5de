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
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/planrelay"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/network/address"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// Apply obeys a plan. Another role takes longer: that goes on by itself, and
// begins again from the kept plan if the power is cut meanwhile.
func (d *daemon) Apply(p workload.Plan) error {
	var level slog.Level
	if err := level.UnmarshalText([]byte(p.LogLevel)); err != nil {
		return fmt.Errorf("log level %q: %w", p.LogLevel, err)
	}
	d.opts.Level.Set(level)
	if p.Role != "" {
		d.failover.WantRole(p.Role)
	}
	if err := d.files.Obey(p.Instances, p.Network.Hosts()); err != nil {
		d.opts.Logger.Warn("a file of a container that is gone stays in memory", "error", err)
	}
	d.images.Obey(p)
	d.installer.SetOrder(p.Upgrade)
	d.logs.setPlan(p)
	if d.network != nil {
		d.network.SetPlan(p.Network, p.Instances)
		d.obeyWeb(p.Network)
		d.addresses.SetPlan(p.Network)
	}
	if err := d.mesh.SetPlan(p.Revision); err != nil {
		d.opts.Logger.Warn("the others do not hear which plan this node obeys", "error", err)
	}
	return nil
}

// SaveEpoch keeps a newer epoch of the cluster's history.
func (d *daemon) SaveEpoch(e workload.Epoch) error { return d.dir.Hear(e) }

// SetView takes a new view: the mesh is told whom it should know, and a sub's own
// watchers what changed.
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
	if d.network != nil { // each node leads its clients away from a lost one
		observers = append(observers, others...)
		observers = observers[:min(len(observers), gossip.MaxObservers)]
		d.network.Refresh()
		d.addresses.Check()
		d.paths.Changed()
	}
	if err := errors.Join(d.mesh.Move(d.gossipIP(v)), d.mesh.SetPeers(peers), d.mesh.SetObservers(observers)); err != nil {
		d.opts.Logger.Warn("gossip peers not taken", "error", err)
	}
	if d.master == nil {
		d.logged(d.hub.Replace("node", "", nodes))
		return
	}
	d.peers.SetMasters(v)
}

// SetContainers tells a sub's own watchers; a master's are told by its
// control plane.
func (d *daemon) SetContainers(containers []workload.Container) {
	wake.Up(d.containersChanged)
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
		d.opts.Logger.Warn("watchers not told", "error", err)
	}
}

// SetKeyring takes new keys of the mesh, on disk first. The keys that it has already
// cost no write.
func (d *daemon) SetKeyring(k workload.Keyring) {
	keyring, err := masterconn.GossipKeyring(k)
	if err == nil && !keyring.Equal(d.mesh.Keys()) {
		err = errors.Join(d.dir.Write(datadir.GossipFile, keyring.Encode()), d.mesh.SetKeys(keyring))
	}
	if err != nil {
		d.opts.Logger.Error("gossip keys not taken", "error", err)
	}
}

// OnEvent is told when how this node stands with the masters has changed.
func (d *daemon) OnEvent(kind, _ string) {
	if kind == "Mode" {
		d.mesh.CheckMembers()
		d.planRelay.Look()
	}
}

// removed: the cluster no longer wants this node. What it does as a member
// ends. Its work goes on until a person decides; the socket tells why.
func (d *daemon) Removed(reason string) {
	d.asMember.end()
	if d.leaving.Load() {
		d.opts.Logger.Info("the cluster has let this node go")
		return
	}
	d.opts.Logger.Error("this node was removed from its cluster", "reason", reason, "hint", "`piccolo leave`, then join it again")
	d.opts.Status("removed from the cluster: " + reason)
}

// ObserveTime takes the master's time as a hint, from an authenticated
// heartbeat only. Its own time tells a master nothing.
func (d *daemon) ObserveTime(t time.Time) {
	link := d.links.Current()
	if link == nil || d.master != nil {
		return
	}
	if err := d.clock.Observe(t, link.Master); err != nil {
		d.opts.Logger.Debug("the master's time was not believed", "time", t, "error", err)
	}
}

// onGossipEvent passes on what the mesh says.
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
	case gossip.Asked: // there is a way again
		d.reconnect()
		d.agent.Retry()
	case gossip.Joined, gossip.Updated: // it is there, or has moved
		d.planRelay.Look()
		if isMaster {
			d.agent.Retry()
		}
		if isMaster && d.seeker != nil {
			d.seeker.Moved()
		}
	case gossip.Silent, gossip.Died, gossip.Departed:
		if isMaster {
			d.doubtMaster(e.Member)
		}
	}
}

// doubtMaster has this node's master asked after, if it is the one that the
// mesh suspects.
func (d *daemon) doubtMaster(o gossip.Member) {
	at := d.agent.Status().Master
	if attached, err := netip.ParseAddrPort(at); err != nil || attached != o.Meta.API {
		return // not this node's, or its address is a name and the connection's own signs of life decide
	}
	select {
	case d.suspectedMaster <- o:
	default: // it is being asked
	}
}

// askMaster asks after this node's master whenever that is doubted. One that is
// not reached from here is left for another.
func (d *daemon) askMaster(ctx context.Context) error {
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
		d.opts.Logger.Info("this node's master is not reached", "master", at, "error", err)
		d.agent.Abandon(at)
	}
}

// publisher is the control plane's way to the watchers.
type publisher struct{ d *daemon }

func (p publisher) Publish(kind, key string, value any) {
	p.d.logged(p.d.hub.Publish(kind, key, value))
}

func (p publisher) Log(kind, node, message string) {
	p.d.logged(p.d.hub.Log(api.Event{At: p.d.clock.Now(), Kind: kind, Node: node, Message: message}))
}

func (p publisher) Past(node string, e workload.Past, late bool) {
	event := api.EventOf(node, e)
	if late {
		event.ReceivedAt = new(p.d.clock.Now())
	}
	p.d.logged(p.d.hub.Log(event))
}

// seed reads what init left for the store; nil once it is planted.
func (d *daemon) seed() (*master.Seed, error) {
	b, err := os.ReadFile(d.dir.Join(datadir.SeedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the cluster's beginning: %w", err)
	}
	var s master.Seed
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("read the cluster's beginning %s: %w", d.dir.Join(datadir.SeedFile), err)
	}
	return &s, nil
}

// deleteSeed forgets the seed.
func (d *daemon) deleteSeed() error {
	if err := os.Remove(d.dir.Join(datadir.SeedFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget the cluster's beginning: %w", err)
	}
	return nil
}

// buildPlanRelay makes the part that hands plans on where no master is reached.
func (d *daemon) buildPlanRelay(kept *cache.Cache) {
	o := planrelay.Options{
		Identity: d.ident, Cache: kept, Fetch: d.fetchPlans, Alone: func() bool { return d.agent.Isolated() }, Obey: d.obeyNeighbour,
		Own:   func() (uint64, int64) { return d.agent.Epoch().Known().Number, d.agent.Status().PlanRevision },
		Known: d.knows, Neighbours: d.neighbours, Tell: d.mesh.Tell, Logger: d.opts.Logger,
	}
	if d.failover.UsesStore() {
		o.Written = func(node string) []byte { return d.master.SealedPlan(node) }
	}
	d.planRelay = planrelay.New(o)
}

// onMessage takes a message of another node. Its first byte is the kind: a where a tunnel is, h an address
// of the cluster that is handed over, l and w plans of others, p a message to pass on, r that a daemon stops alone,
// s which instances answer.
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
		d.planRelay.Hear(message)
	case d.network != nil:
		d.endpoints.Receive(message)
	}
}

// fetchPlans gets the plans of other nodes from the master that is attached to.
func (d *daemon) fetchPlans(ctx context.Context, have map[string]int64) ([][]byte, bool, error) {
	link := d.links.Current()
	if link == nil {
		return nil, false, errors.New("no master is reached at the moment")
	}
	return link.Plans(ctx, d.m.ID, have)
}

func (d *daemon) obeyNeighbour(epoch workload.Epoch, p workload.Plan, signed time.Time) error {
	if err := d.agent.AcceptFromNeighbour(epoch, p, signed); !errors.Is(err, agent.ErrNotNewer) {
		return err
	}
	return nil
}

// SetNewestPlan is told the newest plan of others. A master has them all.
func (d *daemon) SetNewestPlan(newest int64) {
	if d.master == nil {
		d.planRelay.Newest(newest)
	}
}

// seal writes a sealed plan of a plan, on a master.
func (d *daemon) seal(key []byte, epoch workload.Epoch, p workload.Plan) ([]byte, error) {
	return planrelay.Write(d.ident, key, epoch, p, d.clock.Now())
}

func (d *daemon) knows(node string) bool {
	return slices.ContainsFunc(d.agent.View().Nodes, func(n topology.Node) bool { return n.ID == node })
}

// neighbours are the nodes that the mesh sees.
func (d *daemon) neighbours() []string {
	var out []string
	for _, m := range d.mesh.Members() {
		if m.State == gossip.Alive {
			out = append(out, m.ID)
		}
	}
	return out
}
