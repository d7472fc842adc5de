package master

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// ensurePlan writes a node's plan if it is missing or outdated, and returns it with its revision. It leaves the
// instances unchanged and writes nothing for a removed node.
func (m *Master) ensurePlan(ctx context.Context, n topology.Node) (workload.Plan, error) {
	c, ok := m.cluster.Get(clusterKey)
	if !ok {
		return workload.Plan{}, apps.ErrNoCluster
	}
	var want workload.Plan
	revision, _, err := mirror.Put(ctx, m.plans, n.ID, func(have workload.Plan) workload.Plan {
		want = workload.PlanFor(c.Value.Config, n)
		want.Instances = have.Instances
		want.Network = have.Network
		want.Upgrade = have.Upgrade
		want.Standby = have.Standby
		want.Features = have.Features
		if want.Network == nil { // the node is not on the network yet, and checks the range for conflicts
			want.Network = m.apps.NetworkRange()
		}
		return want
	}, []store.Op{m.nodes.Collection.OpCheck(n.ID, store.AnyRevision)})
	want.Revision = revision
	return want, err
}

// Plan records the revision that a node has applied and returns its newest plan, or nil if the node is up to date.
func (m *Master) Plan(ctx context.Context, id string, applied int64, applyError string) (*workload.Plan, error) {
	n, err := m.member(ctx, id)
	if err != nil {
		return nil, err
	}
	m.stats.edit(id, func(f *nodeStats) {
		f.applied = applied
		f.applyError = applyError
	})
	m.publishNode(id)
	m.monitor.JudgeSoon(id)
	if r, ok := m.plans.Get(id); ok {
		if r.Revision == applied {
			return nil, nil
		}
		p := r.Value
		p.Revision = r.Revision
		return &p, nil
	}
	p, err := m.ensurePlan(ctx, n)
	return &p, err
}

// knownRevision validates the plan revision that a node reports as applied. It returns 0 if the revision is newer than
// the masters' plan, as after restoring an older backup, so that the node is sent the current plan. If the check needs
// a quorum and there is none, it returns ErrNoQuorum after two seconds.
func (m *Master) knownRevision(ctx context.Context, id string, applied int64) (int64, error) {
	if applied < 0 {
		return 0, topology.Invalidf("applied_revision %d is negative", applied)
	}
	if p, _ := m.plans.Get(id); applied <= p.Revision {
		return applied, nil
	}
	// Another master may have sent that plan while this master was stalled or partitioned.
	if err := m.Fresh(ctx); err != nil {
		return 0, err
	}
	if p, _ := m.plans.Get(id); applied <= p.Revision {
		return applied, nil
	}
	return 0, nil
}

// viewPause is the pause after a round of views for each node in each view: 10 ms for 10 nodes, and 4 s for 200.
const viewPause = 100 * time.Microsecond

// announceViews sends the cluster view to every attached node whenever it changes. A round costs nodes × nodes, so
// changes in quick succession share the next round.
func (m *Master) announceViews(ctx context.Context) error {
	for loop.Wait(ctx, m.announce, 0) {
		all := m.sessions.All()
		for _, s := range all {
			s.SendView()
		}
		wake.Sleep(ctx, time.Duration(len(all)*len(all))*viewPause)
	}
	return nil
}

// planContested is the alert kind for a node that keeps its own plan.
const planContested = "PlanContested"

// hasPlanConflict reports whether a node runs a plan from revisions that the masters have lost. The node keeps that
// plan until an administrator decides.
func (m *Master) hasPlanConflict(id string) bool {
	l, ok := m.stats.get(id)
	return ok && m.Epoch().Gaps.Lost(l.applied)
}

