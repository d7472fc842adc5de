package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// membersPause is the polling interval while members are in transition. No event signals that a learner has caught
	// up.
	membersPause = time.Second
	// membersAgain is the retry delay after a rejected change.
	membersAgain = 3 * time.Second
	// seatLimit is how long a new master may take to join. A slow board needs a minute to fetch all data.
	seatLimit = 10 * time.Minute
	// membersTimeout limits one reconciliation, including its change.
	membersTimeout = 10 * time.Second
)

// AddMember adds a new master to the store as a learner and returns the peer addresses of the other members. If lost is
// set, the master has lost its data and its old membership is removed first, even that of a learner, because the leader
// relies on the votes and log entries that the old member acknowledged.
func (m *Manager) AddMember(ctx context.Context, master, peerAddress string, lost bool) ([]string, error) {
	if lost {
		if err := m.opts.Store.Remove(ctx, master); err != nil {
			return nil, fmt.Errorf("remove old store membership of %s, which lost its data: %w",
				m.opts.Nodes.NameOf(master), err)
		}
	}
	err := m.opts.Store.AddLearner(ctx, master, peerAddress)
	if errors.Is(err, store.ErrConflict) { // the address may belong to a former master
		peers, asked := m.opts.Store.Peers(ctx)
		if err = errors.Join(asked, m.releaseAddress(ctx, peers, peerAddress, err)); err == nil {
			err = m.opts.Store.AddLearner(ctx, master, peerAddress)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("add %s to the store: %w", m.opts.Nodes.NameOf(master), err)
	}
	wake.Up(m.wake)
	peers, err := m.opts.Store.Peers(ctx)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, p := range peers {
		if p.Name != master {
			out = append(out, p.Address)
		}
	}
	return out, nil
}

// Lead reconciles the store's members with the masters, and the masters with the cluster configuration, until ctx is
// done or the term ends. It makes one change at a time and retries rejected changes.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	o := &leaderTerm{m: m, term: term, began: time.Now()}
	logged := ""
	for {
		again, err := o.reconcile(ctx)
		switch {
		case errors.Is(err, store.ErrDeposed):
			return err
		case err == nil:
			logged = ""
		case ctx.Err() == nil && err.Error() != logged:
			logged = err.Error()
			o.m.opts.Logger.Warn("cannot reconcile masters, retrying", "error", err)
		}
		if !loop.Wait(ctx, o.m.wake, again) {
			return nil
		}
	}
}

// reconcile makes at most one change. It returns the delay until the next run, or 0 to wait for an event.
func (o *leaderTerm) reconcile(ctx context.Context) (again time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	peers, err := o.m.opts.Store.Peers(ctx)
	if err != nil {
		return membersPause, err
	}
	if slices.ContainsFunc(peers, func(p store.Peer) bool { return p.Health == nil }) {
		return membersPause, nil // only the leader has the health of all members
	}
	if err := o.updateSeats(ctx, peers); err != nil {
		return membersAgain, err
	}
	did, held, err := o.removeMember(ctx, peers)
	settled := false
	if err == nil && !did {
		did, settled, err = o.placeMember(ctx, peers)
	}
	if err == nil && !did {
		did, err = o.demoteOutdated(ctx)
	}
	switch {
	case err != nil:
		return membersAgain, err
	case did:
		wake.Up(o.m.wake)
		return 0, nil
	}
	if again, err = o.repair(ctx, peers); err != nil {
		return membersAgain, err
	}
	wait, err := o.demoteSecondVoter(ctx, peers)
	if err != nil {
		return membersAgain, err
	}
	again = loop.Earlier(again, wait)
	if !settled {
		again = loop.Earlier(again, membersPause)
	}
	if held != nil || o.m.awaitsVersion() {
		again = loop.Earlier(again, membersAgain)
	}
	return again, held
}

