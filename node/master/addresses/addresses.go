package addresses

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// maxAddresses limits the cluster addresses, because all of them may move to one node at once.
const maxAddresses = 16

// Options configures a Manager. The fields are like those of apps.Options.
type Options struct {
	Store   *store.Member
	Nodes   mirror.Nodes
	Plans   *mirror.Table[workload.Plan]
	Reports *mirror.Table[workload.Report]
	Fresh   func(context.Context) error
	Network bool
	Wired   func(node string) bool
	// HasService reports whether a deployed app has a service.
	HasService func(app, service string) bool
	// OnChange is called when an address changes. It must not block.
	OnChange func()
	Now      func() time.Time
	Logger   *slog.Logger
}

// Manager stores the addresses. It is safe for concurrent use.
type Manager struct {
	opts      Options
	addresses *mirror.Table[workload.ClusterAddress]
}

// New returns a Manager. The caller must run its Mirror.
func New(o Options) *Manager {
	changed := func(string, *workload.ClusterAddress, *workload.ClusterAddress) { o.OnChange() }
	return &Manager{opts: o, addresses: mirror.New(o.Store, o.Logger, "addresses", "address", changed)}
}

// Mirror returns the mirror of the addresses.
func (m *Manager) Mirror() mirror.Any { return m.addresses }

// Any reports whether the cluster has an address.
func (m *Manager) Any() bool { return len(m.addresses.All()) > 0 }

// Addresses returns the shared addresses at which clients reach the cluster, sorted.
func (m *Manager) Addresses() []workload.ClusterAddress {
	out := []workload.ClusterAddress{}
	for _, r := range m.addresses.All() {
		a := r.Value
		for _, n := range m.onLAN(a.Address) {
			a.Nodes = append(a.Nodes, n.Name)
			if a.Holder == "" && m.holds(n, a.Address) {
				a.Holder = n.Name
			}
		}
		out = append(out, a)
	}
	lean.SortFunc(out, func(a, b workload.ClusterAddress) int { return a.Address.Compare(b.Address) })
	return out
}

// onLAN returns the nodes that report a link to the address's LAN.
func (m *Manager) onLAN(a netip.Addr) []topology.Node {
	return slices.DeleteFunc(m.opts.Nodes.Values(), func(n topology.Node) bool {
		report, _ := m.opts.Reports.Get(n.ID)
		return !slices.ContainsFunc(report.Value.LANs, func(text string) bool {
			p, err := netip.ParsePrefix(text)
			return err == nil && p.Contains(a)
		})
	})
}

// holds reports whether a node holds an address, according to its last report.
func (m *Manager) holds(n topology.Node, a netip.Addr) bool {
	report, _ := m.opts.Reports.Get(n.ID)
	return !n.Lost() && slices.Contains(report.Value.Addresses, a.String())
}

// AddressAllowed validates a new cluster address and returns the nodes that can check whether it is in use on its LAN.
// It returns no nodes if the cluster already has the address.
func (m *Manager) AddressAllowed(a netip.Addr) ([]topology.Node, error) {
	if m.addresses.Has(a.String()) {
		return nil, nil
	}
	if !m.opts.Network {
		return nil, topology.Invalidf("the cluster network is disabled")
	}
	if n := len(m.addresses.All()); n >= maxAddresses {
		return nil, records.Refusef("remove an unused address with `piccolo address rm`",
			"%w: the limit of %d addresses is reached",
			topology.ErrClusterFull, n)
	}
	var lans []string
	for _, n := range m.opts.Nodes.Values() {
		if n.IP == a.String() {
			return nil, records.Refusef("choose an unused address",
				"%w", topology.Invalidf("%s is the address of node %s", a, n.Name))
		}
		report, _ := m.opts.Reports.Get(n.ID)
		lans = append(lans, report.Value.LANs...)
	}
	slices.Sort(lans)
	lans = slices.Compact(lans)
	near := m.onLAN(a)
	if len(near) == 0 {
		hint := "choose an unused address in " + cmp.Or(strings.Join(lans, ", "), "a node's LAN")
		return nil, records.Refusef(hint, "%w", topology.Invalidf("%s is outside every node's LAN", a))
	}
	for _, text := range lans {
		if p, err := netip.ParsePrefix(text); err == nil && p.Contains(a) && (a == p.Addr() || !p.Contains(a.Next())) {
			return nil, records.Refusef("choose a different address",
				"%w", topology.Invalidf("%s is not a host address in %s", a, p))
		}
	}
	return near, nil
}

