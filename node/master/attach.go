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

// Attach serves a node's session until ctx is done, the node disconnects, or a newer session replaces it. connection
// identifies the session's connection. From then on, the node's calls are accepted only on that connection.
func (m *Master) Attach(
	ctx context.Context,
	connection string,
	h workload.Hello,
	send func(workload.Notice) error,
	receive func() (workload.Answer, error),
) error {
	if err := validate.Hello(h); err != nil {
		return fmt.Errorf("attach node: %w", err)
	}
	if err := m.admitInTime(ctx, connection, h); err != nil {
		return err
	}
	if err := m.admitVersion(ctx, h); err != nil {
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
	s := sessions.NewSession(h, connection, end, notices{m: m, node: h.Node})
	m.sessions.Put(s)
	m.returned(h.Node)
	m.sessions.Changed(h.Node)
	defer m.detach(s)
	// send may block on a peer that does not read.
	defer context.AfterFunc(ctx, func() { m.detach(s) })()
	// A removal since the node was admitted would have missed this session.
	if _, err := m.member(ctx, h.Node); err != nil {
		return err
	}
	late.Go(func() { m.lateReports(ctx, s) })
	go s.Listen(receive) // exits when the connection closes and receive fails
	if err := m.attached(ctx, h); err != nil {
		return err
	}
	s.SendView()
	s.SendKeyring()
	if p, ok := m.plans.Get(h.Node); ok && p.Revision > h.AppliedRevision {
		s.Post(workload.Notice{PlanRevision: p.Revision})
	}
	return s.Serve(ctx, send)
}

// admitVersion records a node's version, and rejects one that is too old. The record changes before the node has a
// session, so a node that is attached and has too old a format in its record is served by a master of that age.
func (m *Master) admitVersion(ctx context.Context, h workload.Hello) error {
	r, ok := m.nodes.Get(h.Node)
	changed := r.Value.Version != h.Version || r.Value.Format != h.Format || r.Value.FormatOf != h.Version
	if ok && changed {
		if _, err := m.changeNode(ctx, h.Node, func(n *topology.Node) error {
			n.Version = h.Version
			n.Format = h.Format
			n.FormatOf = h.Version
			return nil
		}, store.Urgent()); err != nil {
			return err
		}
	}
	err := topology.Compatible(r.Value.Name, h.Format)
	if err == nil {
		m.clear(ctx, alertID(nodeTooOld, h.Node))
		return nil
	}
	m.raise(ctx, workload.Alert{
		Kind:     nodeTooOld,
		Node:     h.Node,
		Severity: workload.SeverityError,
		Message:  err.Error() + ", so the masters refuse the node",
		Hint:     topology.InstallByHand,
	})
	return err
}

// admitInTime admits a node subject to its rate limit. A flapping node is delayed, and rejected if the delay exceeds
// attachMaxLag.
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

// admit rejects nodes that are not members and machines that use an identity already in use.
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
	// A power cut or network change leaves a dead session behind, whereas a second board's session responds. The
	// contents of the hello prove nothing, because others may know them.
	if m.sessions.Answers(ctx, h.Node) {
		return n, m.refuseIdentity(ctx, n, h.IP)
	}
	if n.MachineID != "" && h.MachineID != "" && n.MachineID != h.MachineID {
		return n, m.admitBoard(ctx, n, h)
	}
	return n, nil
}

// admitBoard admits a node whose SD card was moved to another board and that has no responding session. The old board
// may only be partitioned from the masters, and can run exclusive containers until its lease expires.
func (m *Master) admitBoard(ctx context.Context, n topology.Node, h workload.Hello) error {
	// If both boards have the same address, the probe would reach the new one.
	if h.IP != n.IP && m.monitor.Reaches(ctx, n) {
		return m.refuseIdentity(ctx, n, h.IP)
	}
	if err := m.Fresh(ctx); err != nil {
		return fmt.Errorf("check whether the old board of node %s holds a lease: %w", n.Name, err)
	}
	if left := m.mayRunExclusive(n.ID); left > 0 {
		return fmt.Errorf("attach node %s on a different board: %w: "+
			"the old board may run its exclusive containers for another %s; this board retries automatically",
			n.Name, topology.ErrTransition, left.Round(time.Second))
	}
	return nil
}

