package address

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

const (
	// renewAfter leaves a busy machine two more chances to renew an address.
	renewAfter = life / 3
	// waitAgain is the pause before a node asks again whether an address is free, for as long
	// as the address of a dead daemon may last, and then waitLonger.
	waitAgain, waitLonger = 500 * time.Millisecond, 10 * time.Second
	patience              = 2 * life
	// takeoverProbes and addProbes are how often a LAN is asked: while people wait for the address,
	// and before the cluster has it.
	takeoverProbes, addProbes = 3, 10
)

// Options of a Manager. All are needed.
type Options struct {
	// Hears reports whether this node hears another one.
	Hears func(node string) bool
	// Send sends another node a message, for its Manager's Receive.
	Send func(ctx context.Context, node string, message []byte) error
	// OnChange is called when this node holds other addresses than before. It must not block.
	OnChange func()
	Logger   *slog.Logger
}

// Manager has this machine hold the cluster's addresses that it is to hold. Its methods may be
// called by many goroutines at once.
type Manager struct {
	opts Options
	wake chan struct{} // capacity 1
	// wireless reports whether an interface is a radio.
	wireless func(index int) bool
	// kept has the offered addresses, with the time until which they are kept against the plan, and promiscuous the
	// links that this Manager has made so. Only Run uses them.
	kept        map[netip.Addr]time.Time
	promiscuous map[int]bool

	mu       sync.Mutex
	hasPlan  bool // SetPlan was called; until then the previous daemon's addresses stay
	plan     workload.ClusterNetwork
	assigned []netip.Addr
	rejoined bool         // others are heard that were not before
	offers   []netip.Addr // received since the last reconcile
}

// New starts nothing.
func New(o Options) *Manager {
	return &Manager{opts: o, wake: make(chan struct{}, 1), wireless: isWireless, kept: map[netip.Addr]time.Time{}, promiscuous: map[int]bool{}}
}

// SetPlan takes what a plan says of the network; nil where the cluster has none.
func (m *Manager) SetPlan(plan *workload.ClusterNetwork) {
	m.mu.Lock()
	m.hasPlan, m.plan = true, workload.ClusterNetwork{}
	if plan != nil {
		m.plan = *plan
	}
	m.mu.Unlock()
	m.Check()
}

// Check is to be called when this node may hear other nodes, or have other links, than before.
func (m *Manager) Check() { wake.Up(m.wake) }

// NodeJoined is to be called when this node hears another one again: both may have had an address.
func (m *Manager) NodeJoined() {
	m.mu.Lock()
	m.rejoined = true
	m.mu.Unlock()
	m.Check()
}

// Assigned are the addresses that this node holds, sorted.
func (m *Manager) Assigned() []netip.Addr {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.assigned)
}

// Run works until ctx ends. It then hands over the addresses that need the daemon, and keeps the
// others for some seconds: the daemon may be about to start again.
func (m *Manager) Run(ctx context.Context) error {
	taken := map[netip.Addr]*wait{}
	for {
		again, err := m.reconcile(ctx, taken)
		if err != nil && ctx.Err() == nil {
			again = renewAfter
			m.opts.Logger.Error("an address of the cluster is not as it should be", "error", err, "again_in", again)
		}
		var timer <-chan time.Time
		if again > 0 {
			timer = time.After(again)
		}
		select {
		case <-m.wake:
		case <-timer:
		case <-ctx.Done():
			if err := m.handOver(context.WithoutCancel(ctx)); err != nil {
				m.opts.Logger.Warn("an address of the cluster was not handed over cleanly", "error", err)
			}
			return nil
		}
	}
}

// wait is for whoever answers for an address that this node is to hold.
type wait struct {
	since time.Time
	told  bool
}

// observed is what Facts are made of, at one moment.
type observed struct {
	plan workload.ClusterNetwork
	lans []netmon.LAN
	have map[netip.Addr]bool
}

func (m *Manager) decide(s observed, a workload.SharedAddress, answer Answer) Step {
	_, near := findLAN(s.lans, a.Address)
	return Decide(Facts{
		Nodes: a.Nodes, Self: s.plan.Slot, OnLAN: near, Has: s.have[a.Address], Answer: answer, Offered: !m.kept[a.Address].IsZero(),
		Hears: func(slot int) bool {
			return slices.ContainsFunc(s.plan.Nodes, func(n workload.NetworkNode) bool { return n.Slot == slot && m.opts.Hears(n.ID) })
		},
	})
}

