package master

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// nodeStats of one node that never reach the disk.
type nodeStats struct {
	at         time.Time // last heartbeat, by this master's clock
	came       time.Time // when it came, by a clock that never jumps
	usage      topology.Usage
	applied    int64
	applyError string
	held       *workload.Held
	own        bool // it was this master that heard the heartbeat
	// leased is when this master has known last that the node holds a lease, and
	// shorter since when its lease is longer than it need be; see renewLease.
	leased, shorter time.Time
	// lease is the revision of the lease's record by which the node is attached here, 0
	// for none.
	lease int64
}

type runtimeStats struct {
	heartbeats, reports, written atomic.Uint64
	// paces bound what the nodes can make this master write.
	paces *rateLimits

	mu    sync.Mutex
	nodes map[string]nodeStats
}

// Counts are figures of this master since its start.
type Counts struct {
	Heartbeats, Reports, ReportsWritten uint64
	// Sessions are the nodes that are attached now.
	Sessions int
}

// Counts tells how much this master has been told.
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

// heartbeat takes one that this master has heard itself.
func (l *runtimeStats) heartbeat(h workload.Heartbeat, at time.Time) {
	l.heartbeats.Add(1)
	l.edit(h.Node, func(f *nodeStats) {
		f.at, f.came, f.usage, f.applied, f.applyError, f.held, f.own = at, time.Now(), h.Usage, h.AppliedRevision, h.ApplyError, h.Held, true
	})
}

// heard takes one that another master tells of, and has heard that long ago. A master that
// the node has left tells of an older one.
func (l *runtimeStats) heard(h workload.Heartbeat, ago time.Duration, now time.Time) {
	l.edit(h.Node, func(f *nodeStats) {
		came := time.Now().Add(-ago)
		if came.Add(leaseSlack).Before(f.came) {
			return
		}
		f.at, f.came, f.usage, f.applied, f.applyError, f.held, f.own = now.Add(-ago), came, h.Usage, h.AppliedRevision, h.ApplyError, h.Held, false
	})
}

func (l *runtimeStats) forget(id string) {
	l.paces.forget(id)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.nodes, id)
}

const (
	// quickBurst writes go at once, then one in quickEvery: an honest change
	// is seen immediately, also when twenty containers start together.
	quickBurst = 60
	quickEvery = time.Second
	// steadyBurst and the steady interval bound what goes on for hours, such
	// as a container that restarts for ever: a put costs 40 KB of flash on
	// every master.
	steadyBurst  = 600
	reportEvery  = time.Minute
	attachEvery  = 30 * time.Second
	alertEvery   = time.Minute
	renewEvery   = time.Minute
	returnEvery  = time.Minute
	attachMaxLag = time.Minute
	// A node that was away for long has some dozens of pieces to tell, each of thousands
	// of entries.
	backlogEvery = 200 * time.Millisecond
	backlogBurst = 100
	// reportUnit is what one token pays for, in bytes; a larger report costs
	// more of them.
	reportUnit = 32 << 10
	// linkAlertBurst alerts of one node's links go at once, then one in
	// linkAlertEvery: a bad link comes and goes for weeks.
	linkAlertBurst = 10
	linkAlertEvery = 10 * time.Minute
)

// rateLimit bounds how often one node can make this master write.
type rateLimit struct{ quick, steady *rate.Limiter }

func newRateLimit(steady time.Duration) *rateLimit {
	return &rateLimit{quick: rate.NewLimiter(rate.Every(quickEvery), quickBurst), steady: rate.NewLimiter(rate.Every(steady), steadyBurst)}
}

// reserve pays for a write of this cost and returns 0, or how long to wait when
// it has taken nothing. A cost above the burst counts as the burst.
func (p *rateLimit) reserve(now time.Time, cost int) time.Duration {
	cost = max(1, min(cost, p.quick.Burst(), p.steady.Burst()))
	quick, steady := p.quick.ReserveN(now, cost), p.steady.ReserveN(now, cost)
	wait := max(quick.DelayFrom(now), steady.DelayFrom(now))
	if wait > 0 {
		quick.CancelAt(now)
		steady.CancelAt(now)
	}
	return wait
}

// nodeLimits are the bounds of one node.
type nodeLimits struct {
	reports, attaches, alerts, renewals, returns *rateLimit
	// backlogs are pieces of history that are written before they are answered, links the
	// alerts of the node's links.
	backlogs, links *rate.Limiter
}

// rateLimits holds the bounds of the nodes that belong to the cluster.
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
			reports: newRateLimit(reportEvery), attaches: newRateLimit(attachEvery), alerts: newRateLimit(alertEvery), renewals: newRateLimit(renewEvery), returns: newRateLimit(returnEvery),
			backlogs: rate.NewLimiter(rate.Every(backlogEvery), backlogBurst), links: rate.NewLimiter(rate.Every(linkAlertEvery), linkAlertBurst),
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
