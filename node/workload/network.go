package workload

import (
	"fmt"
	"iter"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// AlertPorts is the alert kind for a node on which another process is using a published port.
const AlertPorts = "PortTaken"

// ClusterNetwork describes the cluster network, on which each service has a stable address. All nodes receive the same
// description except for Slot and Public.
type ClusterNetwork struct {
	Range topology.NetworkRange `json:"range"`
	// Slot is the slot of the receiving node.
	Slot     int              `json:"slot"`
	Nodes    []NetworkNode    `json:"nodes"`
	Networks []AppNetwork     `json:"networks,omitempty"`
	Services []NetworkService `json:"services,omitempty"`
	// Addresses lists the shared LAN addresses of the cluster.
	Addresses []SharedAddress `json:"addresses,omitempty"`
	// Public limits the published ports and websites on the receiving node's public addresses.
	Public PublicAccess `json:"public,omitzero"`
}

// SharedAddress is a LAN address that fails over between nodes.
type SharedAddress struct {
	Address netip.Addr `json:"address"`
	// Nodes lists the slots of the nodes on that LAN. The first live node holds the address.
	Nodes []int `json:"nodes"`
	// Follows names the service (APP/SERVICE) whose node should hold the address. It may be empty.
	Follows string `json:"follows,omitempty"`
	// Serving is the number of leading entries in Nodes that run the followed service or serve DNS.
	Serving int `json:"serving,omitempty"`
}

// NetworkNode is a node on the cluster network.
type NetworkNode struct {
	ID   string `json:"id"`
	Slot int    `json:"slot"`
	// Key is the node's WireGuard public key.
	Key []byte `json:"key"`
}

// AppNetwork is an app's network that spans all nodes.
type AppNetwork struct {
	Number int `json:"number"`
	// App is the app that defines the network. It is empty for a network shared by name between apps.
	App  string `json:"app,omitempty"`
	Name string `json:"name"`
	// Internal blocks outbound traffic from this network.
	Internal bool `json:"internal,omitempty"`
}

// FullName returns the name prefixed with the app, as in Compose.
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
	// Networks lists the networks that the service is attached to.
	Networks []ServiceNetwork `json:"networks"`
	// Ports are published on every node.
	Ports []PublishedPort `json:"ports,omitempty"`
	// DNS holds the service's port 53 as served on the shared addresses. Podman publishes it on the node's own
	// addresses.
	DNS []PublishedPort `json:"dns,omitempty"`
	// Web is nil if no hostname is routed to the service.
	Web       *Web       `json:"web,omitempty"`
	Endpoints []Endpoint `json:"endpoints,omitempty"`
}

// ServiceNetwork is a service's attachment to an AppNetwork.
type ServiceNetwork struct {
	Number int `json:"number"`
	// Aliases are names in addition to the service name.
	Aliases []string `json:"aliases,omitempty"`
	// NoServiceName is that of the service's NetworkUse.
	NoServiceName bool `json:"no_service_name,omitempty"`
}

// NamesOn returns the service's names on one of its networks.
func (v NetworkService) NamesOn(at ServiceNetwork) []string {
	names := append([]string{v.Name, v.Name + "." + v.App}, at.Aliases...)
	if at.NoServiceName {
		return names[1:]
	}
	return names
}

// Endpoint is an instance that can receive its service's traffic.
type Endpoint struct {
	Instance string `json:"instance"`
	Slot     int    `json:"slot"`
	// Host is the container's host number in each of its networks, or 0 if it uses the host network.
	Host int `json:"host,omitempty"`
}

// Unplanned yields this node's endpoints that are none of the given instances, with their services.
func (n *ClusterNetwork) Unplanned(instances []Instance) iter.Seq2[NetworkService, Endpoint] {
	return func(yield func(NetworkService, Endpoint) bool) {
		if n == nil {
			return
		}
		for _, v := range n.Services {
			for _, e := range v.Endpoints {
				if e.Slot != n.Slot || slices.ContainsFunc(instances, func(i Instance) bool { return i.ID == e.Instance }) {
					continue
				}
				if !yield(v, e) {
					return
				}
			}
		}
	}
}

// Websites returns the Web settings of all services that have them.
func (n *ClusterNetwork) Websites() (out []Web) {
	if n == nil {
		return nil
	}
	for _, v := range n.Services {
		if v.Web != nil {
			out = append(out, *v.Web)
		}
	}
	return out
}

