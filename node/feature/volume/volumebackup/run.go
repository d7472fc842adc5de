package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime/debug"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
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
	// metaTaken and metaPause are from transfer.Captured. Backups before format 6 lack them.
	metaTaken, metaPause = "taken", "pause"
	// metaIndex is set if the object is an index instead of a whole archive. metaStored and metaAdded then have
	// Archive.Bytes and Archive.Added.
	metaIndex, metaStored, metaAdded = "index", "stored", "added"
	// metaSettled is set if a capture of the volume would store nothing new as long as the fingerprint is the same.
	metaSettled = "settled"
	// metaIncomplete is set if a backup of the images lacks blobs. It has their tags, separated by spaces.
	metaIncomplete = "incomplete"
)

// These are the GC target percentages during a backup, whose stream would otherwise fill the heap with spent buffers. SFTP
// allocates twice what it reads back, so frequent collections cost much time there. S3 needs the memory for its buffer.
const gcPercent, gcPercentWithBuffer = 45, 20

// measureTimeout limits the listing of a volume's files, during which all other backups wait.
const measureTimeout = 30 * time.Minute

// upload is one attempt at a task.
type upload struct {
	task
	series *Series
	// repository has the packs of the series.
	repository *packs.Repository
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
	// stored describes the uploaded index, and writer stores its packs.
	stored Manifest
	writer *packs.Writer
	// settled is the manifest of the newest backup, if that is certain to have the present state.
	settled Manifest
	// damage is what is wrong with the backup that was the newest before the attempt.
	damage error
	// blobs has the sizes of the images' blobs, by digest.
	blobs map[string]int64
}

func (u *upload) newest() Archive { return u.list[len(u.list)-1] }

// incremental reports whether the backups of a task without a disk consist of an index and packs.
func (t task) incremental() bool { return t.name != clusterName }

func (t task) dir() string {
	if t.name == clusterName {
		return clusterDir
	} else if t.name == imagesName {
		return imagesDir
	} else if t.protected() {
		return t.disk
	}
	return Dir(t.data.App, t.data.Name)
}

// attemptArchives backs up the changed volumes of a group, or with force all. The images follow the cluster's backup.
func (s *Service) attemptArchives(ctx context.Context, group []task, force bool) error {
	st, err := s.Open(ctx, group[0].To)
	if err != nil {
		return err
	}
	defer st.Close()
	percent := gcPercent
	if target.BuffersUploads(st.target) {
		percent = gcPercentWithBuffer
	}
	defer debug.SetGCPercent(debug.SetGCPercent(percent))
	if _, err := s.updateArchives(ctx, st, group, force); err != nil || group[0].name != clusterName {
		return err
	}
	st.updateMarker(ctx)
	return s.attemptImages(ctx, st, group[0])
}

// updateArchives makes the backups that a group needs, deletes the expired ones, and reads some packs back. If those are
// damaged, it repairs the newest backup at once. It returns the uploads if each has a current backup.
func (s *Service) updateArchives(ctx context.Context, st *Store, group []task, force bool) ([]*upload, error) {
	uploads, err := s.makeArchives(ctx, st, group, force)
	if err != nil {
		return nil, err
	}
	foundDamage := false
	for _, u := range uploads {
		if u.damage != nil {
			s.reportDamage(u, u.damage.Error())
		}
		err = cmp.Or(err, s.expire(ctx, st, u))
		if u.incremental() {
			found, scrubErr := s.scrub(ctx, u)
			foundDamage = foundDamage || found
			err = cmp.Or(err, scrubErr)
		}
	}
	if !foundDamage {
		return uploads, err
	}
	repaired, repairErr := s.makeArchives(ctx, st, group, false)
	for _, u := range repaired {
		err = cmp.Or(err, u.series.Finish(ctx, st))
	}
	return repaired, cmp.Or(Explain(repairErr, "its backup is damaged, and cannot be replaced"), err)
}

