package restore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// probeTimeout limits the wait for an old master's answer.
const probeTimeout = 5 * time.Second

// fetchBackup downloads and verifies the newest backup of the cluster, or the newest that was made by at.
func (r *run) fetchBackup(ctx context.Context, at time.Time) error {
	r.step(ctx, "verifying the cluster's backup on "+r.Kit.Target)
	t, err := r.openTarget(ctx)
	if err != nil {
		return err
	}
	download, err := volumebackup.OpenClusterOn(ctx, t, r.Kit.Key, at)
	if err != nil {
		return err
	}
	defer download.Close()

	if r.file, err = os.CreateTemp("", "piccolo-backup-"); err != nil {
		return err
	}
	_ = os.Remove(r.file.Name()) // it stays open, and is encrypted anyway
	r.backup, err = setup.VerifyBackup(ctx, io.TeeReader(download, r.file), &r.Kit.Key)
	switch {
	case errors.Is(err, clusterbackup.ErrWrongKey):
		return api.Classify(err).WithHint("the cluster has had another key than this kit: use the kit with that key, " +
			"or add --at TIME for a backup from the time of this one")
	case errors.Is(err, clusterbackup.ErrDamaged), errors.Is(err, clusterbackup.ErrNotBundle):
		return api.Invalidf("%s", err.Error()).
			WithHint("add --at TIME for an earlier backup; the times are in the file names in %s/cluster on the target",
				r.Kit.Key.ClusterID)
	case err != nil:
		return volumebackup.Explain(err, "cannot read the cluster's backup")
	}
	_, err = r.file.Seek(0, io.SeekStart)
	return err
}

// openTarget connects to the kit's target. A directory is read on the board that has it.
func (r *run) openTarget(ctx context.Context) (target.Target, error) {
	config := r.Kit.Config
	if config.Kind() == target.Directory {
		return r.findDisk(ctx)
	}
	const hint = "check that this machine can reach the target; if its address, credentials or host key have changed, " +
		"correct them in the kit"
	var t target.Target
	_, err := volumebackup.PinHostKey(ctx, &config, r.Kit.HostKey)
	if err == nil {
		t, err = target.Open(ctx, config)
	}
	if err != nil {
		return nil, api.Classify(volumebackup.Explain(err, "cannot open backup target %s", r.Kit.Target)).WithHint(hint)
	}
	return t, nil
}

// findDisk returns the directory target on the first board that has backups of the cluster in it.
func (r *run) findDisk(ctx context.Context) (target.Target, error) {
	dir := r.Kit.Config.URL
	for i := range r.boards {
		files := r.batch.Files(i, dir)
		found, err := files.List(ctx, path.Join(r.Kit.Key.ClusterID, "cluster"))
		if err != nil {
			return nil, volumebackup.Explain(err, "cannot read %s on %s", dir, r.boards[i].Address)
		}
		if len(found) > 0 {
			r.diskBoard = i
			return disk{files}, nil
		}
	}
	return nil, api.Conflictf("none of the boards has a backup of cluster %s in %s", r.Kit.Key.Cluster, dir).
		WithHint("connect the disk that node %s had to one of them, and mount it so that %s exists",
			r.Kit.Node, path.Join(dir, r.Kit.Key.ClusterID))
}

// disk is a directory target on a board that is no node yet. It only lists files and reads whole ones.
type disk struct{ files provision.Files }

func (d disk) List(ctx context.Context, dir string) (list []target.Object, err error) {
	sizes, err := d.files.List(ctx, dir)
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		list = append(list, target.Object{Name: name, Size: sizes[name]})
	}
	return list, err
}

func (d disk) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return io.NopCloser(d.files.Open(ctx, name)), nil
}

func (disk) GetRange(context.Context, string, int64, int64) (io.ReadCloser, error) {
	return nil, errors.ErrUnsupported
}

func (disk) Put(context.Context, string, io.Reader) error { return errors.ErrUnsupported }
func (disk) Delete(context.Context, string) error         { return errors.ErrUnsupported }
func (disk) Warning(context.Context) string               { return "" }
func (disk) Close() error                                 { return nil }

// checkRelease refuses a release that is older than the masters were, because it might not understand their data.
func (r *run) checkRelease(nodes []topology.Node) error {
	release := r.Provision.Release.Manifest
	for _, n := range nodes {
		if n.Role == topology.RoleMaster && n.Format > release.Format {
			return api.Conflictf("the cluster ran piccolo %s, and release %s is older", n.Version, release.Version).
				WithHint("specify that release or a newer one with --release")
		}
	}
	return nil
}

// checkNoMaster returns an error if a master of the cluster still answers. A second cluster with the same identity
// would compete for its subs, and write to the same backups.
func (r *run) checkNoMaster(ctx context.Context) error {
	r.step(ctx, "checking that no master is left")
	clock, err := pki.NewClock(pki.ClockOptions{})
	if err != nil {
		return err
	}
	config, _, err := pki.EnrolTLS(r.Kit.Key.Fingerprint, clock)
	if err != nil {
		return err
	}
	addresses := slices.Clone(r.KnownMasters)
	for _, n := range r.backup.Nodes {
		if n.Role == topology.RoleMaster {
			addresses = append(addresses, net.JoinHostPort(n.IP, strconv.Itoa(n.APIPort)))
		}
	}

	probing, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	probes, probing := errgroup.WithContext(probing)
	for _, address := range addresses {
		probes.Go(func() error {
			conn, err := (&tls.Dialer{Config: config}).DialContext(probing, "tcp", address)
			if err != nil { // only a master of this cluster completes the handshake
				return nil
			}
			_ = conn.Close()
			return api.Conflictf("cluster %s still has a master at %s", r.Kit.Key.Cluster, address).
				WithHint("replace dead boards with `piccolo node replace`, after `piccolo recover` if there is no " +
					"quorum; to continue an earlier restore, list that master's board too")
		})
	}
	if err := probes.Wait(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("check for masters: %w", err)
	}
	return nil
}
