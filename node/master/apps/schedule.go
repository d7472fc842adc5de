package apps

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// exclusiveMargin is the wait after a node's lease expires, on top of the stop grace period, before its exclusive
	// instances may run elsewhere. It covers the fencer stopping them for a hung daemon, plus a few seconds for a busy
	// machine.
	exclusiveMargin = 15 * time.Second
	// maxFences limits the extra checks in a plan transaction.
	maxFences = 5
	// plansAtOnce limits the plans in one transaction; see store.MaxTxnOps.
	plansAtOnce = 25
)

// scheduler is the leader's placement state. Only the planning loop uses it.
type scheduler struct {
	began time.Time
	// lost and unleased hold the time, by the leader's clock, since which each node has been lost or without a lease.
	lost, unleased map[string]time.Time
	returning      returningNodes
	stopped        *stoppedNodes
	progress       placement.Progress
	// stored holds the digests of the stored plans, by node ID.
	stored map[string]storedPlan
}

func newScheduler(m *Manager) *scheduler {
	return &scheduler{
		began: time.Now(), lost: map[string]time.Time{}, unleased: map[string]time.Time{},
		returning: newReturningNodes(m), stopped: newStoppedNodes(), stored: map[string]storedPlan{},
	}
}

// HasExclusive reports whether any of the instances is exclusive.
func HasExclusive(instances []workload.Instance) bool {
	return slices.ContainsFunc(instances, func(i workload.Instance) bool { return i.Exclusive })
}

// StopTime returns the time after a node's lease expires by which its exclusive instances have certainly stopped.
func StopTime(instances []workload.Instance) time.Duration {
	grace := time.Duration(0)
	for _, i := range instances {
		if i.Exclusive {
			grace = max(grace, time.Duration(i.Spec.StopGrace), time.Duration(i.Lingers))
		}
	}
	return exclusiveMargin + grace
}

// observe records which nodes are lost, which have returned and which hold no lease.
func (s *scheduler) observe(m *Manager) {
	note := func(since map[string]time.Time, id string, is bool) {
		_, known := since[id]
		if !is {
			delete(since, id)
		} else if !known {
			since[id] = time.Now()
		}
	}
	for _, n := range m.opts.Nodes.All() {
		leased := m.opts.Leases.Has(n.Key)
		attached := m.opts.Sessions.Attached(n.Key)
		lost := n.Value.Lost()
		_, wasLost := s.lost[n.Key]
		s.returning.observe(n.Key, lost, wasLost, attached)
		note(s.lost, n.Key, lost)
		note(s.unleased, n.Key, !leased && !attached)
	}
	for _, since := range []map[string]time.Time{s.lost, s.unleased} {
		maps.DeleteFunc(since, func(id string, _ time.Time) bool { return !m.opts.Nodes.Has(id) })
	}
	maps.DeleteFunc(s.stored, func(id string, _ storedPlan) bool { return !m.opts.Nodes.Has(id) })
	s.stopped.track(s.lost, m.opts.Sessions.Restarting)
}

// released reports whether a node has certainly stopped its exclusive instances. If not, it returns the time remaining,
// or 0 if unknown. A lease may have been granted and expired since the last observe. If this master has never seen a
// lease, as after a restore, the node may still hold an earlier one.
func (s *scheduler) released(m *Manager, n topology.Node, assigned []workload.Instance) (bool, time.Duration) {
	since, ok := s.unleased[n.ID]
	if !ok {
		return false, 0
	}
	wait := StopTime(assigned)
	leased := m.opts.Sessions.Leased(n.ID)
	switch {
	case leased.IsZero():
		wait += m.opts.Sessions.LeaseTTL()
	case leased.After(since):
		since = leased
	}
	left := wait - time.Since(since)
	return left <= 0, max(left, 0)
}

// untilRelease returns the delay until the release of a node needs another schedule, or 0 if none is due. b is the node
// as the last schedule saw it.
func (s *scheduler) untilRelease(m *Manager, b placement.Board) time.Duration {
	released, left := s.released(m, b.Node, b.Assigned)
	if released && !b.Released { // the deadline passed during that schedule
		return time.Millisecond
	}
	return left
}

// errBehind means that one mirror lags behind another.
var errBehind = fmt.Errorf("store mirror is out of date: %w", store.ErrConflict)

