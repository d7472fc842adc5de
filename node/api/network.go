package api

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Networking is this node's part of the cluster's own network.
type Networking interface {
	// Network is what the node was told of it, and serves whether it leads clients to an
	// endpoint.
	Network() (n workload.ClusterNetwork, serves func(workload.Endpoint) bool)
	// Links to the other nodes, each tried now.
	Links(ctx context.Context) ([]NetworkLink, error)
	// Hears reports whether this node hears another one; it hears itself.
	Hears(id string) bool
}

// Network is the cluster's own network, as the answering node sees it.
type Network struct {
	// Range is empty where no app is on it yet.
	Range    string           `json:"range"`
	Networks []AppNetwork     `json:"networks"`
	Services []NetworkService `json:"services"`
}

// AppNetwork is one that containers on any node share.
type AppNetwork struct {
	Name string   `json:"name"`
	Apps []string `json:"apps"`
	// Internal: nobody on it gets out of the cluster's network.
	Internal bool `json:"internal,omitempty"`
}

// NetworkService is a service with its address, which never changes.
type NetworkService struct {
	App     string `json:"app"`
	Service string `json:"service"`
	Address string `json:"address"`
	// Networks on which it is reached, with its names there.
	Networks []ServiceNames `json:"networks"`
	// Ports that each node serves, and Host the name by which they lead browsers to it, if it has one.
	Ports     []workload.PublishedPort `json:"ports"`
	Host      string                   `json:"host,omitempty"`
	Endpoints []ServiceEndpoint        `json:"endpoints"`
}

// ServiceNames are the names that a service has on a network.
type ServiceNames struct {
	Network string   `json:"network"`
	Names   []string `json:"names"`
}

// ServiceEndpoint is an instance that may answer for its service.
type ServiceEndpoint struct {
	Instance string `json:"instance"`
	NodeName string `json:"node_name"`
	Address  string `json:"address"`
	// Answers: clients are led to it now. Reason says why not.
	Answers bool   `json:"answers"`
	Reason  string `json:"reason,omitempty"`
}

// NetworkLink is the way of the cluster's network between two nodes.
type NetworkLink struct {
	From string `json:"from"`
	To   string `json:"to"`
	// Kind is kernel, or process where the kernel of From has no WireGuard.
	Kind string `json:"kind"`
	// Address at which From reaches To; empty where that is not known.
	Address string `json:"address,omitempty"`
	// HandshakeAt is when both proved who they are last; they do so every two minutes
	// while anything is sent.
	HandshakeAt   *time.Time `json:"handshake_at,omitempty"`
	BytesReceived int64      `json:"bytes_received"`
	BytesSent     int64      `json:"bytes_sent"`
	// RoundTripMS is the shortest of a few packets now, 0 where none came back; LossPercent
	// of them got no answer.
	RoundTripMS float64 `json:"round_trip_ms"`
	LossPercent int     `json:"loss_percent"`
	// Reason says why nothing comes back, and what to try.
	Reason string `json:"reason,omitempty"`
}

// Network describes the cluster's own network.
func (s *Service) Network(ctx context.Context, p auth.Principal) (Network, error) {
	out := Network{Networks: []AppNetwork{}, Services: []NetworkService{}}
	if err := s.mayRead(ctx, p, auth.AppsRead); err != nil {
		return out, err
	}
	if s.Networking == nil {
		return out, nil
	}
	n, serves := s.Networking.Network()
	if n.Slot == 0 {
		return out, nil
	}
	out.Range = n.Range.String()
	view := networkView{ClusterNetwork: n, serves: serves, nodes: s.nodesBySlot(n), instances: map[string]workload.InstanceStatus{}}
	for _, i := range s.Knowledge.Instances("") {
		i.Reason = seeReason(p, i.Reason)
		view.instances[i.ID] = i
	}
	for _, v := range n.Services {
		out.Services = append(out.Services, view.service(v))
	}
	slices.SortFunc(out.Services, func(a, b NetworkService) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Service, b.Service))
	})
	for _, at := range n.Networks {
		out.Networks = append(out.Networks, AppNetwork{Name: at.FullName(), Apps: view.apps(at.Number), Internal: at.Internal})
	}
	slices.SortFunc(out.Networks, func(a, b AppNetwork) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// nodesBySlot are the nodes of a network by their numbers on it.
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

// NetworkLinks tries the links of this node to the others.
func (s *Service) NetworkLinks(ctx context.Context, p auth.Principal) ([]NetworkLink, error) {
	if err := auth.Authorize(p, auth.NodesRead, auth.Cluster()); err != nil {
		return nil, Classify(err)
	}
	if s.Networking == nil {
		return []NetworkLink{}, nil
	}
	links, err := s.Networking.Links(ctx)
	if err != nil {
		return nil, Unavailablef("look at the links: %w", err).WithHint("`systemctl restart piccolo` makes the tunnel again")
	}
	return append([]NetworkLink{}, links...), nil
}

// networkView is what is known of a network.
type networkView struct {
	workload.ClusterNetwork
	serves    func(workload.Endpoint) bool
	nodes     map[int]topology.Node // by slot
	instances map[string]workload.InstanceStatus
}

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
		App: v.App, Service: v.Name, Address: w.Range.Service(v.Number).String(),
		Networks: []ServiceNames{}, Ports: append([]workload.PublishedPort{}, v.Ports...), Endpoints: []ServiceEndpoint{},
	}
	if v.Web != nil {
		out.Host = v.Web.Host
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
			Instance: e.Instance, NodeName: w.nodes[e.Slot].Name, Address: w.Address(e, v.Networks[0].Number).String(), Answers: reason == "", Reason: reason,
		})
	}
	return out
}

