package apps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/addresses"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// numbersKey is the only key in the network collection.
const numbersKey = "cluster"

// networkRange returns the address range of the cluster network: the range in use, else the configured range, else one
// that overlaps no master's subnets.
func (m *Manager) networkRange() (topology.NetworkRange, error) {
	have, _ := m.numbers.Get(numbersKey)
	switch {
	case have.Value.Range.IsValid() && (len(have.Value.Slots) > 0 || !m.opts.Range.IsValid()):
		return have.Value.Range, nil
	case m.opts.Range.IsValid():
		return m.opts.Range, nil
	}
	var used []netip.Prefix
	for _, n := range m.opts.Nodes.Values() {
		report, _ := m.opts.Reports.Get(n.ID)
		for _, s := range report.Value.Subnets {
			if p, err := netip.ParsePrefix(s); err == nil && n.Role == topology.RoleMaster {
				used = append(used, p)
			}
		}
	}
	return topology.ChooseNetworkRange(topology.NetworkRanges(), used)
}

// NetworkRange returns the network configuration for a node that has no slot on the cluster network, or nil if there is
// no such network.
func (m *Manager) NetworkRange() *workload.ClusterNetwork {
	have, _ := m.numbers.Get(numbersKey)
	if len(have.Value.Slots) == 0 {
		return nil
	}
	return &workload.ClusterNetwork{Range: have.Value.Range}
}

// TunnelIP returns a node's address on the cluster network. If the node has none yet, it returns "" and asks the
// planner to allocate one. may is false if the node cannot have an address.
func (m *Manager) TunnelIP(node string) (ip string, may bool) {
	report, _ := m.opts.Reports.Get(node)
	if !m.opts.Network || len(report.Value.TunnelKey) == 0 {
		return "", false
	}
	have, _ := m.numbers.Get(numbersKey)
	if slot := have.Value.Slots[node]; slot > 0 {
		return have.Value.Range.Node(slot).String(), true
	}
	m.connect.Store(true)
	m.Replan()
	return "", true
}

// network allocates network numbers for everything that is to run and returns the network configuration for the nodes,
// or nil if the cluster network has never been used.
func (o *leaderTerm) network(
	ctx context.Context,
	situation placement.Situation,
	plans map[string][]workload.Instance,
) (*workload.ClusterNetwork, error) {
	m := o.m
	var apps, running []workload.App
	stopped := map[string]bool{}
	for _, t := range situation.Targets {
		apps = append(apps, t.Wanted)
		runs := t.Wanted
		if t.Good != nil {
			apps = append(apps, *t.Good)
			if t.Rollout.WentBack(t.Record) {
				runs = *t.Good
			}
		}
		if t.Record.Stopped { // another app may now use its ports
			stopped[runs.Name] = true
			runs.Services = slices.Clone(runs.Services)
			for i := range runs.Services {
				runs.Services[i].Spec.Ports = nil
				runs.Services[i].Web = nil
			}
		}
		running = append(running, runs)
	}
	running = addressing.WithDeparting(running, stopped, plans)
	networks, services := addressing.Keys(append(apps, running...))
	have, known := m.numbers.Get(numbersKey)
	needed := len(services) > 0 || m.Addresses.Any() || len(have.Value.Slots) > 0 || m.connect.Load()
	if !needed && !m.closesPorts(situation.Boards, plans) {
		return nil, o.reserveRange(ctx, have)
	}
	nodes := m.networkNodes(have.Value)
	ids := make([]string, len(nodes))
	slots := map[string]int{}
	for i, n := range nodes {
		report, _ := m.opts.Reports.Get(n.ID)
		ids[i] = n.ID
		slots[n.ID] = report.Value.Slot
	}
	record := have.Value
	var err error
	if record.Range, err = m.networkRange(); err != nil {
		return nil, fmt.Errorf("choose cluster network range: %w", err)
	}
	lastNetworks, lastServices := addressing.Planned(plans)
	next, full := record.Known(slots).Update(ids, append(networks, lastNetworks...), append(services, lastServices...))
	if full != nil {
		m.opts.Logger.Error("cluster network is full; some names will not resolve", "error", full)
	}
	if !known || !next.Equal(have.Value) {
		if err := o.keepNumbers(ctx, have.Revision, next); err != nil {
			return nil, err
		}
	}
	serving := maps.Clone(plans)
	for _, b := range situation.Boards {
		sent, _ := m.opts.Plans.Get(b.Node.ID)
		plan := plans[b.Node.ID]
		outgoing := addressing.Outgoing(sent.Value.Network, b.Assigned, plan, b.Statuses)
		all, without := next.NumberWith(plan, b.Assigned, outgoing)
		serving[b.Node.ID] = all
		for _, id := range without {
			m.opts.Logger.Error("node has no free address on the cluster network", "node", b.Node.Name, "without", id)
		}
	}
	out := next.Network(nodes, running, serving)
	out.Addresses = m.Addresses.Shared(next.Slots, plans)
	addresses.RouteDNS(&out, running)
	return &out, nil
}

