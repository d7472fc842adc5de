package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/feature/users"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// NewKeysOptions configures NewKeys.
type NewKeysOptions struct {
	config.Options
	// Stop, if not nil, stops the daemon.
	Stop func(context.Context) error
	// Progress is called with a description of each step.
	Progress func(step string)
	// ResetClock dates the new keys by the system clock, even if the cluster's time is later.
	ResetClock bool
}

// NewKeysResult describes a cluster with new keys. Its JoinCommand gives them to the other nodes.
type NewKeysResult struct {
	InitResult
	// Nodes are the names of the nodes that need the new keys. Masters are those of them that were masters.
	Nodes   []string `json:"nodes"`
	Masters []string `json:"former_masters"`
	// Secrets are the names of the secrets, which the old keys revealed.
	Secrets []string `json:"secrets"`
	// OldRecoveryKey is the path of the previous recovery key, if it was still on this master.
	OldRecoveryKey string `json:"old_recovery_key_file,omitempty"`
}

// NewKeys replaces the CA, the store, gossip and recovery keys and all credentials of this master's cluster, and makes
// this node its only master. The cluster and the nodes keep their IDs. The old CA cannot vouch for its successor, so
// each other node must then run Join with Rekey. NewKeys starts nothing. If it fails or is interrupted, the node has
// either all the old keys or all the new ones.
func NewKeys(ctx context.Context, o NewKeysOptions) (NewKeysResult, error) {
	o.Options = o.WithDefaults()
	r := &replacement{opts: o, res: NewKeysResult{Nodes: []string{}, Masters: []string{}, Secrets: []string{}}}
	m, err := datadir.ReadMembership(o.DataDir)
	if err == nil && m.Role != topology.RoleMaster {
		err = api.Conflictf("this node is a sub and has no copy of the store").
			WithHint("run it on a master; if there is none, restore a backup on a new board first")
	}
	if err == nil {
		err = switchKeys(ctx, o, r.prepare)
	}
	if err != nil {
		return NewKeysResult{}, fmt.Errorf("replace keys: %w", err)
	}
	return r.res, nil
}

