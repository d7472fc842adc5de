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
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Snapshot describes the newest store snapshot on this master's disk.
type Snapshot struct {
	Revision int64
	Time     time.Time
}

// heldAtLeast is how long a sub keeps a backup before it is asked to fetch a newer one, to limit flash wear. It does
// not apply to a backup encrypted to a different key.
const heldAtLeast = 50 * time.Minute

// askAgain is the delay before a sub is asked again to fetch a backup.
const askAgain = 5 * time.Minute

// Snapshotted notifies the master of a new snapshot on its disk. Two subs are then asked to hold a backup, each by the
// master it is attached to.
func (m *Master) Snapshotted(s Snapshot) {
	m.snapshot.Store(&s)
	wake.Up(m.reassignBackups)
}

// assignBackups asks the selected subs to fetch the newest backup. It writes nothing.
func (m *Master) assignBackups(ctx context.Context) error {
	for loop.Wait(ctx, m.reassignBackups, m.assignBackupsOnce()) {
	}
	return nil
}

// assignBackupsOnce returns the delay until the next check, or 0 to wait for a change.
func (m *Master) assignBackupsOnce() (wait time.Duration) {
	newest := m.snapshot.Load()
	key, _ := m.RecoveryKey()
	if newest == nil || key.Recipient == "" {
		return 0
	}
	for _, id := range m.backupHolders() {
		s := m.sessions.Get(id)
		l, ok := m.stats.get(id)
		if s == nil || !ok || l.at.IsZero() { // attached to another master, or has not reported its backup yet
			continue
		}
		left := time.Duration(0)
		if h := l.held; h != nil && h.Recipient == key.Recipient && h.Epoch == m.Epoch().Number {
			if h.Revision >= newest.Revision {
				continue
			}
			// A backup dated in the future was made with a wrong clock, so do not wait for it to age.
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

// backupHolders returns the subs that should hold the newest backup.
func (m *Master) backupHolders() []string {
	var subs []string
	for _, r := range m.nodes.All() {
		said, _ := m.reports.Get(r.Key)
		refuses := slices.ContainsFunc(said.Value.Alerts, func(a workload.Alert) bool {
			return a.Kind == "Readiness/"+backuprecord.RecoveryKeyCheck
		})
		if r.Value.Role == topology.RoleSub && r.Value.Status == topology.StatusReady && !refuses {
			subs = append(subs, r.Key)
		}
	}
	return backuprecord.Holders(subs)
}

// CheckBackupHolder returns an error unless the node was asked to hold a backup and calls on the connection of its session. Each
// request allows one fetch.
func (m *Master) CheckBackupHolder(ctx context.Context, connection, id string) error {
	n, s, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return err
	}
	if !s.MayFetch() {
		return fmt.Errorf("send backup to node %s: %w: the node was not asked to hold one", n.Name, topology.ErrTransition)
	}
	return nil
}

// Held returns the backups that subs hold according to their last heartbeats.
func (m *Master) Held() []backuprecord.HeldBackup {
	out := []backuprecord.HeldBackup{}
	for _, r := range m.nodes.All() {
		if l, ok := m.stats.get(r.Key); ok && l.held != nil {
			out = append(out, backuprecord.HeldBackup{Held: *l.held, Node: r.Key, NodeName: r.Value.Name})
		}
	}
	lean.SortFunc(out, func(a, b backuprecord.HeldBackup) int { return strings.Compare(a.NodeName, b.NodeName) })
	return out
}

// recoveryKey is the only key in the recovery collection.
const recoveryKey = "key"

// RecoveryKey returns the key that backups are encrypted to, or false if none is set.
func (m *Master) RecoveryKey() (backuprecord.RecoveryKey, bool) {
	r, ok := m.recovery.Get(recoveryKey)
	return r.Value, ok
}

// SetRecoveryKey sets the public recovery key. Overwriting a different key requires replace.
func (m *Master) SetRecoveryKey(ctx context.Context, recipient string, replace bool) (backuprecord.RecoveryKey, error) {
	key := backuprecord.RecoveryKey{Recipient: recipient, CreatedAt: m.opts.Now().UTC()}
	old, err := m.recovery.Collection.Get(ctx, recoveryKey)
	var revision int64
	switch {
	case errors.Is(err, store.ErrNotFound):
		revision, err = m.recovery.Collection.Create(ctx, recoveryKey, key)
	case err != nil && !errors.Is(err, store.ErrUnreadable):
	case err == nil && old.Value.Recipient == recipient:
		return old.Value, nil
	case !replace:
		return old.Value, fmt.Errorf("set recovery key: %w: a key was already set on %s (%s): use --replace to encrypt future backups to the new key; existing backups still need the old key",
			topology.ErrTransition, old.Value.CreatedAt.Format("2006-01-02"), old.Value.Recipient)
	default:
		revision, _, err = m.recovery.Collection.Put(ctx, recoveryKey, key)
	}
	if err != nil {
		return key, fmt.Errorf("set recovery key: %w", err)
	}
	return key, m.recovery.Wait(ctx, revision)
}
