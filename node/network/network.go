package network

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/network/ports"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Options configures a Network. All fields are required.
type Options struct {
	// Key is this node's WireGuard private key, and Port is its listen port.
	Key  [32]byte
	Port int
	// StartTunnel starts tunnel.Main in a separate process, for kernels without WireGuard.
	StartTunnel func(name string) error
	// Forward enables IP forwarding.
	Forward func() error
	// Address returns another node's tunnel address, or the zero value if it is unknown.
	Address func(node string) netip.AddrPort
	// LANAddress returns another node's own address on a private network, or the zero value.
	LANAddress func(node string) netip.Addr
	// Behind reports whether this node is behind NAT, and so reachable only through tunnels that it opens.
	Behind func() bool
	// Relay returns the node that relays traffic to the given node while the direct link is down, or "" for a direct
	// route. Both ends must choose the same relay.
	Relay func(node string) string
	// Endpoints tracks which instances are ready. Its OnChange must call Refresh.
	Endpoints *endpoints.Table
	// OnPortsTaken is called with the published ports that other programs on this node are using. It must not block.
	OnPortsTaken func([]ports.Port)
	// OnFailure is called with an error that retries have not resolved, and with nil afterward. It must not block.
	OnFailure func(error)
	Logger    *slog.Logger
}

// Network manages this node's part of the cluster network. It is safe for concurrent use.
type Network struct {
	opts Options
	wake chan struct{}
	// ports relays the published ports on localhost and IPv6.
	ports *ports.Ports
	// inspections carries functions for Run to call between updates.
	inspections chan func(*kernel)

	mu      sync.Mutex
	planned bool // SetPlan was called; until then the previous daemon's kernel state stays
	plan    workload.ClusterNetwork
	local   []rules.Container
	leaving []rules.Container // no longer planned; they need their names and routes until they have stopped
	hostUDP []rules.HostPort
	reload  bool // another program has changed the firewall
	renew   bool // other nodes may have lost their tunnels to this node

	// bridgePorts includes the ports of containers that were still running when they left the plan.
	bridgePorts []rules.BridgePort
	webListens  bool

	// reset maps the IDs of the nodes whose sessions must be reset to whether they are silent.
	reset map[string]bool
}

// New returns a Network. Call Run to start it.
func New(o Options) *Network {
	return &Network{
		opts:        o,
		wake:        make(chan struct{}, 1),
		ports:       ports.New(o.Logger),
		inspections: make(chan func(*kernel)),
		reset:       map[string]bool{},
	}
}

func (n *Network) change(f func()) {
	n.mu.Lock()
	f()
	n.mu.Unlock()
	wake.Up(n.wake)
}

// SetPlan sets the network part of the plan. plan is nil if the cluster has no network.
func (n *Network) SetPlan(plan *workload.ClusterNetwork, instances []workload.Instance) {
	n.change(func() {
		before := n.plan.Nodes
		containers := n.containers()
		n.leaving = nil
		n.planned = true
		n.plan = workload.ClusterNetwork{}
		n.local = nil
		n.hostUDP = nil
		n.setBridgePorts(instances)
		if plan == nil {
			return
		}
		n.plan = *plan
		for _, other := range plan.Nodes { // the mesh does not report the loss of a node that it has never seen
			sameNode := func(b workload.NetworkNode) bool { return b.ID == other.ID }
			if other.Slot != plan.Slot && !slices.ContainsFunc(before, sameNode) {
				n.opts.Endpoints.Suspect(other.ID)
			}
		}
		for _, i := range instances {
			for _, p := range i.Spec.Ports {
				if p.Protocol == "udp" && p.HostPort > 0 && !i.Spec.Everywhere(p) {
					n.hostUDP = append(n.hostUDP, rules.HostPort{Instance: i.ID, Port: p.HostPort})
				}
			}
			if i.Host > 0 {
				n.local = append(n.local, rules.Container{
					App:      i.App,
					Host:     i.Host,
					Networks: i.ClusterNetworks(),
					Instance: &i,
				})
			}
		}
		for v, e := range plan.Unplanned(instances) { // a container that runs until its replacement can start
			ofService := func(c rules.Container) bool { return c.App == v.App && c.Instance.Service == v.Name }
			if at := slices.IndexFunc(n.local, ofService); at >= 0 && e.Host > 0 {
				i := *n.local[at].Instance
				i.ID = e.Instance
				i.Host = e.Host
				n.local = append(n.local, rules.Container{
					App:      i.App,
					Host:     i.Host,
					Networks: i.ClusterNetworks(),
					Instance: &i,
				})
			}
		}
		n.leaving = slices.DeleteFunc(containers, n.superseded)
	})
}

