package api

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/store/storeerr"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Networking is this node's part of the cluster network.
type Networking interface {
	// Network returns the node's network configuration. serves reports whether the node routes traffic to an endpoint.
	Network() (n workload.ClusterNetwork, serves func(workload.Endpoint) bool)
	// Links probes the links to the other nodes.
	Links(ctx context.Context) ([]NetworkLink, error)
	// Hears reports whether a node is reachable from this node. It is true for this node itself.
	Hears(id string) bool
}

// Network is the cluster network as seen by the responding node.
type Network struct {
	// Range is empty until an app uses the network.
	Range    string           `json:"range"`
	Networks []AppNetwork     `json:"networks"`
	Services []NetworkService `json:"services"`
}

// AppNetwork is a network shared by containers across nodes.
type AppNetwork struct {
	Name string   `json:"name"`
	Apps []string `json:"apps"`
	// Internal blocks outbound traffic from this network.
	Internal bool `json:"internal,omitempty"`
}

// NetworkService is a service with its address, which never changes.
type NetworkService struct {
	App     string `json:"app"`
	Service string `json:"service"`
	Address string `json:"address"`
	// Networks lists the service's networks and its names on each.
	Networks []ServiceNames `json:"networks"`
	// Ports lists the ports that every node serves. Host is the host name routed to the service, if any.
	Ports     []workload.PublishedPort `json:"ports"`
	Host      string                   `json:"host,omitempty"`
	Endpoints []ServiceEndpoint        `json:"endpoints"`
}

// ServiceNames lists a service's names on a network.
type ServiceNames struct {
	Network string   `json:"network"`
	Names   []string `json:"names"`
}

// ServiceEndpoint is an instance that can receive traffic for its service.
type ServiceEndpoint struct {
	Instance string `json:"instance"`
	NodeName string `json:"node_name"`
	Address  string `json:"address"`
	// Answers reports whether traffic is routed to the instance. If not, Reason explains why.
	Answers bool   `json:"answers"`
	Reason  string `json:"reason,omitempty"`
}

// NetworkLink is the tunnel between two nodes.
type NetworkLink struct {
	From string `json:"from"`
	To   string `json:"to"`
	// Kind is "kernel", or "process" if the kernel on From lacks WireGuard.
	Kind string `json:"kind"`
	// Address is the address at which From reaches To, or empty if unknown.
	Address string `json:"address,omitempty"`
	// HandshakeAt is the time of the last handshake. Handshakes repeat every two minutes while there is traffic.
	HandshakeAt   *time.Time `json:"handshake_at,omitempty"`
	BytesReceived int64      `json:"bytes_received"`
	BytesSent     int64      `json:"bytes_sent"`
	// RoundTripMS is the shortest round trip of a few probe packets, or 0 if all were lost. LossPercent is the
	// percentage lost.
	RoundTripMS float64 `json:"round_trip_ms"`
	LossPercent int     `json:"loss_percent"`
	// Reason explains why the probes fail and what to try.
	Reason string `json:"reason,omitempty"`
}

// GetNetwork describes the cluster network as seen by the responding node.
var GetNetwork = op.Op[op.None, Network]{
	ID: "getNetwork", Route: "GET /api/v1/network", Summary: "show the cluster network",
	Needs: auth.AppsRead, ServedBy: op.AnyNode,
}