// updateSeats syncs each node record with the node's store membership.
func (o *leaderTerm) updateSeats(ctx context.Context, peers []store.Peer) error {
	for _, r := range o.m.opts.Nodes.All() {
		seat := seatOf(r.Value, peers)
		if seat == r.Value.Seat {
			continue
		}
		_, err := o.m.opts.Cluster.ChangeNode(ctx, r.Key, func(n *topology.Node) error {
			n.Seat = seat
			return nil
		}, store.WithTerm(o.term))
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return fmt.Errorf("update membership of %s: %w", r.Value.Name, err)
		}
	}
	return nil
}

// seatOf derives a node's membership state from the store's members.
func seatOf(n topology.Node, peers []store.Peer) topology.Seat {
	i := slices.IndexFunc(peers, func(p store.Peer) bool { return p.Name == n.ID })
	switch {
	case i >= 0 && !peers[i].Learner:
		return topology.SeatVoter
	case i >= 0 && peers[i].Started:
		return topology.SeatStandby
	case i >= 0,
		n.Role == topology.RoleMaster && n.Status != topology.StatusPending && n.Status != topology.StatusTerminating:
		return topology.SeatJoining
	}
	return topology.SeatNone
}

// removeMember removes one store member that is no longer a master. Unreachable members are removed first, because the
// votes of the others are needed while a voter is down. held is the reason why a member cannot be removed yet.
func (o *leaderTerm) removeMember(ctx context.Context, peers []store.Peer) (did bool, held, err error) {
	var leaving []store.Peer
	for _, p := range peers {
		stays, err := o.staysMember(ctx, p.Name)
		if err != nil {
			return false, nil, err
		}
		switch {
		case stays:
		case answers(p):
			leaving = append(leaving, p)
		default:
			leaving = slices.Insert(leaving, 0, p)
		}
	}
	for _, p := range leaving {
		err := o.m.opts.Store.Remove(ctx, p.Name)
		if errors.Is(err, store.ErrQuorumAtRisk) {
			held = err
			continue
		}
		if err == nil {
			o.m.opts.Logger.Info("removed former master from the store", "member", p.Name)
		}
		return err == nil, nil, err
	}
	return false, held, nil
}

// placeMember promotes a caught-up learner if another voter is needed. settled means that no transition is in progress
// that would require polling.
func (o *leaderTerm) placeMember(ctx context.Context, peers []store.Peer) (did, settled bool, err error) {
	if moved, err := o.moveMember(ctx, peers); moved || err != nil {
		return true, false, err
	}
	voters := 0
	learner := ""
	coming := false
	for _, p := range peers {
		n, _ := o.m.opts.Nodes.Get(p.Name)
		switch {
		case !p.Learner:
			voters++
		case p.Started && p.Health.CaughtUp && learner == "":
			learner = p.Name
		case !n.Value.Lost():
			coming = true
		}
	}
	if voters >= topology.Voters(len(peers)) || learner == "" {
		return false, !coming, nil
	}
	switch err := o.m.opts.Store.Promote(ctx, learner); {
	case errors.Is(err, store.ErrNotCaughtUp):
		return false, false, nil
	case errors.Is(err, store.ErrQuorumAtRisk) && voters == 1:
		return false, !coming, nil // the third master must catch up first
	case err != nil:
		return false, false, err
	}
	o.m.opts.Logger.Info("master promoted to voter", "node", o.m.opts.Nodes.NameOf(learner), "voters", voters+1)
	return true, false, nil
}

// staysMember reports whether a store member should remain one. A negative result from the mirror is confirmed against
// the store, because the mirror omits unreadable records and may be stale after an election.
func (o *leaderTerm) staysMember(ctx context.Context, id string) (bool, error) {
	if r, ok := o.m.opts.Nodes.Get(id); ok && staysMaster(r.Value) {
		return true, nil
	}
	r, err := o.m.opts.Nodes.Collection.Get(ctx, id)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return staysMaster(r.Value), err
}

func staysMaster(n topology.Node) bool {
	return n.Role == topology.RoleMaster && n.Status != topology.StatusTerminating
}