// checkPlanConflict raises or clears the alert for a node that keeps its own plan.
func (m *Master) checkPlanConflict(ctx context.Context, id string) {
	if !m.hasPlanConflict(id) {
		m.clear(ctx, alertID(planContested, id))
		return
	}
	p, err := m.NodePlan(ctx, id)
	if err != nil || len(p.Start)+len(p.Stop) == 0 { // the node switches to the masters' plan automatically
		return
	}
	m.raise(ctx, workload.Alert{
		Kind: planContested, Node: id, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("the node runs a plan (revision %d) that the masters have lost: "+
			"their plan would stop %d of its containers and start %d",
			p.Applied, len(p.Stop), len(p.Start)),
		Hint: fmt.Sprintf(
			"run `piccolo node plan %s` to see the differences and add --accept to apply the masters' plan; "+
				"or redeploy the missing apps, and the node switches automatically", p.Name),
	})
}

// NodePlan compares a node's instances with the masters' plan for it.
func (m *Master) NodePlan(ctx context.Context, id string) (workload.NodePlan, error) {
	n, err := m.member(ctx, id)
	if err != nil {
		return workload.NodePlan{}, err
	}
	out := workload.NodePlan{
		Node:      id,
		Name:      n.Name,
		Contested: m.hasPlanConflict(id),
		Start:     []workload.PlanChange{},
		Stop:      []workload.PlanChange{},
	}
	plan, ok := m.plans.Get(id)
	if !ok {
		return out, fmt.Errorf("plan of node %s: %w", n.Name, store.ErrNotFound)
	}
	l, _ := m.stats.get(id)
	out.Revision = plan.Revision
	out.Applied = l.applied
	report, _ := m.reports.Get(id)
	out.Compare(plan.Value.Instances, report.Value.Instances)
	return out, nil
}

// AcceptPlan applies the masters' plan to a node that keeps its own. It returns topology.ErrTransition unless the node
// keeps a plan of revision own.
func (m *Master) AcceptPlan(ctx context.Context, id string, own int64) (topology.Node, error) {
	if l, _ := m.stats.get(id); !m.hasPlanConflict(id) || l.applied != own {
		return topology.Node{}, fmt.Errorf(
			"apply the masters' plan on %s instead of plan %d: %w: the node has no conflicting plan of that revision",
			m.nodes.NameOf(id), own, topology.ErrTransition)
	}
	return m.changeNode(ctx, id, func(n *topology.Node) error {
		n.Supersedes = max(n.Supersedes, own)
		return nil
	})
}

// quietWithin is the wall-clock time after the start of an epoch during which a starting master waits for earlier
// leases to expire. Later starts are not delayed.
const quietWithin = 10 * time.Minute

// mayHoldOldLease reports whether some node may still hold a lease from masters whose last writes this epoch has lost.
// If so, an exclusive instance of p may be running elsewhere.
func (m *Master) mayHoldOldLease(p workload.Plan) bool {
	e := m.Epoch()
	if e.By == "" || m.opts.Now().Sub(e.Since) > quietWithin {
		return false
	}
	return time.Since(m.began) < m.leaseTTL()+apps.StopTime(p.Instances)
}

// mayLease reports whether a node may get a lease now. While old leases may exist, the node must already run all its
// exclusive instances, which shows that it held the lease.
func (m *Master) mayLease(s *sessions.Session, p workload.Plan) bool {
	if !m.mayHoldOldLease(p) {
		return true
	}
	for _, i := range p.Instances {
		if i.Exclusive && !i.Stopped && !s.Runs(i.ID) {
			return false
		}
	}
	return true
}

const (
	// maxSealedPlans limits the bytes in one response, well below the maximum message size. A node that gets a partial
	// response asks again.
	maxSealedPlans = 4 << 20
	// maxHave limits the number of plans that a node may claim to carry.
	maxHave = 1000
	// maxCarriers limits the nodes that relay one plan. Without a limit, the traffic of a deploy would grow with the
	// square of the number of nodes.
	maxCarriers = 10
)

// sealedPlans caches sealed plans by node ID, because several nodes request the same plan to relay it.
type sealedPlans struct {
	mu      sync.Mutex
	written map[string]sealedPlan
}

type sealedPlan struct {
	revision int64
	epoch    uint64
	content  []byte
}

