package apps

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// numbersKey is the one record of the numbers on the cluster's network.
const numbersKey = "cluster"

// networkRange is that of the cluster's network: the one that it has, else the one that it was
// asked to have, else one that no master's board knows otherwise.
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

// NetworkRange is what a node without a place on the cluster's network is told of it; nil where
// there is none.
func (m *Manager) NetworkRange() *workload.ClusterNetwork {
	have, _ := m.numbers.Get(numbersKey)
	if len(have.Value.Slots) == 0 {
		return nil
	}
	return &workload.ClusterNetwork{Range: have.Value.Range}
}

// TunnelIP is a node's address on the cluster's network. It is empty if the node has none yet: the
// planner gives it one then. may is false if the node cannot have any.
func (m *Manager) TunnelIP(node string) (ip string, may bool) {
	report, _ := m.opts.Reports.Get(node)
	if !m.opts.Network || len(report.Value.TunnelKey) == 0 || topology.Understood(m.opts.Nodes.Values(), 1, "") != nil {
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

// network gives everything that is to run its numbers, and returns what the nodes are told of
// the cluster's network: nil where no app has been on it.
func (o *leaderTerm) network(ctx context.Context, situation placement.Situation, plans map[string][]workload.Instance) (*workload.ClusterNetwork, error) {
	m := o.m
	var apps, running []workload.App
	for _, t := range situation.Targets {
		apps = append(apps, t.Wanted)
		runs := t.Wanted
		if t.Good != nil {
			apps = append(apps, *t.Good)
			if t.Rollout.WentBack(t.Record) {
				runs = *t.Good
			}
		}
		if t.Record.Stopped { // another app may have its ports now
			runs.Services = slices.Clone(runs.Services)
			for i := range runs.Services {
				runs.Services[i].Spec.Ports, runs.Services[i].Web = nil, nil
			}
		}
		running = append(running, runs)
	}
	networks, services := addressing.Keys(apps)
	have, known := m.numbers.Get(numbersKey)
	if len(services)+len(m.addresses.All()) == 0 && len(have.Value.Slots) == 0 && !m.connect.Load() {
		return nil, o.reserveRange(ctx, have)
	}
	nodes := m.networkNodes(have.Value)
	ids, slots := make([]string, len(nodes)), map[string]int{}
	for i, n := range nodes {
		report, _ := m.opts.Reports.Get(n.ID)
		ids[i], slots[n.ID] = n.ID, report.Value.Slot
	}
	record := have.Value
	record.Overflow = m.overflowUnderstood() == nil
	var err error
	if record.Range, err = m.networkRange(); err != nil {
		return nil, fmt.Errorf("choose the range of the cluster's network: %w", err)
	}
	lastNetworks, lastServices := addressing.Planned(plans)
	next, full := record.Known(slots).Update(ids, append(networks, lastNetworks...), append(services, lastServices...))
	if full != nil {
		m.opts.Logger.Error("not everything is reached by its name", "error", full)
	}
	if !known || !next.Equal(have.Value) {
		if err := o.keepNumbers(ctx, have.Revision, next); err != nil {
			return nil, err
		}
	}
	for _, b := range situation.Boards {
		for _, id := range next.Number(plans[b.Node.ID], b.Assigned) {
			m.opts.Logger.Error("a node's part of the cluster's network is full", "node", b.Node.Name, "without", id)
		}
	}
	out := next.Network(nodes, running, plans)
	out.Addresses = m.shared(next.Slots, plans)
	routeDNS(&out, running)
	return &out, nil
}

// overflowUnderstood names the nodes that keep the cluster within its range.
func (m *Manager) overflowUnderstood() error {
	return topology.Understood(m.opts.Nodes.Values(), topology.OverflowFormat, "a larger network")
}

// MayJoinNetwork refuses a node that would compute wrong addresses for containers that run.
func (m *Manager) MayJoinNetwork(n topology.Node) error {
	for _, plan := range m.opts.Plans.All() {
		for _, i := range plan.Value.Instances {
			if slices.ContainsFunc(i.ClusterNetworks(), func(number int) bool { return topology.Overflows(number, i.Host) }) {
				return topology.Understood([]topology.Node{n}, topology.OverflowFormat, "the size of this cluster's network")
			}
		}
	}
	return nil
}

// networkNodes are those that take part in the cluster's network.
func (m *Manager) networkNodes(have addressing.Record) []addressing.Node {
	var out []addressing.Node
	for _, n := range m.opts.Nodes.Values() {
		report, _ := m.opts.Reports.Get(n.ID)
		if _, has := have.Slots[n.ID]; has || len(report.Value.TunnelKey) > 0 { // else it takes no part, or has told nothing yet
			out = append(out, addressing.Node{ID: n.ID, Key: report.Value.TunnelKey})
		}
	}
	return out
}

// reserveRange keeps the range that this master was asked to have before any app needs it:
// another one may lead by then.
func (o *leaderTerm) reserveRange(ctx context.Context, have store.Record[addressing.Record]) error {
	if r := o.m.opts.Range; r.IsValid() && r != have.Value.Range {
		return o.keepNumbers(ctx, have.Revision, addressing.Record{Range: r})
	}
	return nil
}

func (o *leaderTerm) keepNumbers(ctx context.Context, revision int64, next addressing.Record) error {
	if err := o.m.numbers.Commit(ctx, o.term.Fence(), o.m.numbers.OpPut(numbersKey, revision, next)); err != nil {
		return fmt.Errorf("keep the numbers on the cluster's network: %w", err)
	}
	return nil
}

// onNetwork has an app's networks lead to all nodes, where these all know how, and says what a
// person may not expect of that. Networks that a person has defined further, or made, stay on
// their nodes.
func (m *Manager) onNetwork(app workload.App) (workload.App, []string) {
	app = app.Clone()
	everywhere := m.opts.Network && topology.Understood(m.opts.Nodes.Values(), 1, "") == nil
	leads := map[string]bool{}
	var notes []string
	for name := range app.Networks {
		if !everywhere {
			continue
		}
		notes = append(notes, m.joinOwner(app, name)...)
		var note string
		if leads[name], note = m.leadsToAllNodes(app, name, app.Networks[name]); note != "" {
			notes = append(notes, note)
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

// joinOwner marks a network of app whose name is that of another app's, and returns notes on apps
// that use the name and do not meet yet. Revisions that run are left as they are.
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
			notes = append(notes, fmt.Sprintf("network %s: app %s reaches this one there when it is deployed again", name, r.Key))
		case n.Name != "" && owned:
			if err := topology.Understood(m.opts.Nodes.Values(), 2, "joining the network of app "+r.Key); err != nil {
				return []string{fmt.Sprintf("network %s is a separate one: %v; upgrade it and deploy again", name, err)}
			}
			app.Networks[key] = workload.Network{Name: name, External: true, OfApp: true}
			return nil
		}
	}
	return notes
}

// ofNode: the port is one of a single node by what it is. Its address is, or the nodes
// themselves most likely serve it: SSH, and names for the containers of each of their networks.
func ofNode(p workload.PublishedPort) bool {
	a, err := netip.ParseAddr(p.HostIP)
	return err == nil && !a.IsUnspecified() || p.HostPort == 22 || p.HostPort == 53
}

// leadsToAllNodes reports whether an app's network leads to all nodes, and what to tell of it.
func (m *Manager) leadsToAllNodes(app workload.App, name string, n workload.Network) (bool, string) {
	if app.DefinesNetwork(name) {
		return false, ""
	}
	if n.Name == "" {
		return true, ""
	}
	made, joined, note := false, false, ""
	for _, r := range m.apps.All() {
		other, err := m.standing(r.Key)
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
			note = fmt.Sprintf("network %s: app %s reaches this one there when it is deployed again", n.Name, r.Key)
		}
		made = made || !other.Networks[key].External
	}
	switch on := m.madeByHand(n.Name); {
	case !n.External || made || joined:
	case len(on) > 0:
		return false, fmt.Sprintf("network %s was made by hand on %s, and joins containers of one board only: `podman network rm %s` there and a new deploy make it one for all boards", n.Name, on[0], n.Name)
	default:
		note = fmt.Sprintf("network %s is new: no other app is on it yet", n.Name)
	}
	return true, note
}

// madeByHand are the nodes on which a network of that name has been made.
func (m *Manager) madeByHand(network string) (on []string) {
	for _, n := range m.opts.Nodes.Values() {
		if report, _ := m.opts.Reports.Get(n.ID); slices.Contains(report.Value.Networks, network) {
			on = append(on, n.Name)
		}
	}
	return on
}
