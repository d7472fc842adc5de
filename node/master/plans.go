package master

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// ensurePlan writes the plan of a node that has none yet, or an outdated one,
// and returns it with its revision. Its instances stay as they are. It writes
// none for a node that is gone.
func (m *Master) ensurePlan(ctx context.Context, n topology.Node) (workload.Plan, error) {
	c, ok := m.cluster.Get(clusterKey)
	if !ok {
		return workload.Plan{}, apps.ErrNoCluster
	}
	var want workload.Plan
	revision, _, err := m.plans.Put(ctx, n.ID, func(have workload.Plan) workload.Plan {
		want = workload.PlanFor(c.Value.Config, n)
		want.Instances, want.Network, want.Upgrade = have.Instances, have.Network, have.Upgrade
		if want.Network == nil { // it has no place there yet, and looks whether the range suits it
			want.Network = m.apps.NetworkRange()
		}
		return want
	}, []store.Op{m.nodes.Collection.OpCheck(n.ID, store.AnyRevision)})
	want.Revision = revision
	return want, err
}

// Plan returns the newest plan of a node, nil when applied is the newest, and
// takes the node's confirmation.
func (m *Master) Plan(ctx context.Context, id string, applied int64, applyError string) (*workload.Plan, error) {
	n, err := m.member(ctx, id)
	if err != nil {
		return nil, err
	}
	m.stats.edit(id, func(f *nodeStats) { f.applied, f.applyError = applied, applyError })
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

// knownRevision is what the node's word about the plan that it obeys is worth:
// 0 where it is newer than any plan that the masters have, as after a restore from an
// older copy. Such a node is given the newest plan that there is. ErrNoQuorum after two
// seconds where only the others could tell.
func (m *Master) knownRevision(ctx context.Context, id string, applied int64) (int64, error) {
	if applied < 0 {
		return 0, topology.Invalidf("applied_revision %d is negative", applied)
	}
	if p, _ := m.plans.Get(id); applied <= p.Revision {
		return applied, nil
	}
	// Another master may have given it that plan while this one was frozen or cut off.
	if err := m.Fresh(ctx); err != nil {
		return 0, err
	}
	if p, _ := m.plans.Get(id); applied <= p.Revision {
		return applied, nil
	}
	return 0, nil
}

// announceViews tells every attached node what the cluster looks like, each
// time that changes.
func (m *Master) announceViews(ctx context.Context) error {
	for loop.Wait(ctx, m.announce, 0) {
		for _, s := range m.sessions.All() {
			s.TellView()
		}
	}
	return nil
}

// planContested is the kind of the alert of a node that keeps its own plan.
const planContested = "PlanContested"

// hasPlanConflict reports whether a node obeys a plan of a part of the history that is
// lost here: it keeps that until an administrator chooses.
func (m *Master) hasPlanConflict(id string) bool {
	l, ok := m.stats.get(id)
	return ok && m.Epoch().Gaps.Lost(l.applied)
}

// checkPlanConflict says that a node keeps its own plan, with what the masters' would
// change there, as long as that is so.
func (m *Master) checkPlanConflict(ctx context.Context, id string) {
	if !m.hasPlanConflict(id) {
		m.clear(ctx, alertID(planContested, id))
		return
	}
	p, err := m.NodePlan(ctx, id)
	if err != nil || len(p.Start)+len(p.Stop) == 0 { // it comes over by itself
		return
	}
	m.raise(ctx, workload.Alert{
		Kind: planContested, Node: id, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("the node keeps its plan (revision %d), which the masters have lost: by theirs %d of its containers would stop, and %d others start", p.Applied, len(p.Stop), len(p.Start)),
		Hint:    fmt.Sprintf("`piccolo node plan %s` shows which; with --accept the masters' plan counts; or deploy again what is missing, and the node comes over by itself", p.Name),
	})
}

// NodePlan tells how what a node runs stands to the masters' plan for it.
func (m *Master) NodePlan(ctx context.Context, id string) (workload.NodePlan, error) {
	n, err := m.member(ctx, id)
	if err != nil {
		return workload.NodePlan{}, err
	}
	out := workload.NodePlan{Node: id, Name: n.Name, Contested: m.hasPlanConflict(id), Start: []workload.PlanChange{}, Stop: []workload.PlanChange{}}
	plan, ok := m.plans.Get(id)
	if !ok {
		return out, fmt.Errorf("the plan of node %s: %w", n.Name, store.ErrNotFound)
	}
	out.Revision = plan.Revision
	if l, ok := m.stats.get(id); ok {
		out.Applied = l.applied
	}
	report, _ := m.reports.Get(id)
	out.Compare(plan.Value.Instances, report.Value.Instances)
	return out, nil
}

// AcceptPlan makes the masters' plan count on a node that keeps its own, which
// must be of that revision. topology.ErrTransition where it is not.
func (m *Master) AcceptPlan(ctx context.Context, id string, own int64) (topology.Node, error) {
	if l, _ := m.stats.get(id); !m.hasPlanConflict(id) || l.applied != own {
		return topology.Node{}, fmt.Errorf("make the masters' plan count on %s instead of plan %d: %w: it keeps none of that revision now", m.nodes.NameOf(id), own, topology.ErrTransition)
	}
	return m.changeNode(ctx, id, func(n *topology.Node) error {
		n.Supersedes = max(n.Supersedes, own)
		return nil
	})
}

// quietWithin is how long after an epoch has begun, by the clock, a master that
// starts asks whether leases from before are over: an ordinary start later than
// that costs nobody anything.
const quietWithin = 10 * time.Minute

// mayHoldOldLease reports whether a node may still hold a lease of masters whose last
// decisions this part of the history has lost, so that an exclusive instance of a
// plan here may run elsewhere.
func (m *Master) mayHoldOldLease(p workload.Plan) bool {
	e := m.Epoch()
	if e.By == "" || m.opts.Now().Sub(e.Since) > quietWithin {
		return false
	}
	return time.Since(m.began) < m.leaseTTL()+apps.StopTime(p.Instances)
}

// mayLease reports whether a node may be given a lease now. In a quiet time only
// one that runs all its exclusive instances already: it has held the lease.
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
	// maxSealedPlans bounds the bytes of one answer, far below what a message may
	// have; who is not given all asks again.
	maxSealedPlans = 4 << 20
	// maxHave bounds what a node says that it carries.
	maxHave = 1000
)

