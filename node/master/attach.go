package master

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Attach keeps the session of one node until ctx ends, the node goes, or a
// newer session replaces it. connection names what carries it: only calls
// over the same one are the node's from now on.
func (m *Master) Attach(ctx context.Context, connection string, h workload.Hello, send func(workload.Notice) error, receive func() (workload.Answer, error)) error {
	if err := validate.Hello(h); err != nil {
		return fmt.Errorf("attach node: %w", err)
	}
	if err := m.admitInTime(ctx, connection, h); err != nil {
		return err
	}
	var err error
	if h.AppliedRevision, err = m.knownRevision(ctx, h.Node, h.AppliedRevision); err != nil {
		return fmt.Errorf("attach node: %w", err)
	}
	var late sync.WaitGroup
	defer late.Wait()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	s := sessions.NewSession(h, connection, end, notices{m, h.Node})
	m.sessions.Put(s)
	m.returned(h.Node)
	m.sessions.Changed(h.Node)
	defer m.detach(s)
	// send may hang on a peer that takes nothing.
	defer context.AfterFunc(ctx, func() { m.detach(s) })()
	// Whoever removed the node since it was admitted did not see this session.
	if _, err := m.member(ctx, h.Node); err != nil {
		return err
	}
	late.Go(func() { m.lateReports(ctx, s) })
	go s.Listen(receive) // ends with the connection: receive fails then
	if err := m.attached(ctx, h); err != nil {
		return err
	}
	s.TellView()
	s.TellKeyring()
	if p, ok := m.plans.Get(h.Node); ok && p.Revision > h.AppliedRevision {
		s.Post(workload.Notice{PlanRevision: p.Revision})
	}
	return s.Serve(ctx, send)
}

