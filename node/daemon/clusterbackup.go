package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/clusterbackup/replica"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// backups lists and creates cluster backups for the API. On a sub, it only lists the backup held there.
type backups struct {
	m       datadir.Membership
	version string
	dir     *datadir.Dir
	held    *replica.Holder // used on a sub
	// The remaining fields are used on a master.
	master    *master.Master
	member    *store.Member
	snapshots *store.SnapshotStore
	mesh      *mesh.Mesh
}

// List returns this master's snapshots and the backups held by subs. On a sub, it returns only the sub's own backup.
func (c *backups) List(context.Context) (backuprecord.Backups, error) {
	out := backuprecord.Backups{
		Fingerprint: c.m.Fingerprint,
		Snapshots:   []backuprecord.Snapshot{},
		Held:        []backuprecord.HeldBackup{},
	}
	secret := c.dir.Join(datadir.RecoveryKeyFile)
	if _, err := os.Lstat(secret); err != nil {
		secret = ""
	}
	if c.master == nil {
		out.KeyFile = secret
		if h := c.held.Holds(); h != nil {
			out.Held = append(out.Held, backuprecord.HeldBackup{
				Held:     *h,
				Node:     c.m.ID,
				NodeName: c.m.Name,
				Path:     c.held.Path(),
			})
		}
		return out, nil
	}
	if key, ok := c.master.RecoveryKey(); ok {
		key.OnMaster = secret
		out.Key = &key
	}
	files, err := c.snapshots.Files()
	if err != nil {
		return out, err
	}
	for _, f := range files {
		out.Snapshots = append(out.Snapshots, backuprecord.Snapshot{
			Path:     f.Path,
			Revision: f.Revision,
			Time:     f.Time,
			Bytes:    f.Bytes,
		})
	}
	out.Held = c.master.Held()
	return out, nil
}

// SetKey sets the recovery key that backups are encrypted to.
func (c *backups) SetKey(ctx context.Context, recipient string, replace bool) (backuprecord.RecoveryKey, error) {
	return c.master.SetRecoveryKey(ctx, recipient, replace)
}

// Prepare creates a backup of this master's store. With a quorum, it includes every acknowledged write.
func (c *backups) Prepare(ctx context.Context) (api.Bundle, error) {
	complete := c.master.Quorum(ctx) == nil
	b, err := c.prepare(complete, func() (store.StoredSnapshot, error) {
		revision, err := c.member.Revision(ctx)
		if err != nil {
			return store.StoredSnapshot{}, err
		}
		return c.snapshot(ctx, revision)
	})
	if err != nil {
		return nil, fmt.Errorf("create backup: %w", err)
	}
	return b, nil
}

// snapshot returns the latest local snapshot if it is valid and has at least the given revision, and otherwise takes a
// new one. It is verified here because the recipient cannot decrypt the bundle.
func (c *backups) snapshot(ctx context.Context, revision int64) (store.StoredSnapshot, error) {
	files, err := c.snapshots.Files()
	if err != nil {
		return store.StoredSnapshot{}, err
	}
	if len(files) > 0 && files[0].Revision >= revision {
		newest, err := c.snapshots.Newest(ctx)
		if err == nil && newest.Revision == files[0].Revision {
			return newest, nil
		}
	}
	return c.snapshots.Save(ctx, c.member)
}

// HeldBundle creates a backup for a sub to hold, from the latest local snapshot of the current epoch.
func (c *backups) HeldBundle(ctx context.Context, connection, id string) (api.Bundle, error) {
	if err := c.master.CheckBackupHolder(ctx, connection, id); err != nil {
		return nil, err
	}
	b, err := c.prepare(true, func() (store.StoredSnapshot, error) {
		return c.snapshot(ctx, c.master.EpochRevision())
	})
	if err != nil {
		return nil, fmt.Errorf("create backup for a sub: %w", err)
	}
	return b, nil
}

