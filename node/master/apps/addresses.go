package apps

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// maxAddresses bounds those of a cluster: all of them may move to one node at once.
const maxAddresses = 16

// Addresses are those by which people reach the cluster, in order.
func (m *Manager) Addresses() []workload.ClusterAddress {
	out := []workload.ClusterAddress{}
	for _, r := range m.addresses.All() {
		a := r.Value
		for _, n := range m.onLAN(a.Address) {
			if a.Nodes = append(a.Nodes, n.Name); a.Holder == "" && m.holds(n, a.Address) {
				a.Holder = n.Name
			}
		}
		out = append(out, a)
	}
	slices.SortFunc(out, func(a, b workload.ClusterAddress) int { return a.Address.Compare(b.Address) })
	return out
}

// onLAN are the nodes whose boards say that they have a link to the LAN of an address.
func (m *Manager) onLAN(a netip.Addr) []topology.Node {
	return slices.DeleteFunc(m.opts.Nodes.Values(), func(n topology.Node) bool {
		report, _ := m.opts.Reports.Get(n.ID)
		return !slices.ContainsFunc(report.Value.LANs, func(text string) bool {
			p, err := netip.ParsePrefix(text)
			return err == nil && p.Contains(a)
		})
	})
}

// holds reports whether a node has an address, as far as the masters know.
func (m *Manager) holds(n topology.Node, a netip.Addr) bool {
	report, _ := m.opts.Reports.Get(n.ID)
	return !n.Lost() && slices.Contains(report.Value.Addresses, a.String())
}

// AddressAllowed refuses an address that the cluster cannot have, whoever uses it, and returns
// the nodes that can ask its LAN for it. There are none where the cluster has it already.
func (m *Manager) AddressAllowed(a netip.Addr) ([]topology.Node, error) {
	if _, there := m.addresses.Get(a.String()); there {
		return nil, nil
	}
	if !m.opts.Network {
		return nil, topology.Invalidf("this cluster has no network of its own")
	}
	if err := topology.Understood(m.opts.Nodes.Values(), 1, "addresses of the cluster"); err != nil {
		return nil, err
	}
	if n := len(m.addresses.All()); n >= maxAddresses {
		return nil, refusef("`piccolo address rm` one that is not needed", "%w: it has %d addresses, which is the most", topology.ErrClusterFull, n)
	}
	for _, n := range m.opts.Nodes.Values() {
		if n.IP == a.String() {
			return nil, refusef("choose a free one", "%w", topology.Invalidf("%s is %s's own", a, n.Name))
		}
	}
	var lans []string
	for _, n := range m.opts.Nodes.Values() {
		report, _ := m.opts.Reports.Get(n.ID)
		lans = append(lans, report.Value.LANs...)
	}
	slices.Sort(lans)
	lans = slices.Compact(lans)
	near := m.onLAN(a)
	if len(near) == 0 {
		return nil, refusef("choose a free one of "+cmp.Or(strings.Join(lans, ", "), "a board's LAN"), "%w", topology.Invalidf("%s is outside every board's LAN", a))
	}
	for _, text := range lans {
		if p, err := netip.ParsePrefix(text); err == nil && p.Contains(a) && (a == p.Addr() || !p.Contains(a.Next())) {
			return nil, refusef("choose another one", "%w", topology.Invalidf("%s is no machine's address in %s", a, p))
		}
	}
	return near, nil
}

// PutAddress gives the cluster an address that is free, or changes which service one follows: APP/SERVICE, or empty
// for none.
func (m *Manager) PutAddress(ctx context.Context, a netip.Addr, follows, by string) error {
	if follows != "" {
		name, service, _ := strings.Cut(follows, "/")
		if _, app, err := m.App(name); err != nil || app.Service(service) == nil {
			return refusef("write APP/SERVICE of a deployed app; `piccolo ps` lists them", "%w", topology.Invalidf("there is no service %q", topology.Shorten(follows)))
		}
		if err := topology.Understood(m.opts.Nodes.Masters(), 2, "an address that follows a service"); err != nil {
			return err
		}
	}
	have, there := m.addresses.Get(a.String())
	address := have.Value
	if !there {
		address = workload.ClusterAddress{Address: a, CreatedAt: m.opts.Now().UTC(), By: by}
	}
	address.Follows = follows
	if err := m.addresses.Commit(ctx, m.addresses.OpPut(a.String(), have.Revision, address)); err != nil {
		return fmt.Errorf("keep the address %s: %w", a, err)
	}
	return nil
}

// RemoveAddress takes an address from the cluster. Its node lets go of it.
func (m *Manager) RemoveAddress(ctx context.Context, a netip.Addr) error {
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	if err := m.addresses.Commit(ctx, m.addresses.Collection.OpDelete(a.String(), store.AnyRevision)); err != nil {
		return fmt.Errorf("remove the address %s: %w", a, err)
	}
	return nil
}

