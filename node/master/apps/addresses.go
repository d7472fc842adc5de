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

// AddAddress gives the cluster an address that is free.
func (m *Manager) AddAddress(ctx context.Context, a netip.Addr, by string) error {
	address := workload.ClusterAddress{Address: a, CreatedAt: m.opts.Now().UTC(), By: by}
	if err := m.addresses.Commit(ctx, m.addresses.Collection.OpCreate(a.String(), address)); err != nil {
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

// shared is what the nodes are told of the cluster's addresses. The one that has an address
// comes first, so that one that returns does not take it back.
func (m *Manager) shared(slots map[string]int) []workload.SharedAddress {
	var out []workload.SharedAddress
	for _, r := range m.addresses.All() {
		a := r.Value.Address
		nodes := slices.DeleteFunc(m.onLAN(a), func(n topology.Node) bool { return slots[n.ID] == 0 })
		before := m.toldNodes(a)
		rank := func(n topology.Node) int { // those of whom nothing was told come last
			if i := slices.Index(before, slots[n.ID]); i >= 0 {
				return i
			}
			return topology.MaxSlot + slots[n.ID]
		}
		slices.SortFunc(nodes, func(x, y topology.Node) int {
			if has := m.holds(x, a); has != m.holds(y, a) {
				if has {
					return -1
				}
				return 1
			}
			return cmp.Compare(rank(x), rank(y))
		})
		address := workload.SharedAddress{Address: a, Nodes: []int{}}
		for _, n := range nodes {
			address.Nodes = append(address.Nodes, slots[n.ID])
		}
		out = append(out, address)
	}
	slices.SortFunc(out, func(a, b workload.SharedAddress) int { return a.Address.Compare(b.Address) })
	return out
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
