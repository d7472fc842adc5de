package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

const dnsPort = 53

// NeededForDNS returns the names of the app's services that may be DNS servers, and of those that they need. The nodes
// may resolve names through them, and then reach no registry while one of them is down.
func NeededForDNS(app *workload.App) (names []string) {
	for i := range app.Services {
		if s := &app.Services[i]; mayServeDNS(app, s) {
			names = append(names, s.Name)
		}
	}
	for n := 0; n < len(names); n++ {
		server := app.Service(names[n])
		for i := range app.Services {
			if other := &app.Services[i]; !slices.Contains(names, other.Name) && reliesOn(server, other) {
				names = append(names, other.Name)
			}
		}
	}
	return names
}

// mayServeDNS reports whether the nodes may reach s on port 53. A service on the node's network or on the LAN listens
// without publishing a port, so its file does not show whether it is a DNS server.
func mayServeDNS(app *workload.App, s *workload.Service) bool {
	isDNS := func(p workload.PublishedPort) bool { return p.HostPort == dnsPort }
	mayBeLAN := func(use workload.NetworkUse) bool {
		n := app.Networks[use.Name]
		// Only the nodes know the driver of an external network, but the clients of a DNS server need a fixed address.
		hasFixedAddress := use.IPv4Address != "" || use.IPv6Address != ""
		return n.Driver == "macvlan" || n.Driver == "ipvlan" || n.External && hasFixedAddress
	}
	needsNoPorts := s.Spec.NetworkMode == "host" || slices.ContainsFunc(s.Spec.Networks, mayBeLAN)
	return slices.ContainsFunc(s.Spec.Ports, isDNS) || needsNoPorts && !s.IsJob()
}

// reliesOn reports whether s may be unable to answer without other. Of two services that share a network, either may be
// the one that listens.
func reliesOn(s, other *workload.Service) bool {
	isOther := func(d workload.Dependency) bool { return d.Service == other.Name }
	dependsOn := slices.ContainsFunc(s.DependsOn, isOther)
	connectsTo := slices.Contains(s.Placement.Beside, other.Name)
	shareNetwork := s.Spec.SharesNetwork() == other.Name || other.Spec.SharesNetwork() == s.Name
	return dependsOn || connectsTo || shareNetwork
}

// prepareDNSFailover lists the images of the services that DNS needs for each node that could take them over.
//
// One node would not do: which one a failover chooses depends on the load at that time. A node that is lost or in
// Maintenance stays listed, so that it does not remove the images.
func (p *planner) prepareDNSFailover(a *app) {
	for _, name := range NeededForDNS(&a.def) {
		s := a.byName[name]
		if !s.has(func(it *item) bool { return !it.immovable() }) {
			continue
		}
		defs := []*workload.Service{&s.def}
		if s.good != nil && !slices.Equal(s.good.Spec.Images(), s.def.Spec.Images()) {
			defs = append(defs, s.good) // until the update has succeeded, a failover or a rollback may need it
		}
		for _, b := range p.boards {
			if s.count[b.index] > 0 {
				continue
			}
			for _, def := range defs {
				if b.Unsuited(def) == "" {
					p.listStandby(b, a, def)
				}
			}
		}
	}
}