func (s *Service) getNetwork(_ context.Context, p auth.Principal, _ op.None) (Network, error) {
	out := Network{Networks: []AppNetwork{}, Services: []NetworkService{}}
	if s.Networking == nil {
		return out, nil
	}
	n, serves := s.Networking.Network()
	if n.Slot == 0 {
		return out, nil
	}
	out.Range = n.Range.String()
	view := networkView{
		ClusterNetwork: n,
		serves:         serves,
		nodes:          s.nodesBySlot(n),
		instances:      map[instanceKey]workload.InstanceStatus{},
	}
	for _, i := range s.Knowledge.Instances("") {
		i.SetWhy(seeText(p, i.Why()))
		view.instances[instanceKey{node: i.Node, id: i.ID}] = i
	}
	for _, v := range n.Services {
		out.Services = append(out.Services, view.service(v))
	}
	lean.SortFunc(out.Services, func(a, b NetworkService) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Service, b.Service))
	})
	for _, at := range n.Networks {
		out.Networks = append(out.Networks, AppNetwork{
			Name:     at.FullName(),
			Apps:     view.apps(at.Number),
			Internal: at.Internal,
		})
	}
	lean.SortFunc(out.Networks, func(a, b AppNetwork) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// nodesBySlot indexes the nodes by their slot on the network.
func (s *Service) nodesBySlot(n workload.ClusterNetwork) map[int]topology.Node {
	out := map[int]topology.Node{}
	for _, node := range s.Knowledge.Nodes() {
		for _, at := range n.Nodes {
			if at.ID == node.ID {
				out[at.Slot] = node
			}
		}
	}
	return out
}

// ListNetworkLinks probes the responding node's links to the other nodes. It takes a second if one of them is
// unreachable.
var ListNetworkLinks = op.Op[op.None, []NetworkLink]{
	ID: "listNetworkLinks", Route: "GET /api/v1/network/links", Summary: "probe the network links",
	Needs: auth.NodesRead, ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (s *Service) listNetworkLinks(ctx context.Context, _ auth.Principal, _ op.None) ([]NetworkLink, error) {
	if s.Networking == nil {
		return []NetworkLink{}, nil
	}
	links, err := s.Networking.Links(ctx)
	if err != nil {
		return nil, Unavailablef("check network links: %w", err).
			WithHint("run `systemctl restart piccolo` to recreate the tunnel")
	}
	return append([]NetworkLink{}, links...), nil
}

// networkView joins the network configuration with node and instance state.
type networkView struct {
	workload.ClusterNetwork
	serves    func(workload.Endpoint) bool
	nodes     map[int]topology.Node // by slot
	instances map[instanceKey]workload.InstanceStatus
}

// instanceKey identifies an instance. Its ID alone does not, because a lost instance and its replacement share it.
type instanceKey struct{ node, id string }

func (w networkView) apps(network int) []string {
	out := []string{}
	for _, v := range w.Services {
		if slices.ContainsFunc(v.Networks, func(n workload.ServiceNetwork) bool { return n.Number == network }) {
			out = append(out, v.App)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (w networkView) service(v workload.NetworkService) NetworkService {
	out := NetworkService{
		App:       v.App,
		Service:   v.Name,
		Address:   w.Range.Service(v.Number).String(),
		Networks:  []ServiceNames{},
		Ports:     append([]workload.PublishedPort{}, v.Ports...),
		Endpoints: []ServiceEndpoint{},
	}
	if v.Web != nil {
		out.Host = v.Web.Host + v.Web.Path
	}
	for _, at := range v.Networks {
		for _, n := range w.Networks {
			if n.Number == at.Number {
				out.Networks = append(out.Networks, ServiceNames{Network: n.FullName(), Names: v.NamesOn(at)})
			}
		}
	}
	for _, e := range v.Endpoints {
		reason := w.silent(e)
		out.Endpoints = append(out.Endpoints, ServiceEndpoint{
			Instance: e.Instance,
			NodeName: w.nodes[e.Slot].Name,
			Address:  w.Address(e, v.Networks[0].Number).String(),
			Answers:  reason == "",
			Reason:   reason,
		})
	}
	return out
}

// silent returns why an endpoint receives no traffic, or "" if it does.
func (w networkView) silent(e workload.Endpoint) string {
	i, known := w.instances[instanceKey{node: w.nodes[e.Slot].ID, id: e.Instance}]
	switch {
	case w.nodes[e.Slot].Lost():
		return "node lost"
	case known && i.State != workload.StateRunning && i.State != workload.StateHealthy:
		if i.Reason != "" {
			return string(i.State) + ": " + i.Reason
		}
		return string(i.State)
	case w.serves(e):
		return ""
	case known && i.Checked(nil):
		return "health check has not passed yet"
	}
	return "container is not running or is paused"
}

// Addresses stores the cluster addresses, at which clients reach the cluster. It is available only on masters.
type Addresses interface {
	Addresses() []workload.ClusterAddress
	// AddressAllowed validates a new cluster address and returns the nodes that can check whether it is free. It
	// returns no nodes if the cluster already has the address.
	AddressAllowed(a netip.Addr) ([]topology.Node, error)
	// PutAddress adds an address, or changes the service that it follows.
	PutAddress(ctx context.Context, a netip.Addr, follows, by string) error
	RemoveAddress(ctx context.Context, a netip.Addr) error
}

// ListAddresses lists the addresses at which clients reach the cluster.
var ListAddresses = op.Op[op.None, []workload.ClusterAddress]{
	ID: "listAddresses", Route: "GET /api/v1/addresses", Summary: "list the cluster addresses",
	Needs: auth.AppsRead, ServedBy: op.AnyNode,
}

func (s *Service) listAddresses(_ context.Context, _ auth.Principal, _ op.None) ([]workload.ClusterAddress, error) {
	switch {
	case s.Addresses != nil:
		return s.Addresses.Addresses(), nil
	case s.Networking == nil:
		return nil, s.notAMaster()
	}
	return s.plannedAddresses(), nil
}

// plannedAddresses returns the cluster addresses from this node's plan.
func (s *Service) plannedAddresses() []workload.ClusterAddress {
	n, _ := s.Networking.Network()
	nodes := s.nodesBySlot(n)
	out := []workload.ClusterAddress{}
	for _, shared := range n.Addresses {
		a := workload.ClusterAddress{Address: shared.Address, Follows: shared.Follows}
		for _, slot := range shared.Nodes {
			node := nodes[slot]
			a.Nodes = append(a.Nodes, node.Name)
			if a.Holder == "" && s.Networking.Hears(node.ID) {
				a.Holder = node.Name
			}
		}
		out = append(out, a)
	}
	return out
}

// AddressRequest is a request to add a cluster address.
type AddressRequest struct {
	// Address is an IPv4 address on the LAN of a node.
	Address string `path:"address"`
	// Follow selects the service whose node holds the address: APP/SERVICE, "none", or empty for no change. It also
	// applies to an existing address.
	Follow string `query:"follow"`
}

// AddAddress adds an unused LAN address to the cluster. Checking that it is free takes about two seconds.
var AddAddress = op.Op[AddressRequest, op.None]{
	ID: "addAddress", Route: "PUT /api/v1/addresses/{address}", Summary: "add a cluster address",
	Needs: auth.TopologyWrite,
	Audit: func(r AddressRequest) (string, string) {
		return "add", strings.TrimSuffix("address "+r.Address+" following "+r.Follow, " following ")
	},
}

func (s *Service) addAddress(ctx context.Context, p auth.Principal, r AddressRequest) error {
	a, err := parseAddress(r.Address)
	if err != nil {
		return err
	}
	near, err := s.Addresses.AddressAllowed(a)
	if err != nil || len(near) == 0 && r.Follow == "" {
		return err
	}
	if len(near) > 0 {
		if err := s.addressFree(ctx, a, near); err != nil {
			return err
		}
	}
	if r.Follow == "none" {
		r.Follow = ""
	}
	return s.Addresses.PutAddress(ctx, a, r.Follow, p.String())
}

// RemoveAddress removes an address from the cluster.
var RemoveAddress = op.Op[string, op.None]{
	ID: "removeAddress", Route: "DELETE /api/v1/addresses/{address}", Summary: "remove a cluster address",
	Needs: auth.TopologyWrite,
	Audit: func(text string) (string, string) { return "remove", "address " + text },
}

func (s *Service) removeAddress(ctx context.Context, _ auth.Principal, text string) error {
	a, err := parseAddress(text)
	if err != nil {
		return err
	}
	err = s.Addresses.RemoveAddress(ctx, a)
	if errors.Is(err, storeerr.ErrNotFound) {
		return NotFoundf("cluster address %s not found", a).WithHint("run `piccolo address ls` to list the addresses")
	}
	return err
}

func parseAddress(text string) (netip.Addr, error) {
	a, err := netip.ParseAddr(text)
	if err != nil || !a.Is4() {
		return a, Invalidf("%s is not an IPv4 address", topology.Shorten(text)).
			WithHint("use a free address on your LAN, such as 192.168.1.50")
	}
	return a, nil
}

// addressFree asks the first reachable node whether an address is in use.
func (s *Service) addressFree(ctx context.Context, a netip.Addr, near []topology.Node) error {
	var last error
	for _, n := range near {
		w, err := s.open(ctx, n, streamproto.StreamRequest{Free: a.String()})
		if err != nil {
			last = err
			continue
		}
		end, err := endOf(ctx, w)
		if err == nil {
			if e := Classify(FromStreamEnd(a.String()+" is not free", end)); e != nil {
				return e.WithHint("choose an unused address outside your router's DHCP range")
			}
			return nil
		}
		last = LostStream("query "+n.Name, err)
	}
	e := Classify(last)
	return Unavailablef("no node can check whether %s is free: %s", a, e.Message).WithHint("%s", e.Hint)
}

// endOf waits for the final status of a stream that carries no data.
func endOf(ctx context.Context, w streamproto.Wire) (streamproto.StreamEnd, error) {
	c := stream.NewConn(w)
	defer func() { _ = c.Close() }() // read-only stream
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	for {
		if p, err := c.Next(); err != nil || p.Kind == streamproto.PieceEnd {
			return p.End, err
		}
	}
}

func (s *Service) serveNetwork() {
	op.Handle(s.Router, GetNetwork, s.getNetwork)
	op.Handle(s.Router, ListNetworkLinks, s.listNetworkLinks)
	op.Handle(s.Router, ListAddresses, s.listAddresses)
	op.HandleAction(s.Router, AddAddress, s.addAddress)
	op.HandleAction(s.Router, RemoveAddress, s.removeAddress)
}
