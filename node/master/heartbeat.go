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
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// attachment is the record under leases/<id> that names the master receiving a node's heartbeats. It is deleted when
// its lease expires. Each heartbeat renews the lease without a write.
type attachment struct {
	Master string `json:"master"`
	// TTL is the lease duration in seconds.
	TTL int `json:"ttl"`
}

func (m *Master) leaseChanged(id string, _, new *attachment) {
	if _, ok := m.nodes.Get(id); ok || new != nil {
		m.stats.edit(id, func(f *nodeStats) { f.leased = time.Now() })
	}
	m.apps.Replan() // exclusive instances wait for the lease
	if new == nil {
		m.monitor.Suspect(id, "lease")
	}
}

// leaseSlack allows for the transit time of a heartbeat.
const leaseSlack = time.Second

// leaseTTL returns how long a node may be silent: three heartbeat intervals plus leaseSlack.
func (m *Master) leaseTTL() time.Duration {
	config, ok := m.config()
	if !ok {
		config = topology.DefaultConfig()
	}
	return topology.MissedHeartbeats*time.Duration(config.HeartbeatInterval) + leaseSlack
}

// renewLease renews a node's lease, or grants a new one if there is none or the heartbeat interval has changed. It
// returns how long no other node will run the node's exclusive instances.
//
// If the disk is too full to grant a lease, it returns 0 and the session continues. Expiry of the old lease only makes
// the leader probe the node.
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
		return 0, fmt.Errorf("store lease of node %s: %w", id, err)
	}
	if err := m.leases.Wait(ctx, revision); err != nil { // otherwise the next heartbeat would grant another lease
		return 0, err
	}
	// The node's exclusive instances may have been reassigned before this lease was granted. This master must see that
	// plan before it replies.
	return ttl - leaseSlack, m.Fresh(ctx)
}

// keepLongerLease returns the previous lease duration while it must still be honored after the TTL was shortened, and 0
// otherwise. The node may have missed later replies, so it can rely on the longer lease until that has certainly
// expired.
func (m *Master) keepLongerLease(id string, had attachment, ttl time.Duration) time.Duration {
	before := time.Duration(had.TTL) * time.Second
	var out time.Duration
	m.stats.edit(id, func(f *nodeStats) {
		switch {
		case before <= ttl:
			f.shorter = time.Time{}
		case f.shorter.IsZero() || had.Master != m.opts.Self:
			f.shorter = time.Now()
			out = before
		case time.Since(f.shorter) <= before:
			out = before
		}
	})
	return out
}

// Heartbeat handles a heartbeat sent on the connection of the node's session. It writes nothing unless the node's state
// changes.
func (m *Master) Heartbeat(
	ctx context.Context,
	connection string,
	h workload.Heartbeat,
) (workload.HeartbeatReply, error) {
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
		defer wake.Up(m.reassignBackups)
	}
	m.stats.heartbeat(h, m.opts.Now())
	m.usage.Record(h.Node, h.Usage, time.Since(m.usage.Began))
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
		lease = 0 // it is not known what the node may run
	}
	return workload.HeartbeatReply{
		PlanRevision: p.Revision,
		MasterTime:   m.opts.Now(),
		Lease:        lease,
		NewestPlan:   m.newestPlan(h.Node),
		History:      m.history.Heard(h.Node),
	}, nil
}

// reportTries limits the attempts to write a report while the node's lease is changing.
const reportTries = 3

// fullAgain is the delay before a report is retried on a full disk.
const fullAgain = time.Second

// maxSkew is the clock difference between a node and this master that raises an alert. Skew never makes a node
// NotReady, because no ordering or expiry depends on it.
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
	n, _ := m.nodes.Get(h.Node)
	enableNTP := sshhint.Command(n.Value.IP, "timedatectl", "set-ntp", "true")
	m.raiseUnlessSuspended(ctx, workload.Alert{
		Kind: "ClockSkew", Node: h.Node, Severity: workload.SeverityWarning,
		Message: "the node's clock is far " + direction + " the master's",
		Hint:    "run " + enableNTP + ", or set its clock with `date -s`",
	})
}