// mayRunExclusive returns how much longer an unreachable node may run its exclusive containers, or 0 if they have
// certainly stopped.
func (m *Master) mayRunExclusive(id string) time.Duration {
	plan, _ := m.plans.Get(id)
	others := slices.ContainsFunc(m.nodes.Masters(), func(n topology.Node) bool { return n.ID != id })
	// A sole master grants its own node's lease. If the old board were still running, only that board would know of the
	// lease, and it would never expire.
	if !apps.HasExclusive(plan.Value.Instances) || id == m.opts.Self && !others {
		return 0
	}
	f, _ := m.stats.get(id)
	leased := f.leased
	switch {
	case m.leases.Has(id):
		leased = time.Now()
	case leased.IsZero(): // it may have held a lease until this master started
		leased = m.began
	}
	return max(0, m.leaseTTL()+apps.StopTime(plan.Value.Instances)-time.Since(leased))
}

// alertUnknownNode raises an alert for a node that has a certificate but no record. This can happen only after data was
// lost, so never in the first epoch.
func (m *Master) alertUnknownNode(ctx context.Context, h workload.Hello) {
	if m.Epoch().Known().Number == workload.FirstEpoch().Number {
		return
	}
	m.raise(ctx, workload.Alert{
		Kind: unknownNode, Node: h.Node, NodeName: h.Node, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf(
			"node %s at %s belongs to this cluster but has no record: it joined after the restored backup was taken",
			h.Node, h.IP),
		Hint: "its containers keep running; to rejoin it, run `piccolo token create`, then " +
			"`systemctl stop piccolo && piccolo reset` and `piccolo join` as root on the node (`ssh " + h.IP + "`), " +
			"then `piccolo alert ack " + alertID(unknownNode, h.Node) + "`",
	})
}

func (m *Master) refuseIdentity(ctx context.Context, n topology.Node, from string) error {
	hint := "turn off the board you do not want to keep, and the other is accepted automatically"
	if n.Role != topology.RoleMaster { // resetting a master may destroy the cluster
		hint += "; to keep both, run `systemctl stop piccolo && piccolo reset` on the copy, then join it; " +
			"if the identity was stolen, run `piccolo node rm " + n.Name + "` and join the board again"
	}
	m.raise(ctx, workload.Alert{
		Kind:     identityInUse,
		Node:     n.ID,
		Severity: workload.SeverityError,
		Message:  fmt.Sprintf("a second machine at %s uses the identity of node %s and was refused", from, n.Name),
		Hint:     hint,
	})
	return fmt.Errorf("refuse node %s from %s: %w: this machine is accepted automatically once the other is off",
		n.Name, from, topology.ErrIdentityInUse)
}

// sessionNode returns a member's record and its session on the given connection. A certificate alone is not sufficient,
// because it may have been copied.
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
		return n, nil, fmt.Errorf("call from node %s: %w: the node must first attach on the same connection",
			n.Name, topology.ErrTransition)
	}
	from, _, err := net.SplitHostPort(connection)
	if err != nil {
		from = "another connection"
	}
	return n, nil, m.refuseIdentity(ctx, n, from)
}

// NextPlan is like Plan, for calls from the node on the connection of its session.
func (m *Master) NextPlan(
	ctx context.Context,
	connection, id string,
	applied int64,
	applyError string,
) (*workload.Plan, error) {
	n, _, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return nil, err
	}
	if applied, err = m.knownRevision(ctx, id, applied); err != nil {
		return nil, fmt.Errorf("fetch plan of node %s: %w", n.Name, err)
	}
	return m.Plan(ctx, id, applied, validate.Message(applyError))
}

// History stores history entries that a node sends on the connection of its session.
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