// Hosts returns the Web settings of the first service of each hostname.
func (n *ClusterNetwork) Hosts() []Web {
	if n == nil {
		return nil
	}
	var out []Web
	for _, v := range n.Services {
		if v.Web != nil && !slices.ContainsFunc(out, func(w Web) bool { return w.Host == v.Web.Host }) {
			out = append(out, *v.Web)
		}
	}
	return out
}

// Of returns the network as sent to the given node. It returns nil if n is nil or the node has no slot.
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

// OnCluster reports whether the container is on the cluster network.
func (s ContainerSpec) OnCluster() bool {
	return slices.ContainsFunc(s.Networks, func(n NetworkUse) bool { return n.Cluster })
}

// OnCluster reports whether any of the app's services is on the cluster network.
func (a App) OnCluster() bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool { return s.Spec.OnCluster() })
}

// JoinsCluster reports whether any service uses the named network as a cluster-wide network.
func (a App) JoinsCluster(network string) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return slices.ContainsFunc(s.Spec.Networks, func(use NetworkUse) bool {
			return use.Name == network && use.Cluster
		})
	})
}

// DefinesNetwork reports whether the app gives a network settings that a cluster-wide network does not support.
func (a App) DefinesNetwork(network string) bool {
	n, there := a.Networks[network]
	ownAddresses := len(n.Subnets)+len(n.Gateways) > 0 || n.IPv6
	ownDriver := n.Driver != "" && n.Driver != "bridge"
	if !there || ownAddresses || ownDriver {
		return true
	}
	for option := range n.DriverOpts {
		if !strings.HasSuffix(option, "mtu") { // the tunnel determines the MTU
			return true
		}
	}
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return slices.ContainsFunc(s.Spec.Networks, func(use NetworkUse) bool {
			return use.Name == network && use.IPv4Address+use.IPv6Address != ""
		})
	})
}

// Reaches reports whether two services of the app can reach each other from any pair of nodes.
func (a App) Reaches(s, o Service) bool {
	sameNode := func(x, y Service) bool { // x must run on the same node as y
		if x.Spec.SharesNetwork() == y.Name {
			return true
		}
		if y.Spec.NetworkMode == "host" && x.Spec.UsesHostGateway() {
			return true
		}
		ownNodeOnly := func(p PublishedPort) bool { return p.HostPort > 0 && !y.Spec.Everywhere(p) }
		return x.Spec.NetworkMode == "host" && slices.ContainsFunc(y.Spec.Ports, ownNodeOnly)
	}
	if sameNode(s, o) || sameNode(o, s) {
		return false
	}
	on := a.reachedOn(s)
	to := a.reachedOn(o)
	if s.Spec.NetworkMode == "host" || o.Spec.NetworkMode == "host" {
		return len(on)+len(to) > 0
	}
	return slices.ContainsFunc(on, func(name string) bool { return slices.Contains(to, name) })
}

// UsesHostGateway reports whether the container reaches its own node by a name such as host.docker.internal.
func (s ContainerSpec) UsesHostGateway() bool {
	return slices.ContainsFunc(s.ExtraHosts, func(line string) bool { return strings.HasSuffix(line, ":host-gateway") })
}

// reachedOn returns the cluster-wide networks that a service is on, directly or through a shared network namespace.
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

// Everywhere reports whether the port is published on all nodes.
func (s ContainerSpec) Everywhere(p PublishedPort) bool {
	return p.HostPort > 0 && !p.OwnNode && s.OnCluster()
}

// Collides reports whether the published ports of two containers conflict regardless of where they run.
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

// Address returns the address of an endpoint on one of its service's networks.
func (n ClusterNetwork) Address(e Endpoint, network int) netip.Addr {
	if e.Host == 0 {
		return n.Range.Node(e.Slot)
	}
	return n.Range.Container(e.Slot, network, e.Host)
}

// PodmanSocket is the path of the Podman socket on a node.
const PodmanSocket = "/run/podman/podman.sock"

// HasPodman reports whether the container mounts the Podman socket, which shows only the containers on its node.
func (s ContainerSpec) HasPodman() bool {
	return slices.ContainsFunc(s.Mounts, func(m Mount) bool { return m.Source == PodmanSocket })
}

// tunnelMTU is the MTU of the tunnel between nodes; see package tunnel.
const tunnelMTU = "1420"