// shared is what the nodes are told of the cluster's addresses. plans are the instances of each node.
func (m *Manager) shared(slots map[string]int, plans map[string][]workload.Instance) []workload.SharedAddress {
	var out []workload.SharedAddress
	for _, r := range m.addresses.All() {
		a, before := r.Value, m.toldNodes(r.Value.Address)
		var all []candidate
		for _, n := range m.onLAN(a.Address) {
			c := candidate{slot: slots[n.ID], open: n.Ports == "", holds: m.holds(n, a.Address), wired: m.opts.Wired != nil && m.opts.Wired(n.ID)}
			if c.rank = slices.Index(before, c.slot); c.rank < 0 {
				c.rank = topology.MaxSlot + c.slot
			}
			if !n.Lost() {
				report, _ := m.opts.Reports.Get(n.ID)
				c.planned, c.serves = followed(a.Follows, plans[n.ID], report.Value.Instances)
			}
			if c.slot > 0 {
				all = append(all, c)
			}
		}
		out = append(out, ordered(a, all))
	}
	slices.SortFunc(out, func(a, b workload.SharedAddress) int { return a.Address.Compare(b.Address) })
	return out
}

// candidate is a node that may hold an address.
type candidate struct {
	slot int
	// planned: its plan has the service that the address follows; serves: that service runs there.
	planned, serves bool
	// open: it offers all published ports.
	open, wired, holds bool
	// rank is its place in the order that the nodes have now.
	rank int
}

// ordered puts the candidates in the order in which they are to hold an address. Among equals the holder comes first,
// so that a node that returns does not take the address back.
func ordered(a workload.ClusterAddress, all []candidate) workload.SharedAddress {
	first := func(x, y bool) int {
		switch {
		case x == y:
			return 0
		case x:
			return -1
		}
		return 1
	}
	slices.SortFunc(all, func(x, y candidate) int {
		return cmp.Or(first(x.serves, y.serves), first(x.planned, y.planned), first(x.open, y.open), first(x.wired, y.wired), first(x.holds, y.holds), cmp.Compare(x.rank, y.rank))
	})
	out := workload.SharedAddress{Address: a.Address, Follows: a.Follows, Nodes: []int{}}
	for _, c := range all {
		if out.Nodes = append(out.Nodes, c.slot); c.serves {
			out.Serving++
		}
	}
	return out
}

// followed reports whether a node's plan has the service that an address follows, and whether it runs there. An address
// that follows none goes where DNS is served: port 53 is published only on the boards that run its service.
func followed(service string, plan []workload.Instance, reported []workload.InstanceStatus) (planned, serves bool) {
	for _, i := range plan {
		if wanted := service == i.App+"/"+i.Service || service == "" && slices.ContainsFunc(i.Spec.Ports, isDNS); !wanted || i.Stopped {
			continue
		}
		planned = true
		serves = serves || slices.ContainsFunc(reported, func(s workload.InstanceStatus) bool {
			return s.ID == i.ID && (s.State == workload.StateHealthy || s.State == workload.StateRunning && !s.Checked(nil))
		})
	}
	return planned, serves
}

// isDNS reports whether a port is port 53 at all addresses of its board.
func isDNS(p workload.PublishedPort) bool {
	return p.HostPort == 53 && (p.HostIP == "" || p.HostIP == "0.0.0.0")
}

// routeDNS forwards port 53 of each of the cluster's addresses to the services that publish it, whichever board holds
// the address. An address that follows one of them leads to that one alone.
func routeDNS(n *workload.ClusterNetwork, apps []workload.App) {
	ports := map[string][]workload.PublishedPort{}
	for _, app := range apps {
		for _, s := range app.Services {
			ports[app.Name+"/"+s.Name] = slices.DeleteFunc(slices.Clone(s.Spec.Ports), func(p workload.PublishedPort) bool { return !isDNS(p) })
		}
	}
	for i := range n.Services {
		v := &n.Services[i]
		name := v.App + "/" + v.Name
		for at, a := range n.Addresses {
			if a.Follows != name && len(ports[a.Follows]) > 0 {
				continue
			}
			for _, p := range ports[name] {
				p.HostIP = a.Address.String()
				v.DNS = append(v.DNS, p)
				if a.Follows == "" { // any board serves it, so any may be handed the address
					n.Addresses[at].Serving = 0
				}
			}
		}
	}
}

// toldNodes are the nodes that may hold an address, as the newest plan has them.
func (m *Manager) toldNodes(a netip.Addr) []int {
	var newest workload.Plan
	for _, r := range m.opts.Plans.All() {
		if r.Value.Network != nil && r.Revision > newest.Revision {
			newest = r.Value
			newest.Revision = r.Revision
		}
	}
	if newest.Network == nil {
		return nil
	}
	for _, x := range newest.Network.Addresses {
		if x.Address == a {
			return x.Nodes
		}
	}
	return nil
}