// Report handles a report sent on the connection of the node's session, and stores it if its content changed.
//
// If the node exceeds its rate limit or the disk is full, the whole report, including its conditions, is queued and
// later written by the session's goroutine. A newer report replaces a queued one. A report still queued when the
// session ends is dropped, since every session starts with a new report.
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
			// Keep the last known containers from before Podman and the agent went down.
			r.Containers = old.Value.Containers
		}
		if len(r.Volumes) == 0 { // otherwise their services could start elsewhere, on empty ones
			r.Volumes = old.Value.Volumes
		}
		r.Instances = withUnseen(r.Instances, old.Value.Instances)
	}
	s.Said(r.Instances)
	content, err := reportContent(r)
	if err != nil {
		return fmt.Errorf("report of node %s: %w: %w", n.Name, topology.ErrInvalid, err)
	}
	m.stats.reports.Add(1)
	select { // keeps the reports of a session in order
	case s.Reporting <- struct{}{}:
		defer func() { <-s.Reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	cost := 1 + len(content)/reportUnit
	if !m.stored(r.Node, content) && m.reserveReport(r.Node, cost) > 0 {
		s.Late(&r, cost)
		wake.Up(s.Overdue)
		return nil
	}
	s.Late(nil, 0)
	err = m.keepReport(ctx, s, r)
	if errors.Is(err, store.ErrDiskFull) {
		s.Late(&r, cost)
		wake.Up(s.Overdue)
		return nil
	}
	return err
}

// withUnseen adds the instances of an earlier report that the new one lacks. An agent that restarts while Podman is
// unresponsive cannot see them.
func withUnseen(reported, before []workload.InstanceStatus) []workload.InstanceStatus {
	for _, i := range before {
		isInstance := func(s workload.InstanceStatus) bool { return s.ID == i.ID }
		if len(reported) < validate.MaxInstances && !slices.ContainsFunc(reported, isInstance) {
			i.Halted = false
			reported = append(slices.Clip(reported), i)
		}
	}
	return reported
}

// reportContent encodes a report for comparison, without its sequence number and time.
func reportContent(r workload.Report) ([]byte, error) {
	r.Sequence = 0
	r.At = time.Time{}
	return json.Marshal(r)
}

// stored reports whether content equals the node's stored report.
func (m *Master) stored(id string, content []byte) bool {
	r, ok := m.reports.Get(id)
	if !ok {
		return false
	}
	old, err := reportContent(r.Value)
	return err == nil && bytes.Equal(old, content)
}

// lateReports writes a session's queued reports until ctx is done. A failed write ends the session, so that the node
// reports again.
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
			s.End(fmt.Errorf("store report: %w", err))
			return
		}
	}
}

func (m *Master) keepLate(ctx context.Context, s *sessions.Session) error {
	var cost int
	for {
		var waits bool
		cost, waits = s.Waits()
		if !waits {
			return nil
		}
		wait := m.reserveReport(s.Hello.Node, cost)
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
	err := m.keepReport(ctx, s, *r)
	if errors.Is(err, store.ErrDiskFull) {
		s.Late(r, cost)
	}
	return err
}

// keepReport stores a report and makes the resulting state changes.
func (m *Master) keepReport(ctx context.Context, s *sessions.Session, r workload.Report) error {
	n, err := m.member(ctx, r.Node)
	if err != nil {
		return err
	}
	r.Sequence = 0
	r.At = time.Time{}
	opts := []store.WriteOption{store.ForRemoval(), store.Compress(split.Containers)}
	if old, ok := m.reports.Get(r.Node); !ok || old.Value.Conditions.String() != r.Conditions.String() {
		opts = append(opts, store.Urgent()) // one of the conditions is a full disk
	}
	written, err := m.putReport(ctx, r, opts)
	if err != nil {
		return fmt.Errorf("store report of node %s: %w", n.Name, err)
	}
	m.sessions.MarkReported(s)
	if written {
		m.stats.written.Add(1)
		m.checkPlanConflict(ctx, r.Node)
	}
	if n.Resources != r.Resources || n.Platform != r.Platform {
		_, err = m.changeNode(ctx, r.Node, func(n *topology.Node) error {
			n.Resources = r.Resources
			n.Platform = r.Platform
			return nil
		})
	}
	return err
}

// putReport writes a report unless the node has since attached to another master. A queued or stalled report must not
// overwrite a newer one sent there.
func (m *Master) putReport(ctx context.Context, r workload.Report, opts []store.WriteOption) (written bool, err error) {
	for try := 1; ; try++ {
		f, _ := m.stats.get(r.Node)
		fences := []store.Op{m.nodes.Collection.OpCheck(r.Node, store.AnyRevision), m.leases.OpCheck(r.Node, f.lease)}
		replace := func(workload.Report) workload.Report { return r }
		_, written, err = mirror.Put(ctx, m.reports, r.Node, replace, fences, opts...)
		raced := errors.Is(err, store.ErrConflict) ||
			errors.Is(err, store.ErrExists) ||
			errors.Is(err, store.ErrNotFound)
		if try == reportTries || !raced {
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
			if now.lease == f.lease { // otherwise a heartbeat has renewed the lease
				now.lease = l.Revision
			}
		})
	}
}
