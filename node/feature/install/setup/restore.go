package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// reviveTimeout is the timeout for the first start of the restored store.
const reviveTimeout = time.Minute

// RestoreOptions configures Restore.
type RestoreOptions struct {
	InitOptions
	// Backup is read once, sequentially.
	Backup io.Reader
	// Key decrypts the backup.
	Key clusterbackup.Key
	// Progress, if not nil, is called with a description of each step.
	Progress func(step string)
}

// RestoreResult describes the restored cluster.
type RestoreResult struct {
	NodeID    string `json:"node_id"`
	Name      string `json:"name"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	// API is the new master's address as host:port.
	API         string `json:"api"`
	Fingerprint string `json:"fingerprint"`
	// BackupTime is when the backup was created. Later changes are lost.
	BackupTime time.Time `json:"backup_time"`
	Records    int       `json:"records"`
	Epoch      uint64    `json:"epoch"`
	// Subs lists the cluster's subs, which reconnect automatically from these addresses.
	Subs []Known `json:"subs"`
	// Masters lists the lost masters. They remain members and rejoin if they come back.
	Masters []Known `json:"masters"`
	// Replaced is the former master with the same name as this one. It is no longer a member of the cluster.
	Replaced *Known `json:"replaced,omitempty"`
	// Warnings lists readiness problems, each with its suggested fix.
	Warnings []string `json:"warnings"`
}

// Known is a node of a restored cluster.
type Known struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	IP   string `json:"ip"`
}

// Restore restores a cluster from a backup, with the same identity and CA, and makes this machine its only master. The
// machine must not be a node already. Restore starts nothing. If it fails or is interrupted, the machine does not
// become a node. Errors include ErrMember, ErrLocked and those of clusterbackup.Open.
func Restore(ctx context.Context, o RestoreOptions) (RestoreResult, error) {
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	res, err := restore(ctx, o)
	if err != nil {
		return RestoreResult{}, fmt.Errorf("restore cluster: %w", err)
	}
	return res, nil
}

func restore(ctx context.Context, o RestoreOptions) (res RestoreResult, err error) {
	o.Cluster = o.Key.Cluster
	o.Progress("checking this board")
	// Never delete a recovery key in the data directory.
	warned, err := o.createFirst(ctx, []string{datadir.RecoveryKeyFile}, func(checked InitOptions, dir *datadir.Dir, m datadir.Membership) error {
		o.InitOptions = checked
		res, err = (&restoration{opts: o, dir: dir, m: m}).run(ctx)
		return err
	})
	res.Warnings = warned
	if err == nil {
		res.Warnings = append(res.Warnings, clearLeftovers(ctx, o.Options, res.ClusterID)...)
	}
	return res, err
}

type restoration struct {
	opts  RestoreOptions
	dir   *datadir.Dir
	m     datadir.Membership
	clock *pki.Clock
	ca    *pki.CA
	info  clusterbackup.Info
}

func (r *restoration) run(ctx context.Context) (RestoreResult, error) {
	var err error
	if r.clock, err = r.opts.Clock(r.dir); err != nil {
		return RestoreResult{}, err
	}
	r.opts.Progress("opening the backup")
	if r.info, err = clusterbackup.Open(r.opts.Backup, r.opts.Key, r.unpack(ctx)); err != nil {
		return RestoreResult{}, err
	}
	r.clock.Raise(r.info.Time)
	if r.ca, err = loadBackupCA(r.dir.Path(), r.clock, r.info.Fingerprint); err != nil {
		return RestoreResult{}, err
	}
	r.m.Cluster = r.info.Cluster
	r.m.Fingerprint = r.info.Fingerprint
	if r.m.ID, err = ownCertificate(r.dir, r.ca, r.m, r.opts.CertificateLifetime); err != nil {
		return RestoreResult{}, err
	}
	r.opts.Progress("restoring the store")
	restored, revived, err := r.store(ctx)
	if err != nil {
		return RestoreResult{}, err
	}
	r.m.ClusterID = revived.ClusterID // differs from the manifest's if the cluster has had new keys
	epoch := workload.Epoch{Number: r.info.Epoch + failover.EpochMargin, Gaps: revived.Epoch.Gaps}
	reason := "restored from a backup of " + r.info.Time.UTC().Format(time.DateTime) + " UTC"
	r.m.BeginEpoch(epoch, restored.From, restored.Revision, reason, r.clock.Now())
	if err := errors.Join(r.clock.Save(), r.dir.Keep(r.m)); err != nil {
		return RestoreResult{}, err
	}
	return r.result(restored, revived), nil
}

// unpack returns a function that writes the parts of the backup to the data directory. They have no effect until
// node.json is written.
func (r *restoration) unpack(ctx context.Context) func(clusterbackup.Manifest, string, io.Reader) error {
	return func(m clusterbackup.Manifest, name string, part io.Reader) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		if name == clusterbackup.SnapshotName {
			return writeSnapshot(ctx, r.dir.Join(datadir.RestoreFile), part)
		}
		file, known := map[string]string{
			clusterbackup.CACertName:   pki.CACrtFile,
			clusterbackup.CAKeyName:    pki.CAKeyFile,
			clusterbackup.StoreKeyName: datadir.StoreKeyFile,
			clusterbackup.GossipName:   datadir.GossipFile,
		}[name]
		if !known {
			return fmt.Errorf("the backup contains a part %q that this version does not support", name)
		}
		b, err := io.ReadAll(part)
		if err != nil {
			return err
		}
		return r.dir.Write(file, b)
	}
}

// writeSnapshot writes the store snapshot to path and syncs it.
func writeSnapshot(ctx context.Context, path string, part io.Reader) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := io.Copy(f, &endingReader{ctx, part}); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return f.Sync()
}

// endingReader is a reader that fails once its context is done.
type endingReader struct {
	ctx context.Context
	r   io.Reader
}

func (e *endingReader) Read(b []byte) (int, error) {
	if err := e.ctx.Err(); err != nil {
		return 0, err
	}
	return e.r.Read(b)
}

// store builds a new store from the snapshot, starts it once and records this master in it.
func (r *restoration) store(ctx context.Context) (store.Restored, master.Revived, error) {
	sealer, err := store.LoadKeyFile(r.dir.Join(datadir.StoreKeyFile))
	if err != nil {
		return store.Restored{}, master.Revived{}, err
	}
	o := failover.StoreOptions(r.dir, r.m, sealer, r.opts.Logger)
	source := store.RestoreFrom{
		Snapshot:    r.dir.Join(datadir.RestoreFile),
		MinRevision: failover.RevisionAbove(r.info.Epoch + failover.EpochMargin),
	}
	restored, err := store.Restore(ctx, source, o)
	if err != nil {
		return restored, master.Revived{}, err
	}
	var revived master.Revived
	err = withStore(ctx, o, func(ctx context.Context, member *store.Member) (err error) {
		now := r.clock.Now()
		revived, err = master.Revive(ctx, member, master.Revival{Now: now, Node: topology.Node{
			ID:         r.m.ID,
			Name:       r.m.Name,
			IP:         r.m.Address,
			Role:       r.m.Role,
			CreatedAt:  now,
			Labels:     r.opts.labels(),
			Version:    r.opts.Version,
			Format:     topology.Format,
			Platform:   machine.Platform(),
			GossipPort: r.m.GossipPort,
			APIPort:    r.m.APIPort,
			MachineID:  machine.ID(),
		}})
		return err
	})
	return restored, revived, err
}

// withStore runs a restored store for the duration of edit.
func withStore(ctx context.Context, o store.Options, edit func(context.Context, *store.Member) error) error {
	member, err := store.New(o)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reviveTimeout)
	defer cancel()
	running, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- member.Run(running) }()
	select {
	case <-member.Ready():
	case err := <-ended:
		return errors.Join(err, ctx.Err())
	}
	err = edit(ctx, member)
	stop()
	return errors.Join(err, <-ended)
}

func (r *restoration) result(restored store.Restored, revived master.Revived) RestoreResult {
	res := RestoreResult{
		NodeID:      r.m.ID,
		Name:        r.m.Name,
		Cluster:     r.m.Cluster,
		ClusterID:   r.m.ClusterID,
		API:         r.m.Masters[0],
		Fingerprint: r.m.Fingerprint,
		BackupTime:  r.info.Time,
		Records:     restored.Records,
		Epoch:       r.m.Epoch.Number,
		Subs:        knownNodes(revived.Subs),
		Masters:     knownNodes(revived.Masters),
	}
	if n := revived.Replaced; n.ID != "" {
		res.Replaced = &Known{n.ID, n.Name, n.IP}
	}
	return res
}

func knownNodes(nodes []topology.Node) []Known {
	out := []Known{}
	for _, n := range nodes {
		out = append(out, Known{n.ID, n.Name, n.IP})
	}
	return out
}
