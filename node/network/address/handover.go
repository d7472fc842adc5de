package address

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

const (
	// Kind is the first byte of the message that offers an address to another node. The address follows.
	Kind = 'h'
	// offerTimeout limits the time to send all offers, so that shutdown does not wait for a lost node.
	offerTimeout = time.Second
	// overlap is how long a node keeps an address after offering it, so that clients always reach one of the two nodes.
	overlap = 300 * time.Millisecond
	// keepTime is how long a node keeps an offered address although its plan prefers another node. By then the masters
	// have usually updated the plan. Otherwise the former holder would take the address back as soon as its daemon
	// restarted.
	keepTime = time.Minute
)

// Receive accepts another node's offer of an address.
func (m *Manager) Receive(message []byte) {
	a, ok := netip.AddrFromSlice(message[1:])
	m.mu.Lock()
	if ok && !slices.Contains(m.offers, a) && m.planned(a) {
		m.offers = append(m.offers, a)
	}
	m.mu.Unlock()
	m.Check()
}

// planned reports whether the plan contains an address. The caller holds mu.
func (m *Manager) planned(a netip.Addr) bool {
	return slices.ContainsFunc(m.plan.Addresses, func(x workload.SharedAddress) bool { return x.Address == a })
}

// successor returns the node to which a stopping daemon hands an address, or "" if the address stays. Only websites
// need the daemon. Without any, the address stays, so that open connections to published ports survive a restart.
func successor(plan workload.ClusterNetwork, a workload.SharedAddress, hears func(node string) bool) string {
	if len(plan.Hosts()) == 0 {
		return ""
	}
	slots := a.Nodes
	if a.Serving > 0 {
		slots = slots[:min(a.Serving, len(slots))]
	}
	for _, slot := range slots {
		for _, n := range plan.Nodes {
			if n.Slot == slot && slot != plan.Slot && hears(n.ID) {
				return n.ID
			}
		}
	}
	return ""
}

// offer is the handover of an address to a node.
type offer struct {
	address netip.Addr
	to      string
}

// dueOffers returns the addresses that this node hands over when its daemon stops.
func (m *Manager) dueOffers() (offers []offer) {
	m.mu.Lock()
	plan := m.plan
	held := m.assigned
	m.mu.Unlock()
	for _, a := range plan.Addresses {
		if to := successor(plan, a, m.opts.Hears); to != "" && slices.Contains(held, a.Address) {
			offers = append(offers, offer{address: a.Address, to: to})
		}
	}
	return offers
}

// drain lets the websites finish their requests. That can take longer than an address lives, so the addresses are
// still managed meanwhile.
func (m *Manager) drain(ctx context.Context) error {
	draining, done := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() {
		defer done()
		result <- m.opts.Drain(ctx)
	}()
	m.manage(draining)
	return <-result
}

// handOver offers this node's addresses to their successors. A successor that misses the offer, such as an older
// release, takes over once this node has left the mesh.
func (m *Manager) handOver(ctx context.Context) error {
	if len(m.dueOffers()) == 0 {
		return nil
	}
	errs := []error{m.drain(ctx)}
	ctx, cancel := context.WithTimeout(ctx, offerTimeout)
	defer cancel()
	offers := m.dueOffers() // the plan or the reachable nodes may have changed
	for _, o := range offers {
		if err := m.opts.Send(ctx, o.to, append([]byte{Kind}, o.address.AsSlice()...)); err != nil {
			errs = append(errs, fmt.Errorf("cannot offer %s: %w", o.address, err))
		}
		m.opts.Logger.Info("handing over cluster address", "address", o.address, "to", o.to)
	}
	time.Sleep(overlap)
	for _, o := range offers { // even after an error, since the offer may still arrive
		errs = append(errs, release(o.address))
	}
	have, err := assignedHere()
	m.setAssigned(have)
	if err == nil && len(have) == 0 {
		err = m.setPromiscuous(observed{})
	}
	return errors.Join(append(errs, err)...)
}

// forgetOffers drops the offers that the plan has confirmed, that have expired, or whose address this node
// does not hold.
func (m *Manager) forgetOffers(s observed) {
	for a, until := range m.kept {
		confirmed := slices.ContainsFunc(s.plan.Addresses, func(x workload.SharedAddress) bool {
			return x.Address == a && slices.Index(x.Nodes, s.plan.Slot) == 0
		})
		if confirmed || !s.have[a] || time.Now().After(until) {
			delete(m.kept, a)
		}
	}
}
