package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Snapshot is the newest one on this master's disk, as far as it matters to
// those who are to hold a backup of it.
type Snapshot struct {
	Revision int64
	Time     time.Time
}

// heldAtLeast is how long a sub keeps one backup before it is asked to fetch
// another one, but for one that is sealed to another key: it costs flash.
const heldAtLeast = 50 * time.Minute

// askAgain is how long after a sub was asked to hold a backup it is asked again.
const askAgain = 5 * time.Minute

// Snapshotted tells the master of a new snapshot on its disk. Two subs are then
// asked to hold a backup of it, by whichever master each is attached to.
func (m *Master) Snapshotted(s Snapshot) {
	m.snapshot.Store(&s)
	wake.Up(m.handOut)
}

// assignBackups asks the subs that are to hold the newest backup to fetch it. It
// writes nothing.
func (m *Master) assignBackups(ctx context.Context) error {
	for loop.Wait(ctx, m.handOut, m.assignBackupsOnce()) {
	}
	return nil
}

// assignBackupsOnce returns when to look again, 0 for when something has changed.
func (m *Master) assignBackupsOnce() (wait time.Duration) {
	newest, key := m.snapshot.Load(), workload.RecoveryKey{}
	if r, ok := m.recovery.Get(recoveryKey); ok {
		key = r.Value
	}
	if newest == nil || key.Recipient == "" {
		return 0
	}
	for _, id := range m.backupHolders() {
		s := m.sessions.Get(id)
		l, ok := m.stats.get(id)
		if s == nil || !ok || l.at.IsZero() { // another master asks it, or it has not said what it holds
			continue
		}
		left := time.Duration(0)
		if h := l.held; h != nil && h.Recipient == key.Recipient && h.Epoch == m.Epoch().Number {
			if h.Revision >= newest.Revision {
				continue
			}
			// One of the future was made while a clock was wrong: nobody waits for that.
			if age := newest.Time.Sub(h.Time); age >= 0 {
				left = m.heldAtLeast - age
			}
		}
		if left <= 0 {
			s.Hold(newest.Revision)
			left = askAgain
		}
		wait = loop.Earlier(wait, left)
	}
	return wait
}

// backupHolders are the subs that are to hold the newest backup.
func (m *Master) backupHolders() []string {
	var subs []string
	for _, r := range m.nodes.All() {
		said, _ := m.reports.Get(r.Key)
		refuses := slices.ContainsFunc(said.Value.Alerts, func(a workload.Alert) bool { return a.Kind == "Readiness/"+workload.RecoveryKeyCheck })
		if r.Value.Role == topology.RoleSub && r.Value.Status == topology.StatusReady && !refuses {
			subs = append(subs, r.Key)
		}
	}
	return workload.Holders(subs)
}

// MayHold refuses whoever was not asked to hold a backup over the connection of
// its session. One question is one fetch.
func (m *Master) MayHold(ctx context.Context, connection, id string) error {
	n, s, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return err
	}
	if !s.MayFetch() {
		return fmt.Errorf("hand a backup to node %s: %w: it was not asked to hold one", n.Name, topology.ErrTransition)
	}
	return nil
}

// Held lists the backups that subs hold, as their last heartbeats say.
func (m *Master) Held() []workload.HeldBackup {
	out := []workload.HeldBackup{}
	for _, r := range m.nodes.All() {
		if l, ok := m.stats.get(r.Key); ok && l.held != nil {
			out = append(out, workload.HeldBackup{Held: *l.held, Node: r.Key, NodeName: r.Value.Name})
		}
	}
	slices.SortFunc(out, func(a, b workload.HeldBackup) int { return strings.Compare(a.NodeName, b.NodeName) })
	return out
}

// recoveryKey is the key of the one record under recovery.
const recoveryKey = "key"

// RecoveryKey is what backups are sealed with; false where there is none yet.
func (m *Master) RecoveryKey() (workload.RecoveryKey, bool) {
	r, ok := m.recovery.Get(recoveryKey)
	return r.Value, ok
}

// SetRecoveryKey names the public half of a recovery key. Where there is
// another one it takes replace.
func (m *Master) SetRecoveryKey(ctx context.Context, recipient string, replace bool) (workload.RecoveryKey, error) {
	key := workload.RecoveryKey{Recipient: recipient, CreatedAt: m.opts.Now().UTC()}
	old, err := m.recovery.Collection.Get(ctx, recoveryKey)
	var revision int64
	switch {
	case errors.Is(err, store.ErrNotFound):
		revision, err = m.recovery.Collection.Create(ctx, recoveryKey, key)
	case err != nil && !errors.Is(err, store.ErrUnreadable):
	case err == nil && old.Value.Recipient == recipient:
		return old.Value, nil
	case !replace:
		return old.Value, fmt.Errorf("set the recovery key: %w: the cluster has one since %s (%s): --replace makes the new one count from now on, and what was sealed to the old one stays so",
			topology.ErrTransition, old.Value.CreatedAt.Format("2006-01-02"), old.Value.Recipient)
	default:
		revision, _, err = m.recovery.Collection.Put(ctx, recoveryKey, key)
	}
	if err != nil {
		return key, fmt.Errorf("set the recovery key: %w", err)
	}
	return key, m.recovery.Wait(ctx, revision)
}
