package rules

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// Name is the name of the table, in the inet family.
	Name = "piccolo"
	// Tunnel is the name of the interface to the other nodes.
	Tunnel = "piccolo0"
	// published marks packets for a published port, which is open to any client that can reach the node.
	published = "0x00100000"
	// Probe marks the probes that this node sends to clients on behalf of a service. Conntrack must ignore them, so
	// that the client's reply is routed to an instance.
	Probe = 0x00200000
	// ProbePortMask is XORed into a probe's source port. The socket is thus bound to a different port than the packet
	// shows, and cannot swallow a reply that arrives before it is closed.
	ProbePortMask = 1
)

// State is the complete input for a table.
type State struct {
	Network workload.ClusterNetwork
	// Local lists this node's containers on cluster networks.
	Local []Container
	// Serves reports whether an endpoint is known to be ready.
	Serves func(workload.Endpoint) bool
	// Runs reports whether existing connections to an endpoint may continue. It also accepts endpoints of earlier
	// plans.
	Runs func(workload.Endpoint) bool
	// Away lists the slots of nodes whose daemon does not respond. Unreachable is the subset whose kernel does not
	// respond either, and Lost the subset that has been unreachable for the grace period.
	Away, Unreachable, Lost []int
	// HostUDP lists the UDP ports that Podman publishes for this node's running instances.
	HostUDP []HostPort
	// BridgePorts lists the ports that Podman publishes on networks other than the cluster's.
	BridgePorts []BridgePort
	// WebListens reports whether ports 80 and 443 belong to the daemon, and not to another program.
	WebListens bool
	// LAN holds the slots of the other nodes by their own addresses. It is needed only if ChecksClients is true.
	LAN map[netip.Addr]int
}

// HostPort is a port that an instance publishes on this node only.
type HostPort struct {
	Instance string
	Port     int
}

// Container is a container on this node.
type Container struct {
	App      string
	Host     int
	Networks []int
	// Instance is used by the DNS server.
	Instance *workload.Instance
}

// Table returns a script for `nft -f -` that atomically replaces the whole table.
func (s State) Table() string {
	var b strings.Builder
	w := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	w("table inet %[1]s {}\ndelete table inet %[1]s\ntable inet %[1]s {", Name)
	s.services(w)
	s.translation(w)
	s.source(w)
	s.filter(w)
	s.public(w)
	w("}")
	return b.String()
}

// Count returns the number of rules in a result of Table.
func Count(table string) int {
	return strings.Count(table, "\n\t\t") - strings.Count(table, "\n\t\ttype ")
}

// Endpoints returns the targets for new connections to a service. These are the ready endpoints or, if there are none,
// all endpoints on reachable nodes, since their state may be stale. If the result is empty, clients are refused.
func (s State) Endpoints(v workload.NetworkService) []workload.Endpoint {
	return s.endpoints(v, s.Unreachable)
}

func (s State) endpoints(v workload.NetworkService, skipSlots []int) []workload.Endpoint {
	out := slices.DeleteFunc(slices.Clone(v.Endpoints), func(e workload.Endpoint) bool { return !s.Serves(e) })
	if len(out) > 0 {
		return out
	}
	return slices.DeleteFunc(slices.Clone(v.Endpoints), func(e workload.Endpoint) bool {
		return slices.Contains(skipSlots, e.Slot)
	})
}

// services writes the chains that pick an endpoint, one per service and network and one per port group.
func (s State) services(w func(string, ...any)) {
	for _, v := range s.Network.Services {
		ends := s.Endpoints(v)
		if len(ends) == 0 {
			continue
		}
		for _, n := range v.Networks {
			w("\tchain %s {", chain(v, n.Number))
			w("\t\tdnat ip to %s", s.choice(ends, n.Number))
			w("\t}")
		}
		ends = s.preferLocal(ends)
		for _, g := range portGroups(v) {
			w("\tchain %s {", g.chain)
			w("\t\tmeta mark set meta mark | %s", published)
			w("\t\tmeta l4proto %[1]s dnat ip to %[2]s : %[1]s dport map { %[3]s }",
				g.protocol, s.choice(ends, v.Networks[0].Number), strings.Join(g.targets, ", "))
			w("\t}")
		}
	}
}

