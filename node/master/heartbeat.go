package master

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// attachment is the record under leases/<id>: which master a node's
// heartbeats reach. It disappears with its lease, which every heartbeat keeps
// alive without a write.
type attachment struct {
	Master string `json:"master"`
	// TTL of the lease in seconds.
	TTL int `json:"ttl"`
}

func (m *Master) leaseChanged(id string, _, new *attachment) {
	if _, ok := m.nodes.Get(id); ok || new != nil {
		m.stats.edit(id, func(f *nodeStats) { f.leased = time.Now() })
	}
	m.apps.Replan() // exclusive instances wait for it
	if new == nil {
		m.monitor.Suspect(id, "lease")
	}
}

// leaseSlack is for a heartbeat's way.
const leaseSlack = time.Second

// leaseTTL is how long a node may be silent: three heartbeats and a second
// for the way.
func (m *Master) leaseTTL() time.Duration {
	config, ok := m.config()
	if !ok {
		config = topology.DefaultConfig()
	}
	return topology.MissedHeartbeats*time.Duration(config.HeartbeatInterval) + leaseSlack
}

// renewLease keeps the node's lease alive, or grants one where there is none
// or where the heartbeat's interval has changed. It returns how long nobody else
// runs the node's exclusive instances. A full disk takes no new lease (0), which
// ends no session: the end of the old one only makes the leader ask the node.
func (m *Master) renewLease(ctx context.Context, id string) (time.Duration, error) {
	ttl := m.leaseTTL()
	r, ok := m.leases.Get(id)
	length := max(ttl, m.keepLongerLease(id, r.Value, ttl))
	want := attachment{Master: m.opts.Self, TTL: int(length.Seconds())}
	revision := r.Revision
	defer func() { m.stats.edit(id, func(f *nodeStats) { f.lease = revision }) }()
	if ok && r.Value == want {
		err := m.opts.Store.KeepAlive(ctx, r.Lease)
		if !errors.Is(err, store.ErrNotFound) {
			return ttl - leaseSlack, err
		}
	}
	lease, err := m.opts.Store.Grant(ctx, length)
	if errors.Is(err, store.ErrDiskFull) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("grant lease to node %s: %w", id, err)
	}
	revision, _, err = m.leases.Collection.Put(ctx, id, want, store.WithLease(lease), store.Urgent())
	if err != nil {
		return 0, fmt.Errorf("keep lease of node %s: %w", id, err)
	}
	if err := m.leases.Wait(ctx, revision); err != nil { // or the next heartbeat would grant another one
		return 0, err
	}
	// Its exclusive instances may have been given away before this lease: the
	// plan that says so must be known here when the node is answered.
	return ttl - leaseSlack, m.Fresh(ctx)
}

// keepLongerLease is how long a node's lease must be though a shorter one was asked for
// meanwhile, 0 for no longer: until the word that the longer one was given with
// has surely ended, the node may go by it, because it need not have heard another.
func (m *Master) keepLongerLease(id string, had attachment, ttl time.Duration) time.Duration {
	before := time.Duration(had.TTL) * time.Second
	var out time.Duration
	m.stats.edit(id, func(f *nodeStats) {
		switch {
		case before <= ttl:
			f.shorter = time.Time{}
		case f.shorter.IsZero() || had.Master != m.opts.Self:
			f.shorter, out = time.Now(), before
		case time.Since(f.shorter) <= before:
			out = before
		}
	})
	return out
}

