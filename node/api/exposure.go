package api

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// publicNodes returns the nodes that have a public address, sorted by name. Those with an IPv4 address come first,
// because boards at home often have an IPv6 address that no client uses.
func publicNodes(nodes []topology.Node) []topology.Node {
	var out []topology.Node
	for _, n := range nodes {
		if len(n.PublicAddresses) > 0 {
			out = append(out, n)
		}
	}
	lean.SortFunc(out, func(a, b topology.Node) int {
		return cmp.Or(a.PublicAddresses[0].BitLen()-b.PublicAddresses[0].BitLen(), cmp.Compare(a.Name, b.Name))
	})
	return out
}

// closedPublicly returns a hint that names the nodes on whose public addresses one of the ports is closed, and the
// command that opens it. It omits nodes on which the user has closed all ports.
func closedPublicly(nodes []topology.Node, ports ...int) string {
	var names []string
	for _, n := range publicNodes(nodes) {
		allClosed := n.PublicPorts == topology.NoPorts
		closed := func(port int) bool { return !n.ServesPublicly(port) }
		if !allClosed && slices.ContainsFunc(ports, closed) {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	var list []string
	for _, port := range ports {
		list = append(list, strconv.Itoa(port))
	}
	return fmt.Sprintf("closed on the public address of %s; to open it to the internet, "+
		"run `piccolo node set %s --public-ports +%s`", strings.Join(names, ", "), names[0], strings.Join(list, ","))
}

// exposure returns advice that names what the apps serve on the nodes' public addresses.
func (s *Service) exposure(nodes []topology.Node, f statusFacts) []string {
	public := publicNodes(nodes)
	if len(public) == 0 {
		return nil
	}
	var apps []workload.App
	for _, status := range f.apps {
		if app, err := s.AppStatus.Running(status.Name); err == nil {
			apps = append(apps, app)
		}
	}
	return describeExposure(public, apps, f.instances)
}

// describeExposure returns one line for each group of nodes that expose the same.
func describeExposure(public []topology.Node, apps []workload.App, instances []workload.InstanceStatus) []string {
	type exposure struct {
		what string
		// unlimited means that the user has never chosen the node's ports.
		unlimited bool
	}
	var order []exposure
	groups := map[exposure][]topology.Node{}
	for _, n := range public {
		e := exposure{what: shortList(exposedBy(n, apps, instances))}
		e.unlimited = n.Ports == "" && n.PublicLimit() == "" && n.PublicPorts != topology.AllPorts
		if e.what != "" && groups[e] == nil {
			order = append(order, e)
		}
		groups[e] = append(groups[e], n)
	}
	var lines []string
	for _, e := range order {
		var names []string
		for _, n := range groups[e] {
			names = append(names, fmt.Sprintf("%s (%s)", n.Name, n.PublicAddresses[0]))
		}
		line := fmt.Sprintf("Open on the public address of %s: %s.", strings.Join(names, ", "), e.what)
		if first := groups[e][0]; e.unlimited {
			flag := "--public-ports"
			if first.Format < topology.PublicPortsFormat {
				flag = "--ports"
			}
			line += fmt.Sprintf(" To limit that, run `piccolo node set %s %s LIST`, "+
				"with a list such as 80,443, or none.", first.Name, flag)
		}
		lines = append(lines, line)
	}
	return lines
}

// exposedBy lists what the running services serve on a node's public addresses.
func exposedBy(n topology.Node, apps []workload.App, instances []workload.InstanceStatus) (out []string) {
	for _, app := range apps {
		for _, v := range app.Services {
			runs := func(i workload.InstanceStatus) bool {
				return i.App == app.Name && i.Service == v.Name && i.State.Runs()
			}
			if !slices.ContainsFunc(instances, runs) {
				continue
			}
			runsHere := slices.ContainsFunc(instances, func(i workload.InstanceStatus) bool {
				return i.Node == n.ID && runs(i)
			})
			if what := exposedPorts(n, v.Spec, runsHere); what != "" {
				out = append(out, app.Name+"/"+v.Name+" "+what)
			}
			if v.Web != nil && exposesWebsite(n, v.Web.Host) && !slices.Contains(out, v.Web.Host) {
				out = append(out, v.Web.Host)
			}
		}
	}
	return out
}

// exposedPorts describes a service's ports on a node's public addresses, or returns "" if it has none.
func exposedPorts(n topology.Node, spec workload.ContainerSpec, runsHere bool) string {
	if spec.NetworkMode == "host" && runsHere {
		return "(all its ports, on the host network)"
	}
	list := topology.NoPorts
	for _, p := range spec.Ports {
		if !p.MayBePublic() || !runsHere && !spec.Everywhere(p) {
			continue
		}
		if p.HostPort == 0 && n.Ports == "" && n.PublicLimit() == "" {
			return "(all its published ports)"
		}
		if p.HostPort > 0 && n.ServesPublicly(p.HostPort) {
			list = list.With(topology.PortList(strconv.Itoa(p.HostPort)))
		}
	}
	if list == topology.NoPorts {
		return ""
	}
	return "(port " + string(list) + ")"
}

func exposesWebsite(n topology.Node, host string) bool {
	hidden := workload.PrivateHost(host) && n.Format >= topology.PublicPortsFormat
	open := n.ServesPublicly(80) || n.ServesPublicly(443)
	return n.Ports.HasWeb() && open && !hidden
}

// shortList joins at most maxExposed entries.
func shortList(all []string) string {
	const maxExposed = 20
	if len(all) <= maxExposed {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:maxExposed], ", "), len(all)-maxExposed)
}
