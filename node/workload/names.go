package workload

import (
	"iter"
	"net/netip"
	"slices"
	"strings"
)

// TasksPrefix before a service name resolves to the addresses of the service's instances, as in Docker Swarm.
const TasksPrefix = "tasks."

// Name is a DNS name that resolves to a service inside a container.
type Name struct {
	Name    string
	Service *NetworkService
	// Network is the number of a network that the container shares with the service.
	Network int
	// Address is the service address, or the container's own address if it belongs to the service.
	Address netip.Addr
}

// Aliases returns the instance's names on a network other than the service name: the aliases in the Compose file, the
// hostname, and the container name that Compose would use.
func (i Instance) Aliases(use NetworkUse) []string {
	out := slices.Clone(use.Aliases)
	add := func(name string) {
		isServiceName := name == i.Service && !use.NoServiceName
		if !isServiceName && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	if h := i.Spec.Hostname; h != "" && !strings.Contains(h, "{{") {
		add(h)
	}
	if i.Slot != "" {
		add(i.App + "-" + i.Service + "-" + i.Slot)
	}
	return out
}

// LooksLikeDomain reports whether SERVICE.APP is likely to also be an internet domain, such as plex.tv.
func LooksLikeDomain(app string) bool {
	const countries = " ai at be ca cc ch co de eu fm fr gg io it me nl sh to tv uk us "
	return app == "com" || app == "net" || app == "org" || strings.Contains(countries, " "+app+" ")
}

// Names yields the names that an instance on this node can resolve. If a name occurs twice, the first wins. The order
// is SERVICE.APP, the names and aliases of the instance's own app, then those of other apps.
func (n ClusterNetwork) Names(i Instance) iter.Seq[Name] {
	return func(yield func(Name) bool) {
		reached := n.reached(i)
		// emit resolves the instance's own names to its own address, so that it can listen on them.
		emit := func(name string, at Name) bool {
			at.Name = name
			if v := at.Service; v.App == i.App && v.Name == i.Service && (i.Host > 0 || i.Spec.NetworkMode == "host") {
				at.Address = n.Address(Endpoint{Slot: n.Slot, Host: i.Host}, at.Network)
			}
			return yield(at)
		}
		for _, at := range reached {
			v := at.Service
			at.Name = v.Name + "." + v.App
			if v.App == i.App && v.Name == i.Service && LooksLikeDomain(v.App) {
				continue // Plex itself needs the real plex.tv
			}
			if !yield(at) {
				return
			}
		}
		for _, own := range []bool{true, false} {
			for _, at := range reached {
				hasName := (at.Service.App == i.App) == own && !at.Service.on(at.Network).NoServiceName
				if hasName && !emit(at.Service.Name, at) {
					return
				}
			}
			for _, at := range reached {
				if (at.Service.App == i.App) != own {
					continue
				}
				for _, alias := range at.Service.on(at.Network).Aliases {
					if (own || !n.reserved(alias)) && !emit(alias, at) {
						return
					}
				}
			}
		}
	}
}

// reached returns an unnamed entry for each service and each network that it shares with the instance, starting with
// the instance's own service. An instance on the host network reaches all services of its app.
func (n ClusterNetwork) reached(i Instance) []Name {
	var own, others []Name
	joined := i.ClusterNetworks()
	for at := range n.Services {
		v := &n.Services[at]
		list := &others
		if v.App == i.App && v.Name == i.Service {
			list = &own
		}
		for _, on := range v.Networks {
			if slices.Contains(joined, on.Number) || i.Spec.NetworkMode == "host" && v.App == i.App {
				*list = append(*list, Name{Service: v, Network: on.Number, Address: n.Range.Service(v.Number)})
			}
		}
	}
	return append(own, others...)
}

func (v *NetworkService) on(network int) ServiceNetwork {
	for _, on := range v.Networks {
		if on.Number == network {
			return on
		}
	}
	return ServiceNetwork{}
}

// reserved reports whether an alias of another app must not override the name.
func (n ClusterNetwork) reserved(name string) bool {
	name = strings.TrimSuffix(strings.ToLower(name), ".")
	if strings.HasPrefix(name, TasksPrefix) || strings.HasSuffix(name, ".dns.podman") {
		return true
	}
	service, app, dotted := strings.Cut(name, ".")
	matches := func(v NetworkService) bool { return v.App == app && v.Name == service }
	return dotted && slices.ContainsFunc(n.Services, matches)
}
