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
	"piccolo.io/piccolo/topology/lean"
)

const (
	// renewAfter gives a busy machine two more chances to renew an address before it expires.
	renewAfter = life / 3
	// waitAgain is the interval between probes of an address that is in use. After conflictTimeout, when a dead
	// daemon's address would have expired, the interval is waitLonger.
	waitAgain, waitLonger = 500 * time.Millisecond, 10 * time.Second
	conflictTimeout       = 2 * life
	// takeoverProbes is the number of probes before a takeover, while clients are waiting. addProbes is the number
	// before an address is added to the cluster.
	takeoverProbes, addProbes = 3, 10
)

// Options configures a Manager. All fields are required.
type Options struct {
	// Hears reports whether another node is reachable from this one.
	Hears func(node string) bool
	// Send delivers a message to Manager.Receive on another node.
	Send func(ctx context.Context, node string, message []byte) error
	// Drain lets the websites finish their requests before the first handover. It must limit its own duration.
	Drain func(context.Context) error
	// OnChange is called when the set of addresses that this node holds changes. It must not block.
	OnChange func()
	Logger   *slog.Logger
}

// Manager assigns and releases cluster addresses on this machine. It is safe for concurrent use.
type Manager struct {
	opts Options
	wake chan struct{} // capacity 1
	// wireless reports whether an interface is wireless.
	wireless func(index int) bool
	// kept maps each offered address to the time until which it overrides the plan. promiscuous holds the links that
	// this Manager made promiscuous. Only Run uses them.
	kept        map[netip.Addr]time.Time
	promiscuous map[int]bool

	mu       sync.Mutex
	hasPlan  bool // SetPlan was called; until then the previous daemon's addresses stay
	plan     workload.ClusterNetwork
	assigned []netip.Addr
	rejoined bool         // a node has become reachable since the last reconcile
	offers   []netip.Addr // received since the last reconcile
}

// New returns a Manager. Call Run to start it.
func New(o Options) *Manager {
	return &Manager{
		opts:        o,
		wake:        make(chan struct{}, 1),
		wireless:    isWireless,
		kept:        map[netip.Addr]time.Time{},
		promiscuous: map[int]bool{},
	}
}

// SetPlan sets the network part of the plan. plan is nil if the cluster has no network.
func (m *Manager) SetPlan(plan *workload.ClusterNetwork) {
	m.mu.Lock()
	m.hasPlan = true
	m.plan = workload.ClusterNetwork{}
	if plan != nil {
		m.plan = *plan
	}
	m.mu.Unlock()
	m.Check()
}

// Check triggers a reconcile. Call it when the reachable nodes or this node's links may have changed.
func (m *Manager) Check() { wake.Up(m.wake) }

// NodeJoined re-announces this node's addresses. Call it when another node becomes reachable again, since both may have
// held the same address.
func (m *Manager) NodeJoined() {
	m.mu.Lock()
	m.rejoined = true
	m.mu.Unlock()
	m.Check()
}

// Assigned returns the addresses that this node holds, sorted.
func (m *Manager) Assigned() []netip.Addr {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.assigned)
}

// Run manages the addresses until ctx is canceled. It then hands over those that need the daemon. The others remain for
// a few seconds, in case the daemon is restarting.
func (m *Manager) Run(ctx context.Context) error {
	m.manage(ctx)
	if err := m.handOver(context.WithoutCancel(ctx)); err != nil {
		m.opts.Logger.Warn("cluster address handover failed", "error", err)
	}
	return nil
}

// manage reconciles the addresses until ctx is canceled.
func (m *Manager) manage(ctx context.Context) {
	taken := map[netip.Addr]*wait{}
	for {
		again, err := m.reconcile(ctx, taken)
		if err != nil && ctx.Err() == nil {
			again = renewAfter
			m.opts.Logger.Error("cannot configure cluster address", "error", err, "again_in", again)
		}
		var timer <-chan time.Time
		if again > 0 {
			timer = time.After(again)
		}
		select {
		case <-m.wake:
		case <-timer:
		case <-ctx.Done():
			return
		}
	}
}

// wait tracks an address that this node should hold but another machine is using.
type wait struct {
	since    time.Time
	reported bool
}

// observed is the snapshot from which Facts are built.
type observed struct {
	plan workload.ClusterNetwork
	lans []netmon.LAN
	have map[netip.Addr]bool
}

