package master

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/topology"
)

// nodeStats is the state of one node that is kept only in memory.
type nodeStats struct {
	at         time.Time // last heartbeat, by this master's clock
	came       time.Time // last heartbeat, by the monotonic clock
	usage      topology.Usage
	applied    int64
	applyError string
	held       *backuprecord.Held
	own        bool // this master received the heartbeat directly
	// leased is when this master last knew the node to hold a lease. shorter is when a shorter lease was first wanted;
	// see keepLongerLease.
	leased, shorter time.Time
	// lease is the revision of the lease record that attaches the node to this master, or 0.
	lease int64
}

type runtimeStats struct {
	heartbeats, reports, written atomic.Uint64
	// paces limits the writes that nodes can cause.
	paces *rateLimits

	mu    sync.Mutex
	nodes map[string]nodeStats
}

// Counts holds the counters of a master since it started.
type Counts struct {
	Heartbeats, Reports, ReportsWritten uint64
	// Sessions is the number of nodes currently attached.
	Sessions int
}

// Counts returns this master's counters.
func (m *Master) Counts() Counts {
	return Counts{
		Heartbeats: m.stats.heartbeats.Load(), Reports: m.stats.reports.Load(), ReportsWritten: m.stats.written.Load(),
		Sessions: len(m.sessions.All()),
	}
}

func newRuntimeStats() *runtimeStats {
	return &runtimeStats{paces: &rateLimits{nodes: map[string]*nodeLimits{}}, nodes: map[string]nodeStats{}}
}

func (l *runtimeStats) get(id string) (nodeStats, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f, ok := l.nodes[id]
	return f, ok
}

func (l *runtimeStats) edit(id string, edit func(*nodeStats)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.nodes[id]
	edit(&f)
	l.nodes[id] = f
}

// heartbeat records a heartbeat that this master received directly.
func (l *runtimeStats) heartbeat(h workload.Heartbeat, at time.Time) {
	l.heartbeats.Add(1)
	l.edit(h.Node, func(f *nodeStats) {
		f.at = at
		f.came = time.Now()
		f.usage = h.Usage
		f.applied = h.AppliedRevision
		f.applyError = h.ApplyError
		f.held = h.Held
		f.own = true
	})
}

// relayedHeartbeat records a heartbeat that another master received the given time ago. It ignores outdated heartbeats,
// such as those relayed by the node's previous master.
func (l *runtimeStats) relayedHeartbeat(h workload.Heartbeat, ago time.Duration, now time.Time) {
	l.edit(h.Node, func(f *nodeStats) {
		came := time.Now().Add(-ago)
		if came.Add(leaseSlack).Before(f.came) {
			return
		}
		f.at = now.Add(-ago)
		f.came = came
		f.usage = h.Usage
		f.applied = h.AppliedRevision
		f.applyError = h.ApplyError
		f.held = h.Held
		f.own = false
	})
}

func (l *runtimeStats) forget(id string) {
	l.paces.forget(id)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.nodes, id)
}

const (
	// Up to quickBurst writes pass at once, then one per quickEvery. Normal changes appear immediately, even when
	// twenty containers start together.
	quickBurst = 60
	quickEvery = time.Second
	// steadyBurst and the following intervals limit sustained writes, such as those of a container in a restart loop.
	// Each put writes 40 KB to flash on every master.
	steadyBurst  = 600
	reportEvery  = time.Minute
	attachEvery  = 30 * time.Second
	alertEvery   = time.Minute
	renewEvery   = time.Minute
	returnEvery  = time.Minute
	attachMaxLag = time.Minute
	// A node that was offline for a long time uploads a few dozen history batches of thousands of entries each.
	backlogEvery = 200 * time.Millisecond
	backlogBurst = 100
	// reportUnit is the number of report bytes that one rate limit token covers.
	reportUnit = 32 << 10
	// Up to linkAlertBurst link alerts of a node pass at once, then one per linkAlertEvery. A bad link can flap for
	// weeks.
	linkAlertBurst = 10
	linkAlertEvery = 10 * time.Minute
)

// rateLimit limits how often one node can cause a write.
type rateLimit struct{ quick, steady *rate.Limiter }

