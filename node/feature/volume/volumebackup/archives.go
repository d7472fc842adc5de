package volumebackup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	clusterDir    = "cluster"
	clusterSuffix = ".piccolo"
	volumeSuffix  = ".tar.zst.age"
	timeLayout    = "20060102T150405Z"
)

// Archive is one backup on a target.
type Archive struct {
	// Name is the file's path in the cluster's directory on the target.
	Name string `json:"name"`
	// Number increases with each backup of the same data. Time is that of its state, by the leader's clock.
	Number int       `json:"number"`
	Time   time.Time `json:"time"`
	// Bytes is the size of all objects that it needs, which other backups may share. Added is the part that it uploaded,
	// if it is incremental.
	Bytes int64 `json:"bytes"`
	Added int64 `json:"added,omitempty"`
	// Deleted means that it is the backup of an earlier volume of the same name.
	Deleted bool `json:"deleted,omitempty"`
	// OldKeys is set for a backup from before the cluster got new keys. It is the cluster's directory of that time.
	OldKeys string `json:"old_keys,omitempty"`
	// Pause is how long services were paused or stopped for it.
	Pause topology.Duration `json:"pause,omitempty"`
	// Inconsistent is the reason why the volume may never have had the state in the archive.
	Inconsistent string `json:"inconsistent,omitempty"`

	// incomplete means that a backup of the images lacks some.
	incomplete bool
}

// describe adds what only the metadata in the archive's manifest says. Its name has the time at which its upload began.
func (a *Archive) describe(meta map[string]string) {
	if taken, err := time.Parse(timeLayout, meta[metaTaken]); err == nil {
		a.Time = taken
	}
	if stored, err := strconv.ParseInt(meta[metaStored], 10, 64); err == nil {
		a.Bytes = stored
	}
	a.Added, _ = strconv.ParseInt(meta[metaAdded], 10, 64) // absent for a whole archive
	a.incomplete = meta[metaIncomplete] != ""
	pause, _ := time.ParseDuration(meta[metaPause]) // absent if there was none
	a.Pause = topology.Duration(pause)
	switch meta[metaChanged] {
	case "":
	case changedOutside:
		a.Inconsistent = "a process outside the paused containers changed its files while they were read"
	default:
		a.Inconsistent = "its files changed while they were read, by a release before 1.1 that cannot pause a service"
	}
}

// maxManifestReads limits the manifests that are downloaded at a time.
const maxManifestReads = 8

// describeAll calls Archive.describe for the archives of plain volumes that have the present keys.
func (s *Store) describeAll(ctx context.Context, list []Archive) error {
	reading, ctx := errgroup.WithContext(ctx)
	reading.SetLimit(maxManifestReads)
	for i, a := range list {
		if a.OldKeys == "" && strings.HasSuffix(a.Name, volumeSuffix) {
			reading.Go(func() error {
				meta, err := s.Meta(ctx, a.Name)
				list[i].describe(meta)
				return err
			})
		}
	}
	return reading.Wait()
}

var (
	archiveName = lean.Regexp(`^(\d{8})-(\d{8}T\d{6}Z)\.(?:piccolo|tar\.zst\.age)$`)
	unsafeInDir = lean.Regexp(`^\.|[^\w.-]`)
)

// Dir returns the directory of a volume's archives.
func Dir(app, volume string) string {
	if unsafeInDir.MatchString(volume) {
		volume = fmt.Sprintf("%s-%.4x", unsafeInDir.ReplaceAllString(volume, "_"), sha256.Sum256([]byte(volume)))
	}
	return path.Join("volumes", app, volume)
}

func nameOf(dir string, number int, at time.Time, suffix string) string {
	return fmt.Sprintf("%s/%08d-%s%s", dir, number, at.UTC().Format(timeLayout), suffix)
}

// archives returns the archives in dir, oldest first.
func (s *Store) archives(ctx context.Context, dir string) ([]Archive, error) {
	l, err := s.List(ctx, dir)
	return parseArchives(l.Complete), err
}