// member returns the record of a cluster member, or an error that explains to the node why it is not one.
func (m *Master) member(ctx context.Context, id string) (topology.Node, error) {
	r, ok := m.nodes.Get(id)
	if !ok {
		// A master that started without a quorum may briefly have a stale mirror after the quorum returns.
		var err error
		r, err = m.nodes.Collection.Get(ctx, id)
		if err != nil && !absent(err) {
			return topology.Node{}, fmt.Errorf("check membership of node %s: %w", topology.Shorten(id), err)
		}
		if ok = err == nil; ok {
			if err := m.Fresh(ctx); err != nil {
				return topology.Node{}, fmt.Errorf("check membership of node %s: %w", topology.Shorten(id), err)
			}
		}
	}
	if ok {
		switch r.Value.Status {
		case topology.StatusPending:
			return r.Value, fmt.Errorf("node %s is awaiting approval: %w", r.Value.Name, topology.ErrTransition)
		case topology.StatusTerminating:
			// A heartbeat can overtake the removal notice, and the agent keeps the first reason that it receives.
			if revoked, err := m.revoked.Get(ctx, id); err == nil {
				return r.Value, revoked.Value.refusal()
			}
			return r.Value, fmt.Errorf("%w: %s is being removed", topology.ErrRemoved, r.Value.Name)
		}
		return r.Value, nil
	}
	revoked, err := m.revoked.Get(ctx, id)
	switch {
	case err == nil:
		return topology.Node{}, revoked.Value.refusal()
	case !absent(err):
		return topology.Node{}, fmt.Errorf("check membership of node %s: %w", topology.Shorten(id), err)
	}
	// Do not return ErrRemoved, which stops the agent permanently. The store may have been lost or restored from an
	// older backup.
	return topology.Node{}, fmt.Errorf("node %s: %w: %w",
		topology.Shorten(id), topology.ErrUnknownNode, store.ErrNotFound)
}

// absent reports whether err proves that the record does not exist. ErrInvalid means that no node can have the ID.
func absent(err error) bool {
	return errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid)
}

// attached updates a node's record from its hello and clears the state that no longer applies.
func (m *Master) attached(ctx context.Context, h workload.Hello) error {
	r, ok := m.nodes.Get(h.Node)
	machine := cmp.Or(h.MachineID, r.Value.MachineID)
	addressChanged := r.Value.IP != h.IP || r.Value.GossipPort != h.GossipPort || r.Value.APIPort != h.APIPort
	machineChanged := r.Value.MachineID != machine
	if ok && (addressChanged || machineChanged) {
		if _, err := m.changeNode(ctx, h.Node, func(n *topology.Node) error {
			if n.IP != h.IP {
				n.TunnelIP = "" // the node may be reachable at its new address
			}
			n.IP = h.IP
			n.GossipPort = h.GossipPort
			n.APIPort = h.APIPort
			n.MachineID = machine
			return nil
		}, store.Urgent()); err != nil {
			return err
		}
	}
	m.stats.edit(h.Node, func(f *nodeStats) { f.applied = h.AppliedRevision })
	a, ok := m.alerts.Get(alertID(identityInUse, h.Node))
	if ok && m.opts.Now().Sub(a.Value.RaisedAt) > identityAlertKept {
		m.clear(ctx, a.Key)
	}
	// A master that was stalled may still see its own old lease after another master has replaced it.
	if err := m.Fresh(ctx); err != nil {
		return err
	}
	if _, err := m.renewLease(ctx, h.Node); err != nil {
		return err
	}
	m.monitor.Alive(h.Node)
	wake.Up(m.reassignBackups)
	return nil
}

// detach removes a session and marks its node as suspect, which is cheap.
func (m *Master) detach(s *sessions.Session) {
	if !m.sessions.Remove(s) {
		return // a newer session replaced it
	}
	m.sessions.Changed(s.Hello.Node)
	m.monitor.Suspect(s.Hello.Node, "session")
}