// situation returns the current input for placement. s is nil for read-only use on any master; lost nodes then count as
// just lost.
func (m *Manager) situation(s *scheduler) (placement.Situation, error) {
	suspension := m.Hooks.Suspension()
	out := placement.Situation{Now: m.opts.Now(), Left: m.MissingData()}
	if s != nil {
		out.Elapsed = time.Since(s.began)
		out.Progress = s.progress
		out.Suspended = suspension.Active()
	}
	for _, d := range out.Left {
		if n, ok := m.opts.Nodes.Get(d.Node); ok && n.Value.Status != topology.StatusTerminating {
			return out, errBehind
		}
	}
	for _, r := range m.apps.All() {
		t, err := m.target(r)
		if err != nil {
			return out, err
		}
		out.Targets = append(out.Targets, t)
	}
	out.Homes = m.Hooks.homes() // after the targets, so that features see at least the same revisions
	out.Left = m.withoutRelocated(out)
	for _, r := range m.opts.Nodes.All() {
		n := r.Value
		plan, _ := m.opts.Plans.Get(n.ID)
		n.PlanRevision = plan.Revision
		leaves := n.Status == topology.StatusTerminating
		if n.Status == topology.StatusPending || leaves && !HasExclusive(plan.Value.Instances) {
			continue
		}
		b := placement.Board{
			Node:     n,
			Statuses: map[string]workload.InstanceStatus{},
			Lost:     leaves || n.Lost() || slices.Contains(suspension.Away, n.ID),
			Assigned: plan.Value.Instances,
		}
		paths, _ := m.paths.Get(n.ID)
		b.Paths = paths.Value.Paths
		if report, ok := m.opts.Reports.Get(n.ID); ok {
			b.Shares = report.Value.Shares
			b.Reported = true
			b.Devices = report.Value.Devices
			b.Volumes = report.Value.Volumes
			b.Networks = report.Value.Networks
			for _, i := range report.Value.Instances {
				b.Statuses[i.ID] = i
			}
		}
		if s != nil {
			if since, ok := s.lost[n.ID]; ok {
				b.LostFor = time.Since(since)
				b.Answering = s.stopped.answering(n.ID, b.Assigned)
			}
			if m.opts.Rekeyed && m.opts.OldKeys(n.ID) { // its containers are still running
				b.Answering = map[string]bool{}
				for _, i := range b.Assigned {
					b.Answering[i.ID] = true
				}
			}
			if !b.Lost {
				b.Returning = s.returning.left(n.ID)
			}
			b.Released, _ = s.released(m, n, b.Assigned)
		}
		out.Boards = append(out.Boards, b)
	}
	return out, nil
}

// target returns the placement target for an app. An app without a target would be removed, so if its desired revision
// is unreadable, it keeps the revision of its rollout.
func (m *Manager) target(record store.Record[workload.AppRecord]) (placement.Target, error) {
	name := record.Value.Name
	rollout, _ := m.rollouts.Get(name)
	t := placement.Target{Record: record.Value, Rollout: rollout.Value}
	if g, ok := m.revisions.Get(revisionKey(name, t.Rollout.Good)); ok {
		good, _ := g.Value.WithReplicas(record.Value.Replicas).WithFiles(m.fileVersion)
		t.Good = &good
	}
	wanted, ok := m.revisions.Get(revisionKey(name, record.Value.Revision))
	if !ok && m.revisions.Seen() < record.Revision {
		return t, errBehind
	}
	if !ok {
		t.Record.Revision = t.Rollout.Revision
		t.Record.Turns = t.Rollout.Turns
		if wanted, ok = m.revisions.Get(revisionKey(name, t.Rollout.Revision)); !ok {
			return t, fmt.Errorf("cannot read revision %d of app %s, which blocks all scheduling: "+
				"redeploy it with `piccolo deploy`, or run `piccolo app rm %s`",
				record.Value.Revision, name, name)
		}
	}
	t.Wanted, _ = wanted.Value.WithReplicas(record.Value.Replicas).WithFiles(m.fileVersion)
	return t, nil
}

// schedule computes and writes the plans. It returns the delay until the next run, or 0 to wait for a change.
func (o *leaderTerm) schedule(ctx context.Context) (time.Duration, error) {
	m := o.m
	s := o.scheduler
	config, ok := m.opts.Config()
	if !ok {
		return 0, ErrNoCluster
	}
	s.observe(m)
	if err := s.returning.removeReported(ctx, m); err != nil {
		return 0, err
	}
	seen := m.left.Seen()
	pathsSeen := m.paths.Seen()
	fences := m.Hooks.fences()
	situation, err := m.situation(s)
	if err != nil {
		return 0, err
	}
	if err := o.keepLeft(ctx, situation.Left, seen); err != nil {
		return 0, err
	}
	decided := m.decide(situation)
	if err := o.steerRollbacks(ctx, situation.Targets, decided.Rollouts); err != nil {
		return 0, err
	}
	s.progress = decided.Progress
	network, err := o.network(ctx, situation, decided.Plans)
	if err != nil {
		return 0, err
	}
	renew, err := m.Certs.Assign(ctx, o.scheduleFence(), network)
	if err != nil {
		return 0, err
	}
	features, err := m.Hooks.featurePlans(situation.Boards, decided.Plans)
	if err != nil {
		return 0, err
	}
	again := loop.Earlier(decided.Again, renew)
	var changes []planChange
	// Nodes of one kind get the same table of the network.
	type nodeKind struct {
		ports       topology.PortList
		locksLogins bool
	}
	tables := map[nodeKind]digest{}
	for _, b := range situation.Boards {
		again = loop.Earlier(again, s.untilRelease(m, b))
		want := workload.PlanFor(config, b.Node)
		want.Instances = decided.Plans[b.Node.ID]
		want.Network = network.Of(b.Node.ID).Offering(b.Node.Ports)
		kind := nodeKind{b.Node.Ports, b.Node.Format < workload.ForwardAuthFormat}
		if kind.locksLogins {
			want.Network = want.Network.WithLoginsLocked()
		}
		if want.Network != nil {
			want.Network.Public = workload.PublicAccessOf(b.Node)
		}
		if m.opts.Upgrade != nil {
			want.Upgrade = m.opts.Upgrade(b.Node)
		}
		want.Standby = decided.Standby[b.Node.ID]
		want.Features = features[b.Node.ID]
		table, known := tables[kind]
		if want.Network == nil {
			table = tableDigest(nil)
		} else if !known {
			table = tableDigest(want.Network)
			tables[kind] = table
		}
		if change, differs := s.planChange(ctx, m, b, want, table); differs {
			changes = append(changes, change)
		}
	}
	fences = append(fences, m.left.Collection.OpCheckAll(seen))
	fences = append(fences, m.leftRunning(situation.Boards, decided.Plans)...)
	if err := o.commitPlans(ctx, changes, fences...); err != nil {
		return 0, err
	}
	for _, move := range decided.Moves {
		m.publishWork(move)
	}
	return again, errors.Join(
		o.keepPaths(ctx, decided.Paths, pathsSeen),
		o.keepRollouts(ctx, situation.Targets, decided.Rollouts),
		o.reserveSecrets(ctx, config, situation.Targets),
	)
}

