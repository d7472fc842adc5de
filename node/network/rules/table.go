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
	// Name of the table, of family inet.
	Name = "piccolo"
	// Tunnel is the interface that leads to the other nodes.
	Tunnel = "piccolo0"
	// published marks packets for a published port: whoever may reach the board may reach them.
	published = "0x00100000"
	// Probe marks what this node asks clients in a service's place. The kernel is not to take it
	// for a connection: the answer is to be led to an instance.
	Probe = 0x00200000
	// ProbePortMask is XORed into a probe's source port. Its socket thus has another port than the
	// packet, and does not swallow an answer that arrives before it is closed.
	ProbePortMask = 1
)

// State is all that a table depends on.
type State struct {
	Network workload.ClusterNetwork
	// Local are this node's containers on the cluster's networks.
	Local []Container
	// Serves reports whether an endpoint answers now, as far as is known.
	Serves func(workload.Endpoint) bool
	// Runs reports whether what is under way to an endpoint goes on, also to one that a plan
	// before had.
	Runs func(workload.Endpoint) bool
	// Away are the slots of nodes whose daemon does not answer. Unreachable are those of them whose
	// kernel does not either, and Lost those that have been unreachable for the grace period.
	Away, Unreachable, Lost []int
	// HostUDP are the UDP ports that Podman publishes for this node's running instances.
	HostUDP []HostPort
}

// HostPort is a port of this node alone, with the instance that has it.
type HostPort struct {
	Instance string
	Port     int
}

// Container is one of this node's.
type Container struct {
	App      string
	Host     int
	Networks []int
	// Instance is for the name server.
	Instance *workload.Instance
}

// Table is the whole table, for `nft -f -`: it takes the place of the one before in one
// transaction.
func (s State) Table() string {
	var b strings.Builder
	w := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	w("table inet %[1]s {}\ndelete table inet %[1]s\ntable inet %[1]s {", Name)
	s.services(w)
	s.translation(w)
	s.source(w)
	s.filter(w)
	w("}")
	return b.String()
}

// Endpoints returns where new connections to a service go: the endpoints that serve or, if none
// does, all on reachable nodes, since their state may be outdated. With none, clients are refused.
func (s State) Endpoints(v workload.NetworkService) []workload.Endpoint {
	return s.endpoints(v, s.Unreachable)
}

func (s State) endpoints(v workload.NetworkService, skipSlots []int) []workload.Endpoint {
	out := slices.DeleteFunc(slices.Clone(v.Endpoints), func(e workload.Endpoint) bool { return !s.Serves(e) })
	if len(out) > 0 {
		return out
	}
	return slices.DeleteFunc(slices.Clone(v.Endpoints), func(e workload.Endpoint) bool { return slices.Contains(skipSlots, e.Slot) })
}

// services has a chain for each service and each of its networks, which leads to an endpoint.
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
			w("\t\tmeta l4proto %[1]s dnat ip to %[2]s : %[1]s dport map { %[3]s }", g.protocol, s.choice(ends, v.Networks[0].Number), strings.Join(g.targets, ", "))
			w("\t}")
		}
	}
}

// preferLocal returns this node's endpoints if one of them serves: only they see the address of a
// client of a published port.
func (s State) preferLocal(ends []workload.Endpoint) []workload.Endpoint {
	local := slices.DeleteFunc(slices.Clone(ends), func(e workload.Endpoint) bool { return e.Slot != s.Network.Slot || !s.Serves(e) })
	if len(local) == 0 {
		return ends
	}
	return local
}

func chain(v workload.NetworkService, network int) string {
	return fmt.Sprintf("service_%d_%d", v.Number, network)
}

// portGroup is a service's published ports of one protocol and address. They share one rule, however
// many they are.
type portGroup struct {
	chain, hostIP, protocol string
	// ports are the elements of a set, and targets those of a map to the container's ports.
	ports, targets []string
}

func portGroups(v workload.NetworkService) []portGroup {
	var out []portGroup
	for _, p := range slices.Concat(v.Ports, v.DNS) {
		at := slices.IndexFunc(out, func(g portGroup) bool { return g.hostIP == hostIP(p) && g.protocol == p.Protocol })
		if at < 0 {
			at = len(out)
			out = append(out, portGroup{chain: fmt.Sprintf("ports_%d_%d", v.Number, at), hostIP: hostIP(p), protocol: p.Protocol})
		}
		if g, port := &out[at], strconv.Itoa(p.HostPort); !slices.Contains(g.ports, port) { // a file may name both 0.0.0.0 and ::
			g.ports, g.targets = append(g.ports, port), append(g.targets, port+" : "+strconv.Itoa(p.ContainerPort))
		}
	}
	return out
}

// choice picks one of the endpoints for each new connection.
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