// makeArchives makes new backups of the members of a group that have changed, or with force of all.
func (s *Service) makeArchives(ctx context.Context, st *Store, group []task, force bool) (_ []*upload, err error) {
	var uploads, changed, unchanged []*upload
	for _, t := range group {
		u, err := s.prepareUpload(ctx, st, t)
		if err != nil {
			return nil, err
		}
		current, err := s.isCurrent(ctx, st, u)
		if err != nil {
			return nil, err
		}
		uploads = append(uploads, u)
		if current && !force {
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
		return s.makeArchives(ctx, st, group, true)
	} else if err != nil {
		return nil, discardFailed(ctx, uploads, err)
	}
	for _, u := range uploads {
		s.withState(u.task, func(st *state) {
			st.Archive = u.newest()
			st.Changed = u.newest().Inconsistent != ""
		})
	}
	return uploads, nil
}

// prepareUpload lists the backups of a task, and describes its data.
func (s *Service) prepareUpload(ctx context.Context, st *Store, t task) (*upload, error) {
	series, l, err := s.listSeries(ctx, st, t)
	if err != nil {
		return nil, err
	}
	u := &upload{task: t, series: series, list: parseArchives(l.Complete), partial: parseArchives(l.Partial)}
	u.repository = st.repository(series.Dir)
	s.withState(t, func(st *state) {
		u.next = st.Archive.Number + 1
		st.claims = cmp.Or(st.claims, new(packs.Summary))
		u.repository.Summary = st.claims
	})
	if len(u.list) > 0 {
		u.next = max(u.next, u.newest().Number+1)
	}
	if t.incremental() {
		if u.spans, err = st.splitIntoSpans(ctx, series.Dir, u.list); err != nil {
			return nil, err
		}
	}
	return u, s.describeData(ctx, u)
}

// expire ends a successful attempt, and deletes the expired backups and the packs that only they needed.
func (s *Service) expire(ctx context.Context, st *Store, u *upload) error {
	finishErr := u.series.Finish(ctx, st)
	now := s.h.Now()
	old, err := st.expiredOf(ctx, u.series, u.list, now, u.every())
	if err == nil && u.name == imagesName {
		old, err = st.spareLastCopies(ctx, u.list, old)
	}
	old = slices.DeleteFunc(old, func(name string) bool { return s.readers.has(u.To, st, name) })
	for _, a := range u.partial {
		if u.series.partialExpired(a, u.newest(), now) {
			old = append(old, a.Name)
		}
	}
	err = cmp.Or(err, st.Delete(ctx, old...))
	if err == nil && u.incremental() {
		err = sweep(ctx, u.repository)
	}
	return cmp.Or(finishErr, Explain(err, "the backup is stored, but older ones cannot be removed"))
}

// describeData finds the data, and sets u.meta from its current state.
func (s *Service) describeData(ctx context.Context, u *upload) error {
	if u.name == clusterName {
		revision, err := s.h.Store.Revision(ctx)
		u.meta = map[string]string{metaVersion: strconv.FormatInt(revision, 10)}
		return err
	} else if u.name == imagesName {
		s.describeImages(u)
		return nil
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
		metaVersion: fmt.Sprint(usage.Fingerprint, " stop=", u.Stop), MetaChecked: "true", metaIndex: "true",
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

// isCurrent reports whether the newest archive has the data's current state, is intact and opens with the current key.
func (s *Service) isCurrent(ctx context.Context, st *Store, u *upload) (bool, error) {
	if len(u.list) == 0 {
		return false, nil
	}
	m, err := st.Manifest(ctx, u.newest().Name)
	if err != nil { // during an outage, the upload fails too
		return false, nil
	}
	intact, err := u.inspectNewest(ctx, st, m)
	described := maps.Clone(m.Meta)
	for _, key := range []string{metaTaken, metaPause, metaStored, metaAdded, metaSettled, metaIncomplete} {
		delete(described, key) // they describe the upload, not the data
	}
	if !intact || m.Recipient != st.recipient || !maps.Equal(described, u.meta) || s.canComplete(m, u.blobs) {
		return false, err
	}
	if m.Meta[metaSettled] != "" {
		u.settled = m
		return true, nil
	}
	// A write through mmap may leave no trace, and wasteful packs stay until a backup does without them. A capture solves
	// both, and otherwise adds only an index.
	mustReadAgain := u.incremental() && s.h.Now().Sub(u.newest().Time).Abs() >= u.keep()
	return !mustReadAgain, nil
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
	// A service may write to its volumes when it stops.
	needsCapture := func(u *upload) bool { return u.settled.Name == "" || u.Stop }
	switch {
	case uploads[0].name == clusterName:
		return s.putCluster(ctx, st, uploads[0])
	case uploads[0].name == imagesName:
		return s.putImages(ctx, st, uploads[0])
	case !slices.ContainsFunc(uploads, needsCapture):
		return copyIndexes(ctx, st, uploads)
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