// parseArchives ignores the objects that are not archives.
func parseArchives(objects []target.Object) []Archive {
	list := []Archive{}
	for _, o := range objects {
		if m := archiveName.FindStringSubmatch(path.Base(o.Name)); m != nil {
			number, _ := strconv.Atoi(m[1]) // eight digits
			if at, err := time.Parse(timeLayout, m[2]); err == nil {
				list = append(list, Archive{Name: o.Name, Number: number, Time: at, Bytes: o.Size})
			}
		}
	}
	return list
}

// expired returns the archives to delete. An archive stays while it is dated within its retention of now. So that a
// wrong clock cannot empty a target, it also stays until as many have followed it as that period should have, and at
// least one.
func (r *Series) expired(list []Archive, now time.Time, every time.Duration) (names []string) {
	for _, a := range list {
		keep := r.KeepOf(a.Number)
		if now.Sub(a.Time).Abs() <= keep {
			continue
		}
		followers := list[len(list)-1].Number - a.Number
		required := max(int(keep/every), 1)
		if followers >= required {
			names = append(names, a.Name)
		}
	}
	return names
}

// partialExpired reports whether an archive without a manifest may be deleted. newest is the last complete archive.
func (r *Series) partialExpired(partial, newest Archive, now time.Time) bool {
	pastRetention := now.Sub(partial.Time) > r.KeepOf(partial.Number)
	superseded := partial.Number <= newest.Number
	return pastRetention && superseded
}

// chooseArchive returns the newest archive, or if at is not zero, the newest that was made by then.
func chooseArchive(list []Archive, at time.Time, what string) (Archive, error) {
	if len(list) == 0 {
		return Archive{}, api.NotFoundf("the target has no backup of %s", what)
	}
	for i := len(list) - 1; i >= 0; i-- {
		if at.IsZero() || !list[i].Time.After(at) {
			return list[i], nil
		}
	}
	local := func(t time.Time) string { return t.In(at.Location()).Format(time.RFC3339) }
	return Archive{}, api.NotFoundf("the target has no backup of %s from before %s: its backups are from %s to %s",
		what, local(at), local(list[0].Time), local(list[len(list)-1].Time))
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// OpenCluster opens the newest backup of key's cluster on a target, or the newest that was made by at. It needs no
// cluster. The signature is not checked, because only a genuine backup contains the private key of the CA that the
// recovery key names.
func OpenCluster(
	ctx context.Context,
	c target.Config,
	key clusterbackup.Key,
	at time.Time,
) (io.ReadCloser, error) {
	t, err := target.Open(ctx, c)
	if err != nil {
		return nil, Explain(err, "cannot open the backup target")
	}
	return OpenClusterOn(ctx, t, key, at)
}

// OpenClusterOn is like OpenCluster for an open target. The target is closed with the backup, or if there is an error.
func OpenClusterOn(ctx context.Context, t target.Target, key clusterbackup.Key, at time.Time) (io.ReadCloser, error) {
	st := &Store{target: t, root: rootOf(key.Fingerprint)}
	var a Archive
	var r io.ReadCloser
	list, err := st.archives(ctx, clusterDir)
	what := fmt.Sprintf("cluster %s (%s)", key.Cluster, key.ClusterID)
	if err == nil && len(list) == 0 {
		err = api.NotFoundf("the target has no backup of %s", what).
			WithHint("use the path that contains the directory %s, as given to `piccolo backup target add`, "+
				"and check that the recovery key is this cluster's", st.root)
	} else if err == nil {
		a, err = chooseArchive(list, at, what)
	}
	if err == nil {
		r, err = t.Get(ctx, path.Join(st.root, a.Name))
	}
	if err != nil {
		st.Close()
		return nil, Explain(err, "cannot read the cluster's backup")
	}
	return download{r, t}, nil
}

// download is an object that also closes its target.
type download struct {
	io.ReadCloser
	from target.Target
}

func (d download) Close() error { return errors.Join(d.ReadCloser.Close(), d.from.Close()) }
