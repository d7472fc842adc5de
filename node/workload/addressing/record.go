package addressing

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// ErrFull is returned when the cluster network has no free number.
var ErrFull = errors.New("the cluster network is full")

// Record holds the assigned numbers, as stored by the masters. A node, network or service keeps its number for as long
// as it exists.
type Record struct {
	Range topology.NetworkRange `json:"range"`
	// Slots is keyed by node ID.
	Slots map[string]int `json:"slots,omitempty"`
	// Networks is keyed by networkKey, and Services by APP/SERVICE.
	Networks map[string]int `json:"networks,omitempty"`
	Services map[string]int `json:"services,omitempty"`
}

// Known returns r with the slots that nodes report but r lacks, unless they are already assigned.
func (r Record) Known(slots map[string]int) Record {
	out := maps.Clone(r.Slots)
	if out == nil {
		out = map[string]int{}
	}
	taken := slices.Collect(maps.Values(out))
	for _, id := range slices.Sorted(maps.Keys(slots)) {
		if n := slots[id]; out[id] == 0 && n > 0 && n <= topology.MaxSlot && !slices.Contains(taken, n) {
			out[id] = n
			taken = append(taken, n)
		}
	}
	r.Slots = out
	return r
}

// Update returns a record with exactly the given nodes, networks and services. If the numbers run out, the remaining
// keys are omitted from the record and the error wraps ErrFull.
func (r Record) Update(nodes, networks, services []string) (Record, error) {
	out := Record{Range: r.Range}
	var errs [3]error
	out.Slots, errs[0] = number(r.Slots, nodes, 1, topology.MaxSlot, "node")
	out.Networks, errs[1] = number(r.Networks, networks, 1, topology.MaxAppNetwork, "network")
	if errs[1] != nil {
		given := maps.Clone(out.Networks)
		maps.Copy(given, r.Networks) // include the numbers that were just released
		out.Networks, errs[1] = number(
			given,
			networks,
			topology.MaxAppNetwork+1,
			topology.MaxOverflowNetwork,
			"network",
		)
	}
	out.Services, errs[2] = number(r.Services, services, topology.FirstService, topology.MaxService, "service")
	return out, errors.Join(errs[:]...)
}

// Equal reports whether r and o assign the same numbers.
func (r Record) Equal(o Record) bool {
	return r.Range == o.Range &&
		maps.Equal(r.Slots, o.Slots) &&
		maps.Equal(r.Networks, o.Networks) &&
		maps.Equal(r.Services, o.Services)
}

// number assigns each key a number from first to last. A new key gets the next number after the highest in use, so that
// a recently released number is not confused with its previous owner.
func number(given map[string]int, keys []string, first, last int, what string) (map[string]int, error) {
	out := map[string]int{}
	taken := map[int]bool{}
	next := first
	free := last - first + 1
	for _, key := range keys {
		if n, ok := given[key]; ok && !taken[n] {
			out[key] = n
			taken[n] = true
			if first <= n && n <= last {
				free--
			}
		}
	}
	for _, n := range given {
		if n <= last {
			next = max(next, n+1)
		}
	}
	var without []string
	for _, key := range slices.Sorted(slices.Values(keys)) {
		if _, ok := out[key]; ok {
			continue
		}
		if free == 0 {
			without = append(without, key)
			continue
		}
		for next > last || taken[next] {
			if next++; next > last {
				next = first
			}
		}
		out[key] = next
		taken[next] = true
		free--
	}
	if len(without) > 0 {
		return out, fmt.Errorf("%w: the limit of %d %ss is reached; cannot add %s",
			ErrFull, len(taken), what, without[0])
	}
	return out, nil
}

// networkKey returns the cluster-wide key of a network. All apps that use the same custom name share one network.
func networkKey(app, name string, n workload.Network) string {
	if app, name = n.Owner(app, name); app == "" {
		return name
	}
	return app + "/" + name
}

// ServiceKey returns the cluster-wide key of a service.
func ServiceKey(app, service string) string { return app + "/" + service }