// preferLocal returns this node's ready endpoints if there are any, because only they see the real address of a
// published port's client.
func (s State) preferLocal(ends []workload.Endpoint) []workload.Endpoint {
	notServedHere := func(e workload.Endpoint) bool { return e.Slot != s.Network.Slot || !s.Serves(e) }
	local := slices.DeleteFunc(slices.Clone(ends), notServedHere)
	if len(local) == 0 {
		return ends
	}
	return local
}

func chain(v workload.NetworkService, network int) string {
	return fmt.Sprintf("service_%d_%d", v.Number, network)
}

// portGroup holds a service's published ports with the same protocol and address. They share one rule.
type portGroup struct {
	chain, hostIP, protocol string
	// ports holds set elements, and targets the elements of a map from host port to container port.
	ports, targets []string
}

func portGroups(v workload.NetworkService) []portGroup {
	var out []portGroup
	for _, p := range slices.Concat(v.Ports, v.DNS) {
		at := slices.IndexFunc(out, func(g portGroup) bool { return g.hostIP == hostIP(p) && g.protocol == p.Protocol })
		if at < 0 {
			at = len(out)
			out = append(out, portGroup{
				chain:    fmt.Sprintf("ports_%d_%d", v.Number, at),
				hostIP:   hostIP(p),
				protocol: p.Protocol,
			})
		}
		g := &out[at]
		port := strconv.Itoa(p.HostPort)
		if !slices.Contains(g.ports, port) { // a Compose file may list both 0.0.0.0 and ::
			g.ports = append(g.ports, port)
			g.targets = append(g.targets, port+" : "+strconv.Itoa(p.ContainerPort))
		}
	}
	return out
}

// choice returns an expression that picks a random endpoint for each new connection.
func (s State) choice(ends []workload.Endpoint, network int) string {
	if len(ends) == 1 {
		return s.Network.Address(ends[0], network).String()
	}
	rows := make([]string, len(ends))
	for i, e := range ends {
		rows[i] = fmt.Sprintf("%d : %s", i, s.Network.Address(e, network))
	}
	return fmt.Sprintf("numgen random mod %d map { %s }", len(ends), strings.Join(rows, ", "))
}

// translation writes the chains that send traffic for service addresses and published ports to the service chains.
func (s State) translation(w func(string, ...any)) {
	w("\tchain to_service {")
	for _, v := range s.Network.Services {
		if len(s.Endpoints(v)) == 0 {
			continue
		}
		to := s.Network.Range.Service(v.Number)
		for _, n := range v.Networks {
			if from := s.clients(v, n.Number); len(from) > 0 { // the general rule would not match their primary address
				w("\t\tip daddr %s ip saddr { %s } jump %s", to, strings.Join(from, ", "), chain(v, n.Number))
			}
			for _, from := range s.pieces(n.Number, "==") {
				w("\t\tip daddr %s ip saddr %s jump %s", to, from, chain(v, n.Number))
			}
		}
	}
	w("\t}")
	w("\tchain to_port {")
	for _, v := range s.Network.Services {
		if len(s.Endpoints(v)) == 0 {
			continue
		}
		for _, g := range portGroups(v) {
			w("\t\t%s%s dport { %s } jump %s", g.hostIP, g.protocol, strings.Join(g.ports, ", "), g.chain)
		}
	}
	w("\t}")
	w("\tchain prerouting {\n\t\ttype nat hook prerouting priority dstnat - 10; policy accept;")
	w("\t\tip saddr %s ip daddr %s jump to_service", s.Ranges(), s.Network.Range.Services())
	s.websites(w)
	w("\t\tip daddr != 127.0.0.0/8 fib daddr type local jump to_port\n\t}")
	w("\tchain probe {\n\t\ttype filter hook output priority raw; policy accept;\n"+
		"\t\tmeta mark %#x notrack tcp sport set tcp sport ^ %d\n\t}", Probe, ProbePortMask)
	w("\tchain output {\n\t\ttype nat hook output priority -110; policy accept;")
	for _, v := range s.Network.Services { // the node itself may reach every service
		if len(s.Endpoints(v)) > 0 {
			w("\t\tip daddr %s jump %s", s.Network.Range.Service(v.Number), chain(v, v.Networks[0].Number))
		}
	}
	w("\t\tip daddr != 127.0.0.0/8 fib daddr type local jump to_port\n\t}")
}