// admitInTime admits a node at its pace. One that comes and goes all the time
// waits, and is refused when that takes too long.
func (m *Master) admitInTime(ctx context.Context, connection string, h workload.Hello) error {
	if err := m.sameHistory(h.Node, h.Epoch); err != nil {
		m.reportNewerEpoch(h.Node, h.Epoch)
		return err
	}
	for {
		n, err := m.admit(ctx, connection, h)
		if err != nil {
			return err
		}
		wait := m.stats.paces.of(h.Node).attaches.reserve(time.Now(), 1)
		if wait == 0 {
			return nil
		}
		if wait > attachMaxLag {
			return fmt.Errorf("attach node %s: %w", n.Name, topology.ErrTooOften)
		}
		if !wake.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// admit refuses nodes that do not belong here and second holders of an
// identity.
func (m *Master) admit(ctx context.Context, connection string, h workload.Hello) (topology.Node, error) {
	n, err := m.member(ctx, h.Node)
	if errors.Is(err, topology.ErrUnknownNode) {
		m.alertUnknownNode(ctx, h)
	}
	if err != nil {
		return n, err
	}
	if old := m.sessions.Get(h.Node); old != nil && old.Connection == connection {
		return n, nil
	}
	// The same board after a power cut, or in another network, leaves a
	// session behind that nobody answers on; two boards both answer. What the
	// hello says of itself proves nothing: others can know it.
	if m.sessions.Answers(ctx, h.Node) {
		return n, m.refuseIdentity(ctx, n, h.IP)
	}
	if n.MachineID != "" && h.MachineID != "" && n.MachineID != h.MachineID {
		return n, m.admitBoard(ctx, n, h)
	}
	return n, nil
}

// admitBoard admits a node on another board than its last one, which has no session
// that answers: its card was moved. The old board may be cut off from the masters
// alone, and run exclusive containers until its lease is over.
func (m *Master) admitBoard(ctx context.Context, n topology.Node, h workload.Hello) error {
	// At an address that is the new board's too, it would be the new one that answers.
	if h.IP != n.IP && m.monitor.Reaches(ctx, n) {
		return m.refuseIdentity(ctx, n, h.IP)
	}
	if err := m.Fresh(ctx); err != nil {
		return fmt.Errorf("find out whether the old board of node %s holds a lease: %w", n.Name, err)
	}
	if left := m.mayRunExclusive(n.ID); left > 0 {
		return fmt.Errorf("attach node %s on another board: %w: the old one may run its exclusive containers for %s more; this one tries again by itself",
			n.Name, topology.ErrTransition, left.Round(time.Second))
	}
	return nil
}

// mayRunExclusive is within which time a node that no master hears any more has surely
// stopped its exclusive containers, 0 where it has.
func (m *Master) mayRunExclusive(id string) time.Duration {
	plan, _ := m.plans.Get(id)
	others := slices.ContainsFunc(m.nodes.Masters(), func(n topology.Node) bool { return n.ID != id })
	// The only master gives its own node the lease: that of an old board which still ran
	// would be known to that board alone, and would not end.
	if !apps.HasExclusive(plan.Value.Instances) || id == m.opts.Self && !others {
		return 0
	}
	f, _ := m.stats.get(id)
	leased := f.leased
	switch {
	case m.leases.Has(id):
		leased = time.Now()
	case leased.IsZero(): // it may have had one until this master began
		leased = m.began
	}
	return max(0, m.leaseTTL()+apps.StopTime(plan.Value.Instances)-time.Since(leased))
}

// alertUnknownNode says that a node wants in that holds a certificate and has no record.
// Only a history that has lost something can have lost a node.
func (m *Master) alertUnknownNode(ctx context.Context, h workload.Hello) {
	if m.Epoch().Known().Number == workload.FirstEpoch().Number {
		return
	}
	m.raise(ctx, workload.Alert{
		Kind: unknownNode, Node: h.Node, NodeName: h.Node, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("node %s at %s belongs to this cluster and is not known: it joined after the backup was made that was restored", h.Node, h.IP),
		Hint:    "its containers run on; to have it back: `piccolo token create` here, then `systemctl stop piccolo && piccolo reset` and `piccolo join` on it, then `piccolo alert ack " + alertID(unknownNode, h.Node) + "`",
	})
}

func (m *Master) refuseIdentity(ctx context.Context, n topology.Node, from string) error {
	hint := "switch off the board that is not to go on: the other one is taken then by itself"
	if n.Role != topology.RoleMaster { // a master's reset may end the cluster
		hint += "; to keep both: `systemctl stop piccolo && piccolo reset` on the copy, then join it; if the identity was stolen: `piccolo node rm " + n.Name + "` and join the board again"
	}
	m.raise(ctx, workload.Alert{
		Kind: identityInUse, Node: n.ID, Severity: workload.SeverityError,
		Message: fmt.Sprintf("a second machine at %s uses the identity of node %s and was refused", from, n.Name), Hint: hint,
	})
	return fmt.Errorf("refuse node %s from %s: %w: when that is off, this one is taken by itself", n.Name, from, topology.ErrIdentityInUse)
}

// sessionNode returns the record of a node that belongs to the cluster and the
// session that it has on this connection. A certificate alone is not enough:
// it may be a copy.
func (m *Master) sessionNode(ctx context.Context, connection, id string) (topology.Node, *sessions.Session, error) {
	n, err := m.member(ctx, id)
	if err != nil {
		return n, nil, err
	}
	s := m.sessions.Get(id)
	switch {
	case s != nil && s.Connection == connection:
		return n, s, nil
	case s == nil || s.Former == connection:
		return n, nil, fmt.Errorf("call of node %s: %w: it must attach first, over the same connection", n.Name, topology.ErrTransition)
	}
	from, _, err := net.SplitHostPort(connection)
	if err != nil {
		from = "another connection"
	}
	return n, nil, m.refuseIdentity(ctx, n, from)
}

// NextPlan is Plan for the node itself, over the connection of its session.
func (m *Master) NextPlan(ctx context.Context, connection, id string, applied int64, applyError string) (*workload.Plan, error) {
	n, _, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return nil, err
	}
	if applied, err = m.knownRevision(ctx, id, applied); err != nil {
		return nil, fmt.Errorf("fetch plan of node %s: %w", n.Name, err)
	}
	return m.Plan(ctx, id, applied, validate.Message(applyError))
}

// History takes what has happened on a node over the connection of its session.
func (m *Master) History(ctx context.Context, connection string, in workload.History) (workload.HistoryReply, error) {
	n, _, err := m.sessionNode(ctx, connection, in.Node)
	if err != nil {
		return workload.HistoryReply{}, err
	}
	if !in.Live && len(in.Entries) > 0 {
		if err := m.stats.paces.of(in.Node).backlogs.Wait(ctx); err != nil {
			return workload.HistoryReply{}, err
		}
	}
	return m.history.Keep(ctx, n, in)
}

// member returns the record of a node that belongs to the cluster, or the
// error that tells the node why not.
func (m *Master) member(ctx context.Context, id string) (topology.Node, error) {
	r, ok := m.nodes.Get(id)
	if !ok {
		// A master that came up without the others may have an old mirror for a
		// moment when they are back.
		var err error
		r, err = m.nodes.Collection.Get(ctx, id)
		if err != nil && !absent(err) {
			return topology.Node{}, fmt.Errorf("find out whether node %s belongs here: %w", topology.Shorten(id), err)
		}
		if ok = err == nil; ok {
			if err := m.Fresh(ctx); err != nil {
				return topology.Node{}, fmt.Errorf("find out whether node %s belongs here: %w", topology.Shorten(id), err)
			}
		}
	}
	if ok {
		switch r.Value.Status {
		case topology.StatusPending:
			return r.Value, fmt.Errorf("node %s waits for approval: %w", r.Value.Name, topology.ErrTransition)
		case topology.StatusTerminating:
			return r.Value, fmt.Errorf("%w: %s is being removed", topology.ErrRemoved, r.Value.Name)
		}
		return r.Value, nil
	}
	revoked, err := m.revoked.Get(ctx, id)
	switch {
	case err == nil:
		return topology.Node{}, revoked.Value.refusal()
	case !absent(err):
		return topology.Node{}, fmt.Errorf("find out whether node %s belongs here: %w", topology.Shorten(id), err)
	}
	// Not ErrRemoved, which ends an agent for good: a store that was lost or
	// restored from an older copy knows less than the nodes.
	return topology.Node{}, fmt.Errorf("node %s: %w: %w", topology.Shorten(id), topology.ErrUnknownNode, store.ErrNotFound)
}

// absent reports whether a read has told for sure that there is no such record. ErrInvalid is
// of an id that no node can have.
func absent(err error) bool {
	return errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid)
}

