package volumebackup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// The keys of an archive's Manifest.Meta.
const (
	// MetaChecked is set if the content was checked before encryption, which format 2 did not do.
	MetaChecked = "checked"
	// metaVersion is equal for two backups of unchanged data.
	metaVersion = "version"
	// metaSize is the space that the data takes, in bytes. metaFile is "true" if the data is a single file.
	metaSize, metaFile = "size", "file"
	// metaSpace and metaInodes are the transfer.Space of the data. Backups before format 5 lack them.
	metaSpace, metaInodes = "space", "inodes"
	// metaCreated is the volume's identity, and metaSince the number of the first archive of its Span.
	metaCreated, metaSince = "created", "since"
	// metaChanged is set if files changed while they were archived.
	metaChanged = "changed"
)

// gcPercent is the GC target percentage during a backup, whose stream would otherwise fill the heap with spent buffers.
const gcPercent = 20

// measureTimeout limits the listing of a volume's files, during which all other backups wait.
const measureTimeout = 30 * time.Minute

// upload is one attempt at a task.
type upload struct {
	task
	series *Series
	// list has the archives on the target, and partial the remains of interrupted attempts.
	list, partial []Archive
	node          transfer.Node
	place         transfer.Place
	meta          map[string]string
	// spans divides list, and next is the number of the next archive.
	spans []Span
	next  int
	// fingerprint is that of the files before the upload.
	fingerprint string
	// made is the new archive, and into its directory.
	made Archive
	into string
}

func (t task) dir() string {
	if t.name == clusterName {
		return clusterDir
	} else if t.protected() {
		return t.disk
	}
	return Dir(t.data.App, t.data.Name)
}

// attemptArchives makes archives of a group, unless all are unchanged and force is not set. It then deletes the expired
// ones.
func (s *Service) attemptArchives(ctx context.Context, group []task, force bool) error {
	defer debug.SetGCPercent(debug.SetGCPercent(gcPercent))
	st, err := s.Open(ctx, group[0].To)
	if err != nil {
		return err
	}
	defer st.Close()

	var uploads []*upload
	changed := force
	for _, t := range group {
		series, l, err := s.listSeries(ctx, st, t)
		if err != nil {
			return err
		}
		u := &upload{task: t, series: series, list: parseArchives(l.Complete), partial: parseArchives(l.Partial)}
		s.withState(t, func(st *state) { u.next = st.Archive.Number + 1 })
		if len(u.list) > 0 {
			u.next = max(u.next, u.list[len(u.list)-1].Number+1)
		}
		if t.name != clusterName {
			if u.spans, err = st.splitIntoSpans(ctx, series.Dir, u.list); err != nil {
				return err
			}
		}
		if err := s.describeData(ctx, u); err != nil {
			return err
		}
		uploads = append(uploads, u)
		changed = changed || !u.unchanged(ctx, st, s.h.Now())
	}

	if changed {
		if err := s.uploadAndVerify(ctx, st, uploads); err != nil {
			return err
		}
	}

	for _, u := range uploads {
		now := s.h.Now()
		newest := u.list[len(u.list)-1]
		s.withState(u.task, func(st *state) {
			st.Archive = newest
			st.Changed = u.meta[metaChanged] != ""
		})
		old, expiryErr := st.expiredOf(ctx, u.series, u.list, now, u.every())
		for _, a := range u.partial {
			if u.series.partialExpired(a, newest, now) {
				old = append(old, a.Name)
			}
		}
		finishErr := u.series.Finish(ctx, st)
		deleteErr := st.Delete(ctx, old...)
		pruneErr := Explain(cmp.Or(expiryErr, deleteErr), "the backup is stored, but older ones cannot be removed")
		err = cmp.Or(err, finishErr, pruneErr)
	}
	return err
}

// describeData finds the data, and sets u.meta from its current state.
func (s *Service) describeData(ctx context.Context, u *upload) error {
	if u.name == clusterName {
		revision, err := s.h.Store.Revision(ctx)
		u.meta = map[string]string{metaVersion: strconv.FormatInt(revision, 10)}
		return err
	}

	v, err := s.places.Find(u.name)
	if err != nil {
		return err
	}
	node, err := s.places.Where(u.data)
	if err != nil {
		return err
	}
	u.node = transfer.On(s.h, node.ID)
	u.place = v.Place
	usage, err := u.measure(ctx)
	if err != nil {
		return err
	} else if !usage.Exists {
		return api.Conflictf("node %s does not have its files", node.Name).
			WithHint("mount their disk, or run `piccolo volume restore`")
	}

	if _, located := s.places.Location(u.data.Key); !located && u.data.Path != "" {
		// Otherwise the service could fail over to an empty directory, which would then become the newest backup.
		err = s.recordLocation(ctx, u.data, node.ID)
	}
	u.meta = map[string]string{
		metaVersion: fmt.Sprint(usage.Fingerprint, " stop=", u.Stop), MetaChecked: "true",
		metaSize: strconv.FormatInt(usage.Bytes, 10), metaFile: strconv.FormatBool(usage.File),
		metaSpace:  strconv.FormatInt(usage.Needs().Bytes, 10),
		metaInodes: strconv.FormatInt(usage.Needs().Files, 10),
	}
	u.fingerprint = usage.Fingerprint
	addIdentity(u.meta, u.spans, usage.Created, u.next)
	return err
}

