package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime/debug"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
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
	// metaChanged is set if files changed while they were archived: to changedOutside despite a pause, and to "true"
	// on a node that cannot pause.
	metaChanged, changedOutside = "changed", "outside"
	// metaTaken, metaPause and metaDeletions are from transfer.Captured. Backups before format 6 lack them.
	metaTaken, metaPause, metaDeletions = "taken", "pause", "deletions"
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
	node          topology.Node
	files         transfer.Node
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
	// stored describes the uploaded object of a volume.
	stored Manifest
}

func (t task) dir() string {
	if t.name == clusterName {
		return clusterDir
	} else if t.protected() {
		return t.disk
	}
	return Dir(t.data.App, t.data.Name)
}

// attemptArchives makes archives of the changed volumes of a group, or with force of all. It then deletes the expired
// ones.
func (s *Service) attemptArchives(ctx context.Context, group []task, force bool) error {
	defer debug.SetGCPercent(debug.SetGCPercent(gcPercent))
	st, err := s.Open(ctx, group[0].To)
	if err != nil {
		return err
	}
	defer st.Close()

	var uploads, changed, unchanged []*upload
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
		if !force && u.unchanged(ctx, st, s.h.Now()) {
			unchanged = append(unchanged, u)
		} else {
			changed = append(changed, u)
		}
	}

	switch {
	case len(changed) == 0:
	case stops(group): // a service may write to any of its volumes when it stops
		err = s.uploadAndVerify(ctx, st, uploads, nil)
	default:
		err = s.uploadAndVerify(ctx, st, changed, unchanged)
	}
	if errors.Is(err, errNotUnchanged) {
		return s.attemptArchives(ctx, group, true)
	} else if err != nil {
		return err
	}

	for _, u := range uploads {
		now := s.h.Now()
		newest := u.list[len(u.list)-1]
		s.withState(u.task, func(st *state) {
			st.Archive = newest
			st.Changed = newest.Inconsistent != ""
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
	u.node = node
	u.files = transfer.On(s.h, node.ID)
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
	return u.files.Stat(ctx, u.place)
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
	for _, key := range []string{metaTaken, metaPause, metaDeletions} {
		delete(m.Meta, key) // they describe the upload, not the data
	}
	return err == nil && m.Bytes == newest.Bytes && m.Recipient == st.recipient && maps.Equal(m.Meta, u.meta)
}

// uploadAndVerify uploads new archives and reads them back. If one fails it removes all, so that the newest archives of
// a group always match. unchanged has the group's other volumes, whose newest archives must still be current.
func (s *Service) uploadAndVerify(ctx context.Context, st *Store, uploads, unchanged []*upload) error {
	err := s.uploadArchives(ctx, st, uploads, unchanged)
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

// uploadArchives uploads the archives. Their manifests come last, so an interrupted upload never counts as a backup.
func (s *Service) uploadArchives(ctx context.Context, st *Store, uploads, unchanged []*upload) (err error) {
	now := s.h.Now().UTC().Truncate(time.Second)
	for _, u := range uploads {
		if u.into, err = u.series.Place(); err == nil {
			err = u.series.Begin(ctx, st)
		}
		if err != nil {
			return err
		}
		u.made = Archive{Number: u.next, Time: now}
	}
	if uploads[0].name == clusterName {
		return s.putCluster(ctx, st, uploads[0])
	}
	return s.putVolumes(ctx, st, uploads, unchanged)
}

func (s *Service) putCluster(ctx context.Context, st *Store, u *upload) error {
	b, err := s.h.Backups.Prepare(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = b.Close() }() // read-only
	u.made.Name = nameOf(u.into, u.made.Number, u.made.Time, clusterSuffix)
	m, err := st.putSealed(ctx, u.made.Name, u.meta, func(w io.Writer) error {
		_, err := b.Write(op.Counting(ctx, "backing up the cluster to "+u.To, 0, w))
		return err
	})
	u.made.Bytes = m.Bytes
	return err
}