// setBridgePorts updates bridgePorts for a new plan. The caller holds mu.
func (n *Network) setBridgePorts(instances []workload.Instance) {
	var next []rules.BridgePort
	for _, i := range instances {
		next = append(next, rules.BridgePorts(i)...)
	}
	for _, p := range n.bridgePorts {
		if !slices.Contains(next, p) && n.opts.Endpoints.RunsHere(p.Instance) {
			next = append(next, p)
		}
	}
	n.bridgePorts = next
}

// SetWebListens records whether the web proxy has ports 80 and 443.
func (n *Network) SetWebListens(listens bool) { n.change(func() { n.webListens = listens }) }

// PortTaken reports whether another program on this node is using a published port.
func (n *Network) PortTaken(p workload.PublishedPort) bool {
	return n.ports.Taken(ports.Port{Protocol: p.Protocol, Number: p.HostPort})
}

// superseded reports whether the plan has a container with one of the addresses of old. The caller holds mu.
func (n *Network) superseded(old rules.Container) bool {
	shared := func(network int) bool { return slices.Contains(old.Networks, network) }
	return slices.ContainsFunc(n.local, func(c rules.Container) bool {
		return c.Instance.ID == old.Instance.ID || (c.Host == old.Host && slices.ContainsFunc(c.Networks, shared))
	})
}

// containers returns the planned containers and those that are still stopping. The caller holds mu.
func (n *Network) containers() []rules.Container {
	all := slices.Clone(n.local)
	for _, c := range n.leaving {
		if n.opts.Endpoints.RunsHere(c.Instance.ID) {
			all = append(all, c)
		}
	}
	return all
}

// Meets reports whether another node has announced an instance that satisfies a dependency of app. It is also true for
// a service outside the cluster network, about which nothing is known.
func (n *Network) Meets(app string, d workload.Dependency) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	at := slices.IndexFunc(n.plan.Services, func(v workload.NetworkService) bool {
		return v.App == app && v.Name == d.Service
	})
	if at < 0 {
		return true
	}
	least := endpoints.Draining
	if d.Condition == workload.ConditionHealthy {
		least = endpoints.Ready
	}
	for _, e := range n.plan.Services[at].Endpoints {
		for _, node := range n.plan.Nodes {
			if node.Slot == e.Slot && n.opts.Endpoints.Announced(node.ID, e.Instance) >= least {
				return true
			}
		}
	}
	return false
}

// Range returns the cluster network's address range, or the zero value if there is no network.
func (n *Network) Range() topology.NetworkRange {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.plan.Range
}

// Refresh triggers an update. Call it when a node's address or an instance's readiness may have changed.
func (n *Network) Refresh() { n.change(func() {}) }

// Renew reopens the tunnels to all other nodes, which may have lost them and cannot reach this node to reopen them.
func (n *Network) Renew() { n.change(func() { n.renew = true }) }

// Reset discards the tunnel's session state for a node and starts a new session. For a silent node, it also discards
// the address that the tunnel has learned.
func (n *Network) Reset(node string, silent bool) { n.change(func() { n.reset[node] = silent }) }

// Contains reports whether an address belongs to the cluster network.
func (n *Network) Contains(a netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.plan.Slot > 0 && n.plan.Range.Has(a)
}

// drainTime is how long all nodes need to stop routing clients to an instance.
const drainTime = time.Second

// Drain waits until new clients are no longer routed to an instance that is about to stop. It returns immediately if
// the service has no other ready instance.
func (n *Network) Drain(ctx context.Context, i workload.Instance) {
	s := n.State()
	if slices.ContainsFunc(s.Network.Services, func(v workload.NetworkService) bool {
		otherServes := func(e workload.Endpoint) bool { return e.Instance != i.ID && s.Serves(e) }
		return v.App == i.App && v.Name == i.Service && slices.ContainsFunc(v.Endpoints, otherServes)
	}) {
		wake.Sleep(ctx, drainTime)
	}
}

// State returns the desired kernel state.
func (n *Network) State() rules.State {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state()
}

func (n *Network) state() rules.State {
	nodes := map[int]string{}
	for _, other := range n.plan.Nodes {
		nodes[other.Slot] = other.ID
	}
	answers := map[workload.Endpoint]endpoints.State{}
	for _, v := range n.plan.Services {
		for _, e := range v.Endpoints {
			answers[e] = n.opts.Endpoints.State(nodes[e.Slot], e.Instance)
		}
	}
	s := rules.State{
		Network: n.plan, Local: n.containers(),
		BridgePorts: n.bridgePorts, WebListens: n.webListens,
		Serves: func(e workload.Endpoint) bool { return answers[e] == endpoints.Ready },
		Runs: func(e workload.Endpoint) bool {
			node, known := nodes[e.Slot]
			return known && n.opts.Endpoints.State(node, e.Instance) != endpoints.Down
		},
	}
	for _, other := range n.plan.Nodes {
		state := n.opts.Endpoints.NodeState(other.ID)
		if state < endpoints.Ready {
			s.Away = append(s.Away, other.Slot)
		}
		if state <= endpoints.Unreachable {
			s.Unreachable = append(s.Unreachable, other.Slot)
		}
		if state == endpoints.Lost {
			s.Lost = append(s.Lost, other.Slot)
		}
	}
	for _, p := range n.hostUDP {
		if s.Runs(workload.Endpoint{Instance: p.Instance, Slot: n.plan.Slot}) {
			s.HostUDP = append(s.HostUDP, p)
		}
	}
	return s
}