func (u *upload) measure(ctx context.Context) (transfer.Usage, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, measureTimeout,
		api.Unavailablef("its node did not list its files within %s", measureTimeout).
			WithHint("check their disk or mount"))
	defer cancel()
	return u.node.Stat(ctx, u.place)
}

// recordLocation ties the services of a bind mount to the node that has its files, as a named volume does.
func (s *Service) recordLocation(ctx context.Context, d workload.Data, node string) error {
	lock, err := s.places.Lock(ctx, d.Key)
	if err != nil {
		return err
	}
	defer lock.Release()
	if _, moved := s.places.Location(d.Key); moved {
		return api.Conflictf("it has just been moved")
	}
	for _, t := range s.tasks() {
		if t.name == clusterName { // a restored cluster needs the location too
			s.withState(t, func(st *state) { st.dueBy(t, time.Now()) })
		}
	}
	return lock.Set(node, d)
}

// unchanged reports whether the newest archive has the data's current state, is complete and opens with the current
// key.
func (u *upload) unchanged(ctx context.Context, st *Store, now time.Time) bool {
	if len(u.list) == 0 {
		return false
	}
	newest := u.list[len(u.list)-1]
	if u.name != clusterName && now.Sub(newest.Time).Abs() >= u.keep() { // a write through mmap may leave no trace
		return false
	}
	m, err := st.Manifest(ctx, newest.Name)
	return err == nil && m.Bytes == newest.Bytes && m.Recipient == st.recipient && maps.Equal(m.Meta, u.meta)
}

// uploadAndVerify uploads new archives and reads them back. If one fails it removes all, so that the newest archives of
// a group always match.
func (s *Service) uploadAndVerify(ctx context.Context, st *Store, uploads []*upload) error {
	err := s.uploadArchives(ctx, st, uploads)
	for _, u := range uploads {
		if err == nil {
			op.Report(ctx, op.Progress{Text: "verifying the backup of " + u.label()})
			err = Explain(st.Verify(ctx, u.made.Name), "the target did not return what it had accepted")
		}
	}
	for _, u := range uploads {
		if err == nil {
			u.list = append(u.list, u.made)
		} else if u.made.Name != "" {
			_ = st.Delete(ctx, u.made.Name) // err is the cause
		}
	}
	return err
}

// uploadArchives uploads the archives, with their services stopped if the policy asks for that.
func (s *Service) uploadArchives(ctx context.Context, st *Store, uploads []*upload) (err error) {
	for _, u := range uploads {
		if u.into, err = u.series.Place(); err == nil {
			err = u.series.Begin(ctx, st)
		}
		if err != nil {
			return err
		}
	}

	if uploads[0].Stop {
		var data []workload.Data
		for _, u := range uploads {
			data = append(data, u.data)
		}
		hold, err := s.places.Hold(ctx, "stopped for a backup", data...)
		if err != nil {
			return err
		}
		defer hold.Release()
		ctx = hold.Context()
		for _, u := range uploads {
			if err := s.describeData(ctx, u); err != nil { // stopping has changed the data
				return err
			}
		}
	}

	now := s.h.Now().UTC().Truncate(time.Second)
	for _, u := range uploads {
		u.made = Archive{Number: u.next, Time: now}
		put := s.putVolume
		if u.name == clusterName {
			put = s.putCluster
		}
		m, err := put(ctx, st, u)
		u.made.Bytes = m.Bytes
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Service) putCluster(ctx context.Context, st *Store, u *upload) (Manifest, error) {
	b, err := s.h.Backups.Prepare(ctx)
	if err != nil {
		return Manifest{}, err
	}
	defer func() { _ = b.Close() }() // read-only
	u.made.Name = nameOf(u.into, u.made.Number, u.made.Time, clusterSuffix)
	return st.putSealed(ctx, u.made.Name, u.meta, func(w io.Writer) error {
		_, err := b.Write(op.Counting(ctx, "backing up the cluster to "+u.To, 0, w))
		return err
	})
}

// putVolume streams a volume from its node, and compresses, checks, encrypts and uploads it. The manifest comes last,
// so an interrupted upload never counts as a backup.
func (s *Service) putVolume(ctx context.Context, st *Store, u *upload) (Manifest, error) {
	size, _ := strconv.ParseInt(u.meta[metaSize], 10, 64) // from describeData
	u.made.Name = nameOf(u.into, u.made.Number, u.made.Time, volumeSuffix)
	check := func(r io.Reader) error { _, _, err := transfer.Check(r); return err }
	m, err := st.upload(ctx, u.made.Name, u.meta, st.sealed(Checked(func(w io.Writer) error {
		// These settings use one core and a few megabytes.
		z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(512<<10), zstd.WithLowerEncoderMem(true))
		if err != nil {
			return err
		}
		counted := op.Counting(ctx, "backing up "+u.name+" to "+u.To, size, z)
		if err := u.node.ExportWithRecord(ctx, u.place, counted); err != nil {
			return err
		}
		return z.Close()
	}, check)))
	if err != nil {
		return m, err
	}
	// GNU tar reports only a file that changes while it is read, not a database that changes before its log is read.
	if !u.Stop {
		// An error counts as a change, because one cannot be ruled out.
		if after, _ := u.measure(ctx); after.Fingerprint != u.fingerprint {
			u.meta[metaChanged] = "true"
		}
	}
	return m, st.putManifest(ctx, m)
}