// OnNode returns the plan's instances as the node runs them, with templates expanded, host names added to probes, and
// cluster networks translated to node-local networks, addresses and names.
func (p Plan) OnNode() []Instance {
	out := p.withTemplates()
	for n := range out {
		out[n].Spec = out[n].withProbeHost()
	}
	if p.Network == nil || p.Network.Slot == 0 {
		return out
	}
	for n := range out {
		p.Network.place(&out[n])
	}
	return out
}

// ClusterNetworks returns the numbers of the instance's networks that span all nodes.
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
	i.Networks = maps.Clone(i.Networks)
	i.Spec.Networks = slices.Clone(i.Spec.Networks)
	joined := i.ClusterNetworks()
	if len(joined) > 0 || i.Spec.NetworkMode == "host" {
		i.Spec.ExtraHosts = n.hosts(*i)
		i.Range = n.Range
	}
	if len(joined) > 0 && len(joined) < len(i.Spec.Networks) { // the first network gets the default route
		routed := func(use NetworkUse) bool { return !i.Networks[use.Name].Internal }
		if at := slices.IndexFunc(i.Spec.Networks, routed); at > 0 {
			i.Spec.Networks[0], i.Spec.Networks[at] = i.Spec.Networks[at], i.Spec.Networks[0]
		}
	}
	for at := range i.Spec.Networks {
		use := &i.Spec.Networks[at]
		number := i.Networks[use.Name].Number
		if !use.Cluster || number == 0 {
			continue
		}
		name := n.podmanName(number)
		piece := n.Range.Piece(n.Slot, number, i.Host)
		if piece != n.Range.AppNetwork(n.Slot, number) { // overflow addresses need a second Podman network
			use.Name += "/overflow"
			name += "-overflow"
		}
		i.Networks[use.Name] = Network{
			Name:       name,
			Subnets:    []string{piece.String()},
			DriverOpts: map[string]string{"mtu": tunnelMTU},
		}
		if i.Host > 0 {
			a := n.Range.Container(n.Slot, number, i.Host)
			use.IPv4Address = a.String()
			if use.MACAddress == "" { // a stable MAC makes the next container at this address reachable immediately
				use.MACAddress = net.HardwareAddr(append([]byte{2, 0}, a.AsSlice()...)).String()
			}
		}
	}
	if len(joined) > 0 {
		clusterWide := func(p PublishedPort) bool { return p.HostPort > 0 && !p.OwnNode }
		i.Spec.Ports = slices.DeleteFunc(slices.Clone(i.Spec.Ports), clusterWide)
	}
}

// podmanName returns the Podman name of an app's network. It includes the number, because a network with the same name
// but other addresses may already exist.
func (n ClusterNetwork) podmanName(number int) string {
	for _, other := range n.Networks {
		if other.Number == number {
			return fmt.Sprintf("piccolo-%s-%d", strings.Trim(other.App+"-"+other.Name, "-"), number)
		}
	}
	return fmt.Sprintf("piccolo-%d", number)
}

// hosts returns the instance's /etc/hosts entries, which keep names resolving while the daemon is down. They start with
// extra_hosts, followed by the services on its networks, or those of its app if it uses the host network.
func (n ClusterNetwork) hosts(i Instance) []string {
	out := slices.Clone(i.Spec.ExtraHosts)
	known := map[string]bool{}
	for _, line := range out {
		name, _, _ := strings.Cut(line, ":")
		known[strings.ToLower(name)] = true
	}
	for name := range n.Names(i) {
		if key := strings.ToLower(name.Name); !known[key] {
			out = append(out, name.Name+":"+name.Address.String())
			known[key] = true
		}
	}
	return out
}

// ClusterAddress is a shared LAN address at which clients reach the cluster.
type ClusterAddress struct {
	Address   netip.Addr `json:"address"`
	CreatedAt time.Time  `json:"created_at,omitzero"`
	By        string     `json:"by,omitempty"`
	// Follows names the service (APP/SERVICE) whose node should hold the address. If it is empty, the address follows
	// the services that publish port 53.
	Follows string `json:"follows,omitempty"`
	// Holder is the name of the node that currently holds the address, if any, and Nodes lists the eligible nodes. Both
	// are set only in API responses.
	Holder string   `json:"holder,omitempty"`
	Nodes  []string `json:"nodes,omitempty"`
}