// silent says why clients are not led to an endpoint, or nothing where they are.
func (w networkView) silent(e workload.Endpoint) string {
	i, known := w.instances[e.Instance]
	switch {
	case w.nodes[e.Slot].Lost():
		return "its node is lost"
	case known && i.State != workload.StateRunning && i.State != workload.StateHealthy:
		if i.Reason != "" {
			return string(i.State) + ": " + i.Reason
		}
		return string(i.State)
	case w.serves(e):
	case known && i.Checked(nil):
		return "its health check has not succeeded yet"
	default:
		return "its container does not run, or is paused"
	}
	return ""
}

// Addresses keeps those by which people reach the cluster. Only masters have it.
type Addresses interface {
	Addresses() []workload.ClusterAddress
	// AddressAllowed refuses what the cluster cannot have, and returns the nodes that can tell
	// whether the address is free; none where the cluster has it already.
	AddressAllowed(a netip.Addr) ([]topology.Node, error)
	// PutAddress adds an address, or changes the service that it follows.
	PutAddress(ctx context.Context, a netip.Addr, follows, by string) error
	RemoveAddress(ctx context.Context, a netip.Addr) error
}

// ClusterAddresses lists the addresses by which people reach the cluster.
func (s *Service) ClusterAddresses(ctx context.Context, p auth.Principal) ([]workload.ClusterAddress, error) {
	if err := s.mayRead(ctx, p, auth.AppsRead); err != nil {
		return nil, err
	}
	switch {
	case s.Addresses != nil:
		return s.Addresses.Addresses(), nil
	case s.Networking == nil:
		return nil, s.notAMaster()
	}
	return s.plannedAddresses(), nil
}

// plannedAddresses are the cluster's addresses as this node's plan has them.
func (s *Service) plannedAddresses() []workload.ClusterAddress {
	n, _ := s.Networking.Network()
	nodes := s.nodesBySlot(n)
	out := []workload.ClusterAddress{}
	for _, shared := range n.Addresses {
		a := workload.ClusterAddress{Address: shared.Address, Follows: shared.Follows}
		for _, slot := range shared.Nodes {
			node := nodes[slot]
			if a.Nodes = append(a.Nodes, node.Name); a.Holder == "" && s.Networking.Hears(node.ID) {
				a.Holder = node.Name
			}
		}
		out = append(out, a)
	}
	return out
}

// AddAddress gives the cluster an address of a LAN that nobody uses. follow is the service whose
// board is to hold it, also of an address that the cluster has: APP/SERVICE, "none", or empty for no change.
func (s *Service) AddAddress(ctx context.Context, p auth.Principal, text, follow string) (err error) {
	what := "address " + text
	if follow != "" {
		what += " following " + follow
	}
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "add", what)
	defer record(&err)
	a, err := s.changedAddress(ctx, p, text)
	if err != nil {
		return err
	}
	near, err := s.Addresses.AddressAllowed(a)
	if err != nil || len(near) == 0 && follow == "" {
		return classified(err)
	}
	if len(near) > 0 {
		if err := s.addressFree(ctx, a, near); err != nil {
			return err
		}
	}
	if follow == "none" {
		follow = ""
	}
	return classified(s.Addresses.PutAddress(ctx, a, follow, p.String()))
}

// RemoveAddress takes an address from the cluster.
func (s *Service) RemoveAddress(ctx context.Context, p auth.Principal, text string) (err error) {
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "remove", "address "+text)
	defer record(&err)
	a, err := s.changedAddress(ctx, p, text)
	if err != nil {
		return err
	}
	err = s.Addresses.RemoveAddress(ctx, a)
	if errors.Is(err, store.ErrNotFound) {
		return NotFoundf("the cluster has no address %s", a).WithHint("`piccolo address ls` lists them")
	}
	return classified(err)
}

func (s *Service) changedAddress(ctx context.Context, p auth.Principal, text string) (netip.Addr, error) {
	if err := s.authorizeChange(p, auth.TopologyWrite); err != nil {
		return netip.Addr{}, err
	}
	a, err := netip.ParseAddr(text)
	if err != nil || !a.Is4() {
		return a, Invalidf("%s is no IPv4 address", topology.Shorten(text)).WithHint("write a free one of your LAN, such as 192.168.1.50")
	}
	return a, s.fresh(ctx)
}

// addressFree has the first of the nodes that can be asked look whether somebody uses an address.
func (s *Service) addressFree(ctx context.Context, a netip.Addr, near []topology.Node) error {
	var last error
	for _, n := range near {
		w, err := s.open(ctx, n, workload.StreamRequest{Free: a.String()})
		if err != nil {
			last = err
			continue
		}
		end, err := endOf(ctx, w)
		if err == nil {
			err = FromStreamEnd(a.String()+" is not free", end)
			if e := Classify(err); e != nil {
				return e.WithHint("choose an address that no machine has, and that your router gives to none")
			}
			return nil
		}
		last = LostStream("ask "+n.Name, err)
	}
	e := Classify(last)
	return Unavailablef("no board can tell whether %s is free: %s", a, e.Message).WithHint("%s", e.Hint)
}

// endOf waits for the end of a stream that brings nothing else.
func endOf(ctx context.Context, w workload.Wire) (workload.StreamEnd, error) {
	c := stream.NewConn(w)
	defer func() { _ = c.Close() }() // only read
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	for {
		if p, err := c.Next(); err != nil || p.Kind == workload.PieceEnd {
			return p.End, err
		}
	}
}
