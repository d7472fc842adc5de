package agent

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// network is how a call comes through.
type network int

const (
	networkWell network = iota
	// networkFlaky loses a call in six, before it or its answer.
	networkFlaky
	// networkCut refuses, and networkSilent says nothing at all.
	networkCut
	networkSilent
)

const (
	// modelLinger is how long live entries wait for the store.
	modelLinger = 2 * time.Second
	// modelWait bounds what waits of the node for the store, in bytes.
	modelWait = 30 << 10
)

var (
	errModelCut    = errors.New("the connection is cut")
	errModelQuorum = errors.New("no majority answers")
)

// modelMaster is the masters' side: a store that two masters share, and what each
// has in memory. It follows the rules of node/master/history.go.
type modelMaster struct {
	mu      sync.Mutex
	rng     *rand.Rand
	network network
	changed chan struct{} // closed and replaced when the network or a master has changed
	quorum  bool
	plans   map[int64]workload.Plan
	newest  int64
	// made are the revisions of all plans, and line those that the masters know.
	made, line []int64
	// epoch is that of the masters, epochs those of the plans, and supersedes what an
	// administrator has given up.
	epoch      workload.Epoch
	epochs     map[int64]workload.Epoch
	supersedes int64
	// secret is the newest version of the one that there is, of secretsMade, and
	// secrets what it was with each plan.
	secret, secretsMade int
	secrets             map[int64]int
	// leased is until when the node's lease lasts, leases until when the masters start
	// exclusive instances nowhere else, and quiet until when they give no lease.
	leased, quiet time.Time
	leases        map[string]time.Time

	// The store has modelHistory, and histories are what it had with each plan.
	modelHistory
	histories map[int64]modelHistory

	memory map[string]*modelMemory
	notify func(workload.Notice)
}

// modelHistory is what the store has of the node's.
type modelHistory struct {
	log     string
	cursor  uint64
	boots   []workload.PastBoot
	history []workload.Past
}

// modelMemory is what one master knows and the store may not.
type modelMemory struct {
	received uint64
	pending  []workload.Past
	bytes    int
	life     int // counts the master's starts
}

func newModelMaster(rng *rand.Rand) *modelMaster {
	m := &modelMaster{rng: rng, changed: make(chan struct{}), quorum: true, plans: map[int64]workload.Plan{}, memory: map[string]*modelMemory{}, epochs: map[int64]workload.Epoch{}, leases: map[string]time.Time{}, secrets: map[int64]int{}, histories: map[int64]modelHistory{}}
	for _, address := range []string{"10.0.0.1:7443", "10.0.0.3:7443"} {
		m.memory[address] = &modelMemory{}
	}
	return m
}

func (m *modelMaster) edit(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
	close(m.changed)
	m.changed = make(chan struct{})
}

// crash ends a master and starts it again: what it had in memory is gone.
func (m *modelMaster) crash(n int) {
	m.edit(func() {
		for address, x := range m.memory {
			if n--; n < 0 {
				m.memory[address] = &modelMemory{life: x.life + 1}
				return
			}
		}
	})
}

func (m *modelMaster) plan(instances []workload.Instance) {
	var notify func(workload.Notice)
	m.edit(func() {
		m.newest += 1 + m.rng.Int64N(3)
		p := *plan(m.newest, "info")
		p.Instances, p.HeartbeatInterval, p.Supersedes = instances, topology.Duration(30*time.Second), m.supersedes
		m.publish(p)
		notify = m.notify
	})
	if notify != nil {
		notify(workload.Notice{PlanRevision: m.newest})
	}
}

// commit writes what one master has to the store. The caller holds mu.
func (m *modelMaster) commit(x *modelMemory, log string) error {
	if !m.quorum {
		return errModelQuorum
	}
	if m.log != log {
		m.log, m.cursor, m.boots = log, 0, nil
	}
	for _, e := range x.pending {
		if e.Sequence > m.cursor {
			m.cursor = e.Sequence
			m.history = append(m.history, e)
			m.boots = workload.AddBoots(m.boots, []workload.Past{e})
		}
	}
	x.pending, x.bytes = nil, 0
	return nil
}

func (m *modelMaster) reply(x *modelMemory) workload.HistoryReply {
	return workload.HistoryReply{Received: max(x.received, m.cursor), Acknowledged: m.cursor}
}