// keepRollouts writes changed rollouts and deletes those of removed apps. The same transaction reverts the tags of a
// failed image update, because the user's next command may resolve them, or replace the failed revision.
func (o *leaderTerm) keepRollouts(
	ctx context.Context,
	targets []placement.Target,
	rollouts map[string]workload.Rollout,
) error {
	m := o.m
	tags, _, err := m.moveTags(m.tagsToRevert(targets, rollouts), nil)
	if err != nil {
		return err
	}
	ops := append([]store.Op{o.scheduleFence()}, tags...)
	for _, r := range m.rollouts.All() {
		if !m.apps.Has(r.Key) {
			ops = append(ops, m.rollouts.Collection.OpDelete(r.Key, r.Revision))
		}
	}
	var changed []workload.Rollout
	for name, want := range rollouts {
		have, ok := m.rollouts.Get(name)
		if ok && sameRollout(have.Value, want) {
			continue
		}
		ops = append(ops, m.rollouts.OpPut(name, have.Revision, want))
		changed = append(changed, want)
	}
	if len(ops) == 1 {
		return nil
	}
	revision, err := m.opts.Store.Commit(ctx, ops[:min(len(ops), store.MaxTxnOps)]...)
	if err != nil {
		return fmt.Errorf("store rollouts: %w", err)
	}
	for _, r := range changed {
		m.opts.Logger.Info("app state changed",
			"app", r.App, "state", r.State, "revision", r.Revision, "reason", r.Reason)
	}
	if len(tags) > 0 { // the transaction need not contain a rollout
		return m.opts.Fresh(ctx)
	}
	return m.rollouts.Wait(ctx, revision)
}

// writeConflict reports whether a write failed because of a concurrent change.
func writeConflict(err error) bool {
	return errors.Is(err, store.ErrConflict) || errors.Is(err, store.ErrExists) || errors.Is(err, store.ErrNotFound)
}

// ErrNoCluster means that the cluster configuration is unreadable. Scheduling and joins stop, because falling back to
// defaults would change the cluster unexpectedly.
var ErrNoCluster = errors.New("cannot read the cluster configuration")

// replanPause is the delay before the planner retries after an error.
const replanPause = time.Second

// conflictPause is the maximum delay before the planner retries after a write conflict.
const conflictPause = 100 * time.Millisecond

// leaderTerm is one term of this master as leader; see package master.
type leaderTerm struct {
	m         *Manager
	term      store.Term
	scheduler *scheduler
}

// scheduleFence fences a write of the scheduler. A removal frees no space until a whole schedule has been written.
func (o *leaderTerm) scheduleFence() store.Op { return o.term.Fence().ForRemoval() }

// Lead runs the leader-only loops, such as planning and image pruning, until ctx is done or the term ends.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	o := &leaderTerm{m: m, term: term, scheduler: newScheduler(m)}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return o.plan(ctx) })
	g.Go(func() error { return o.probeStopped(ctx) })
	g.Go(func() error { return o.pruneImages(ctx) })
	g.Go(func() error { return m.Certs.Order(ctx, term) })
	return g.Wait()
}

// plan keeps every node's plan in sync with the cluster configuration, the node's record and the apps.
func (o *leaderTerm) plan(ctx context.Context) error {
	for {
		again, err := o.schedule(ctx)
		switch {
		case writeConflict(err): // the conflicting change also wakes this loop
			again = conflictPause
		case err != nil && ctx.Err() == nil:
			o.m.opts.Logger.Warn("cannot write plans, retrying", "error", err)
			again = replanPause
		}
		if !loop.Wait(ctx, o.m.replan, again) {
			return nil
		}
	}
}

func sameJSON(a, b any) bool {
	left, err := json.Marshal(a)
	right, err2 := json.Marshal(b)
	return err == nil && err2 == nil && bytes.Equal(left, right)
}
