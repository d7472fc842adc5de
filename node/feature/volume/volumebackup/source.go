package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/node/workload"
)

// Wanted selects a backup among those of a volume's name.
type Wanted struct {
	// From is the target. The default is that of the volume.
	From string
	Key  clusterbackup.Key
	// TrustOldKeys allows a Key from before the cluster got new keys.
	TrustOldKeys bool
	// At, if not zero, selects the newest state from before that time.
	At time.Time
	// Deleted selects only the backups of earlier volumes of that name.
	Deleted bool
	// Newest accepts the first backups of a volume that was created again. Otherwise they require At.
	Newest bool
	// SkipDamaged reads an incremental backup once in advance, and leaves out the files that are damaged.
	SkipDamaged bool
	// Scheduled selects only the backups in the directory that receives the volume's uploads.
	Scheduled bool
}

// Source is the backup that a volume is restored from.
type Source struct {
	// Archive is the one to read. If Disk is set, it is the last object that may be read, and package history does so.
	Archive
	Wanted
	Dir, Disk string
	Volume    workload.Data
	Options   transfer.Options
	Store     *Store
	// Recreated means that Newest has selected one of the first backups of a volume that was created again.
	Recreated bool
	// Needs is the space that the files of an archive take.
	Needs transfer.Space
	// Index is set for an incremental backup. It is nil for a disk, and for the whole archives of releases up to 1.0.
	Index *packs.Index
	// LeftOut has the paths of the files that SkipDamaged has removed from Index.
	LeftOut []string

	// release lets the backup expire again. It may be nil.
	release func()
}

// Find returns the backup of d that w selects. For an archive, it checks the signature and the key. The caller must
// close the result.
func (s *Service) Find(ctx context.Context, d workload.Data, w Wanted) (_ *Source, err error) {
	t := taskOf(d)
	if t.To = cmp.Or(w.From, t.To); t.To == "" {
		return nil, api.Invalidf("it has no backup target").WithHint("use --from to name one")
	}
	src := &Source{Wanted: w, Volume: d}
	if src.Store, err = s.openFor(ctx, t.To, w.Key, w.TrustOldKeys); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			src.Close()
		}
	}()

	c, err := s.catalog(ctx, src.Store, d)
	if err != nil {
		return nil, err
	}
	if w.Scheduled {
		t.disk = s.Disks.Dir(d)
		c.spans = slices.DeleteFunc(c.spans, func(sp Span) bool { return sp.Dir != t.dir() || sp.oldKeys != "" })
	}
	var sp Span
	if sp, src.Archive, err = c.chooseByState(ctx, src.Store, w, t.name); err != nil {
		return nil, err
	}
	src.Dir = sp.Dir
	src.Disk = sp.Disk
	// A restore replaces the files of the present volume, which keeps its identity.
	src.Options = transfer.Options{SkipDevices: true, Created: c.created}

	if w.At.IsZero() && !w.Deleted {
		if err := s.checkNewestPresent(t, src); err != nil {
			return nil, err
		}
		err := c.checkNotRecreated(t.name)
		if err != nil && !w.Newest {
			return nil, err
		}
		src.Recreated = err != nil
	}
	if src.Disk != "" {
		return src, nil
	}

	src.release = s.readers.add(t.To, src.Store, src.Name)
	m, err := src.Store.Manifest(ctx, src.Name)
	if err != nil {
		return nil, explainDamage(err)
	}
	src.Options.Size, _ = strconv.ParseInt(m.Meta[metaSize], 10, 64) // only an estimate
	src.Needs.Bytes, _ = strconv.ParseInt(cmp.Or(m.Meta[metaSpace], m.Meta[metaSize]), 10, 64)
	src.Needs.Files, _ = strconv.ParseInt(m.Meta[metaInodes], 10, 64)
	src.Options.File = m.Meta[metaFile] == "true"
	src.describe(m.Meta)
	if err := m.Opens(w.Key); err != nil {
		return nil, err
	}
	if !m.isIndex() {
		return src, nil
	}
	if src.Index, err = src.Store.openIndex(ctx, src.Dir, m, w.Key); err != nil {
		return nil, explainDamage(err)
	}
	if w.SkipDamaged {
		src.LeftOut, err = src.Index.DropDamaged(ctx, op.Counting(ctx, src.verifying(), src.ReadSize(), io.Discard))
	}
	return src, err
}

// chooseByState is like choose, but never returns an archive whose upload began before w.At and took a later state.
func (c catalog) chooseByState(ctx context.Context, st *Store, w Wanted, what string) (Span, Archive, error) {
	sp, a, err := c.choose(w, what)
	if err != nil || sp.Disk != "" || w.At.IsZero() {
		return sp, a, err
	}
	meta, err := st.Meta(ctx, a.Name)
	if err != nil {
		return sp, a, err
	}
	sp.Archives[slices.Index(sp.Archives, a)].describe(meta) // c shares the slice
	return c.choose(w, what)
}

// checkNewestPresent returns an error if the leader has made a newer archive than src, which the target claims to be
// the newest.
func (s *Service) checkNewestPresent(t task, src *Source) error {
	if t.protected() || src.Store.oldCA != nil {
		return nil
	}
	var newest Archive
	s.withState(t, func(st *state) { newest = st.Archive })
	madeNewer := newest.Number > src.Number
	if src.Disk != "" { // a disk's objects are numbered separately
		madeNewer = newest.Name != "" && newest.Time.After(src.Time)
	}
	if madeNewer {
		return api.Conflictf("the target no longer has the newest backup, of %s", formatTime(newest.Time)).
			WithHint("use --at %s to restore the one before it", formatTime(src.Time))
	}
	return nil
}

// Close closes the connection to the target.
func (s *Source) Close() {
	s.Store.Close()
	if s.release != nil {
		s.release()
	}
}

func (s *Source) verifying() string {
	return "verifying the backup of " + s.Volume.App + "/" + s.Volume.Name
}

// Verify downloads the backup and checks it against its signed checksum.
func (s *Source) Verify(ctx context.Context) error {
	text := s.verifying()
	if s.Index != nil {
		return explainDamage(s.Index.WriteTar(ctx, op.Counting(ctx, text, s.ReadSize(), io.Discard), ""))
	}
	op.Report(ctx, op.Progress{Text: text})
	return explainDamage(s.Store.Verify(ctx, s.Name))
}

// Read calls read with the tar archive, which may be compressed. It is authentic only once the reader has returned io.EOF.
func (s *Source) Read(ctx context.Context, read func(io.Reader) error) error {
	if s.Index != nil {
		return s.ReadPath(ctx, "", read)
	}
	return explainDamage(s.Store.Get(ctx, s.Name, s.Key, read))
}

// ReadSize estimates the number of bytes that Read provides.
func (s *Source) ReadSize() int64 {
	if s.Index != nil {
		return s.Needs.Bytes
	}
	return s.Bytes
}

func explainDamage(err error) error {
	if errors.Is(err, packs.ErrFileDamaged) { // the older backups probably share the pack
		return api.Conflictf("%w", err).WithHint("to restore all other files, run `piccolo volume restore` with --skip-damaged")
	}
	if errors.Is(err, ErrDamaged) {
		return api.Conflictf("%w", err).WithHint("run `piccolo backup archives`, and choose an older backup with --at")
	}
	return err
}