// SetRole promotes a sub or demotes a master. A lost master can be demoted too, and returns as a sub. The node assumes
// its new role when it applies its next plan.
func (m *Manager) SetRole(ctx context.Context, id string, role topology.Role) (n topology.Node, err error) {
	change := func(n *topology.Node) error {
		if n.Role == role {
			return nil
		}
		if n.Status != topology.StatusReady && (role == topology.RoleMaster || !n.Lost()) {
			return fmt.Errorf(
				"make node %s a %s: %w: the node is %s but must be Ready: run `piccolo status` for details",
				n.Name, role, topology.ErrTransition, n.Status)
		}
		if role == topology.RoleMaster {
			if n.TunnelIP != "" {
				return fmt.Errorf("make node %s a master: %w: "+
					"the node is behind a router, but a master must be reachable from all nodes",
					n.Name, topology.ErrTransition)
			}
			if err := m.opts.Cluster.CheckMasterFormat(*n); err != nil {
				return fmt.Errorf("make node %s a master: %w", n.Name, err)
			}
		}
		withRole(n, role, "")
		return nil
	}
	if role == topology.RoleMaster {
		return m.opts.Cluster.ChangeNode(ctx, id, change)
	}
	err = loop.Retry(func() (err error) {
		n, err = m.demote(ctx, id, change)
		return err
	}, store.ErrConflict)
	return n, err
}

// demote makes one attempt to change a master's role to sub.
func (m *Manager) demote(ctx context.Context, id string, change func(*topology.Node) error) (topology.Node, error) {
	r, err := m.opts.Nodes.Collection.Get(ctx, id)
	if err != nil {
		return topology.Node{}, err
	}
	rest, err := m.MayRemove(ctx, r.Value)
	if err = errors.Join(err, m.mayStaySub(r.Value)); err != nil {
		return r.Value, err
	}
	n := r.Value.Clone()
	if err := change(&n); err != nil || n.Role == r.Value.Role {
		return r.Value, err
	}
	return n, m.opts.Nodes.Commit(ctx, append(rest, m.opts.Nodes.Collection.OpUpdate(id, r.Revision, n))...)
}

// mayStaySub rejects the demotion of a master that self-repair would promote again immediately.
func (m *Manager) mayStaySub(n topology.Node) error {
	config, _ := m.opts.Config()
	left := slices.DeleteFunc(m.opts.Nodes.Masters(), func(o topology.Node) bool { return o.ID == n.ID })
	if n.Role != topology.RoleMaster || n.Labels[topology.MasterEligible] != "true" || len(left) >= config.Masters {
		return nil
	}
	return fmt.Errorf("make node %s a sub: %w: "+
		"the cluster is configured for %d masters and would promote the node again: "+
		"first run `piccolo node label %s %s-`, or lower `masters` with `piccolo topology apply`",
		n.Name, topology.ErrTransition, config.Masters, n.Name, topology.MasterEligible)
}

// withRole sets n's role. reason is empty if the user requested the change.
func withRole(n *topology.Node, role topology.Role, reason string) {
	n.Role = role
	n.RoleReason = reason
	if role == topology.RoleMaster {
		n.Seat = topology.SeatJoining
	}
}

// PublishRole records events for changes to a node's role and membership, and to a master's address.
func (m *Manager) PublishRole(old, new topology.Node) {
	if old.Role != new.Role {
		message := "role changed to " + string(new.Role)
		if new.RoleReason != "" {
			message += ": " + new.RoleReason
		}
		m.opts.LogEvent(workload.Event{Kind: "NodeRole", Node: new.Name, Message: message})
	}
	switch {
	case old.Seat == new.Seat:
	case new.Seat == topology.SeatVoter:
		voters := 0
		for _, r := range m.opts.Nodes.All() {
			if r.Value.Seat == topology.SeatVoter {
				voters++
			}
		}
		m.opts.LogEvent(workload.Event{
			Kind:    "MasterVotes",
			Node:    new.Name,
			Message: fmt.Sprintf("became a voter (voting masters: %d)", voters),
		})
	case new.Seat == topology.SeatStandby:
		m.opts.LogEvent(workload.Event{
			Kind:    "MasterFollows",
			Node:    new.Name,
			Message: "became a standby: it has all data but no vote",
		})
	}
	if new.Role == topology.RoleMaster && old.IP != "" && new.IP != old.IP {
		m.opts.LogEvent(workload.Event{
			Kind: "MasterMoved", Node: new.Name,
			Message: fmt.Sprintf("address changed to %s (was %s)", workload.HostPort(new.IP, new.APIPort), old.IP),
		})
	}
}