// closesPorts reports whether a node must close published ports on its public addresses. The cluster network's rules
// do that, so it is needed even if no service is attached to it.
func (m *Manager) closesPorts(boards []placement.Board, plans map[string][]workload.Instance) bool {
	publishes := func(i workload.Instance) bool { return len(i.Spec.Ports) > 0 }
	return m.opts.Network && slices.ContainsFunc(boards, func(b placement.Board) bool {
		return b.Node.PublicLimit() != "" && slices.ContainsFunc(plans[b.Node.ID], publishes)
	})
}

// understandPublicPorts returns an error if a master would drop a limit that closes ports on a public address.
func (m *Manager) understandPublicPorts(master topology.Node) error {
	for _, n := range m.opts.Nodes.Values() {
		report, _ := m.opts.Reports.Get(n.ID)
		if n.PublicLimit() != "" && len(report.Value.PublicAddresses(n)) > 0 {
			key := "the closed ports on the public address of " + n.Name
			return topology.Understood([]topology.Node{master}, topology.PublicPortsFormat, key)
		}
	}
	return nil
}

// networkNodes returns the nodes that take part in the cluster network.
func (m *Manager) networkNodes(have addressing.Record) []addressing.Node {
	var out []addressing.Node
	for _, n := range m.opts.Nodes.Values() {
		report, _ := m.opts.Reports.Get(n.ID)
		// A node with neither a slot nor a key does not take part, or has not reported yet.
		if _, has := have.Slots[n.ID]; has || len(report.Value.TunnelKey) > 0 {
			out = append(out, addressing.Node{ID: n.ID, Key: report.Value.TunnelKey})
		}
	}
	return out
}

// reserveRange stores this master's configured range before any app needs it, because another master may be the leader
// by then.
func (o *leaderTerm) reserveRange(ctx context.Context, have store.Record[addressing.Record]) error {
	if r := o.m.opts.Range; r.IsValid() && r != have.Value.Range {
		return o.keepNumbers(ctx, have.Revision, addressing.Record{Range: r})
	}
	return nil
}

func (o *leaderTerm) keepNumbers(ctx context.Context, revision int64, next addressing.Record) error {
	if err := o.m.numbers.Commit(ctx, o.scheduleFence(), o.m.numbers.OpPut(numbersKey, revision, next)); err != nil {
		return fmt.Errorf("store cluster network allocations: %w", err)
	}
	return nil
}