// PutAddress adds an unused address to the cluster, or changes the service that an address follows. follows is
// APP/SERVICE, or empty for none.
func (m *Manager) PutAddress(ctx context.Context, a netip.Addr, follows, by string) error {
	if follows != "" {
		if app, service, _ := strings.Cut(follows, "/"); !m.opts.HasService(app, service) {
			return records.Refusef("specify APP/SERVICE of a deployed app; run `piccolo ps` to list them",
				"%w", topology.Invalidf("service %q not found", topology.Shorten(follows)))
		}
	}
	have, there := m.addresses.Get(a.String())
	address := have.Value
	if !there {
		address = workload.ClusterAddress{Address: a, CreatedAt: m.opts.Now().UTC(), By: by}
	}
	address.Follows = follows
	if err := m.addresses.Commit(ctx, m.addresses.OpPut(a.String(), have.Revision, address)); err != nil {
		return fmt.Errorf("store address %s: %w", a, err)
	}
	return nil
}

// RemoveAddress removes an address from the cluster. The node that holds it releases it.
func (m *Manager) RemoveAddress(ctx context.Context, a netip.Addr) error {
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	if err := m.addresses.Commit(ctx, m.addresses.Collection.OpDelete(a.String(), store.AnyRevision)); err != nil {
		return fmt.Errorf("remove address %s: %w", a, err)
	}
	return nil
}

// Shared returns the cluster addresses as they appear in plans. plans holds the instances of each node.
func (m *Manager) Shared(slots map[string]int, plans map[string][]workload.Instance) []workload.SharedAddress {
	var out []workload.SharedAddress
	for _, r := range m.addresses.All() {
		a := r.Value
		before := m.announcingNodes(r.Value.Address)
		var all []candidate
		for _, n := range m.onLAN(a.Address) {
			c := candidate{
				slot:  slots[n.ID],
				open:  n.Ports == "",
				holds: m.holds(n, a.Address),
				wired: m.opts.Wired != nil && m.opts.Wired(n.ID),
			}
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
	lean.SortFunc(out, func(a, b workload.SharedAddress) int { return a.Address.Compare(b.Address) })
	return out
}

// candidate is a node that may hold an address.
type candidate struct {
	slot int
	// planned is true if the node's plan has the service that the address follows, and serves if that service runs
	// there.
	planned, serves bool
	// open is true if the node offers all published ports.
	open, wired, holds bool
	// rank is the node's position in the current order.
	rank int
}

// ordered sorts the candidates for an address by preference. The current holder wins ties, so that a returning node
// does not take the address back.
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
	lean.SortFunc(all, func(x, y candidate) int {
		return cmp.Or(
			first(x.serves, y.serves),
			first(x.planned, y.planned),
			first(x.open, y.open),
			first(x.wired, y.wired),
			first(x.holds, y.holds),
			cmp.Compare(x.rank, y.rank),
		)
	})
	out := workload.SharedAddress{Address: a.Address, Follows: a.Follows, Nodes: []int{}}
	for _, c := range all {
		out.Nodes = append(out.Nodes, c.slot)
		if c.serves {
			out.Serving++
		}
	}
	return out
}

// followed reports whether a node's plan has the service that an address follows, and whether it runs there. An address
// without a service follows DNS, because port 53 is published only on the nodes that run its service.
func followed(service string, plan []workload.Instance, reported []workload.InstanceStatus) (planned, serves bool) {
	for _, i := range plan {
		followed := service == i.App+"/"+i.Service
		followedByDefault := service == "" && slices.ContainsFunc(i.Spec.Ports, isDNS)
		if i.Stopped || !(followed || followedByDefault) {
			continue
		}
		planned = true
		serves = serves || slices.ContainsFunc(reported, func(s workload.InstanceStatus) bool {
			if s.ID != i.ID {
				return false
			}
			return s.State == workload.StateHealthy || s.State == workload.StateRunning && !s.Checked(nil)
		})
	}
	return planned, serves
}

// isDNS reports whether p publishes port 53 on all addresses of its node.
func isDNS(p workload.PublishedPort) bool {
	return p.HostPort == 53 && (p.HostIP == "" || p.HostIP == "0.0.0.0")
}

// RouteDNS forwards port 53 of each cluster address to the services that publish it, whichever node holds the address.
// An address that follows one of these services is forwarded only to that service.
func RouteDNS(n *workload.ClusterNetwork, apps []workload.App) {
	ports := map[string][]workload.PublishedPort{}
	for _, app := range apps {
		for _, s := range app.Services {
			notDNS := func(p workload.PublishedPort) bool { return !isDNS(p) }
			ports[app.Name+"/"+s.Name] = slices.DeleteFunc(slices.Clone(s.Spec.Ports), notDNS)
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
				if a.Follows == "" { // every node serves it, so any node may take over the address
					n.Addresses[at].Serving = 0
				}
			}
		}
	}
}

// announcingNodes returns the candidates for an address according to the newest plan.
func (m *Manager) announcingNodes(a netip.Addr) []int {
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
