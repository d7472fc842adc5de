package apps

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// probeInterval is the length of one probe round. Time is counted in rounds, so that a stalled leader does not
	// blame the node.
	probeInterval = 2 * time.Second
	// probeMisses is the number of consecutive misses after which a node or container counts as gone.
	probeMisses = 3
	// unseenMisses applies instead to a container that has never responded, because it may be starting or have its own
	// firewall. It covers a daemon restart on a slow SD card.
	unseenMisses = 15
	// A node whose daemon has already attached again is excused only for a stall of that daemon. Its kernel must answer
	// one of quickProbes connections, made quickPause apart. Otherwise it is lost as at any other time.
	quickProbes = 8
	quickPause  = 100 * time.Millisecond
	// probePort is the discard port. A container's kernel normally refuses the connection.
	probePort = 9
)

// stoppedNodes tracks lost nodes whose daemon stopped gracefully. Their containers keep running and are not replaced
// while they respond to probes.
type stoppedNodes struct {
	added chan struct{} // capacity 1

	mu    sync.Mutex
	nodes map[string]*stoppedNode
}

type stoppedNode struct {
	// attached means that the daemon was back before the node was lost.
	attached  bool
	board     probeState
	instances map[string]probeState
}

// probeState counts the rounds since the last answer.
type probeState struct {
	seen   bool
	misses int
}

func (p probeState) after(answered bool) probeState {
	if answered {
		return probeState{seen: true}
	}
	return probeState{seen: p.seen, misses: p.misses + 1}
}

func (p probeState) alive() bool { return p.misses < probeMisses || !p.seen && p.misses < unseenMisses }

func (n *stoppedNode) boardAlive() bool { return n.board.misses < probeMisses }

func newStoppedNodes() *stoppedNodes {
	return &stoppedNodes{added: make(chan struct{}, 1), nodes: map[string]*stoppedNode{}}
}

// track starts tracking those lost nodes that have announced a stop, and drops the nodes that are
// no longer lost.
func (s *stoppedNodes) track(lost map[string]time.Time, restarting func(node string) (announced, attached bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.nodes, func(id string, _ *stoppedNode) bool { _, is := lost[id]; return !is })
	for id := range lost {
		if announced, attached := restarting(id); s.nodes[id] == nil && announced {
			s.nodes[id] = &stoppedNode{attached: attached, instances: map[string]probeState{}}
			wake.Up(s.added)
		}
	}
}

// answering returns the IDs of a node's instances that still count as running.
func (s *stoppedNodes) answering(id string, assigned []workload.Instance) map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.nodes[id]
	if n == nil || !n.boardAlive() {
		return nil
	}
	out := map[string]bool{}
	for _, i := range assigned {
		out[i.ID] = n.instances[i.ID].alive()
	}
	return out
}

// gone reports whether probes have shown that an instance of a stopped node no longer runs.
func (s *stoppedNodes) gone(id, instance string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.nodes[id]
	return n != nil && (!n.boardAlive() || !n.instances[instance].alive())
}

// outlivingDaemon returns the ids of the instances that keep running on a node whose daemon was
// stopped. Only the leader probes them; other masters trust the node's announcement.
func (m *Manager) outlivingDaemon(n topology.Node, report workload.Report) map[string]bool {
	if restarting, _ := m.opts.Sessions.Restarting(n.ID); !n.Lost() || !restarting {
		return nil
	}
	out := map[string]bool{}
	probes := m.stopped.Load()
	for _, i := range report.Instances {
		out[i.ID] = (i.State.Runs() || i.State == workload.StateIdle) && (probes == nil || !probes.gone(n.ID, i.ID))
	}
	return out
}

// record stores the results of one round and reports whether anything stopped responding.
func (s *stoppedNodes) record(n *stoppedNode, board bool, instances map[string]bool) (ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.board = n.board.after(board)
	for id, answered := range instances {
		before := n.instances[id]
		n.instances[id] = before.after(answered)
		ended = ended || before.alive() && !n.instances[id].alive()
	}
	return ended || !n.boardAlive()
}