// SealedPlans returns the newest plans that an attached node should relay, except those listed in have.
// Each plan is encrypted to its node. more is true if some plans did not fit.
func (m *Master) SealedPlans(
	ctx context.Context,
	connection, id string,
	have map[string]int64,
) (out [][]byte, more bool, err error) {
	n, _, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return nil, false, err
	}
	if len(have) > maxHave {
		cause := topology.Invalidf("too many plans listed (%d): the limit is %d", len(have), maxHave)
		return nil, false, fmt.Errorf("send sealed plans to node %s: %w", n.Name, cause)
	}
	plans := m.carriedBy(id)
	lean.SortFunc(plans, func(a, b store.Record[workload.Plan]) int { return cmp.Compare(b.Revision, a.Revision) })
	total := 0
	for _, p := range plans {
		if have[p.Key] == p.Revision {
			continue
		}
		b := m.SealedPlan(p.Key)
		total += len(b)
		if total > maxSealedPlans {
			return out, true, nil
		}
		if b != nil {
			out = append(out, b)
		}
	}
	return out, false, nil
}

// SealedPlan returns a node's newest plan, encrypted for another node to relay. It returns nil if there is no plan or
// the node has not reported its key.
func (m *Master) SealedPlan(node string) []byte {
	p, ok := m.plans.Get(node)
	if !ok || !m.sealable(node) {
		return nil
	}
	epoch := m.Epoch()
	m.sealed.mu.Lock()
	defer m.sealed.mu.Unlock()
	l := m.sealed.written[node]
	if l.revision == p.Revision && l.epoch == epoch.Known().Number {
		return l.content
	}
	report, _ := m.reports.Get(node)
	plan := p.Value
	plan.Revision = p.Revision
	b, err := m.opts.Seal(report.Value.Key, epoch, plan)
	if err != nil {
		m.opts.Logger.Warn("cannot seal plan for relaying", "node", m.nodes.NameOf(node), "error", err)
		b = nil // cached, so it is not retried
	}
	m.sealed.written[node] = sealedPlan{
		revision: p.Revision,
		epoch:    epoch.Known().Number,
		content:  b,
	}
	return b
}

// sealable reports whether other nodes may relay a node's plan.
func (m *Master) sealable(node string) bool {
	n, ok := m.nodes.Get(node)
	r, reported := m.reports.Get(node)
	tooOld := n.Value.Format < topology.OldestFormat || m.alerts.Has(alertID(nodeTooOld, node))
	refused := n.Value.Status == topology.StatusTerminating || tooOld
	return ok && !refused && reported && len(r.Value.Key) > 0
}

// carriedBy returns the plans that a node relays: those of its nearest neighbors on both sides, in a ring of the nodes
// sorted by site and ID.
func (m *Master) carriedBy(id string) (out []store.Record[workload.Plan]) {
	var ring [][2]string
	for _, n := range m.nodes.All() {
		if n.Key == id || m.sealable(n.Key) {
			ring = append(ring, [2]string{n.Value.Site(), n.Key})
		}
	}
	lean.SortFunc(ring, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	own := slices.IndexFunc(ring, func(n [2]string) bool { return n[1] == id })
	for i, n := range ring {
		if ahead := (i - own + len(ring)) % len(ring); i == own || min(ahead, len(ring)-ahead) > maxCarriers/2 {
			continue
		}
		if p, ok := m.plans.Get(n[1]); ok {
			out = append(out, p)
		}
	}
	return out
}

// newestPlan returns the highest revision among the plans that a node relays.
func (m *Master) newestPlan(id string) (newest int64) {
	for _, p := range m.carriedBy(id) {
		newest = max(newest, p.Revision)
	}
	return newest
}

func (l *sealedPlans) forget(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.written, id)
}

// Drain returns what happens to a node's instances if it is put into Maintenance.
func (m *Master) Drain(id string) ([]placement.DrainStep, error) { return m.apps.Drain(id) }
