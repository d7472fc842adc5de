package workload

import (
	"iter"
	"net/netip"
	"slices"
	"strings"
)

// TasksPrefix before a service's name asks for the addresses of its instances, as in Docker Swarm.
const TasksPrefix = "tasks."

// Name is one that a container resolves to a service.
type Name struct {
	Name    string
	Service *NetworkService
	// Network is the number of one that the container shares with the service.
	Network int
	// Address is the service's, or the container's own where the service is its own.
	Address netip.Addr
}

// Aliases are the instance's names on a network beside its service's: those of the file, its
// hostname, and the name that Compose gives its container.
func (i Instance) Aliases(use NetworkUse) []string {
	out := slices.Clone(use.Aliases)
	add := func(name string) {
		if name != i.Service && !slices.Contains(out, name) {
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

// LooksLikeDomain reports whether SERVICE.APP is likely to be a domain of the internet too, as plex.tv is.
func LooksLikeDomain(app string) bool {
	const countries = " ai at be ca cc ch co de eu fm fr gg io it me nl sh to tv uk us "
	return app == "com" || app == "net" || app == "org" || strings.Contains(countries, " "+app+" ")
}

// Names lists what an instance of this node resolves, as its plan has it. Of equal names the first
// counts: SERVICE.APP, then the names and aliases of its own app, then those of other apps.
func (n ClusterNetwork) Names(i Instance) iter.Seq[Name] {
	return func(yield func(Name) bool) {
		reached := n.reached(i)
		// emit gives the instance its own address for its own names, so that it can listen on them.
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
				continue // Plex itself means the real plex.tv
			}
			if !yield(at) {
				return
			}
		}
		for _, own := range []bool{true, false} {
			for _, at := range reached {
				if (at.Service.App == i.App) == own && !emit(at.Service.Name, at) {
					return
				}
			}
			for _, at := range reached {
				if (at.Service.App == i.App) != own {
					continue
				}
				for _, alias := range at.Service.aliasesOn(at.Network) {
					if (own || !n.reserved(alias)) && !emit(alias, at) {
						return
					}
				}
			}
		}
	}
}

// reached has an entry without a name for each service and each network that it shares with the
// instance, its own service first. One on the node's own network reaches the services of its app.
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

func (v *NetworkService) aliasesOn(network int) []string {
	for _, on := range v.Networks {
		if on.Number == network {
			return on.Aliases
		}
	}
	return nil
}

// reserved reports whether a name has a meaning that no alias of another app may change.
func (n ClusterNetwork) reserved(name string) bool {
	name = strings.TrimSuffix(strings.ToLower(name), ".")
	if strings.HasPrefix(name, TasksPrefix) || strings.HasSuffix(name, ".dns.podman") {
		return true
	}
	service, app, dotted := strings.Cut(name, ".")
	return dotted && slices.ContainsFunc(n.Services, func(v NetworkService) bool { return v.App == app && v.Name == service })
}