// Heartbeat takes a sign of life over the connection of the node's session.
// It writes nothing while the node's state does not change.
func (m *Master) Heartbeat(ctx context.Context, connection string, h workload.Heartbeat) (workload.HeartbeatReply, error) {
	n, s, err := m.sessionNode(ctx, connection, h.Node)
	if err != nil {
		return workload.HeartbeatReply{}, err
	}
	if h, err = validate.Heartbeat(h); err == nil {
		h.AppliedRevision, err = m.knownRevision(ctx, h.Node, h.AppliedRevision)
	}
	if err != nil {
		return workload.HeartbeatReply{}, fmt.Errorf("heartbeat of node %s: %w", n.Name, err)
	}
	if before, ok := m.stats.get(h.Node); !ok || before.at.IsZero() || !reflect.DeepEqual(before.held, h.Held) {
		defer wake.Up(m.handOut)
	}
	m.stats.heartbeat(h, m.opts.Now())
	m.figures.Record(h.Node, h.Usage, time.Since(m.began))
	if n.Format != s.Hello.Format { // a master of format 0 has written the record
		if _, err := m.changeNode(ctx, h.Node, func(n *topology.Node) error {
			n.Format, n.FormatOf = s.Hello.Format, n.Version
			return nil
		}); err != nil {
			m.opts.Logger.Info("a node's format is not noted: the next heartbeat tries again", "node", n.Name, "error", err)
		}
	}
	lease, err := m.renewLease(ctx, h.Node)
	if err != nil {
		return workload.HeartbeatReply{}, err
	}
	m.monitor.Alive(h.Node)
	m.sessions.Changed(h.Node)
	m.checkClock(ctx, h)
	m.checkPlanConflict(ctx, h.Node)
	p, ok := m.plans.Get(h.Node)
	if !ok || !m.mayLease(s, p.Value) {
		lease = 0 // nobody knows what it may run
	}
	return workload.HeartbeatReply{PlanRevision: p.Revision, MasterTime: m.opts.Now(), Lease: lease, NewestPlan: m.newestPlan(h.Node), History: m.history.Heard(h.Node)}, nil
}

// reportTries bounds the attempts to write a report while its node's lease changes.
const reportTries = 3

// fullAgain is the pause before another attempt to keep a report on a disk that was
// full.
const fullAgain = time.Second

// maxSkew between a node's clock and this master's before it is an alert. A
// skewed clock never makes a node NotReady: nothing in Piccolo's ordering or
// expiry depends on it.
const maxSkew = 5 * time.Minute

func (m *Master) checkClock(ctx context.Context, h workload.Heartbeat) {
	if h.Usage.At.IsZero() {
		return
	}
	skew := h.Usage.At.Sub(m.opts.Now())
	if skew.Abs() < maxSkew {
		m.clear(ctx, alertID("ClockSkew", h.Node))
		return
	}
	direction := "ahead of"
	if skew < 0 {
		direction = "behind"
	}
	m.raise(ctx, workload.Alert{
		Kind: "ClockSkew", Node: h.Node, Severity: workload.SeverityWarning,
		Message: "the node's clock is far " + direction + " the master's",
		Hint:    "`timedatectl set-ntp true` on the node, or set its clock with `date -s`",
	})
}