// take is a master's answer to a piece of history. The caller holds mu.
func (m *modelMaster) take(x *modelMemory, h workload.History) (workload.HistoryReply, error) {
	x.received = max(x.received, m.cursor)
	if len(h.Entries) == 0 {
		if !m.quorum {
			return workload.HistoryReply{}, errModelQuorum
		}
		r := m.reply(x)
		r.Boots = workload.AddBoots(m.boots, x.pending)
		return r, nil
	}
	for _, e := range h.Entries {
		if e.Sequence > x.received && x.bytes <= modelWait {
			x.received = e.Sequence
			x.pending = append(x.pending, e)
			x.bytes += len(e.Message) + 128
		}
	}
	if h.Live && x.bytes <= modelWait/4 {
		time.AfterFunc(modelLinger, func() { // a master that has crashed meanwhile has nothing left
			m.mu.Lock()
			defer m.mu.Unlock()
			_ = m.commit(x, h.Log) // without a majority it waits for the next one
		})
		return m.reply(x), nil
	}
	if err := m.commit(x, h.Log); err != nil {
		return workload.HistoryReply{}, err
	}
	return m.reply(x), nil
}

// modelLink is a daemon's connection to one master.
type modelLink struct {
	m       *modelMaster
	address string
	life    int
	gone    <-chan struct{} // the daemon is
	// confirmed is called when a master confirms that the node has the newest plan, and answered with each response to
	// a heartbeat.
	confirmed func()
	closed    func(*modelLink)
	answered  func(sent time.Time, lease time.Duration, revision int64)
}

// pass has do done by the master, if the network lets it.
func (l *modelLink) pass(ctx context.Context, do func(x *modelMemory) error) error {
	m := l.m
	m.mu.Lock()
	delay := time.Duration(m.rng.IntN(10)) * time.Millisecond
	m.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return ctx.Err()
	}
	m.mu.Lock()
	before, after := m.network == networkFlaky && m.rng.IntN(12) == 0, m.network == networkFlaky && m.rng.IntN(12) == 0
	silent := m.network == networkSilent
	select {
	case <-l.gone:
		before = true
	default:
	}
	x := m.memory[l.address]
	if before || m.network == networkCut || x.life != l.life {
		m.mu.Unlock()
		return errModelCut
	}
	if silent {
		m.mu.Unlock()
		<-ctx.Done()
		return ctx.Err()
	}
	err := do(x)
	m.mu.Unlock()
	if after {
		return errModelCut
	}
	return err
}

func (l *modelLink) Attach(ctx context.Context, _ workload.Hello, notice func(workload.Notice), answers <-chan workload.Answer) error {
	if err := l.pass(ctx, func(*modelMemory) error { return nil }); err != nil {
		return err
	}
	notices := make(chan workload.Notice, 64)
	l.m.mu.Lock()
	l.m.notify = func(n workload.Notice) {
		select {
		case notices <- n:
		default:
		}
	}
	v := view("10.0.0.1", "10.0.0.3")
	v.Epoch = l.m.epoch
	l.m.mu.Unlock()
	notice(workload.Notice{View: &v})
	for {
		l.m.mu.Lock()
		changed, net, life := l.m.changed, l.m.network, l.m.memory[l.address].life
		l.m.mu.Unlock()
		if net == networkCut || life != l.life {
			return errModelCut
		}
		select {
		case <-changed:
		case n := <-notices:
			if net != networkSilent {
				notice(n)
			}
		case <-answers:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *modelLink) Heartbeat(ctx context.Context, _ workload.Heartbeat) (reply workload.HeartbeatReply, err error) {
	sent := time.Now()
	err = l.pass(ctx, func(x *modelMemory) error {
		reply = workload.HeartbeatReply{MasterTime: time.Now(), PlanRevision: l.m.newest, Lease: l.m.lease(), History: workload.HistoryReply{Received: max(x.received, l.m.cursor), Acknowledged: l.m.cursor}}
		return nil
	})
	if err == nil {
		l.answered(sent, reply.Lease, reply.PlanRevision)
	}
	return reply, err
}

func (l *modelLink) Report(ctx context.Context, _ workload.Report) error {
	return l.pass(ctx, func(*modelMemory) error { return nil })
}

func (l *modelLink) History(ctx context.Context, h workload.History) (reply workload.HistoryReply, err error) {
	err = l.pass(ctx, func(x *modelMemory) (err error) {
		reply, err = l.m.take(x, h)
		return err
	})
	if err != nil {
		return workload.HistoryReply{}, err
	}
	return reply, nil
}

func (l *modelLink) Plan(ctx context.Context, _ string, applied int64, _ string) (*workload.Plan, error) {
	var p *workload.Plan
	err := l.pass(ctx, func(*modelMemory) error {
		if newest, ok := l.m.plans[l.m.newest]; ok && newest.Revision != applied {
			p = &newest
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if p == nil {
		l.confirmed()
	}
	return p, nil
}

func (l *modelLink) Stream(context.Context, string, uint64) (streamproto.Wire, error) {
	return nil, fmt.Errorf("stream: %w", topology.ErrInvalid)
}

func (l *modelLink) Close() error {
	l.closed(l)
	return nil
}

func modelNames(instances []workload.Instance) string {
	var out []string
	for _, i := range instances {
		name := i.ID
		if i.Stopped {
			name += "(stopped)"
		}
		out = append(out, name)
	}
	return strings.Join(out, " ")
}
