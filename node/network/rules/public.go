package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// BridgePort is a port that Podman publishes for a container on a network that exists only on this node.
type BridgePort struct {
	Instance string
	// Bridge is the name of the network's interface. It may end in a wildcard.
	Bridge string
	workload.PublishedPort
}

// BridgePorts returns the ports that Podman may forward to an instance at an address outside the cluster's range.
func BridgePorts(i workload.Instance) (out []BridgePort) {
	bridges := []string{"podman*"}
	onlyCluster := len(i.Spec.Networks) > 0
	for _, use := range i.Spec.Networks {
		onlyCluster = onlyCluster && use.Cluster
		name := i.Networks[use.Name].DriverOpts["com.docker.network.bridge.name"]
		if validInterface(name) {
			bridges = append(bridges, name)
		}
	}
	if onlyCluster {
		return nil
	}
	for _, p := range i.Spec.Ports {
		for _, bridge := range bridges {
			out = append(out, BridgePort{Instance: i.ID, Bridge: bridge, PublishedPort: p})
		}
	}
	return out
}

// validInterface reports whether nft accepts a name. One that it rejects would keep the whole table from loading.
func validInterface(name string) bool {
	const maxLength = 15
	special := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\*`, r) }
	return name != "" && len(name) <= maxLength && !strings.ContainsFunc(name, special)
}

// public writes the rules that close the unlisted ports on public addresses. They select addresses by their range, so
// they already cover one that the node gets later. They match only the apps' traffic, so that the node's other
// programs, such as its SSH server, stay reachable.
func (s State) public(w func(string, ...any)) {
	if s.Network.Public.Ports == "" {
		return
	}
	s.closing(w, "forward", "ct status dnat ")
	reject(w, "ip daddr "+s.Ranges())
	for _, p := range s.BridgePorts {
		match := fmt.Sprintf("oifname %q %s dport %d", p.Bridge, cmp.Or(p.Protocol, "tcp"), p.ContainerPort)
		if p.HostPort > 0 {
			match += fmt.Sprintf(" ct original proto-dst %d", p.HostPort)
		}
		refuse(w, match, p.Protocol)
	}
	w("\t}")

	s.closing(w, "input", "")
	for _, protocol := range []string{"tcp", "udp"} {
		if ports := s.daemonPorts(protocol); ports != "" {
			refuse(w, fmt.Sprintf("%s dport { %s }", protocol, ports), protocol)
		}
	}
	w("\t}")
}

// closing writes the chain for a hook, and begins the chain that gets its packets for unlisted ports of public
// addresses. The caller adds the rules of that chain, and ends it.
func (s State) closing(w func(string, ...any), hook, condition string) {
	var private []string
	for _, p := range topology.NonPublicIPv4() {
		private = append(private, p.String())
	}
	public := "!= { " + strings.Join(private, ", ") + " }"
	matches := []string{"ip daddr " + public, "ip6 daddr " + topology.PublicIPv6().String()}
	if s.Network.Public.Forwarded {
		matches = append(matches, "ip saddr "+public)
	}
	w("\tchain public_%s {\n\t\ttype filter hook %[1]s priority filter - 20; policy accept;", hook)
	for _, inside := range []string{Tunnel, "podman*", "lo"} {
		w("\t\tiifname %q accept", inside)
	}
	for _, match := range matches {
		w("\t\t%sct direction original ct original %s jump closed_%s", condition, match, hook)
	}
	w("\t}")
	w("\tchain closed_%s {", hook)
	if listed := s.Network.Public.Ports.With(topology.NoPorts); listed != topology.NoPorts {
		w("\t\tmeta l4proto { tcp, udp, sctp } ct original proto-dst { %s } return", listed)
	}
}

// daemonPorts returns the ports on which the daemon itself listens for the apps, as the elements of a set.
func (s State) daemonPorts(protocol string) string {
	var ports []workload.PublishedPort
	for _, v := range s.Network.Services {
		if len(v.Endpoints) > 0 {
			ports = append(ports, v.Ports...)
		}
	}
	if s.WebListens && len(s.Network.Websites()) > 0 {
		ports = append(ports, workload.WebPorts()...)
	}
	var elements []string
	for _, p := range ports {
		if p.Protocol == protocol {
			elements = append(elements, fmt.Sprint(p.HostPort))
		}
	}
	slices.Sort(elements)
	return strings.Join(slices.Compact(elements), ", ")
}

// refuse is like reject for packets of one protocol.
func refuse(w func(string, ...any), match, protocol string) {
	if cmp.Or(protocol, "tcp") == "tcp" {
		w("\t\t%s reject with tcp reset", match)
		return
	}
	w("\t\t%s reject", match)
}
