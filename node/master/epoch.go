package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// epochKey is the only key in the epoch collection.
const epochKey = "current"

// epochPause is the delay between attempts to write the epoch record.
const epochPause = time.Second

// statusTimeout is longer than an election takes.
const statusTimeout = 1500 * time.Millisecond

// quorumTimeout bounds the quorum check when there appears to be a leader. Callers of ExchangeStatus wait 1.5 s and
// must learn within that time that there is no quorum. A standby whose only voter is lost never notices that there is
// no leader.
const quorumTimeout = 900 * time.Millisecond

// Epoch returns the epoch of this master's store.
func (m *Master) Epoch() workload.Epoch {
	if r, ok := m.epochs.Get(epochKey); ok && r.Value.Newer(m.opts.Epoch) {
		return r.Value
	}
	return m.opts.Epoch.Known()
}

// EpochRevision returns the revision of the epoch record. Older revisions belong to an earlier epoch.
func (m *Master) EpochRevision() int64 {
	r, _ := m.epochs.Get(epochKey)
	return r.Revision
}

// keepEpoch records an epoch that this master started, so that snapshots and later masters can identify it. It retries
// until the write succeeds.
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
			return nil // the next term retries
		}
		o.m.opts.Logger.Warn("cannot record the new epoch, retrying", "epoch", e.Number, "error", err)
		if !wake.Sleep(ctx, epochPause) {
			return nil
		}
	}
	o.m.opts.Logger.Warn("new epoch started", "epoch", e.Number, "reason", e.Reason)
	o.m.log(workload.Event{
		Kind: "EpochBegan", Node: o.m.nodes.NameOf(e.By), Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("epoch %s started: %s", e, e.Reason),
	})
	return nil
}

// sameHistory rejects a node that knows a newer epoch than this master, or a different epoch with the same number.
func (m *Master) sameHistory(who string, theirs workload.Epoch) error {
	mine := m.Epoch()
	switch {
	case theirs == (workload.Epoch{}): // the node knows no epoch yet, or its version predates epochs
		return nil
	case theirs.Newer(mine):
		return fmt.Errorf("%w: node %s is in epoch %s, but this master is in epoch %s",
			topology.ErrSuperseded, m.nodes.NameOf(who), theirs, mine)
	case theirs.Rival(mine):
		return fmt.Errorf("%w: node %s is in a conflicting epoch %s: "+
			"two masters that could not reach each other each started one; run `piccolo recover` on the master to keep",
			topology.ErrSuperseded, m.nodes.NameOf(who), theirs)
	}
	return nil
}

// reportNewerEpoch reports that a node knows a newer epoch than this master. The node must be authenticated, because
// the user may depose this master based on the report.
func (m *Master) reportNewerEpoch(node string, theirs workload.Epoch) {
	if !theirs.Newer(m.Epoch()) {
		return
	}
	m.opts.OnNewerEpoch()
	if n, ok := m.nodes.Get(node); ok {
		m.opts.OnNodeAhead(n.Value.Name, theirs)
	}
}

// ExchangeStatus takes another master's status and returns this master's. It also answers removed masters, which must
// learn that they may no longer lead.
func (m *Master) ExchangeStatus(
	ctx context.Context,
	master string,
	theirs workload.Standing,
) (workload.Standing, error) {
	if theirs.Epoch.Newer(m.Epoch()) {
		m.opts.OnNewerEpoch()
	}
	s := workload.Standing{Epoch: m.Epoch()}
	if m.opts.Clock != nil {
		said := m.opts.Clock.Say()
		s.Wall = said.Wall
		s.Sound = said.Sound
	}
	var err error
	if s.Revision, err = m.opts.Store.Revision(ctx); err != nil {
		return s, fmt.Errorf("send status to master %s: %w", m.nodes.NameOf(master), err)
	}
	s.Quorum = m.Quorum(ctx) == nil
	if heir, err := m.takesOver(ctx, master, theirs, s); err != nil {
		return s, err
	} else if heir {
		m.opts.TakeOver(m.nodes.NameOf(master))
	}
	return s, nil
}

// takesOver reports whether this standby should take over. That is the case when the only voter reports that its own
// data is damaged, so it cannot lead, and it could recover less than this standby has.
func (m *Master) takesOver(ctx context.Context, master string, theirs, mine workload.Standing) (bool, error) {
	if !theirs.Damaged || mine.Quorum {
		return false, nil
	}
	if theirs.Revision >= mine.Revision {
		return false, nil
	}
	if mine.Epoch.Newer(theirs.Epoch) || mine.Epoch.Rival(theirs.Epoch) {
		return false, nil
	}
	peers, err := m.opts.Store.Peers(ctx)
	if err != nil {
		return false, err
	}
	voters := slices.DeleteFunc(peers, func(p store.Peer) bool { return p.Learner })
	return len(peers) > len(voters) && len(voters) == 1 && voters[0].Name == master, nil
}

// Quorum returns nil if a majority of the voters responds. It writes nothing. If there has been no leader for longer
// than an election takes, it fails immediately, because starting masters wait for the result.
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

// storeRestored is the alert kind for a master that lost its store.
const storeRestored = "StoreRestored"

// StoreBack raises an alert that describes what happened to this master's store. The alert stays active until it is
// acknowledged.
func (m *Master) StoreBack(ctx context.Context, what string) error {
	n, _ := m.nodes.Get(m.opts.Self)
	a := workload.Alert{
		ID:       alertID(storeRestored, m.opts.Self),
		Kind:     storeRestored,
		Node:     m.opts.Self,
		NodeName: n.Value.Name,
		Severity: workload.SeverityWarning,
		Message:  what,
		Hint: "if files were damaged, check " + sshhint.Command(n.Value.IP, "dmesg") +
			" for a failing SD card; verify that your latest changes are present, " +
			"then run `piccolo alert ack " + alertID(storeRestored, m.opts.Self) + "`",
		RaisedAt: m.opts.Now(),
	}
	_, _, err := m.alerts.Collection.Put(ctx, a.ID, a)
	return err
}