func (c *backups) prepare(complete bool, choose func() (store.StoredSnapshot, error)) (*bundle, error) {
	key, ok := c.master.RecoveryKey()
	if !ok {
		return nil, api.Conflictf("the cluster has no recovery key to encrypt the backup with").
			WithHint("run `piccolo backup key recovery.key` to create one, and keep the file in a safe place")
	}
	chosen, err := choose()
	if err != nil {
		return nil, err
	}
	b := &bundle{m: clusterbackup.Manifest{
		ClusterID:   clusterbackup.ClusterIDOf(c.m.Fingerprint),
		Cluster:     c.m.Cluster,
		Fingerprint: c.m.Fingerprint,
		Epoch:       c.master.Epoch().Number,
		Revision:    chosen.Revision,
		Time:        chosen.Time,
		Node:        c.m.Name,
		Version:     c.version,
		Complete:    complete,
		Recipient:   key.Recipient,
	}}
	for name, part := range map[string]*[]byte{pki.CACrtFile: &b.parts.CACert, pki.CAKeyFile: &b.parts.CAKey, datadir.StoreKeyFile: &b.parts.StoreKey} {
		if *part, err = c.dir.Read(name); err != nil {
			return nil, err
		}
	}
	b.parts.GossipKeys = c.mesh.Keys().Encode()
	if b.file, err = os.Open(chosen.Path); err != nil {
		return nil, err
	}
	info, err := b.file.Stat()
	if err != nil {
		return nil, errors.Join(err, b.file.Close())
	}
	b.m.SnapshotBytes = info.Size()
	b.parts.Snapshot = b.file
	return b, nil
}

// bundle is a prepared backup with its snapshot file open.
type bundle struct {
	m     clusterbackup.Manifest
	parts clusterbackup.Parts
	file  *os.File
}

func (b *bundle) Write(w io.Writer) (clusterbackup.Info, error) {
	return clusterbackup.Write(w, b.m, b.parts)
}

func (b *bundle) Close() error { return b.file.Close() }

// snapshotted notifies the control plane of the latest local snapshot.
func (d *daemon) snapshotted(s store.StoredSnapshot) {
	d.master.Snapshotted(master.Snapshot{Revision: s.Revision, Time: s.Time})
}

// runSnapshots takes snapshots until ctx is done.
func (d *daemon) runSnapshots(ctx context.Context) error {
	switch files, err := d.snapshots.Files(); {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		d.opts.Logger.Warn("cannot list local snapshots", "error", err)
	case len(files) > 0:
		d.snapshotted(files[0])
	}
	return d.snapshots.Run(ctx, d.member)
}

// buildHolder creates the backup holder and returns the node's readiness checker. On a sub, the checker also reports
// why the holder refuses backups.
func (d *daemon) buildHolder(board *readiness.Checker) agent.Checker {
	d.held = replica.New(replica.Options{
		Dir:         d.dir.Join(datadir.HeldDir),
		Node:        d.m.ID,
		Fingerprint: d.m.Fingerprint,
		RecoveryKey: d.dir.Join(datadir.RecoveryKeyFile),
		Master: func() replica.Master {
			if link := d.links.Current(); link != nil {
				return link
			}
			return nil
		},
		Changed: func() { d.agent.SendHeartbeat() },
		Logger:  d.opts.Logger,
	})
	if d.m.Role == topology.RoleMaster {
		return board
	}
	return holderChecker{board, d.held}
}

type holderChecker struct {
	*readiness.Checker
	held *replica.Holder
}

func (c holderChecker) Run(ctx context.Context, gate readiness.Gate) readiness.Report {
	r := c.Checker.Run(ctx, gate)
	if err := c.held.Refusal(); err != nil {
		r.Results = append(r.Results, readiness.Result{
			Check:    backuprecord.RecoveryKeyCheck,
			Severity: readiness.SeverityWarning,
			Found:    err.Error(),
			Mend:     "move the file off the node and keep copies in two safe places",
		})
	}
	return r
}

// HeldBackup returns the backup that this node holds for the masters, or nil.
func (d *daemon) HeldBackup() *backuprecord.Held { return d.held.Holds() }

// KeepBackup requests the backup of a store revision.
func (d *daemon) KeepBackup(revision int64) { d.held.Ask(revision) }