// screen reports whether a node is worth probing. It calls answers once for a node that was lost after its daemon had
// attached again, and gives the node up if that fails.
func (s *stoppedNodes) screen(n *stoppedNode, answers func() bool) bool {
	if !n.attached {
		return true
	}
	answered := answers()
	s.mu.Lock()
	defer s.mu.Unlock()
	n.attached = false
	if !answered {
		n.board.misses = probeMisses
	}
	return answered
}

// probed returns the nodes to probe. A node that stopped responding is never probed again: if it comes back it has
// probably rebooted, and no container runs before its daemon does.
func (s *stoppedNodes) probed() map[string]*stoppedNode {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := maps.Clone(s.nodes)
	maps.DeleteFunc(out, func(_ string, n *stoppedNode) bool { return !n.boardAlive() })
	return out
}

// probeStopped probes the stopped nodes until ctx ends. It sleeps while there are none.
func (o *leaderTerm) probeStopped(ctx context.Context) error {
	stopped := o.scheduler.stopped
	o.m.stopped.Store(stopped)
	defer o.m.stopped.CompareAndSwap(stopped, nil)
	for loop.Wait(ctx, stopped.added, 0) {
		for nodes := stopped.probed(); len(nodes) > 0 && ctx.Err() == nil; nodes = stopped.probed() {
			round, cancel := context.WithTimeout(ctx, probeInterval)
			var probes sync.WaitGroup
			for id, n := range nodes {
				probes.Go(func() {
					node, _ := o.m.opts.Nodes.Get(id)
					answers := func(ctx context.Context) bool { return kernelAnswers(ctx, node.Value.GossipAddress()) }
					if !stopped.screen(n, func() bool { return answersSoon(ctx, answers) }) {
						o.m.workChanged()
					} else if board, instances := o.m.probeNode(round, id); stopped.record(n, board, instances) {
						o.m.workChanged()
					}
				})
			}
			probes.Wait()
			<-round.Done()
			cancel()
		}
	}
	return nil
}

// probeNode reports whether a node's kernel responds, and which of its containers do. Only containers on the cluster
// network can be probed; the others count as running while the node responds.
func (m *Manager) probeNode(ctx context.Context, id string) (board bool, instances map[string]bool) {
	node, _ := m.opts.Nodes.Get(id)
	plan, _ := m.opts.Plans.Get(id)
	var probes sync.WaitGroup
	var mu sync.Mutex
	instances = map[string]bool{}
	for instance, address := range containerAddresses(plan.Value.Network) {
		gated := func(i workload.Instance) bool { return i.ID == instance && i.Gate != "" }
		if slices.ContainsFunc(plan.Value.Instances, gated) {
			continue // it may be Idle
		}
		probes.Go(func() {
			answered := kernelAnswers(ctx, netip.AddrPortFrom(address, probePort))
			mu.Lock()
			defer mu.Unlock()
			instances[instance] = answered
		})
	}
	board = kernelAnswers(ctx, node.Value.GossipAddress())
	probes.Wait()
	return board, instances
}

// containerAddresses returns an address for each of a node's own endpoints, by instance.
func containerAddresses(n *workload.ClusterNetwork) map[string]netip.Addr {
	if n == nil {
		return nil
	}
	out := map[string]netip.Addr{}
	for _, v := range n.Services {
		for _, e := range v.Endpoints {
			if e.Slot == n.Slot && len(v.Networks) > 0 {
				out[e.Instance] = n.Address(e, v.Networks[0].Number)
			}
		}
	}
	return out
}

// answersSoon reports whether one of quickProbes overlapping probes succeeds. It counts probes rather than time, so
// that a stalled leader does not blame the node.
func answersSoon(ctx context.Context, probe func(context.Context) bool) bool {
	ctx, cancel := context.WithCancel(ctx)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer cancel()
	for range quickProbes {
		probes.Go(func() {
			if probe(ctx) {
				cancel()
			}
		})
		if !wake.Sleep(ctx, quickPause) {
			return true // also if the term has ended
		}
	}
	return false
}

// kernelAnswers reports whether a TCP connection is accepted or refused: either needs a live peer.
func kernelAnswers(ctx context.Context, to netip.AddrPort) bool {
	var dialer net.Dialer
	c, err := dialer.DialContext(ctx, "tcp", to.String())
	if err == nil {
		c.Close()
	}
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}
