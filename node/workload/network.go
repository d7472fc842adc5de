package workload

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// AlertPorts is the kind of alert of a node on which another program has a published port.
const AlertPorts = "PortTaken"

// ClusterNetwork is what a node is told of the cluster's own network, on which each service
// has one address that never changes. All nodes are told the same, but for Slot.
type ClusterNetwork struct {
	Range topology.NetworkRange `json:"range"`
	// Slot is the node's own.
	Slot     int              `json:"slot"`
	Nodes    []NetworkNode    `json:"nodes"`
	Networks []AppNetwork     `json:"networks,omitempty"`
	Services []NetworkService `json:"services,omitempty"`
	// Addresses that people reach the cluster by.
	Addresses []SharedAddress `json:"addresses,omitempty"`
}

// SharedAddress is one of a LAN that always leads to a living node.
type SharedAddress struct {
	Address netip.Addr `json:"address"`
	// Nodes on its LAN, by their slots. The first of them that lives holds it.
	Nodes []int `json:"nodes"`
	// Follows is the service whose node is to hold it, as APP/SERVICE; empty for none.
	Follows string `json:"follows,omitempty"`
	// Serving is how many of Nodes, from the first, run the service that it follows, or serve DNS.
	Serving int `json:"serving,omitempty"`
}

// NetworkNode is a node of the cluster's network.
type NetworkNode struct {
	ID   string `json:"id"`
	Slot int    `json:"slot"`
	// Key is the node's public key of WireGuard.
	Key []byte `json:"key"`
}

// AppNetwork is a network that containers on any node share.
type AppNetwork struct {
	Number int `json:"number"`
	// App whose file makes it; empty for one that several join.
	App  string `json:"app,omitempty"`
	Name string `json:"name"`
	// Internal: from it nobody gets out of the cluster's network.
	Internal bool `json:"internal,omitempty"`
}

// FullName tells a network from those of other apps, as Compose does.
func (n AppNetwork) FullName() string {
	if n.App == "" {
		return n.Name
	}
	return n.App + "_" + n.Name
}

// NetworkService is a service with its address.
type NetworkService struct {
	App    string `json:"app"`
	Name   string `json:"name"`
	Number int    `json:"number"`
	// Networks that it is on.
	Networks []ServiceNetwork `json:"networks"`
	// Ports are served by each node.
	Ports []PublishedPort `json:"ports,omitempty"`
	// DNS is its port 53 at the cluster's addresses. At a board's own addresses Podman publishes it.
	DNS []PublishedPort `json:"dns,omitempty"`
	// Web is nil where no host's name leads here.
	Web       *Web       `json:"web,omitempty"`
	Endpoints []Endpoint `json:"endpoints,omitempty"`
}

// ServiceNetwork is a service's place on an app's network.
type ServiceNetwork struct {
	Number int `json:"number"`
	// Aliases beside the service's name.
	Aliases []string `json:"aliases,omitempty"`
}

// NamesOn are the names by which the service is known on one of its networks.
func (v NetworkService) NamesOn(at ServiceNetwork) []string {
	return append([]string{v.Name, v.Name + "." + v.App}, at.Aliases...)
}

// Endpoint is an instance that may answer for its service.
type Endpoint struct {
	Instance string `json:"instance"`
	Slot     int    `json:"slot"`
	// Host is the container's number in each of its networks; 0 where it uses the node's
	// own network.
	Host int `json:"host,omitempty"`
}

// Hosts are the names that lead people to services.
func (n *ClusterNetwork) Hosts() []Web {
	if n == nil {
		return nil
	}
	var out []Web
	for _, v := range n.Services {
		if v.Web != nil {
			out = append(out, *v.Web)
		}
	}
	return out
}

// Of is what one node is told; nil where there is no network, or no place in it for the node.
func (n *ClusterNetwork) Of(node string) *ClusterNetwork {
	if n == nil {
		return nil
	}
	for _, other := range n.Nodes {
		if other.ID == node {
			own := *n
			own.Slot = other.Slot
			return &own
		}
	}
	return nil
}

// OnCluster reports whether a container reaches others on all nodes.
func (s ContainerSpec) OnCluster() bool {
	return slices.ContainsFunc(s.Networks, func(n NetworkUse) bool { return n.Cluster })
}