func (m *Manager) decide(s observed, a workload.SharedAddress, answer Answer) Step {
	_, near := findLAN(s.lans, a.Address)
	return Decide(Facts{
		Nodes:   a.Nodes,
		Self:    s.plan.Slot,
		OnLAN:   near,
		Has:     s.have[a.Address],
		Answer:  answer,
		Offered: !m.kept[a.Address].IsZero(),
		Hears: func(slot int) bool {
			return slices.ContainsFunc(s.plan.Nodes, func(n workload.NetworkNode) bool {
				return n.Slot == slot && m.opts.Hears(n.ID)
			})
		},
	})
}

// reconcile takes the next step for each address. It returns the delay until the next check, or 0 if none is needed.
func (m *Manager) reconcile(ctx context.Context, waits map[netip.Addr]*wait) (time.Duration, error) {
	m.mu.Lock()
	if !m.hasPlan {
		m.mu.Unlock()
		return 0, nil
	}
	s := observed{plan: m.plan}
	rejoined := m.rejoined
	for _, a := range m.offers {
		m.kept[a] = time.Now().Add(keepTime)
	}
	m.rejoined = false
	m.offers = nil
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
		if m.decide(s, a, Unknown) == Assign { // offered, so skip the probe: the previous holder still responds
			errs = append(errs, m.claim(s, a.Address))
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

// renew renews the addresses that this node should keep and releases the others.
func (m *Manager) renew(s observed, rejoined bool) error {
	var errs []error
	for a := range maps.Clone(s.have) {
		wanted := workload.SharedAddress{Address: a}
		sameAddress := func(x workload.SharedAddress) bool { return x.Address == a }
		if i := slices.IndexFunc(s.plan.Addresses, sameAddress); i >= 0 {
			wanted = s.plan.Addresses[i]
		}
		if m.decide(s, wanted, Unknown) == Release {
			m.opts.Logger.Info("releasing cluster address", "address", a)
			errs = append(errs, release(a))
			delete(s.have, a)
			continue
		}
		errs = append(errs, assign(a))
		if rejoined {
			l, _ := findLAN(s.lans, a)
			errs = append(errs, announce(l, a))
		}
	}
	return errors.Join(errs...)
}

// assignFree probes the addresses that this node should hold and assigns those that are free.
func (m *Manager) assignFree(
	ctx context.Context, s observed, waits map[netip.Addr]*wait,
) (again time.Duration, err error) {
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
		if _, probed := where[a.Address]; !probed {
			continue
		}
		answer := Free
		if taken[a.Address] != "" {
			answer = Taken
		}
		switch m.decide(s, a, answer) { // reachability may have changed during the probe
		case Wait:
			w := waits[a.Address]
			if w == nil {
				w = &wait{since: time.Now()}
				waits[a.Address] = w
			}
			again = waitAgain
			if time.Since(w.since) < conflictTimeout {
				continue
			}
			again = waitLonger
			if !w.reported {
				w.reported = true
				m.opts.Logger.Warn("cluster address is in use by another machine",
					"address", a.Address, "hardware", taken[a.Address])
			}
		case Assign:
			errs = append(errs, m.claim(s, a.Address))
		}
	}
	return again, errors.Join(errs...)
}

// claim assigns an address to this node and announces it on its LAN.
func (m *Manager) claim(s observed, a netip.Addr) error {
	if err := assign(a); err != nil {
		return err
	}
	s.have[a] = true
	m.opts.Logger.Info("acquired cluster address", "address", a)
	l, _ := findLAN(s.lans, a)
	return announce(l, a)
}

// setAssigned records the addresses that this node holds and calls OnChange if they changed.
func (m *Manager) setAssigned(have map[netip.Addr]bool) {
	now := lean.SortedFunc(maps.Keys(have), netip.Addr.Compare)
	m.mu.Lock()
	changed := !slices.Equal(now, m.assigned)
	m.assigned = now
	m.mu.Unlock()
	if changed {
		m.opts.OnChange()
	}
}

// Available returns an error if an address is outside this machine's LANs or already in use.
func Available(ctx context.Context, a netip.Addr) error {
	lans, err := netmon.LANs()
	if err != nil {
		return err
	}
	l, near := findLAN(lans, a)
	if !near {
		return errors.New("it is outside this node's LAN")
	}
	if slices.ContainsFunc(lans, func(l netmon.LAN) bool { return l.Own == a }) {
		return errors.New("it is this node's own address")
	}
	taken, err := probe(ctx, map[netip.Addr]netmon.LAN{a: l}, addProbes)
	if err == nil && taken[a] != "" {
		err = fmt.Errorf("it is in use by the machine with MAC address %s", taken[a])
	}
	return err
}