func newRateLimit(steady time.Duration) *rateLimit {
	return &rateLimit{
		quick:  rate.NewLimiter(rate.Every(quickEvery), quickBurst),
		steady: rate.NewLimiter(rate.Every(steady), steadyBurst),
	}
}

// reserve takes cost tokens and returns 0, or takes none and returns how long to wait. The cost is capped at the burst
// size.
func (p *rateLimit) reserve(now time.Time, cost int) time.Duration {
	cost = max(1, min(cost, p.quick.Burst(), p.steady.Burst()))
	quick := p.quick.ReserveN(now, cost)
	steady := p.steady.ReserveN(now, cost)
	wait := max(quick.DelayFrom(now), steady.DelayFrom(now))
	if wait > 0 {
		quick.CancelAt(now)
		steady.CancelAt(now)
	}
	return wait
}

type nodeLimits struct {
	reports, attaches, alerts, renewals, returns *rateLimit
	// backlogs limits history batches that are written before they are acknowledged. links limits link alerts.
	backlogs, links *rate.Limiter
	// orders is a checksum of what the node's plan asked for when its reports last got tokens back.
	orders atomic.Uint32
}

// reserveReport is like reserve. A node that was asked to start or stop instances gets tokens back, because a rollout
// waits for each of its reports. Other parts of a plan do not count, since a restart loop changes them.
func (n *nodeLimits) reserveReport(now time.Time, cost int, planned []workload.Instance) time.Duration {
	wait := n.reports.reserve(now, cost)
	if wait == 0 {
		return 0
	}
	sum := crc32.NewIEEE()
	for _, i := range planned {
		fmt.Fprintln(sum, i.ID, i.Stopped, i.StopMark)
	}
	if n.orders.Swap(sum.Sum32()) == sum.Sum32() {
		return wait
	}
	n.reports.steady.ReserveN(now, -quickBurst)
	return n.reports.reserve(now, cost)
}

func (m *Master) reserveReport(id string, cost int) time.Duration {
	plan, _ := m.plans.Get(id)
	return m.stats.paces.of(id).reserveReport(time.Now(), cost, plan.Value.Instances)
}

// rateLimits holds the limits of each cluster member.
type rateLimits struct {
	mu    sync.Mutex
	nodes map[string]*nodeLimits
}

func (p *rateLimits) of(id string) *nodeLimits {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, ok := p.nodes[id]
	if !ok {
		n = &nodeLimits{
			reports:  newRateLimit(reportEvery),
			attaches: newRateLimit(attachEvery),
			alerts:   newRateLimit(alertEvery),
			renewals: newRateLimit(renewEvery),
			returns:  newRateLimit(returnEvery),
			backlogs: rate.NewLimiter(rate.Every(backlogEvery), backlogBurst),
			links:    rate.NewLimiter(rate.Every(linkAlertEvery), linkAlertBurst),
		}
		p.nodes[id] = n
	}
	return n
}

func (p *rateLimits) forget(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.nodes, id)
}

// Inquire queries a node attached to this master on behalf of another master.
func (m *Master) Inquire(ctx context.Context, master string, q workload.Inquiry) (*workload.StatsAnswer, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return nil, fmt.Errorf("query node %s: %w", topology.Shorten(q.Node), err)
	}
	if q.Stats {
		stats, err := m.ContainerStats(ctx, q.Node)
		if err != nil {
			return nil, err
		}
		return &workload.StatsAnswer{Stats: stats}, nil
	}
	if !m.sessions.Ping(ctx, q.Node) {
		return nil, fmt.Errorf("query node %s: %w, or not responding",
			topology.Shorten(q.Node), sessions.ErrNotAttached)
	}
	return nil, nil
}

// ContainerStats requests the resource usage of a node's containers.
func (m *Master) ContainerStats(ctx context.Context, id string) (map[string]workload.ContainerStats, error) {
	return m.sessions.ContainerStats(ctx, id)
}

// StatsOf queries the nodes concurrently for the resource usage of their containers. It omits the nodes that fail or do
// not respond in time.
func (m *Master) StatsOf(ctx context.Context, nodes []topology.Node) map[string]workload.ContainerStats {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	out := map[string]workload.ContainerStats{}
	for _, n := range nodes {
		all.Go(func() {
			stats, _ := m.ContainerStats(ctx, n.ID)
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(out, stats)
		})
	}
	all.Wait()
	return out
}