// OnCluster reports whether one of the app's services is on the cluster's network.
func (a App) OnCluster() bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool { return s.Spec.OnCluster() })
}

// JoinsCluster reports whether a service is on a network of the app that leads to all nodes.
func (a App) JoinsCluster(network string) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return slices.ContainsFunc(s.Spec.Networks, func(use NetworkUse) bool { return use.Name == network && use.Cluster })
	})
}

// DefinesNetwork reports whether the app says more of a network than one that leads to all
// nodes can have.
func (a App) DefinesNetwork(network string) bool {
	n, there := a.Networks[network]
	if !there || len(n.Subnets)+len(n.Gateways) > 0 || n.IPv6 || n.Driver != "" && n.Driver != "bridge" {
		return true
	}
	for option := range n.DriverOpts {
		if !strings.HasSuffix(option, "mtu") { // that is the tunnel's
			return true
		}
	}
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return slices.ContainsFunc(s.Spec.Networks, func(use NetworkUse) bool { return use.Name == network && use.IPv4Address+use.IPv6Address != "" })
	})
}

// Reaches reports whether two services of the app find each other on whichever nodes they run.
func (a App) Reaches(s, o Service) bool {
	ofNode := func(x, y Service) bool { // x has to be where y is
		return x.Spec.SharesNetwork() == y.Name || y.Spec.NetworkMode == "host" && x.Spec.UsesHostGateway() ||
			x.Spec.NetworkMode == "host" && slices.ContainsFunc(y.Spec.Ports, func(p PublishedPort) bool { return p.HostPort > 0 && !y.Spec.Everywhere(p) })
	}
	if ofNode(s, o) || ofNode(o, s) {
		return false
	}
	on, to := a.reachedOn(s), a.reachedOn(o)
	if s.Spec.NetworkMode == "host" || o.Spec.NetworkMode == "host" {
		return len(on)+len(to) > 0
	}
	return slices.ContainsFunc(on, func(name string) bool { return slices.Contains(to, name) })
}

// UsesHostGateway reports whether the container reaches its own node by a name such as host.docker.internal.
func (s ContainerSpec) UsesHostGateway() bool {
	return slices.ContainsFunc(s.ExtraHosts, func(line string) bool { return strings.HasSuffix(line, ":host-gateway") })
}

// reachedOn are the networks leading to all nodes that a service is on, by way of another one too.
func (a App) reachedOn(s Service) []string {
	if lender := a.Service(s.Spec.SharesNetwork()); lender != nil {
		s = *lender
	}
	var out []string
	for _, use := range s.Spec.Networks {
		if use.Cluster {
			out = append(out, use.Name)
		}
	}
	return out
}

// Everywhere reports whether all nodes serve a port that the container publishes.
func (s ContainerSpec) Everywhere(p PublishedPort) bool {
	return p.HostPort > 0 && !p.OwnNode && s.OnCluster()
}

// Collides reports whether two containers cannot publish their ports, wherever they run.
func (s ContainerSpec) Collides(o ContainerSpec) (port PublishedPort, collides bool) {
	for _, p := range s.Ports {
		for _, q := range o.Ports {
			if p.Meets(q) && (s.Everywhere(p) || o.Everywhere(q)) {
				return p, true
			}
		}
	}
	return PublishedPort{}, false
}

// Address of an endpoint on one of its service's networks.
func (n ClusterNetwork) Address(e Endpoint, network int) netip.Addr {
	if e.Host == 0 {
		return n.Range.Node(e.Slot)
	}
	return n.Range.Container(e.Slot, network, e.Host)
}

// PodmanSocket is where nodes have it.
const PodmanSocket = "/run/podman/podman.sock"

// HasPodman reports whether the container is told of the others on its node, and of no more.
func (s ContainerSpec) HasPodman() bool {
	return slices.ContainsFunc(s.Mounts, func(m Mount) bool { return m.Source == PodmanSocket })
}

// tunnelMTU is what fits into a packet between nodes; see package tunnel.
const tunnelMTU = "1420"