// Keys returns the keys that need a number for the given app revisions: the cluster-wide networks and the services
// reachable on them.
func Keys(apps []workload.App) (networks, services []string) {
	all := map[string]bool{}
	served := map[string]bool{}
	for _, a := range apps {
		for _, s := range a.Services {
			for _, n := range reachedBy(a, s) {
				all[networkKey(a.Name, n.Name, a.Networks[n.Name])] = true
				served[ServiceKey(a.Name, s.Name)] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(all)), slices.Sorted(maps.Keys(served))
}

// Planned returns the network and service keys in the nodes' plans. Pass them to Record.Update along with Keys, so that
// a removed app keeps its numbers until its instances have stopped.
func Planned(plans map[string][]workload.Instance) (networks, services []string) {
	for _, plan := range plans {
		for _, i := range plan {
			for _, use := range i.Spec.Networks {
				if use.Cluster {
					networks = append(networks, networkKey(i.App, use.Name, i.Networks[use.Name]))
					services = append(services, ServiceKey(i.App, i.Service))
				}
			}
		}
	}
	return networks, services
}

// Containers returns the maximum number of concurrent containers on a network in a cluster with the given number of
// nodes. The apps may include several revisions of one app.
func Containers(apps []workload.App, network string, nodes int) int {
	most := map[string]int{}
	for _, a := range apps {
		for _, s := range a.Services {
			n := s.Replicas
			if s.Mode == workload.ModeGlobal {
				n = nodes
			}
			for _, use := range s.Spec.Networks {
				if use.Cluster && networkKey(a.Name, use.Name, a.Networks[use.Name]) == network {
					most[ServiceKey(a.Name, s.Name)] = max(most[ServiceKey(a.Name, s.Name)], n)
				}
			}
		}
	}
	sum := 0
	for _, n := range most {
		sum += n
	}
	return sum
}

// reachedBy returns the cluster-wide networks from which a service is reachable. A service on the host network is
// reachable from all of its app's. A service that shares another service's network is reachable wherever that service
// is.
func reachedBy(a workload.App, s workload.Service) []workload.NetworkUse {
	local := func(n workload.NetworkUse) bool { return !n.Cluster }
	if name := s.Spec.SharesNetwork(); name != "" {
		if lender := a.Service(name); lender != nil {
			return reachedBy(a, *lender)
		}
		return nil
	}
	if s.Spec.NetworkMode != "host" {
		return slices.DeleteFunc(slices.Clone(s.Spec.Networks), local)
	}
	var out []workload.NetworkUse
	for _, o := range a.Services {
		for _, n := range o.Spec.Networks {
			if n.Cluster && !slices.ContainsFunc(out, func(x workload.NetworkUse) bool { return x.Name == n.Name }) {
				out = append(out, workload.NetworkUse{Name: n.Name, Cluster: true})
			}
		}
	}
	lean.SortFunc(out, func(x, y workload.NetworkUse) int { return cmp.Compare(x.Name, y.Name) })
	return out
}

// Number assigns host numbers to the instances of a node's next plan. An instance keeps the number it has in before.
// Number returns the IDs of the instances for which no number is left.
func (r Record) Number(next, before []workload.Instance) (full []string) {
	had := map[string]workload.Instance{}
	taken := hosts{}
	for _, i := range before {
		had[i.ID] = i
	}
	for n := range next {
		next[n].Host = 0
		r.numberNetworks(&next[n])
	}
	// An instance that changes networks is recreated, so those that stay on theirs go first.
	for _, stays := range []bool{true, false} {
		for n := range next {
			i := &next[n]
			was := had[next[n].ID]
			if was.Host <= 0 {
				continue
			}
			sameNetworks := slices.Equal(was.ClusterNetworks(), i.ClusterNetworks())
			if sameNetworks == stays && i.Spec.OnCluster() && taken.free(*i, was.Host) {
				taken.reserve(i, was.Host)
			}
		}
	}
	leaving := hosts{} // these containers still exist for a short time
	for _, i := range before {
		if i.Host > 0 && taken.free(i, i.Host) {
			leaving.reserve(&i, i.Host)
		}
	}
	for n := range next {
		i := &next[n]
		if i.Host > 0 || !i.Spec.OnCluster() {
			continue
		}
		var free []int
		for host := topology.FirstHost; host <= topology.LastOverflowHost; host++ {
			if taken.free(*i, host) {
				free = append(free, host)
			}
		}
		if len(free) == 0 {
			full = append(full, i.ID)
			continue
		}
		at := max(0, slices.IndexFunc(free, func(host int) bool { return leaving.free(*i, host) }))
		taken.reserve(i, free[at])
	}
	return full
}

// numberNetworks fills in the numbers of the instance's cluster networks.
func (r Record) numberNetworks(i *workload.Instance) {
	i.Networks = maps.Clone(i.Networks)
	for _, use := range i.Spec.Networks {
		if network, ok := i.Networks[use.Name]; ok && use.Cluster {
			network.Number = r.Networks[networkKey(i.App, use.Name, network)]
			i.Networks[use.Name] = network
		}
	}
}

// hosts is the set of (network, host number) pairs in use on a node.
type hosts map[[2]int]bool

func (h hosts) free(i workload.Instance, host int) bool {
	takenOn := func(n workload.Network) bool { return n.Number > 0 && h[[2]int{n.Number, host}] }
	return !slices.ContainsFunc(slices.Collect(maps.Values(i.Networks)), takenOn)
}

func (h hosts) reserve(i *workload.Instance, host int) {
	i.Host = host
	for _, n := range i.Networks {
		if n.Number > 0 {
			h[[2]int{n.Number, host}] = true
		}
	}
}

// Node is a node on the cluster network, with its WireGuard public key.
type Node struct {
	ID  string
	Key []byte
}

// Network builds the description that all nodes receive, with Slot unset. The apps are the desired revision of each
// app, and plans holds the instances by node ID.
func (r Record) Network(
	nodes []Node,
	apps []workload.App,
	plans map[string][]workload.Instance,
) workload.ClusterNetwork {
	out := workload.ClusterNetwork{Range: r.Range}
	for _, n := range nodes {
		if slot := r.Slots[n.ID]; slot > 0 {
			out.Nodes = append(out.Nodes, workload.NetworkNode{ID: n.ID, Slot: slot, Key: n.Key})
		}
	}
	networks := map[int]workload.AppNetwork{}
	endpoints := r.endpoints(plans)
	for _, a := range apps {
		for _, s := range a.Services {
			v := workload.NetworkService{
				App:    a.Name,
				Name:   s.Name,
				Number: r.Services[ServiceKey(a.Name, s.Name)],
				Web:    s.Web,
			}
			for _, use := range reachedBy(a, s) {
				n := a.Networks[use.Name]
				number := r.Networks[networkKey(a.Name, use.Name, n)]
				if number == 0 {
					continue
				}
				v.Networks = append(v.Networks, workload.ServiceNetwork{
					Number:        number,
					Aliases:       aliases(a.Name, s, use),
					NoServiceName: use.NoServiceName,
				})
				named := appNetwork(a.Name, use.Name, n, number)
				named.Internal = n.Internal || networks[number].Internal
				networks[number] = named
			}
			if v.Number == 0 || len(v.Networks) == 0 {
				continue
			}
			for _, p := range s.Spec.Ports {
				if p.HostPort > 0 && !p.OwnNode {
					v.Ports = append(v.Ports, p)
				}
			}
			v.Endpoints = endpoints[ServiceKey(a.Name, s.Name)]
			out.Services = append(out.Services, v)
		}
	}
	for _, plan := range plans { // networks of removed apps whose instances are still running
		for _, i := range plan {
			for _, use := range i.Spec.Networks {
				n := i.Networks[use.Name]
				if _, known := networks[n.Number]; known || n.Number == 0 {
					continue
				}
				networks[n.Number] = appNetwork(i.App, use.Name, n, n.Number)
			}
		}
	}
	out.Networks = lean.SortedFunc(maps.Values(networks), func(x, y workload.AppNetwork) int {
		return cmp.Compare(x.Number, y.Number)
	})
	lean.SortFunc(out.Nodes, func(x, y workload.NetworkNode) int { return cmp.Compare(x.Slot, y.Slot) })
	lean.SortFunc(out.Services, func(x, y workload.NetworkService) int { return cmp.Compare(x.Number, y.Number) })
	return out
}

// aliases returns the aliases in the Compose file and those that Compose implies. The implied ones are not part of the
// spec, so adding one recreates no container.
func aliases(app string, s workload.Service, use workload.NetworkUse) []string {
	slot := ""
	// With several replicas, the resolver returns the instance's own address.
	if s.Mode != workload.ModeGlobal && s.Replicas == 1 {
		slot = "1"
	}
	return workload.Instance{App: app, Service: s.Name, Slot: slot, Spec: s.Spec}.Aliases(use)
}

// AliasBytes returns the size of an app's aliases in each node's plan. A service that shares another service's network
// repeats that service's aliases.
func AliasBytes(a workload.App) (n int) {
	for _, s := range a.Services {
		for _, use := range reachedBy(a, s) {
			if len(use.Aliases) > 0 {
				b, _ := json.Marshal(use.Aliases) // plain data always marshals
				n += len(b)
			}
		}
	}
	return n
}

// appNetwork describes a network for the nodes. A network with a custom name belongs to no app.
func appNetwork(app, name string, n workload.Network, number int) workload.AppNetwork {
	app, name = n.Owner(app, name)
	return workload.AppNetwork{Number: number, App: app, Name: name, Internal: n.Internal}
}

// endpoints returns the instances that can receive each service's traffic, by ServiceKey.
func (r Record) endpoints(plans map[string][]workload.Instance) map[string][]workload.Endpoint {
	out := map[string][]workload.Endpoint{}
	for node, plan := range plans {
		for _, i := range plan {
			if i.Stopped || r.Slots[node] == 0 {
				continue
			}
			host := hostOf(i, plan)
			key := ServiceKey(i.App, i.Service)
			if host > 0 || i.Spec.NetworkMode == "host" {
				out[key] = append(out[key], workload.Endpoint{Instance: i.ID, Slot: r.Slots[node], Host: host})
			}
		}
	}
	for _, list := range out {
		lean.SortFunc(list, func(x, y workload.Endpoint) int {
			return cmp.Or(cmp.Compare(x.Instance, y.Instance), cmp.Compare(x.Slot, y.Slot))
		})
	}
	return out
}

// hostOf returns the host number of an instance, or that of the instance in plan whose network it shares.
func hostOf(i workload.Instance, plan []workload.Instance) int {
	if shared := i.Spec.SharesNetwork(); shared != "" {
		for _, lender := range slices.Backward(plan) {
			if lender.App == i.App && lender.Service == shared && !lender.Stopped {
				return lender.Host
			}
		}
	}
	return i.Host
}
