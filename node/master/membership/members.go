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
	// membersPause before the leader looks again at members that are on their
	// way to where they should be: a learner that catches up tells nobody.
	membersPause = time.Second
	// membersAgain is the pause before a change is tried again that was refused.
	membersAgain = 3 * time.Second
	// seatLimit is how long a new master is waited for: a slow board needs a minute
	// to fetch all data.
	seatLimit = 10 * time.Minute
	// membersTimeout bounds one look and the change that follows.
	membersTimeout = 10 * time.Second
)

// AddMember makes room for a new master among the members of the store, and
// returns the peer addresses of the others. It follows as a learner until it
// has caught up. One that has lost what it knew as a member gives its old seat
// up first, also where it had not caught up: it would have forgotten what it
// promised, and the leader counts on what it has acknowledged.
func (m *Manager) AddMember(ctx context.Context, master, peerAddress string, lost bool) ([]string, error) {
	if lost {
		if err := m.opts.Store.Remove(ctx, master); err != nil {
			return nil, fmt.Errorf("take the seat of %s from it, because its data are lost: %w", m.opts.Nodes.NameOf(master), err)
		}
	}
	err := m.opts.Store.AddLearner(ctx, master, peerAddress)
	if errors.Is(err, store.ErrConflict) { // the address may be that of a master that is gone
		peers, asked := m.opts.Store.Peers(ctx)
		if err = errors.Join(asked, m.releaseAddress(ctx, peers, peerAddress, err)); err == nil {
			err = m.opts.Store.AddLearner(ctx, master, peerAddress)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("take a seat for %s: %w", m.opts.Nodes.NameOf(master), err)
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

// Lead keeps the store's members in line with the masters, and the masters
// with what the cluster wants of them, until ctx ends, or the term. One change at a
// time; what is refused now is tried again.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	o := &leaderTerm{m: m, term: term, began: time.Now()}
	told := ""
	for {
		again, err := o.reconcile(ctx)
		switch {
		case errors.Is(err, store.ErrDeposed):
			return err
		case err == nil:
			told = ""
		case ctx.Err() == nil && err.Error() != told:
			told = err.Error()
			o.m.opts.Logger.Warn("masters not changed, trying again", "error", err)
		}
		if !loop.Wait(ctx, o.m.wake, again) {
			return nil
		}
	}
}

// reconcile makes one change at most, and returns when to look again although nobody
// asks for it; 0 for never.
func (o *leaderTerm) reconcile(ctx context.Context) (again time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	peers, err := o.m.opts.Store.Peers(ctx)
	if err != nil {
		return membersPause, err
	}
	if slices.ContainsFunc(peers, func(p store.Peer) bool { return p.Health == nil }) {
		return membersPause, nil // only who leads hears from them all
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
	if held != nil {
		again = loop.Earlier(again, membersAgain)
	}
	return again, held
}

// updateSeats brings the nodes' records in line with the store, and with what their programs understand.
func (o *leaderTerm) updateSeats(ctx context.Context, peers []store.Peer) error {
	for _, r := range o.m.opts.Nodes.All() {
		seat := seatOf(r.Value, peers)
		older := r.Value.FormatOf != "" && r.Value.FormatOf != r.Value.Version // and its own master has written that
		if seat == r.Value.Seat && !older {
			continue
		}
		_, err := o.m.opts.Cluster.ChangeNode(ctx, r.Key, func(n *topology.Node) error {
			if n.Seat = seat; older {
				n.Format, n.FormatOf = 0, n.Version
			}
			return nil
		}, store.WithTerm(o.term))
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return fmt.Errorf("tell the seat of %s: %w", r.Value.Name, err)
		}
	}
	return nil
}

// seatOf is what the store's members say of a node.
func seatOf(n topology.Node, peers []store.Peer) topology.Seat {
	i := slices.IndexFunc(peers, func(p store.Peer) bool { return p.Name == n.ID })
	switch {
	case i >= 0 && !peers[i].Learner:
		return topology.SeatVoter
	case i >= 0 && peers[i].Started:
		return topology.SeatStandby
	case i >= 0, n.Role == topology.RoleMaster && n.Status != topology.StatusPending && n.Status != topology.StatusTerminating:
		return topology.SeatJoining
	}
	return topology.SeatNone
}

// removeMember takes away the place of one who is no master any more. held is why one of them
// keeps it for now: while a voter is missing, the others need its vote. So those who do
// not answer go first.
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
			o.m.opts.Logger.Info("a member of the store was no master any more and has gone", "member", p.Name)
		}
		return err == nil, nil, err
	}
	return false, held, nil
}