func hostIP(p workload.PublishedPort) string {
	if a, err := netip.ParseAddr(p.HostIP); err == nil && a.Is4() && !a.IsUnspecified() {
		return "ip daddr " + a.String() + " "
	}
	return ""
}

// pieces returns expressions that compare an address with a network's subnets on all nodes. operator is == or !=.
func (s State) pieces(network int, operator string) (out []string) {
	for _, p := range s.Network.Range.Pieces(0, network) {
		out = append(out, fmt.Sprintf("& %s %s %s", topology.PieceMask(p), operator, p.Addr()))
	}
	return out
}

// Ranges returns the cluster network's address ranges as an nft set.
func (s State) Ranges() string { return prefixSet(s.Network.Range.All()) }

func prefixSet(two []netip.Prefix) string { return fmt.Sprintf("{ %s, %s }", two[0], two[1]) }

// clients returns the source addresses that local containers on a service's network may use from their other networks.
func (s State) clients(v workload.NetworkService, network int) []string {
	var out []string
	for _, c := range s.Local {
		if !slices.Contains(c.Networks, network) {
			continue
		}
		for _, other := range c.Networks {
			if !slices.ContainsFunc(v.Networks, func(n workload.ServiceNetwork) bool { return n.Number == other }) {
				out = append(out, s.Network.Range.Container(s.Network.Slot, other, c.Host).String())
			}
		}
	}
	return out
}

// source writes the source NAT rules. They make replies take the same route back, and preserve a container's address
// between nodes, where Podman would masquerade it.
func (s State) source(w func(string, ...any)) {
	r := s.Network.Range
	own := s.Network.Range.Node(s.Network.Slot)
	w("\tchain postrouting {\n\t\ttype nat hook postrouting priority srcnat - 10; policy accept;")
	for _, n := range s.Network.Networks {
		for _, local := range r.Pieces(s.Network.Slot, n.Number) {
			// Otherwise the reply would bypass the node's NAT.
			w("\t\tct status dnat ip saddr %[1]s ip daddr %[1]s masquerade", local)
		}
	}
	// A local container sees the client's address. A container on another node must reply through this node.
	w("\t\tmeta mark & %[1]s == %[1]s ip daddr %s ip daddr != %s snat ip to %s",
		published, s.Ranges(), prefixSet(r.Parts(s.Network.Slot)), own)
	s.eachCrossing(func(from netip.Addr, to string, there netip.Addr) {
		w("\t\tip saddr %s ip daddr %s snat ip to %s", from, to, there)
	})
	w("\t\tip saddr %[1]s ip daddr %[1]s snat ip to ip saddr\n\t}", s.Ranges())
}

// eachCrossing calls f for each ordered pair of networks of each local container, because a container's packets leave
// through its first network regardless of their destination. from is its address on one network, there is its address
// on the other, and to matches a subnet of the other.
func (s State) eachCrossing(f func(from netip.Addr, to string, there netip.Addr)) {
	for _, c := range s.Local {
		for _, from := range c.Networks {
			for _, to := range c.Networks {
				if from == to {
					continue
				}
				for _, piece := range s.pieces(to, "==") {
					f(s.Network.Range.Container(s.Network.Slot, from, c.Host), piece,
						s.Network.Range.Container(s.Network.Slot, to, c.Host))
				}
			}
		}
	}
}