// attached brings the record up to date with what the node said of itself
// and clears what its return disproves.
func (m *Master) attached(ctx context.Context, h workload.Hello) error {
	r, ok := m.nodes.Get(h.Node)
	machine := cmp.Or(h.MachineID, r.Value.MachineID)
	if ok && (r.Value.IP != h.IP || r.Value.GossipPort != h.GossipPort || r.Value.APIPort != h.APIPort || r.Value.Version != h.Version || r.Value.Format != h.Format || r.Value.FormatOf != h.Version || r.Value.MachineID != machine) {
		if _, err := m.changeNode(ctx, h.Node, func(n *topology.Node) error {
			if n.IP != h.IP {
				n.TunnelIP = "" // it may be reached there
			}
			n.IP, n.GossipPort, n.APIPort, n.Version, n.Format, n.FormatOf, n.MachineID = h.IP, h.GossipPort, h.APIPort, h.Version, h.Format, h.Version, machine
			return nil
		}, store.Urgent()); err != nil {
			return err
		}
	}
	m.stats.edit(h.Node, func(f *nodeStats) { f.applied = h.AppliedRevision })
	if a, ok := m.alerts.Get(alertID(identityInUse, h.Node)); ok && m.opts.Now().Sub(a.Value.RaisedAt) > identityAlertKept {
		m.clear(ctx, a.Key)
	}
	// A master that was frozen may take its own old lease for the node's, which another
	// one has replaced.
	if err := m.Fresh(ctx); err != nil {
		return err
	}
	if _, err := m.renewLease(ctx, h.Node); err != nil {
		return err
	}
	m.monitor.Alive(h.Node)
	wake.Up(m.handOut)
	return nil
}

// detach is the end of a session: a suspicion that costs nothing.
func (m *Master) detach(s *sessions.Session) {
	if !m.sessions.Remove(s) {
		return // a newer session has taken its place
	}
	m.sessions.Changed(s.Hello.Node)
	m.monitor.Suspect(s.Hello.Node, "session")
}