// MayRemove returns an error if removing a master would lose the store's quorum or data. The caller must include rest
// in the removal transaction, which then fails with ErrConflict if one of the remaining voters is removed concurrently.
func (m *Manager) MayRemove(ctx context.Context, n topology.Node) (rest []store.Op, err error) {
	if n.Role != topology.RoleMaster {
		return nil, nil
	}
	if err := m.opts.Fresh(ctx); err != nil {
		return nil, fmt.Errorf("remove master %s: %w", n.Name, err)
	}
	peers, err := m.opts.Store.Peers(ctx)
	if err != nil {
		return nil, fmt.Errorf("remove master %s: %w", n.Name, err)
	}
	votes := false
	reached := 0
	standby := ""
	for _, p := range peers {
		r, ok := m.opts.Nodes.Get(p.Name)
		switch {
		case p.Learner:
			if ok && p.Name != n.ID && staysMaster(r.Value) {
				standby = r.Value.Name
			}
		case p.Name == n.ID:
			votes = true
		case ok && staysMaster(r.Value): // any other voters are being removed
			rest = append(rest, m.opts.Nodes.Collection.OpCheck(r.Key, r.Revision))
			if m.opts.Cluster.LastHeard(r.Value) == nil {
				reached++
			}
		}
	}
	left := len(rest)
	switch {
	case !votes:
		return nil, nil
	case left == 0 && standby != "":
		return nil, fmt.Errorf(
			"remove master %s: %w: its standby %s has no vote: add a third master first (`piccolo node promote NODE`)",
			n.Name, topology.ErrNeeded, standby)
	case left == 0:
		return nil, fmt.Errorf("remove master %s: %w: it has the only copy of the cluster's data: "+
			"add two more masters first, or run `systemctl stop piccolo && piccolo reset` on it to delete the cluster",
			n.Name, topology.ErrNeeded)
	case reached <= left/2:
		return nil, fmt.Errorf("remove master %s: %w: "+
			"of the %d other voters, only %d can be reached and quorum requires %d: bring the others back online first",
			n.Name, topology.ErrNeeded, left, reached, left/2+1)
	}
	return rest, nil
}

const (
	// pairTimeout is how long a cluster must have exactly two healthy voters before one becomes a standby. A third
	// master may be about to join.
	pairTimeout = 10 * time.Second
	// pairPause is the polling interval during that time.
	pairPause = time.Second
)

// demoteSecondVoter turns the second of two masters into a standby, because with two voters the loss of either one
// loses quorum. The master is removed from the store and rejoins by itself as a learner. again is the delay until the
// next check, or 0 for none.
func (o *leaderTerm) demoteSecondVoter(ctx context.Context, peers []store.Peer) (again time.Duration, err error) {
	second, two, ready := o.secondOfTwo(peers)
	switch {
	case !two:
		o.pair = time.Time{}
		return 0, nil
	case !ready:
		o.pair = time.Time{}
		return pairPause, nil
	case o.pair.IsZero():
		o.pair = time.Now()
	}
	if time.Since(o.pair) < o.m.opts.PairPatience {
		return pairPause, nil
	}
	o.pair = time.Time{}
	o.m.opts.Logger.Info("demoting second master to standby: a two-master cluster has one voter",
		"node", o.m.opts.Nodes.NameOf(second))
	if err := o.m.opts.Store.Remove(ctx, second); err != nil {
		return 0, fmt.Errorf("make %s a standby: %w", o.m.opts.Nodes.NameOf(second), err)
	}
	o.m.opts.LogEvent(workload.Event{
		Kind: "MasterYields", Node: o.m.opts.Nodes.NameOf(second),
		Message: "demoted to standby: with two voters, losing either one would lose quorum",
	})
	return pairPause, nil
}