// OnNode are the plan's instances as the node runs them: their places on the cluster's network
// are networks, addresses and names of this node.
func (p Plan) OnNode() []Instance {
	out := p.withTemplates()
	if p.Network == nil || p.Network.Slot == 0 {
		return out
	}
	for n := range out {
		p.Network.place(&out[n])
	}
	return out
}

// ClusterNetworks are the numbers of the instance's networks that span all nodes.
func (i Instance) ClusterNetworks() []int {
	var out []int
	for _, use := range i.Spec.Networks {
		if number := i.Networks[use.Name].Number; use.Cluster && number > 0 {
			out = append(out, number)
		}
	}
	return out
}

func (n ClusterNetwork) place(i *Instance) {
	i.Networks, i.Spec.Networks = maps.Clone(i.Networks), slices.Clone(i.Spec.Networks)
	joined := i.ClusterNetworks()
	if len(joined) > 0 || i.Spec.NetworkMode == "host" {
		i.Spec.ExtraHosts = n.hosts(*i)
	}
	if len(joined) > 0 && len(joined) < len(i.Spec.Networks) { // the first one gets the default route
		if at := slices.IndexFunc(i.Spec.Networks, func(use NetworkUse) bool { return !i.Networks[use.Name].Internal }); at > 0 {
			i.Spec.Networks[0], i.Spec.Networks[at] = i.Spec.Networks[at], i.Spec.Networks[0]
		}
	}
	for at := range i.Spec.Networks {
		use := &i.Spec.Networks[at]
		number := i.Networks[use.Name].Number
		if !use.Cluster || number == 0 {
			continue
		}
		name, piece := n.podmanName(number), n.Range.Piece(n.Slot, number, i.Host)
		if piece != n.Range.AppNetwork(n.Slot, number) { // a second network of Podman, beside the first
			use.Name, name = use.Name+"/overflow", name+"-overflow"
		}
		i.Networks[use.Name] = Network{Name: name, Subnets: []string{piece.String()}, DriverOpts: map[string]string{"mtu": tunnelMTU}}
		if i.Host > 0 {
			a := n.Range.Container(n.Slot, number, i.Host)
			use.IPv4Address = a.String()
			if use.MACAddress == "" { // the next container at this address is found at once
				use.MACAddress = net.HardwareAddr(append([]byte{2, 0}, a.AsSlice()...)).String()
			}
		}
	}
	if len(joined) > 0 {
		i.Range = n.Range
		i.Spec.Ports = slices.DeleteFunc(slices.Clone(i.Spec.Ports), func(p PublishedPort) bool { return p.HostPort > 0 && !p.OwnNode })
	}
}

// podmanName of an app's network on every node. Its number is in it, since a network of that
// name may be there with another one's addresses.
func (n ClusterNetwork) podmanName(number int) string {
	for _, other := range n.Networks {
		if other.Number == number {
			return fmt.Sprintf("piccolo-%s-%d", strings.Trim(other.App+"-"+other.Name, "-"), number)
		}
	}
	return fmt.Sprintf("piccolo-%d", number)
}

// hosts are the names that an instance knows while no daemon answers queries: those of the
// services on its networks, or of its app where it uses the node's. Its extra_hosts come first.
func (n ClusterNetwork) hosts(i Instance) []string {
	out, known := slices.Clone(i.Spec.ExtraHosts), map[string]bool{}
	for _, line := range out {
		name, _, _ := strings.Cut(line, ":")
		known[strings.ToLower(name)] = true
	}
	for name := range n.Names(i) {
		if key := strings.ToLower(name.Name); !known[key] {
			out, known[key] = append(out, name.Name+":"+name.Address.String()), true
		}
	}
	return out
}

// ClusterAddress is one of a LAN by which people reach the cluster.
type ClusterAddress struct {
	Address   netip.Addr `json:"address"`
	CreatedAt time.Time  `json:"created_at,omitzero"`
	By        string     `json:"by,omitempty"`
	// Follows is the service whose node is to hold it, as APP/SERVICE. Without one it follows the
	// services that publish port 53.
	Follows string `json:"follows,omitempty"`
	// Holder is the name of the node that has it now, empty for none, and Nodes are those that
	// may have it. Whoever answers fills them in.
	Holder string   `json:"holder,omitempty"`
	Nodes  []string `json:"nodes,omitempty"`
}