// filter writes the rules that isolate apps from each other and from outside traffic.
func (s State) filter(w func(string, ...any)) {
	r := s.Network.Range
	all := s.Ranges()
	inside := strings.Join(s.inside(), ", ")
	w("\tchain forward {\n\t\ttype filter hook forward priority filter - 10; policy accept;")
	w("\t\toifname %q tcp flags syn tcp option maxseg size set rt mtu", Tunnel)
	w("\t\tct state established,related accept")
	if inside != "" {
		w("\t\tip saddr { %s } ct original ip daddr != %s drop", inside, all)
		w("\t\tip saddr { %[1]s } meta mark & %[2]s == %[2]s drop", inside, published)
	}
	for _, slot := range s.Unreachable { // for clients that use a container's own address
		reject(w, fmt.Sprintf("iifname != %q ip daddr %s", Tunnel, prefixSet(r.Parts(slot))))
	}
	w("\t\tmeta mark & %[1]s == %[1]s accept", published)
	// Accept traffic to a port that Podman publishes on this node only.
	w("\t\tip daddr %[1]s ct original ip daddr != %[1]s ct status dnat accept", all)
	w("\t\tip saddr != %[1]s ip daddr %[1]s drop", all)
	reject(w, "ip daddr "+r.Services().String()) // the service has no endpoint
	s.eachCrossing(func(from netip.Addr, to string, _ netip.Addr) {
		w("\t\tip saddr %s ip daddr %s accept", from, to)
	})
	for _, n := range s.Network.Networks {
		strangers := append(s.pieces(n.Number, "!="), s.pieces(0, "!=")[0]) // piece 0 contains the nodes themselves
		for _, to := range s.pieces(n.Number, "==") {
			w("\t\tip daddr %s ip saddr %s drop", to, strings.Join(strangers, " ip saddr "))
		}
	}
	w("\t}")
	// Service addresses are routed to lo, where a local program would otherwise answer for a service without endpoints.
	w("\tchain refuse {\n\t\ttype filter hook output priority filter - 10; policy accept;")
	reject(w, "ip daddr "+r.Services().String())
	w("\t}")
	if inside != "" { // internal containers may reach only DNS on the node
		w("\tchain input {\n\t\ttype filter hook input priority filter - 10; policy accept;")
		w("\t\tip saddr { %s } ct direction original meta l4proto { tcp, udp } ct original proto-dst != 53 drop",
			inside)
		// Drop queries to another DNS server on the node.
		w("\t\tip saddr { %s } ct direction original meta l4proto { tcp, udp } ip daddr != %s drop\n\t}", inside, all)
	}
}

// reject writes rules that reject matching packets, so that the sender gets an error immediately.
func reject(w func(string, ...any), match string) {
	w("\t\t%s meta l4proto tcp reject with tcp reset", match)
	w("\t\t%s reject", match)
}

// inside returns the addresses of containers that are only on internal networks.
func (s State) inside() []string {
	internal := map[int]bool{}
	for _, n := range s.Network.Networks {
		internal[n.Number] = n.Internal
	}
	var out []string
	for _, c := range s.Local {
		if slices.ContainsFunc(c.Networks, func(n int) bool { return !internal[n] }) {
			continue
		}
		for _, n := range c.Networks {
			out = append(out, s.Network.Range.Container(s.Network.Slot, n, c.Host).String())
		}
	}
	return out
}

// Leads returns, by address, the endpoints that get new connections, and those that would if their
// node were not in its grace period.
func (s State) Leads() map[netip.Addr]workload.Endpoint {
	out := map[netip.Addr]workload.Endpoint{}
	for _, v := range s.Network.Services {
		for _, e := range s.endpoints(v, s.Lost) {
			for _, n := range v.Networks {
				out[s.Network.Address(e, n.Number)] = e
			}
		}
	}
	return out
}
