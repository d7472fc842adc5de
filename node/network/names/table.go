package names

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// podmanDomain is the search domain that Podman gives its containers.
	podmanDomain = ".dns.podman"
	// podmanNames is where Podman lists the containers of each network for its own resolver.
	podmanNames = "/run/containers/networks/aardvark-dns"
)

// Table is an immutable snapshot of the DNS records.
type Table struct {
	state rules.State
	// askers maps each local container address to its instance.
	askers    map[netip.Addr]workload.Instance
	podmanDir string
}

// NewTable builds a Table from the same state as the nftables rules.
func NewTable(s rules.State) *Table {
	t := &Table{state: s, askers: map[netip.Addr]workload.Instance{}, podmanDir: podmanNames}
	for _, c := range s.Local {
		for _, n := range c.Networks {
			t.askers[s.Network.Range.Container(s.Network.Slot, n, c.Host)] = *c.Instance
		}
	}
	return t
}

// Lookup resolves a name for the container at from. known is false for names outside the cluster.
func (t *Table) Lookup(name string, from netip.Addr) (addresses []netip.Addr, known bool) {
	asker, ok := t.askers[from]
	if !ok {
		return nil, false
	}
	name = strings.TrimSuffix(strings.ToLower(strings.TrimSuffix(name, ".")), podmanDomain)
	service, tasks := strings.CutPrefix(name, workload.TasksPrefix)
	var each workload.Name
	for n := range t.state.Network.Names(asker) {
		if strings.EqualFold(n.Name, name) {
			return []netip.Addr{n.Address}, true
		}
		if tasks && each.Service == nil && strings.EqualFold(n.Name, service) {
			each = n
		}
		if service, _, _ := strings.Cut(n.Name, "."); addresses == nil && service == n.Service.Name {
			addresses = t.replica(n, name)
		}
	}
	if each.Service != nil {
		return t.tasks(each, asker), true
	}
	if addresses == nil {
		addresses = t.onNode(name, asker)
	}
	return addresses, addresses != nil
}

// replica returns the address of the instance with the given Compose-style name (APP-SERVICE-SLOT).
func (t *Table) replica(n workload.Name, name string) []netip.Addr {
	for _, e := range n.Service.Endpoints {
		if at := strings.LastIndexByte(e.Instance, '-'); at > 0 && e.Instance[:at] == name && t.state.Runs(e) {
			return []netip.Addr{t.state.Network.Address(e, n.Network)}
		}
	}
	return nil
}

// tasks returns the addresses of a service's running instances, healthy or not, because peers may need each other to
// become healthy. While none is ready, it returns all planned instances.
func (t *Table) tasks(n workload.Name, asker workload.Instance) []netip.Addr {
	var out []netip.Addr
	starting := !slices.ContainsFunc(n.Service.Endpoints, t.state.Serves)
	for _, e := range n.Service.Endpoints {
		if starting || e.Instance == asker.ID || t.state.Runs(e) {
			out = append(out, t.state.Network.Address(e, n.Network))
		}
	}
	return out
}

// onNode resolves a name on the asker's node-local networks. Podman assigns those addresses and lists them before a
// container starts, in lines of the form "ID IPV4,… IPV6,… NAME,…".
func (t *Table) onNode(name string, asker workload.Instance) []netip.Addr {
	var out []netip.Addr
	for _, use := range asker.Spec.Networks {
		if use.Cluster {
			continue
		}
		file := filepath.Join(t.podmanDir, workload.NetworkName(asker.App, use.Name, asker.Networks[use.Name]))
		text, err := os.ReadFile(file)
		if err != nil {
			text, _ = os.ReadFile(file + "%int") // an internal network; a macvlan has no file
		}
		for line := range strings.Lines(string(text)) {
			f := strings.Split(strings.TrimSpace(line), " ")
			if len(f) < 4 || !slices.Contains(strings.Split(strings.ToLower(f[3]), ","), name) {
				continue
			}
			for address := range strings.SplitSeq(f[1]+","+f[2], ",") {
				if a, err := netip.ParseAddr(address); err == nil {
					out = append(out, a)
				}
			}
		}
	}
	return out
}

// Inside reports whether the container at from is only on internal networks, and so may not resolve external names.
func (t *Table) Inside(from netip.Addr) bool {
	asker, ok := t.askers[from]
	return ok && !slices.ContainsFunc(asker.Spec.Networks, func(use workload.NetworkUse) bool {
		own := asker.Networks[use.Name]
		if !use.Cluster {
			return !own.Internal
		}
		return slices.ContainsFunc(t.state.Network.Networks, func(n workload.AppNetwork) bool {
			return n.Number == own.Number && !n.Internal
		})
	})
}

// servers returns the `dns:` servers of the container at from. chosen is false if it has none. Because the host sends
// the queries, cluster addresses that the container may not reach are omitted.
func (t *Table) servers(from netip.Addr) (servers []string, chosen bool) {
	asker := t.askers[from]
	for _, text := range asker.Spec.DNS {
		if text == podman.DockerNameServer { // this server
			continue
		}
		chosen = true
		a, err := netip.ParseAddr(text)
		switch a = a.Unmap(); {
		case err != nil:
			continue
		case a.IsLoopback(), a.IsUnspecified(): // the container itself, as in a typical Pi-hole Compose file
			a = from
		case t.state.Network.Range.Has(a) && !t.reaches(asker, a):
			continue
		}
		servers = append(servers, netip.AddrPortFrom(a, 53).String())
	}
	return servers, chosen
}

// reaches reports whether a is the address of a service on one of the asker's networks.
func (t *Table) reaches(asker workload.Instance, a netip.Addr) bool {
	for n := range t.state.Network.Names(asker) {
		if n.Address == a {
			return true
		}
	}
	return false
}
