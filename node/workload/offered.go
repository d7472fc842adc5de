package workload

import (
	"net/netip"
	"slices"

	"piccolo.io/piccolo/topology"
)

// Offering returns the network as it is sent to a node that offers only some published ports.
func (n *ClusterNetwork) Offering(ports topology.PortList) *ClusterNetwork {
	if n == nil || ports == "" {
		return n
	}
	out := *n
	out.Services = slices.Clone(n.Services)
	for i := range out.Services {
		v := &out.Services[i]
		v.Ports = slices.DeleteFunc(slices.Clone(v.Ports), func(p PublishedPort) bool { return !ports.Has(p.HostPort) })
		if !ports.Has(53) {
			v.DNS = nil
		}
		if !ports.HasWeb() {
			v.Web = nil
		}
	}
	return &out
}

// Unoffered returns a port that the container would bind directly on a node but that is not in the node's port list.
func (s ContainerSpec) Unoffered(ports topology.PortList) (PublishedPort, bool) {
	for _, p := range s.Ports {
		if a, _ := netip.ParseAddr(p.HostIP); !ports.Has(p.HostPort) && !s.Everywhere(p) && !a.IsLoopback() {
			return p, true
		}
	}
	return PublishedPort{}, false
}