// sealedPlans are the plans that this master has sealed for others to carry, by the
// id of their node: several carriers ask for the same.
type sealedPlans struct {
	mu      sync.Mutex
	written map[string]sealedPlan
}

type sealedPlan struct {
	revision int64
	epoch    uint64
	content  []byte
}

// SealedPlans gives an attached node the newest plans of the others, each sealed to
// its node, but for those that it has. more: there was no room for all.
func (m *Master) SealedPlans(ctx context.Context, connection, id string, have map[string]int64) (out [][]byte, more bool, err error) {
	n, _, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return nil, false, err
	}
	if len(have) > maxHave {
		return nil, false, fmt.Errorf("give the plans of others to node %s: %w", n.Name, topology.Invalidf("it says that it carries %d, at most %d are read", len(have), maxHave))
	}
	plans := m.plans.All()
	slices.SortFunc(plans, func(a, b store.Record[workload.Plan]) int { return cmp.Compare(b.Revision, a.Revision) })
	total := 0
	for _, p := range plans {
		if p.Key == id || have[p.Key] == p.Revision {
			continue
		}
		b := m.SealedPlan(p.Key)
		if total += len(b); total > maxSealedPlans {
			return out, true, nil
		}
		if b != nil {
			out = append(out, b)
		}
	}
	return out, false, nil
}

// SealedPlan is the newest plan of a node for another one to carry, nil where there is
// none, or where the node has not told its key.
func (m *Master) SealedPlan(node string) []byte {
	p, ok := m.plans.Get(node)
	if !ok || !m.sealable(node) {
		return nil
	}
	epoch := m.Epoch()
	m.sealed.mu.Lock()
	defer m.sealed.mu.Unlock()
	if l := m.sealed.written[node]; l.revision == p.Revision && l.epoch == epoch.Known().Number {
		return l.content
	}
	report, _ := m.reports.Get(node)
	plan := p.Value
	plan.Revision = p.Revision
	b, err := m.opts.Seal(report.Value.Key, epoch, plan)
	if err != nil {
		m.opts.Logger.Warn("a plan cannot be carried by other nodes", "node", m.nodes.NameOf(node), "error", err)
		b = nil // and is not tried again
	}
	m.sealed.written[node] = sealedPlan{p.Revision, epoch.Known().Number, b}
	return b
}

// sealable reports whether others may carry a node's plan.
func (m *Master) sealable(node string) bool {
	n, ok := m.nodes.Get(node)
	r, reported := m.reports.Get(node)
	return ok && n.Value.Status != topology.StatusTerminating && reported && len(r.Value.Key) > 0
}

// newestPlan is the newest revision of any plan that others than id may carry for
// its node.
func (m *Master) newestPlan(id string) (newest int64) {
	for _, p := range m.plans.All() {
		if p.Key != id && m.sealable(p.Key) {
			newest = max(newest, p.Revision)
		}
	}
	return newest
}

// forget drops the sealed plan of a node that is gone.
func (l *sealedPlans) forget(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.written, id)
}

// Drain returns what happens to a node's instances if it is put into Maintenance.
func (m *Master) Drain(id string) ([]placement.DrainStep, error) { return m.apps.Drain(id) }