// placeMember gives a learner that has caught up its vote where one is due. settled:
// nothing is on its way that would tell nobody when it arrives.
func (o *leaderTerm) placeMember(ctx context.Context, peers []store.Peer) (did, settled bool, err error) {
	if moved, err := o.moveMember(ctx, peers); moved || err != nil {
		return true, false, err
	}
	voters, learner, coming := 0, "", false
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
		return false, !coming, nil // the third one has to catch up first
	case err != nil:
		return false, false, err
	}
	o.m.opts.Logger.Info("a master has its vote", "node", o.m.opts.Nodes.NameOf(learner), "voters", voters+1)
	return true, false, nil
}

// staysMember reports whether a member of the store is to stay one. The mirror of a
// leader that has just been elected may lack the newest masters, and it lacks those
// whose record cannot be read: what it says against one is asked again.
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

// SetRole makes a sub a master, or a master a sub; a lost master too, which then
// comes back as one. The node takes its new role when it obeys the plan that
// follows.
func (m *Manager) SetRole(ctx context.Context, id string, role topology.Role) (n topology.Node, err error) {
	change := func(n *topology.Node) error {
		if n.Role == role {
			return nil
		}
		if n.Status != topology.StatusReady && (role == topology.RoleMaster || !n.Lost()) {
			return fmt.Errorf("make node %s a %s: %w: it is %s, and must be Ready: `piccolo status` says what to do", n.Name, role, topology.ErrTransition, n.Status)
		}
		if role == topology.RoleMaster {
			if n.TunnelIP != "" {
				return fmt.Errorf("make node %s a master: %w: it is behind a router, and all boards must reach a master", n.Name, topology.ErrTransition)
			}
			if err := m.opts.Cluster.MayHold(*n); err != nil {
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

// demote makes one attempt to write that a master is a sub.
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

// mayStaySub refuses to make a master a sub that self-repair would make a master
// again at once.
func (m *Manager) mayStaySub(n topology.Node) error {
	config, _ := m.opts.Config()
	left := slices.DeleteFunc(m.opts.Nodes.Masters(), func(o topology.Node) bool { return o.ID == n.ID })
	if n.Role != topology.RoleMaster || n.Labels[topology.MasterEligible] != "true" || len(left) >= config.Masters {
		return nil
	}
	return fmt.Errorf("make node %s a sub: %w: the cluster keeps %d masters and would make it one again: first `piccolo node label %s %s-`, or a smaller `masters` by `piccolo topology apply`",
		n.Name, topology.ErrTransition, config.Masters, n.Name, topology.MasterEligible)
}

// withRole gives n its role; reason is empty where a person has decided it.
func withRole(n *topology.Node, role topology.Role, reason string) {
	n.Role, n.RoleReason = role, reason
	if role == topology.RoleMaster {
		n.Seat = topology.SeatJoining
	}
}

// PublishRole tells the watchers of every master what a node becomes, and where it is.
func (m *Manager) PublishRole(old, new topology.Node) {
	if old.Role != new.Role {
		message := "is to be a " + string(new.Role)
		if new.RoleReason != "" {
			message += ": " + new.RoleReason
		}
		m.opts.Tell("NodeRole", new.Name, message)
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
		m.opts.Tell("MasterVotes", new.Name, fmt.Sprintf("takes part in the store: %d masters vote", voters))
	case new.Seat == topology.SeatStandby:
		m.opts.Tell("MasterFollows", new.Name, "holds all data now, without a vote")
	}
	if new.Role == topology.RoleMaster && old.IP != "" && new.IP != old.IP {
		m.opts.Tell("MasterMoved", new.Name, fmt.Sprintf("is at %s now, not at %s any more", workload.HostPort(new.IP, new.APIPort), old.IP))
	}
}

// MayRemove refuses the removal of a master without which the store would have no
// quorum, or no data. rest goes into the write that lets it go: it fails with
// ErrConflict if one of the masters that are counted on goes at the same time.
func (m *Manager) MayRemove(ctx context.Context, n topology.Node) (rest []store.Op, err error) {
	if n.Role != topology.RoleMaster {
		return nil, nil
	}
	if err := m.opts.Fresh(ctx); err != nil {
		return nil, fmt.Errorf("let master %s go: %w", n.Name, err)
	}
	peers, err := m.opts.Store.Peers(ctx)
	if err != nil {
		return nil, fmt.Errorf("let master %s go: %w", n.Name, err)
	}
	votes, reached, standby := false, 0, ""
	for _, p := range peers {
		r, ok := m.opts.Nodes.Get(p.Name)
		switch {
		case p.Learner:
			if ok && p.Name != n.ID && staysMaster(r.Value) {
				standby = r.Value.Name
			}
		case p.Name == n.ID:
			votes = true
		case ok && staysMaster(r.Value): // others that vote are on their way out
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
		return nil, fmt.Errorf("let master %s go: %w: its standby %s has no vote: a third master makes it one that can go (`piccolo node promote NODE`)", n.Name, topology.ErrNeeded, standby)
	case left == 0:
		return nil, fmt.Errorf("let master %s go: %w: it alone holds the cluster's data: `systemctl stop piccolo && piccolo reset` on it ends the cluster; two more masters make it one that can go", n.Name, topology.ErrNeeded)
	case reached <= left/2:
		return nil, fmt.Errorf("let master %s go: %w: of the %d others that vote only %d are reached, and %d are needed: bring them back first", n.Name, topology.ErrNeeded, left, reached, left/2+1)
	}
	return rest, nil
}

const (
	// pairPatience is how long two masters that vote must have been all there are,
	// and well, before one gives its vote up: another may be on its way.
	pairPatience = 10 * time.Second
	// pairPause before they are looked at again.
	pairPause = time.Second
)

// demoteSecondVoter makes the second of two masters a standby: while both vote, neither can be
// lost. The store removes it, and the node takes a seat again by itself, as a
// learner. again is when to look again, 0 for never.
func (o *leaderTerm) demoteSecondVoter(ctx context.Context, peers []store.Peer) (again time.Duration, err error) {
	second, two, well := o.secondOfTwo(peers)
	switch {
	case !two:
		o.pair = time.Time{}
		return 0, nil
	case !well:
		o.pair = time.Time{}
		return pairPause, nil
	case o.pair.IsZero():
		o.pair = time.Now()
	}
	if time.Since(o.pair) < o.m.opts.PairPatience {
		return pairPause, nil
	}
	o.pair = time.Time{}
	o.m.opts.Logger.Info("of two masters one votes: the other gives its vote up and becomes a standby", "node", o.m.opts.Nodes.NameOf(second))
	if err := o.m.opts.Store.Remove(ctx, second); err != nil {
		return 0, fmt.Errorf("make %s a standby: %w", o.m.opts.Nodes.NameOf(second), err)
	}
	o.m.opts.Tell("MasterYields", o.m.opts.Nodes.NameOf(second), "gives its vote up and follows as a standby: of two masters that vote neither can be lost")
	return pairPause, nil
}

// secondOfTwo is the master that does not lead, where two vote and no other master
// is there or on its way. well: it answers, and lacks nothing.
func (o *leaderTerm) secondOfTwo(peers []store.Peer) (id string, two, well bool) {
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
			well = n.Value.Status == topology.StatusReady && p.Started && p.Health.CaughtUp
		}
	}
	return id, id != "", well
}

// moveMember tells the store of one master that has another address than the
// store has for it. The master's own record has it since its agent attached,
// and its member of the store is reached at the same port as before. moved says
// that something was, or is, to be done.
func (o *leaderTerm) moveMember(ctx context.Context, peers []store.Peer) (moved bool, err error) {
	for _, p := range peers {
		n, ok := o.m.opts.Nodes.Get(p.Name)
		host, port, err := net.SplitHostPort(p.Address)
		if !ok || err != nil || n.Value.IP == "" || n.Value.IP == host {
			continue
		}
		to := net.JoinHostPort(n.Value.IP, port)
		if !answers(p) && o.claimed(peers, p.Name, to) {
			continue // it had that address; where it is, is not known
		}
		switch err := o.m.opts.Store.Move(ctx, p.Name, to); {
		case errors.Is(err, store.ErrQuorumAtRisk):
			// It reaches the others itself meanwhile, which is enough. What is
			// missing comes back, and then this is done.
			o.m.opts.Logger.Debug("a master's new address waits until more masters are there", "node", n.Value.Name, "address", to, "error", err)
			moved = true
			continue
		case errors.Is(err, store.ErrConflict):
			return true, o.m.releaseAddress(ctx, peers, to, err)
		case err != nil:
			return true, err
		}
		o.m.opts.Logger.Info("a master has another address", "node", n.Value.Name, "from", p.Address, "to", to)
		return true, nil
	}
	return moved, nil
}

// releaseAddress takes an address from the master that the store has there, for another
// that has got it: masters may have exchanged their addresses, or one has that of
// a master which is off. Where that is now, its own record tells when it is there.
// Two that answer and both claim the address keep things as they are: why says so.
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
	m.opts.Logger.Info("a master's address is another's now", "node", m.opts.Nodes.NameOf(holder.Name), "address", address)
	err = m.opts.Store.Displace(ctx, holder.Name)
	if errors.Is(err, store.ErrQuorumAtRisk) {
		return nil // as above
	}
	return err
}

// claimed reports whether another master's own record has that address of the store.
func (o *leaderTerm) claimed(peers []store.Peer, name, address string) bool {
	return slices.ContainsFunc(peers, func(p store.Peer) bool {
		n, ok := o.m.opts.Nodes.Get(p.Name)
		_, port, err := net.SplitHostPort(p.Address)
		return ok && err == nil && p.Name != name && net.JoinHostPort(n.Value.IP, port) == address
	})
}

func answers(p store.Peer) bool { return p.Health != nil && p.Health.Reachable }