// onNetwork makes an app's networks span all nodes, and returns notes for the user.
// Networks with custom settings and manually created networks stay local to each node.
func (m *Manager) onNetwork(app workload.App) (workload.App, []string) {
	app = app.Clone()
	leads := map[string]bool{}
	var notes []string
	running, err := m.currentRevision(app.Name)
	local := app.StaysLocal && err == nil && !running.OnCluster()
	app.StaysLocal = false
	if m.opts.Network && !local {
		for name := range app.Networks {
			notes = append(notes, m.joinOwner(app, name)...)
			var note string
			if leads[name], note = m.spansAllNodes(app, name, app.Networks[name]); note != "" {
				notes = append(notes, note)
			}
		}
	}
	for i := range app.Services {
		spec := &app.Services[i].Spec
		for n := range spec.Networks {
			spec.Networks[n].Cluster = leads[spec.Networks[n].Name]
		}
		for n, p := range spec.Ports {
			spec.Ports[n].OwnNode = spec.OnCluster() && (p.OwnNode || ofNode(p))
		}
	}
	slices.Sort(notes)
	return app, notes
}

// joinOwner marks a network of app that refers to another app's network. It returns notes about apps that use the same
// name but are not connected yet. Running revisions are not changed.
func (m *Manager) joinOwner(app workload.App, key string) (notes []string) {
	n := app.Networks[key]
	name := cmp.Or(n.Name, app.Name+"_"+key)
	if app.DefinesNetwork(key) && n.Name != "" || !strings.Contains(name, "_") {
		return nil
	}
	for _, r := range m.apps.All() {
		revisions := m.current(r.Value)
		if r.Key == app.Name || len(revisions) == 0 {
			continue
		}
		other := revisions[len(revisions)-1]
		theirs, uses := other.Networks[other.NetworkNamed(name)]
		owned := theirs.Name == "" || theirs.OfApp
		switch {
		case !uses:
		case n.Name == "" && !owned:
			notes = append(notes, fmt.Sprintf("network %s: redeploy app %s so that it can reach this app", name, r.Key))
		case n.Name != "" && owned:
			app.Networks[key] = workload.Network{Name: name, External: true, OfApp: true}
			return nil
		}
	}
	return notes
}

// ofNode reports whether a port is inherently local to one node: it is bound to a specific address, or the nodes
// probably serve it themselves (SSH, and DNS for their container networks).
func ofNode(p workload.PublishedPort) bool {
	a, err := netip.ParseAddr(p.HostIP)
	return err == nil && !a.IsUnspecified() || p.HostPort == 22 || p.HostPort == 53
}

// spansAllNodes reports whether an app's network spans all nodes, and returns a note for the user.
func (m *Manager) spansAllNodes(app workload.App, name string, n workload.Network) (bool, string) {
	if app.DefinesNetwork(name) {
		return false, ""
	}
	if n.Name == "" {
		return true, ""
	}
	made := false
	joined := false
	note := ""
	for _, r := range m.apps.All() {
		other, err := m.currentRevision(r.Key)
		if err != nil || r.Key == app.Name || !other.UsesNetwork(n.Name) {
			continue
		}
		key := other.NetworkNamed(n.Name)
		switch joins := other.JoinsCluster(key); {
		case other.DefinesNetwork(key):
			return false, ""
		case joins:
			joined = true
		default:
			note = fmt.Sprintf("network %s: redeploy app %s so that it can reach this app", n.Name, r.Key)
		}
		made = made || !other.Networks[key].External
	}
	switch on := m.createdManually(n.Name); {
	case !n.External || made || joined:
	case len(on) > 0:
		return false, fmt.Sprintf("network %s was created manually on %s and is local to that node: "+
			"run `podman network rm %s` there and deploy again to make it span all nodes",
			n.Name, on[0], n.Name)
	default:
		note = fmt.Sprintf("network %s is new: no other app is on it yet", n.Name)
	}
	return true, note
}

// createdManually returns the nodes on which a network with this name was created manually.
func (m *Manager) createdManually(network string) (on []string) {
	for _, n := range m.opts.Nodes.Values() {
		if report, _ := m.opts.Reports.Get(n.ID); slices.Contains(report.Value.Networks, network) {
			on = append(on, n.Name)
		}
	}
	return on
}

func (m *Manager) hasService(app, service string) bool {
	_, a, err := m.App(app)
	return err == nil && a.Service(service) != nil
}