// switchKeys stops the daemon and runs prepare in a [datadir.Dir.Switch]. prepare changes the membership that it gets.
func switchKeys(
	ctx context.Context,
	o NewKeysOptions,
	prepare func(ctx context.Context, dir, next *datadir.Dir, m *datadir.Membership) error,
) (err error) {
	if o.Stop != nil {
		if err := o.Stop(ctx); err != nil {
			return err
		}
	}
	dir, err := datadir.Open(o.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	return dir.Switch(func(next *datadir.Dir) (datadir.Membership, error) {
		m, err := dir.Membership()
		if err == nil {
			err = prepare(ctx, dir, next, &m)
		}
		if err == nil {
			// The disk service has connections that the old CA authenticated, and its sandbox would not hide the new
			// files. The daemon starts it again.
			o.Progress("switching to the new keys")
			err = server.Stop(ctx, dir.Path())
		}
		return m, err
	}, func(name string) { o.Progress("installing " + name) })
}

type replacement struct {
	opts NewKeysOptions
	res  NewKeysResult
}

// prepare writes the new keys and a store that is encrypted with them to next.
func (r *replacement) prepare(ctx context.Context, dir, next *datadir.Dir, m *datadir.Membership) error {
	old, _, err := pki.LoadMember(dir.Path())
	oldClock, clockErr := r.opts.Clock(dir)
	if err := cmp.Or(err, clockErr); err != nil {
		return err
	}
	clock := oldClock
	if r.opts.ResetClock {
		if clock, err = systemClock(r.opts.Options); err != nil {
			return err
		}
	}
	from, err := wholeStore(ctx, dir, *m)
	if err != nil {
		return err
	}
	r.opts.Progress("creating keys")
	ca, join, seed, err := createKeys(next, m.Cluster, clock, "made by recover --new-keys")
	if err != nil {
		return err
	}
	identity, err := pki.LoadIdentity(next.Path())
	sealer, sealerErr := store.LoadKeyFile(next.Join(datadir.StoreKeyFile))
	if err = cmp.Or(err, sealerErr); err == nil {
		err = certify(identity, ca, *m, r.opts.CertificateLifetime, time.Time{})
	}
	if err != nil {
		return err
	}
	r.opts.Progress("encrypting the store")
	// With the margin, the new epoch stays the newest if a master with the old keys is recovered by mistake.
	last := workload.Epoch{Number: m.Epoch.Known().Number + failover.EpochMargin, Gaps: m.Epoch.Gaps}
	m.Peers = nil
	from.MinRevision = failover.RevisionAbove(last.Number)
	o := failover.StoreOptions(next, *m, sealer, r.opts.Logger)
	restored, err := store.Restore(ctx, from, o)
	if err != nil {
		return err
	}
	r.opts.Progress("revoking tokens")
	var rekeyed master.Rekeyed
	err = withStore(ctx, o, func(ctx context.Context, st *store.Member) (err error) {
		if rekeyed, err = master.Rekey(ctx, st, m.ID, seed, clock.Now()); err != nil {
			return err
		}
		return cmp.Or(users.RevokeAll(ctx, st), volumebackup.RetireCA(ctx, st, old.CA()))
	})
	if err != nil {
		return err
	}
	for _, n := range rekeyed.Others {
		r.res.Nodes = append(r.res.Nodes, n.Name)
		if n.Role != topology.RoleMaster {
			continue
		}
		r.res.Masters = append(r.res.Masters, n.Name)
		if hasQuorum(ctx, old, oldClock, *m, n) {
			return api.Conflictf("master %s has a quorum without this node", n.Name).WithHint("run it on %s", n.Name)
		}
	}
	if r.res.OldRecoveryKey, err = keepRecoveryKey(dir, m.Fingerprint); err != nil {
		return err
	}
	m.Fingerprint = ca.Fingerprint()
	m.Masters = []string{workload.HostPort(m.Address, m.APIPort)}
	m.BeginEpoch(last, restored.From, restored.Revision, "keys replaced on "+m.Name, clock.Now())
	root := auth.Principal{Kind: auth.KindLocal, ID: m.ID, Role: m.Role}
	m.Audit = &auth.AuditEntry{
		At: clock.Now(), Principal: root.String(), User: root.User(), From: m.Name,
		Action: auth.SelfWrite.String(), Operation: "replace keys", Resource: m.ID, Outcome: auth.OutcomeOK,
	}
	r.res.InitResult = resultOf(dir, *m, join, clockWarning(clock, seed.JoinToken))
	r.res.Secrets = append(r.res.Secrets, rekeyed.Secrets...)
	r.res.JoinCommand += " --rekey"
	return nil
}

// wholeStore returns the source for a copy of this master's store. It fails unless that store has every acknowledged
// write and the other masters cannot go on without it: they would grant leases to the nodes that still have the old
// keys.
func wholeStore(ctx context.Context, dir *datadir.Dir, m datadir.Membership) (from store.RestoreFrom, _ error) {
	sealer, err := store.LoadKeyFile(dir.Join(datadir.StoreKeyFile))
	if err != nil {
		return from, err
	}
	snapshots, err := store.NewSnapshotStore(store.SnapshotStoreOptions{
		Dir:    dir.Join(datadir.SnapshotsDir),
		Sealer: sealer,
	})
	if err != nil {
		return from, err
	}
	left, err := store.FindRemedy(ctx, dir.Join(datadir.EtcdDir), snapshots)
	switch {
	case err != nil:
		return from, err
	case m.Begin != nil, m.Damage != "",
		max(m.StoreEpoch, 1) < m.Epoch.Known().Number, // the store is from an earlier epoch
		left.Way != store.WayOwn, !left.Complete:
		return from, api.Conflictf("this master's store is damaged or out of date").
			WithHint("run `piccolo status`, and try again when the store has recovered")
	case !slices.Contains(left.Voters, m.ID):
		return from, api.Conflictf("this master is a standby, and may lack the latest changes").
			WithHint("run it on the leader, which `piccolo node ls` shows; " +
				"if the leader is lost, run `piccolo recover` here first")
	case len(left.Voters) > 2:
		return from, api.Conflictf("%d masters vote, so the others could go on with the old keys", len(left.Voters)).
			WithHint("leave at most two: `piccolo node rm` a stolen master, and `piccolo node demote` others; " +
				"without a quorum, run `piccolo recover` first")
	}
	return store.RestoreFrom{Directory: dir.Join(datadir.EtcdDir), Sealer: sealer}, nil
}

// hasQuorum reports whether another master has a quorum, as it does if it was recovered while this one was off.
func hasQuorum(
	ctx context.Context,
	identity *pki.Identity,
	clock *pki.Clock,
	m datadir.Membership,
	other topology.Node,
) bool {
	ctx, cancel := context.WithTimeout(ctx, pki.DialTimeout)
	defer cancel()
	source, err := pki.NewSource(identity, clock)
	if err != nil {
		return false
	}
	dialer := masterconn.New(masterconn.Options{Member: m, Source: source, Clock: clock})
	link, err := dialer.Dial(ctx, workload.HostPort(other.IP, other.APIPort))
	if err != nil {
		return false
	}
	defer link.Close()
	s, err := link.Stand(ctx, workload.Standing{Epoch: m.Epoch})
	return err == nil && s.Quorum
}

// keepRecoveryKey copies a recovery key that the new one would overwrite, and returns the path of the copy. It may be
// the only key for the older backups.
func keepRecoveryKey(dir *datadir.Dir, fingerprint string) (string, error) {
	key, err := dir.Read(datadir.RecoveryKeyFile)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	name := filepath.Join(datadir.OldKeysDir, fmt.Sprintf("recovery-%.12s.key", fingerprint))
	return dir.Join(name), cmp.Or(
		os.MkdirAll(dir.Join(datadir.OldKeysDir), 0o700),
		dir.Write(name, key),
		disk.SyncDir(dir.Path()),
	)
}