// secondOfTwo returns the follower if the cluster has exactly two masters and both vote. ready reports whether the
// follower is ready and caught up.
func (o *leaderTerm) secondOfTwo(peers []store.Peer) (id string, two, ready bool) {
	if len(o.m.opts.Nodes.Masters()) != 2 || len(peers) != 2 {
		return "", false, false
	}
	for _, p := range peers {
		n, ok := o.m.opts.Nodes.Get(p.Name)
		switch {
		case p.Learner || !ok || !staysMaster(n.Value):
			return "", false, false
		case !p.Leader:
			id = p.Name
			ready = n.Value.Status == topology.StatusReady && p.Started && p.Health.CaughtUp
		}
	}
	return id, id != "", ready
}

// moveMember updates the store's peer address of one master whose IP address has changed. The new IP address comes from
// the node record, and the port stays the same. moved reports whether a change was made or is pending.
func (o *leaderTerm) moveMember(ctx context.Context, peers []store.Peer) (moved bool, err error) {
	for _, p := range peers {
		n, ok := o.m.opts.Nodes.Get(p.Name)
		host, port, err := net.SplitHostPort(p.Address)
		if !ok || err != nil || n.Value.IP == "" || n.Value.IP == host {
			continue
		}
		to := net.JoinHostPort(n.Value.IP, port)
		if !answers(p) && o.claimed(peers, p.Name, to) {
			continue // the record is stale and the current address is unknown
		}
		switch err := o.m.opts.Store.Move(ctx, p.Name, to); {
		case errors.Is(err, store.ErrQuorumAtRisk):
			// Until then the master can still dial the others, which is enough. Retry when the missing voters are back.
			o.m.opts.Logger.Debug("master address change deferred until more masters are reachable",
				"node", n.Value.Name, "address", to, "error", err)
			moved = true
			continue
		case errors.Is(err, store.ErrConflict):
			return true, o.m.releaseAddress(ctx, peers, to, err)
		case err != nil:
			return true, err
		}
		o.m.opts.Logger.Info("master address changed", "node", n.Value.Name, "from", p.Address, "to", to)
		return true, nil
	}
	return moved, nil
}

// releaseAddress frees a peer address that the store has assigned to another master. This is needed when masters swap
// addresses, or when one receives the address of a master that is powered off. The displaced master's address is
// updated when it attaches again. If that master is reachable and still claims the address, releaseAddress returns why.
func (m *Manager) releaseAddress(ctx context.Context, peers []store.Peer, address string, why error) error {
	i := slices.IndexFunc(peers, func(p store.Peer) bool { return p.Address == address })
	if i < 0 {
		return why
	}
	holder := peers[i]
	host, _, err := net.SplitHostPort(address)
	n, ok := m.opts.Nodes.Get(holder.Name)
	if err != nil || ok && n.Value.IP == host && answers(holder) {
		return why
	}
	m.opts.Logger.Info("master's address now belongs to another master",
		"node", m.opts.Nodes.NameOf(holder.Name), "address", address)
	err = m.opts.Store.Displace(ctx, holder.Name)
	if errors.Is(err, store.ErrQuorumAtRisk) {
		return nil // retried later; see moveMember
	}
	return err
}

// claimed reports whether the node record of another master has the given peer address.
func (o *leaderTerm) claimed(peers []store.Peer, name, address string) bool {
	return slices.ContainsFunc(peers, func(p store.Peer) bool {
		n, ok := o.m.opts.Nodes.Get(p.Name)
		_, port, err := net.SplitHostPort(p.Address)
		return ok && err == nil && p.Name != name && net.JoinHostPort(n.Value.IP, port) == address
	})
}

func answers(p store.Peer) bool { return p.Health != nil && p.Health.Reachable }
