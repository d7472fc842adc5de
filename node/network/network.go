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

	"github.com/cenkalti/backoff/v5"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/network/ports"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Options of a Network. All fields are needed.
type Options struct {
	// Key is this node's private key of WireGuard, and Port where it listens.
	Key  [32]byte
	Port int
	// StartTunnel starts tunnel.Main in a process of its own, for a kernel without WireGuard.
	StartTunnel func(name string) error
	// Forward has the kernel pass packets on between its interfaces.
	Forward func() error
	// Address is where another node's tunnel listens, the zero value if that is not known.
	Address func(node string) netip.AddrPort
	// Behind reports whether the others reach this node only by the tunnels that it opens.
	Behind func() bool
	// Relay is the node by way of which another one is reached while the link to it is broken; empty
	// for itself. Both ends must choose the same.
	Relay func(node string) string
	// Endpoints knows which instances answer; Refresh is to be its OnChange.
	Endpoints *endpoints.Table
	// OnPortsTaken is told which published ports other programs of this node keep. It must not block.
	OnPortsTaken func([]ports.Port)
	Logger       *slog.Logger
}

// Network keeps this node's part of the cluster's network. Its methods may be called by many
// goroutines at once.
type Network struct {
	opts Options
	wake chan struct{}

	mu      sync.Mutex
	planned bool // a plan is known: what is in the kernel before is of the daemon before
	plan    workload.ClusterNetwork
	local   []rules.Container
	hostUDP []rules.HostPort
	reload  bool // somebody else has changed the firewall
	renew   bool // the others may have forgotten this node's tunnels

	reset map[string]bool // nodes whose sessions are to be reset, by id
}

// New starts nothing.
func New(o Options) *Network {
	return &Network{opts: o, wake: make(chan struct{}, 1), reset: map[string]bool{}}
}

func (n *Network) change(f func()) {
	n.mu.Lock()
	f()
	n.mu.Unlock()
	wake.Up(n.wake)
}

// SetPlan takes what a plan says of the network; nil where the cluster has none.
func (n *Network) SetPlan(plan *workload.ClusterNetwork, instances []workload.Instance) {
	n.change(func() {
		before := n.plan.Nodes
		n.planned, n.plan, n.local, n.hostUDP = true, workload.ClusterNetwork{}, nil, nil
		if plan == nil {
			return
		}
		n.plan = *plan
		for _, other := range plan.Nodes { // the mesh reports no loss of a node that it has never heard
			if other.Slot != plan.Slot && !slices.ContainsFunc(before, func(b workload.NetworkNode) bool { return b.ID == other.ID }) {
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
				n.local = append(n.local, rules.Container{App: i.App, Host: i.Host, Networks: i.ClusterNetworks(), Instance: &i})
			}
		}
	})
}

// Range is that of the cluster's network; the zero value where it has none.
func (n *Network) Range() topology.NetworkRange {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.plan.Range
}

// Refresh is to be called when a node may have another address, or an instance another answer.
func (n *Network) Refresh() { n.change(func() {}) }

// Renew has the tunnels to all other nodes opened again: these may have forgotten them, and do not
// reach this node to do so.
func (n *Network) Renew() { n.change(func() { n.renew = true }) }

// Reset discards what the tunnel knows of a node's earlier sessions, and starts a new one.
func (n *Network) Reset(node string) { n.change(func() { n.reset[node] = true }) }

// Contains reports whether an address is one of the cluster's network.
func (n *Network) Contains(a netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.plan.Slot > 0 && n.plan.Range.Has(a)
}

// drainTime is what it takes until all nodes lead clients elsewhere.
const drainTime = time.Second

// Drain returns when clients are led to others than an instance that is to go; at once where
// no other one of its service answers.
func (n *Network) Drain(ctx context.Context, i workload.Instance) {
	s := n.State()
	if !slices.ContainsFunc(s.Network.Services, func(v workload.NetworkService) bool {
		return v.App == i.App && v.Name == i.Service && slices.ContainsFunc(v.Endpoints, func(e workload.Endpoint) bool { return e.Instance != i.ID && s.Serves(e) })
	}) {
		return
	}
	select {
	case <-time.After(drainTime):
	case <-ctx.Done():
	}
}

// RulesRemoved is to be called when somebody else has loaded the firewall.
func (n *Network) RulesRemoved() { n.change(func() { n.reload = true }) }

// State is what the kernel is to do now.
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
		Network: n.plan, Local: n.local,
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

// Run keeps the kernel as it is to be until ctx ends, and leaves it so: what is under way goes
// on while no daemon runs.
func (n *Network) Run(ctx context.Context) error {
	k := &kernel{opts: n.opts, names: newResolver(n.opts.Logger), ports: ports.New(n.opts.Logger)}
	defer k.close()
	wait := backoff.NewExponentialBackOff()
	wait.MaxInterval = time.Minute
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.wake:
		case <-again:
		}
		again = nil
		n.mu.Lock()
		if !n.planned {
			n.mu.Unlock()
			continue
		}
		s, reload, renew, reset := n.state(), n.reload, n.renew, n.reset
		n.reload, n.renew, n.reset = false, false, map[string]bool{}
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
			n.opts.Logger.Error("the cluster's network is not as it should be", "error", err, "again_in", pause.Round(time.Second))
			again = time.After(pause)
			continue
		}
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

// takenAgain is the pause before a port is tried again that another program has: nobody tells
// when it is free. A container that is being replaced has its port that long at most.
const takenAgain = 10 * time.Second

// publish serves the published ports on localhost and IPv6, and returns what the kernel is to
// lead on: it leaves alone those that another program of this node has.
func (k *kernel) publish(s rules.State) rules.State {
	own, want := s.Network.Range.Node(s.Network.Slot), map[ports.Port]netip.AddrPort{}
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
	slices.SortFunc(still, func(a, b ports.Port) int { return cmp.Or(a.Number-b.Number, strings.Compare(a.Protocol, b.Protocol)) })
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

// RangeHere is that of the cluster's network as this machine's kernel has it; the zero value
// where it has none.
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