// translation leads what is for a service's address or a published port to the chains above.
func (s State) translation(w func(string, ...any)) {
	w("\tchain to_service {")
	for _, v := range s.Network.Services {
		if len(s.Endpoints(v)) == 0 {
			continue
		}
		to := s.Network.Range.Service(v.Number)
		for _, n := range v.Networks {
			if from := s.clients(v, n.Number); len(from) > 0 { // they have another address first, by which the general rule would not know them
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
	w("\t\tip daddr != 127.0.0.0/8 fib daddr type local jump to_port\n\t}")
	w("\tchain probe {\n\t\ttype filter hook output priority raw; policy accept;\n\t\tmeta mark %#x notrack tcp sport set tcp sport ^ %d\n\t}", Probe, ProbePortMask)
	w("\tchain output {\n\t\ttype nat hook output priority -110; policy accept;")
	for _, v := range s.Network.Services { // the board itself may reach all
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

// pieces compare an address with a network's pieces on all nodes, by == or !=.
func (s State) pieces(network int, operator string) (out []string) {
	for _, p := range s.Network.Range.Pieces(0, network) {
		out = append(out, fmt.Sprintf("& %s %s %s", topology.PieceMask(p), operator, p.Addr()))
	}
	return out
}

// Ranges are all addresses of the cluster's network, as a set of nft.
func (s State) Ranges() string { return prefixSet(s.Network.Range.All()) }

func prefixSet(two []netip.Prefix) string { return fmt.Sprintf("{ %s, %s }", two[0], two[1]) }

// clients are the addresses of this node's containers that are on a network of a service, and
// speak first from another one.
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

// source sees to it that answers come back the same way, and that a container keeps its
// address between nodes: Podman would put the board's in its place.
func (s State) source(w func(string, ...any)) {
	r, own := s.Network.Range, s.Network.Range.Node(s.Network.Slot)
	w("\tchain postrouting {\n\t\ttype nat hook postrouting priority srcnat - 10; policy accept;")
	for _, n := range s.Network.Networks {
		for _, local := range r.Pieces(s.Network.Slot, n.Number) {
			w("\t\tct status dnat ip saddr %[1]s ip daddr %[1]s masquerade", local) // else the answer passes the board by
		}
	}
	// A container of this node sees who asks; another node's has to answer by way of this one.
	w("\t\tmeta mark & %[1]s == %[1]s ip daddr %s ip daddr != %s snat ip to %s", published, s.Ranges(), prefixSet(r.Parts(s.Network.Slot)), own)
	s.eachCrossing(func(from netip.Addr, to string, there netip.Addr) {
		w("\t\tip saddr %s ip daddr %s snat ip to %s", from, to, there)
	})
	w("\t\tip saddr %[1]s ip daddr %[1]s snat ip to ip saddr\n\t}", s.Ranges())
}

// eachCrossing calls f for each way of a container of this node from one of its networks to
// another one: its packets leave by its first network, whomever they are for. there is its
// address on the other one, and to matches a piece of that.
func (s State) eachCrossing(f func(from netip.Addr, to string, there netip.Addr)) {
	for _, c := range s.Local {
		for _, from := range c.Networks {
			for _, to := range c.Networks {
				if from == to {
					continue
				}
				for _, piece := range s.pieces(to, "==") {
					f(s.Network.Range.Container(s.Network.Slot, from, c.Host), piece, s.Network.Range.Container(s.Network.Slot, to, c.Host))
				}
			}
		}
	}
}

// filter keeps apps from each other, and everybody else out.
func (s State) filter(w func(string, ...any)) {
	r, all, inside := s.Network.Range, s.Ranges(), strings.Join(s.inside(), ", ")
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
	w("\t\tip daddr %[1]s ct original ip daddr != %[1]s ct status dnat accept", all) // a port that Podman publishes on this board alone
	w("\t\tip saddr != %[1]s ip daddr %[1]s drop", all)
	reject(w, "ip daddr "+r.Services().String()) // the service has no endpoint
	s.eachCrossing(func(from netip.Addr, to string, _ netip.Addr) {
		w("\t\tip saddr %s ip daddr %s accept", from, to)
	})
	for _, n := range s.Network.Networks {
		strangers := append(s.pieces(n.Number, "!="), s.pieces(0, "!=")[0]) // piece 0 has the nodes themselves
		for _, to := range s.pieces(n.Number, "==") {
			w("\t\tip daddr %s ip saddr %s drop", to, strings.Join(strangers, " ip saddr "))
		}
	}
	w("\t}")
	// Services are routed to lo, where a program of the board would answer for one without endpoints.
	w("\tchain refuse {\n\t\ttype filter hook output priority filter - 10; policy accept;")
	reject(w, "ip daddr "+r.Services().String())
	w("\t}")
	if inside != "" { // of the board itself they reach only the names
		w("\tchain input {\n\t\ttype filter hook input priority filter - 10; policy accept;")
		w("\t\tip saddr { %s } ct direction original meta l4proto { tcp, udp } ct original proto-dst != 53 drop", inside)
		w("\t\tip saddr { %s } ct direction original meta l4proto { tcp, udp } ip daddr != %s drop\n\t}", inside, all) // a DNS server of the board
	}
}

// reject refuses the packets that match, so that their sender gets an error at once.
func reject(w func(string, ...any), match string) {
	w("\t\t%s meta l4proto tcp reject with tcp reset", match)
	w("\t\t%s reject", match)
}

// inside are the addresses of containers that are on internal networks only.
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
