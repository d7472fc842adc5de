package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// epochKey is the key of the one record under epoch.
const epochKey = "current"

// epochPause lies between two tries to write the record of an epoch.
const epochPause = time.Second

// statusTimeout is longer than elections take.
const statusTimeout = 1500 * time.Millisecond

// quorumTimeout bounds it where a leader seems to be there. Whoever asks how this
// master stands waits a second and a half, and must hear in time that no majority
// answers: a standby of which the only voter is lost never learns that nobody leads.
const quorumTimeout = 900 * time.Millisecond

// Epoch is the part of the cluster's history that this master's store is of.
func (m *Master) Epoch() workload.Epoch {
	if r, ok := m.epochs.Get(epochKey); ok && r.Value.Newer(m.opts.Epoch) {
		return r.Value
	}
	return m.opts.Epoch.Known()
}

// EpochRevision is that of the epoch's record: what is older is of another epoch.
func (m *Master) EpochRevision() int64 {
	r, _ := m.epochs.Get(epochKey)
	return r.Revision
}

// keepEpoch writes the record of an epoch that this master has begun: it is
// what snapshots and later masters know it by. It tries until that is done.
func (o *leaderTerm) keepEpoch(ctx context.Context) error {
	e := o.m.opts.Epoch
	if r, ok := o.m.epochs.Get(epochKey); e.By != o.m.opts.Self || ok && !e.Newer(r.Value) {
		return nil
	}
	for {
		_, _, err := o.m.epochs.Collection.Put(ctx, epochKey, e, store.WithTerm(o.term))
		if err == nil {
			break
		}
		if ctx.Err() != nil || errors.Is(err, store.ErrDeposed) {
			return nil // the next term does it
		}
		o.m.opts.Logger.Warn("it is not written down yet that a new epoch has begun, trying again", "epoch", e.Number, "error", err)
		if !wake.Sleep(ctx, epochPause) {
			return nil
		}
	}
	o.m.opts.Logger.Warn("a new epoch of the cluster's history has begun", "epoch", e.Number, "reason", e.Reason)
	o.m.log("EpochBegan", o.m.nodes.NameOf(e.By), fmt.Sprintf("epoch %s of the cluster's history has begun: %s", e, e.Reason))
	return nil
}

// sameHistory refuses who knows a newer part of the cluster's history than this
// master, or another one of the same number.
func (m *Master) sameHistory(who string, theirs workload.Epoch) error {
	mine := m.Epoch()
	switch {
	case theirs == (workload.Epoch{}): // it has heard of none yet, or is older than epochs
		return nil
	case theirs.Newer(mine):
		return fmt.Errorf("%w: node %s knows epoch %s, this master leads in epoch %s", topology.ErrSuperseded, m.nodes.NameOf(who), theirs, mine)
	case theirs.Rival(mine):
		return fmt.Errorf("%w: node %s follows another epoch %s than this master: they were begun by two masters that did not hear each other; `piccolo recover` on the one to keep decides", topology.ErrSuperseded, m.nodes.NameOf(who), theirs)
	}
	return nil
}

// reportNewerEpoch passes on that a node knows a newer epoch than this master. The node must have
// proven who it is: a person may end this master's time because of that.
func (m *Master) reportNewerEpoch(node string, theirs workload.Epoch) {
	if !theirs.Newer(m.Epoch()) {
		return
	}
	m.opts.Doubt()
	if n, ok := m.nodes.Get(node); ok {
		m.opts.Outrun(n.Value.Name, theirs)
	}
}

// ExchangeStatus tells another master how this one stands, and takes note of how that
// one does. It answers whoever was a master once: one that the cluster has
// removed must still hear that it is not to lead any more.
func (m *Master) ExchangeStatus(ctx context.Context, master string, theirs workload.Standing) (workload.Standing, error) {
	if theirs.Epoch.Newer(m.Epoch()) {
		m.opts.Doubt()
	}
	s := workload.Standing{Epoch: m.Epoch()}
	if m.opts.Clock != nil {
		said := m.opts.Clock.Say()
		s.Wall, s.Sound = said.Wall, said.Sound
	}
	var err error
	if s.Revision, err = m.opts.Store.Revision(ctx); err != nil {
		return s, fmt.Errorf("tell master %s how this one stands: %w", m.nodes.NameOf(master), err)
	}
	s.Quorum = m.Quorum(ctx) == nil
	if heir, err := m.takesOver(ctx, master, theirs, s); err != nil {
		return s, err
	} else if heir {
		m.opts.Inherit(m.nodes.NameOf(master))
	}
	return s, nil
}

// takesOver reports whether this standby is to take over: the only master that
// votes says itself that its data are damaged, so it does not lead, and what it
// could bring back is less than what is known here.
func (m *Master) takesOver(ctx context.Context, master string, theirs, mine workload.Standing) (bool, error) {
	if !theirs.Damaged || mine.Quorum || theirs.Revision >= mine.Revision || mine.Epoch.Newer(theirs.Epoch) || mine.Epoch.Rival(theirs.Epoch) {
		return false, nil
	}
	peers, err := m.opts.Store.Peers(ctx)
	if err != nil {
		return false, err
	}
	voters := slices.DeleteFunc(peers, func(p store.Peer) bool { return p.Learner })
	return len(peers) > len(voters) && len(voters) == 1 && voters[0].Name == master, nil
}

// Quorum returns nil if a majority of the masters that vote has answered this
// one just now. It writes nothing. Where nobody has led for longer than elections
// take, it says so without asking: masters that start wait for its word.
func (m *Master) Quorum(ctx context.Context) error {
	if m.opts.Store.Leaderless() > statusTimeout {
		return store.ErrNoQuorum
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	_, err := m.epochs.Collection.Get(ctx, epochKey)
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable) {
		return nil
	}
	return err
}

// storeRestored is the kind of the alert of a master whose store was lost.
const storeRestored = "StoreRestored"

// StoreBack raises an alert with what has happened to this master's store. It stands
// until it is acknowledged.
func (m *Master) StoreBack(ctx context.Context, what string) error {
	n, _ := m.nodes.Get(m.opts.Self)
	a := workload.Alert{
		ID: alertID(storeRestored, m.opts.Self), Kind: storeRestored, Node: m.opts.Self, NodeName: n.Value.Name, Severity: workload.SeverityWarning,
		Message: what, Hint: "if files were damaged, look at `dmesg` there: the card may be dying; see whether what was changed last is there; then `piccolo alert ack " + alertID(storeRestored, m.opts.Self) + "`", RaisedAt: m.opts.Now(),
	}
	_, _, err := m.alerts.Collection.Put(ctx, a.ID, a)
	return err
}