// Report takes what a node says of itself over the connection of its session
// and writes it if its content changed. A change above the node's pace waits
// as a whole, its conditions too, and a newer one takes its place: it is
// written by the session's own goroutine when the pace allows, or when a full
// disk has space again. One that waits when the session ends is gone; the node's
// next session begins with a report.
func (m *Master) Report(ctx context.Context, connection string, r workload.Report) error {
	n, s, err := m.sessionNode(ctx, connection, r.Node)
	if err != nil {
		return err
	}
	if r, err = validate.Report(r); err != nil {
		return fmt.Errorf("report of node %s: %w", n.Name, err)
	}
	if old, ok := m.reports.Get(r.Node); ok && !r.Complete {
		if len(r.Containers) == 0 {
			r.Containers = old.Value.Containers // what was known last, before Podman and the agent were down
		}
		r.Instances = withUnseen(r.Instances, old.Value.Instances)
	}
	s.Said(r.Instances)
	content, err := reportContent(r)
	if err != nil {
		return fmt.Errorf("report of node %s: %w: %w", n.Name, topology.ErrInvalid, err)
	}
	m.stats.reports.Add(1)
	select { // reports of one session are kept in their order
	case s.Reporting <- struct{}{}:
		defer func() { <-s.Reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	cost := 1 + len(content)/reportUnit
	switch {
	case m.stored(r.Node, content):
		s.Late(nil, 0)
	case m.stats.paces.of(r.Node).reports.reserve(time.Now(), cost) > 0:
		s.Late(&r, cost)
		wake.Up(s.Overdue)
		return nil
	default:
		s.Late(nil, 0)
	}
	err = m.keepReport(ctx, r)
	if errors.Is(err, store.ErrDiskFull) {
		s.Late(&r, cost)
		wake.Up(s.Overdue)
		return nil
	}
	return err
}

// withUnseen adds to the instances of a report those that the node told of before
// and cannot know of now: an agent that has restarted while Podman does not
// answer.
func withUnseen(told, before []workload.InstanceStatus) []workload.InstanceStatus {
	for _, i := range before {
		if len(told) < validate.MaxInstances && !slices.ContainsFunc(told, func(s workload.InstanceStatus) bool { return s.ID == i.ID }) {
			i.Halted = false
			told = append(slices.Clip(told), i)
		}
	}
	return told
}

// reportContent is what makes two reports differ.
func reportContent(r workload.Report) ([]byte, error) {
	r.Sequence, r.At = 0, time.Time{}
	return json.Marshal(r)
}

// stored reports whether this is what the node reported last.
func (m *Master) stored(id string, content []byte) bool {
	r, ok := m.reports.Get(id)
	if !ok {
		return false
	}
	old, err := reportContent(r.Value)
	return err == nil && bytes.Equal(old, content)
}

// lateReports writes what waits in a session, until ctx ends. What cannot be
// written ends the session, so that the node reports again.
func (m *Master) lateReports(ctx context.Context, s *sessions.Session) {
	for loop.Wait(ctx, s.Overdue, 0) {
		err := m.keepLate(ctx, s)
		for errors.Is(err, store.ErrDiskFull) {
			if !wake.Sleep(ctx, fullAgain) {
				return
			}
			err = m.keepLate(ctx, s)
		}
		if err != nil {
			s.End(fmt.Errorf("keep report: %w", err))
			return
		}
	}
}

func (m *Master) keepLate(ctx context.Context, s *sessions.Session) error {
	pace := m.stats.paces.of(s.Hello.Node).reports
	var cost int
	for {
		var waits bool
		cost, waits = s.Waits()
		if !waits {
			return nil
		}
		wait := pace.reserve(time.Now(), cost)
		if wait == 0 {
			break
		}
		if !wake.Sleep(ctx, wait) {
			return nil
		}
	}
	select {
	case s.Reporting <- struct{}{}:
		defer func() { <-s.Reporting }()
	case <-ctx.Done():
		return nil
	}
	r := s.Late(nil, 0)
	if r == nil {
		return nil
	}
	err := m.keepReport(ctx, *r)
	if errors.Is(err, store.ErrDiskFull) {
		s.Late(r, cost)
	}
	return err
}

// keepReport writes a report and makes the changes of state that follow.
func (m *Master) keepReport(ctx context.Context, r workload.Report) error {
	n, err := m.member(ctx, r.Node)
	if err != nil {
		return err
	}
	content := r
	content.Sequence, content.At = 0, time.Time{}
	var opts []store.WriteOption
	if old, ok := m.reports.Get(r.Node); !ok || old.Value.Conditions.String() != r.Conditions.String() {
		opts = append(opts, store.Urgent()) // a full disk is one of them
	}
	written, err := m.putReport(ctx, content, opts)
	if err != nil {
		return fmt.Errorf("keep report of node %s: %w", n.Name, err)
	}
	if written {
		m.stats.written.Add(1)
		m.checkPlanConflict(ctx, r.Node)
	}
	if n.Resources != r.Resources || n.Platform != r.Platform {
		if _, err := m.changeNode(ctx, r.Node, func(n *topology.Node) error {
			n.Resources, n.Platform = r.Resources, r.Platform
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// putReport writes a report unless its node has attached to another master since: what
// waited here, or in a call that hung, must not replace what the node has said there.
func (m *Master) putReport(ctx context.Context, r workload.Report, opts []store.WriteOption) (written bool, err error) {
	for try := 1; ; try++ {
		f, _ := m.stats.get(r.Node)
		fences := []store.Op{m.nodes.Collection.OpCheck(r.Node, store.AnyRevision), m.leases.OpCheck(r.Node, f.lease)}
		_, written, err = m.reports.Put(ctx, r.Node, func(workload.Report) workload.Report { return r }, fences, opts...)
		if try == reportTries || !errors.Is(err, store.ErrConflict) && !errors.Is(err, store.ErrExists) && !errors.Is(err, store.ErrNotFound) {
			return written, err
		}
		if err := m.Fresh(ctx); err != nil {
			return false, err
		}
		l, ok := m.leases.Get(r.Node)
		if ok && l.Value.Master != m.opts.Self && l.Revision != f.lease {
			return false, sessions.ErrReplaced
		}
		m.stats.edit(r.Node, func(now *nodeStats) {
			if now.lease == f.lease { // else a heartbeat has renewed it meanwhile
				now.lease = l.Revision
			}
		})
	}
}