// reconcile does what is to be done now, and returns when to look again though nothing changes; 0
// for never.
func (m *Manager) reconcile(ctx context.Context, waits map[netip.Addr]*wait) (time.Duration, error) {
	m.mu.Lock()
	if !m.hasPlan {
		m.mu.Unlock()
		return 0, nil
	}
	s, rejoined := observed{plan: m.plan}, m.rejoined
	for _, a := range m.offers {
		m.kept[a] = time.Now().Add(keepTime)
	}
	m.rejoined, m.offers = false, nil
	m.mu.Unlock()
	defer func() { m.forgetOffers(s) }()
	var err error
	if s.have, err = assignedHere(); err != nil || len(s.plan.Addresses)+len(s.have) == 0 {
		return 0, err
	}
	if s.lans, err = netmon.LANs(); err != nil {
		return 0, err
	}
	s.lans = m.cableFirst(s.lans)
	errs := []error{m.renew(s, rejoined)}
	for _, a := range s.plan.Addresses {
		if m.decide(s, a, Unknown) == Assign { // offered, so its holder still answers
			errs = append(errs, m.take(s, a.Address))
		}
	}
	m.setAssigned(s.have)
	again, err := m.assignFree(ctx, s, waits)
	m.setAssigned(s.have)
	if len(s.have) > 0 && (again == 0 || again > renewAfter) {
		again = renewAfter
	}
	return again, errors.Join(append(errs, err, m.setPromiscuous(s))...)
}

// renew renews the addresses that this node is to hold on to, and drops the others.
func (m *Manager) renew(s observed, rejoined bool) error {
	var errs []error
	for a := range maps.Clone(s.have) {
		wanted := workload.SharedAddress{Address: a}
		if i := slices.IndexFunc(s.plan.Addresses, func(x workload.SharedAddress) bool { return x.Address == a }); i >= 0 {
			wanted = s.plan.Addresses[i]
		}
		if m.decide(s, wanted, Unknown) == Release {
			m.opts.Logger.Info("this board lets go of an address of the cluster", "address", a)
			errs = append(errs, release(a))
			delete(s.have, a)
			continue
		}
		errs = append(errs, assign(a))
		if l, _ := findLAN(s.lans, a); rejoined {
			errs = append(errs, announce(l, a))
		}
	}
	return errors.Join(errs...)
}

// assignFree gives this node the addresses that it is to hold and for which nobody answers.
func (m *Manager) assignFree(ctx context.Context, s observed, waits map[netip.Addr]*wait) (again time.Duration, err error) {
	where := map[netip.Addr]netmon.LAN{}
	for _, a := range s.plan.Addresses {
		if m.decide(s, a, Unknown) == Probe {
			where[a.Address], _ = findLAN(s.lans, a.Address)
		}
	}
	maps.DeleteFunc(waits, func(a netip.Addr, _ *wait) bool { return !where[a].IsValid() })
	if len(where) == 0 {
		return 0, nil
	}
	taken, err := probe(ctx, where, takeoverProbes)
	if err != nil {
		return 0, err
	}
	var errs []error
	for _, a := range s.plan.Addresses {
		_, open := where[a.Address]
		answer := Free
		if taken[a.Address] != "" {
			answer = Taken
		}
		if !open {
			continue
		}
		switch m.decide(s, a, answer) { // others may be heard meanwhile
		case Wait:
			w := waits[a.Address]
			if w == nil {
				w = &wait{since: time.Now()}
				waits[a.Address] = w
			}
			if again = waitAgain; time.Since(w.since) < patience {
				continue
			}
			again = waitLonger
			if !w.told {
				w.told = true
				m.opts.Logger.Warn("an address of the cluster is in use by another machine", "address", a.Address, "hardware", taken[a.Address])
			}
		case Assign:
			errs = append(errs, m.take(s, a.Address))
		}
	}
	return again, errors.Join(errs...)
}

// take assigns an address to this node and announces that on its LAN.
func (m *Manager) take(s observed, a netip.Addr) error {
	if err := assign(a); err != nil {
		return err
	}
	s.have[a] = true
	m.opts.Logger.Info("this board holds an address of the cluster now", "address", a)
	l, _ := findLAN(s.lans, a)
	return announce(l, a)
}

// setAssigned notes what this node holds.
func (m *Manager) setAssigned(have map[netip.Addr]bool) {
	now := slices.SortedFunc(maps.Keys(have), netip.Addr.Compare)
	m.mu.Lock()
	changed := !slices.Equal(now, m.assigned)
	m.assigned = now
	m.mu.Unlock()
	if changed {
		m.opts.OnChange()
	}
}

// Available refuses an address that is not on this machine's LAN, or that somebody answers for there.
func Available(ctx context.Context, a netip.Addr) error {
	lans, err := netmon.LANs()
	if err != nil {
		return err
	}
	l, near := findLAN(lans, a)
	if !near {
		return errors.New("it is outside this board's LAN")
	}
	if slices.ContainsFunc(lans, func(l netmon.LAN) bool { return l.Own == a }) {
		return errors.New("it is this board's own address")
	}
	taken, err := probe(ctx, map[netip.Addr]netmon.LAN{a: l}, addProbes)
	if err == nil && taken[a] != "" {
		err = fmt.Errorf("the machine with the hardware address %s answers for it", taken[a])
	}
	return err
}