// Run keeps the kernel in the desired state until ctx is canceled. It leaves that state in place, so that traffic keeps
// flowing while the daemon is stopped.
func (n *Network) Run(ctx context.Context) error {
	k := &kernel{opts: n.opts, names: newResolver(n.opts.Logger), ports: n.ports}
	defer k.close()
	wait := backoff.NewExponentialBackOff()
	wait.MaxInterval = time.Minute
	var again <-chan time.Time
	var failingSince time.Time
	reported := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case inspect := <-n.inspections:
			inspect(k)
			continue
		case <-n.wake:
		case <-again:
		}
		again = nil
		n.mu.Lock()
		if !n.planned {
			n.mu.Unlock()
			continue
		}
		s := n.state()
		reload := n.reload
		renew := n.renew
		reset := n.reset
		n.reload = false
		n.renew = false
		n.reset = map[string]bool{}
		n.mu.Unlock()
		if reload {
			k.table = ""
		}
		if renew {
			k.renew()
		}
		k.reset(s, reset)
		if err := k.apply(ctx, s); err != nil && ctx.Err() == nil {
			pause := wait.NextBackOff()
			n.opts.Logger.Error("cannot configure the cluster network",
				"error", err, "again_in", pause.Round(time.Second))
			again = time.After(pause)
			failingSince = cmp.Or(failingSince, time.Now())
			if !reported && time.Since(failingSince) >= failureDelay {
				reported = true
				n.opts.OnFailure(err)
			}
			continue
		}
		if reported {
			n.opts.OnFailure(nil)
		}
		failingSince = time.Time{}
		reported = false
		wait.Reset()
		switch {
		case len(k.conns.probes) > 0:
			again = time.After(repeatPause)
		case len(k.taken) > 0:
			again = time.After(takenAgain)
		case s.Network.Slot > 0 && len(s.Network.Services) > 0:
			again = time.After(time.Until(k.conns.checked.Add(checkEvery)))
		}
	}
}

// failureDelay is how long Run retries before it calls OnFailure.
const failureDelay = 20 * time.Second

// takenAgain is the retry interval for a port that another program is using, since there is no event when it becomes
// free. A container that is being replaced holds its port for at most this long.
const takenAgain = 10 * time.Second

// publish serves the published ports on localhost and IPv6. It returns s without the ports that other programs are
// using, so that the rules do not capture their traffic.
func (k *kernel) publish(s rules.State) rules.State {
	own := s.Network.Range.Node(s.Network.Slot)
	want := map[ports.Port]netip.AddrPort{}
	for _, v := range s.Network.Services {
		for _, p := range v.Ports {
			if len(v.Endpoints) > 0 {
				want[ports.Port{Protocol: p.Protocol, Number: p.HostPort}] = netip.AddrPortFrom(own, uint16(p.HostPort))
			}
		}
	}
	before := k.taken
	k.taken = k.ports.Set(want)
	var still []ports.Port
	for p := range k.taken {
		if before[p] {
			still = append(still, p)
		}
	}
	lean.SortFunc(still, func(a, b ports.Port) int {
		return cmp.Or(a.Number-b.Number, strings.Compare(a.Protocol, b.Protocol))
	})
	k.opts.OnPortsTaken(still)
	if len(k.taken) == 0 {
		return s
	}
	s.Network.Services = slices.Clone(s.Network.Services)
	for i := range s.Network.Services {
		v := &s.Network.Services[i]
		v.Ports = slices.DeleteFunc(slices.Clone(v.Ports), func(p workload.PublishedPort) bool {
			return k.taken[ports.Port{Protocol: p.Protocol, Number: p.HostPort}]
		})
	}
	return s
}

// RangeHere returns the cluster network's address range as configured in this machine's kernel, or the zero value if
// there is none.
func RangeHere() topology.NetworkRange {
	link, err := netlink.LinkByName(rules.Tunnel)
	if err != nil {
		return topology.NetworkRange{}
	}
	own, err := netlink.AddrList(link, unix.AF_INET)
	if err != nil || len(own) == 0 {
		return topology.NetworkRange{}
	}
	a, _ := netip.AddrFromSlice(own[0].IP.To4())
	return topology.RangeOf(a)
}
