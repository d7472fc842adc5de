package volumebackup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/scratch"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/node/workload"
)

// repository returns the packs of the series in dir.
func (s *Store) repository(dir string) *packs.Repository {
	return &packs.Repository{
		Target:        s.target,
		Root:          s.root,
		Series:        dir,
		Scratch:       s.scratch,
		CheckPresent:  s.checkPresent,
		CheckReadable: s.checkReadable,
		NeedsClaim:    func(ctx context.Context, name string) (bool, error) { return s.mayBeIndex(ctx, dir, name) },
	}
}

// mayBeIndex is false only for an archive without a manifest, and for a whole archive of an earlier release.
func (s *Store) mayBeIndex(ctx context.Context, dir, name string) (bool, error) {
	if m, err := s.Manifest(ctx, name); err == nil {
		return m.isIndex(), nil
	}
	complete, err := s.archives(ctx, dir)
	return slices.ContainsFunc(complete, func(a Archive) bool { return a.Name == name }), err
}

// isIndex reports whether the object is the index of an incremental backup.
func (m Manifest) isIndex() bool { return m.Meta[metaIndex] != "" }

// openIndex downloads and verifies the index of a backup in dir.
func (s *Store) openIndex(ctx context.Context, dir string, m Manifest, key clusterbackup.Key) (*packs.Index, error) {
	index := bytes.NewBuffer(make([]byte, 0, m.Bytes+bytes.MinRead))
	err := s.Get(ctx, m.Name, key, func(r io.Reader) error {
		_, err := index.ReadFrom(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	return s.repository(dir).Open(index.Bytes(), key)
}

// beginPacks learns what the target already has of each upload.
func (s *Service) beginPacks(ctx context.Context, st *Store, uploads []*upload) error {
	secret, err := s.h.DeriveKey("backup packs")
	if err != nil {
		return err
	}
	o := packs.Options{Secret: secret, Recipient: st.recipient, Check: transfer.CheckEntry}
	for _, u := range uploads {
		if u.writer, err = u.repository.Begin(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// closeWriters undoes beginPacks.
func closeWriters(uploads []*upload) {
	for _, u := range uploads {
		if u.writer != nil {
			u.writer.Close()
			u.writer = nil
		}
	}
}

// storeArchives calls fill with the writers in open and one for each upload. It uploads the packs and the index for the
// tar archive that each receives. All are open at once, because each archive ends with what the one pause has taken.
func storeArchives(
	ctx context.Context, st *Store, uploads []*upload, open []io.Writer, fill func([]io.Writer) error,
) (err error) {
	if len(uploads) == 0 {
		return fill(open)
	}
	u := uploads[0]
	progress := op.Progress{Text: "backing up " + u.label() + " to " + u.To}
	progress.Total, _ = strconv.ParseInt(u.meta[metaSize], 10, 64) // from describeData
	op.Report(ctx, progress)
	advance := func(bytes int64) {
		progress.Done += bytes
		op.Report(ctx, progress)
	}

	// The index is uploaded last, because a target removes an upload that has been idle for a day.
	index := scratch.Buffer{Dir: st.scratch}
	defer index.Close()
	sum := sha256.New()
	store := st.sealed(func(index io.Writer) error {
		return Pipe(
			func(archive io.Writer) error { return storeArchives(ctx, st, uploads[1:], append(open, archive), fill) },
			func(archive io.Reader) error { return u.writer.Store(ctx, archive, index, advance) })
	})
	if err := store(io.MultiWriter(&index, sum)); err != nil {
		return err
	}
	u.made.Name = nameOf(u.into, u.made.Number, u.made.Time, volumeSuffix)
	u.stored, err = st.upload(ctx, u.made.Name, nil, func(w io.Writer) error {
		_, err := io.Copy(w, index.Reader())
		return err
	})
	if err == nil && u.stored.SHA256 != hex.EncodeToString(sum.Sum(nil)) {
		return errors.New("its index changed on the leader's disk")
	}
	return err
}

// publish protects the packs of the uploads from expiry, and then signs their indexes.
func publish(ctx context.Context, st *Store, uploads []*upload) error {
	for _, u := range uploads {
		if err := u.writer.Claim(ctx, u.made.Name); err != nil {
			return err
		}
		needed, added := u.writer.Bytes()
		u.meta[metaStored] = strconv.FormatInt(needed+u.stored.Bytes, 10)
		u.meta[metaAdded] = strconv.FormatInt(added+u.stored.Bytes, 10)
		if u.writer.Settled() && u.meta[metaChanged] == "" {
			u.meta[metaSettled] = "true"
		}
	}
	return signIndexes(ctx, st, uploads)
}

// copyIndexes makes new backups of volumes whose newest ones are certain to be current, without reading their files.
func copyIndexes(ctx context.Context, st *Store, uploads []*upload) (err error) {
	for _, u := range uploads {
		op.Report(ctx, op.Progress{Text: "backing up " + u.label() + " to " + u.To})
		u.made.Name = nameOf(u.into, u.made.Number, u.made.Time, volumeSuffix)
		u.stored, err = st.upload(ctx, u.made.Name, nil, func(w io.Writer) error {
			return st.read(ctx, u.settled, func(r io.Reader) error {
				_, err := io.Copy(w, r)
				return err
			})
		})
		if err != nil {
			return err
		}
		if err := u.repository.ClaimCopy(ctx, u.made.Name, u.settled.Name); err != nil {
			return err
		}
		u.meta = maps.Clone(u.settled.Meta)
		u.meta[metaTaken] = u.made.Time.Format(timeLayout)
		u.meta[metaAdded] = strconv.FormatInt(u.stored.Bytes, 10)
		delete(u.meta, metaPause)
	}
	return signIndexes(ctx, st, uploads)
}

func signIndexes(ctx context.Context, st *Store, uploads []*upload) error {
	for _, u := range uploads {
		u.stored.Meta = u.meta
		u.made.describe(u.meta)
		if err := st.putManifest(ctx, u.stored); err != nil {
			return err
		}
	}
	return nil
}

// discardFailed keeps the packs of failed attempts for the next one, within bounds, and returns the error for the user.
// On a full target they would keep all other backups from succeeding.
func discardFailed(ctx context.Context, uploads []*upload, cause error) error {
	full := errors.Is(cause, target.ErrFull)
	for _, u := range uploads {
		space, _ := strconv.ParseInt(u.meta[metaSpace], 10, 64) // from describeData
		spare := 2 * space
		if full {
			spare = 0
		}
		if u.incremental() && ctx.Err() == nil {
			_ = u.repository.Sweep(ctx, spare) // cause is the error to report
		}
	}
	if !full {
		return cause
	}
	return api.Conflictf("target %s has no room for it: %w", uploads[0].To, cause).
		WithHint("the earlier backups are unchanged; free up space there, " +
			"or shorten `keep` and run `piccolo backup prune` on a volume")
}

// inspectNewest checks that the objects of the newest backup are present, and that none is known to be damaged.
func (u *upload) inspectNewest(ctx context.Context, st *Store, m Manifest) (intact bool, _ error) {
	if !m.isIndex() {
		return m.Bytes == u.newest().Bytes, nil
	}
	err := u.repository.Inspect(ctx, m.Name)
	if err != nil && !errors.Is(err, ErrDamaged) {
		return false, err
	}
	if err == nil {
		err = st.Verify(ctx, m.Name) // during an outage, the next request fails too
	}
	if errors.Is(err, ErrDamaged) {
		u.damage = err
	}
	return err == nil, nil
}

// sweep deletes the packs that no backup needs.
func sweep(ctx context.Context, r *packs.Repository) error {
	err := r.Sweep(ctx, 0)
	if errors.Is(err, ErrDamaged) {
		return api.Conflictf("%w", err).
			WithHint("that backup can still be restored, but no space is freed while it is kept; " +
				"to give it up now, delete its .json and .tar.zst.age files on the target")
	}
	return err
}

// scrub reads back the packs whose turn has come, and reports whether it has found damage.
func (s *Service) scrub(ctx context.Context, u *upload) (found bool, _ error) {
	report := func() { op.Report(ctx, op.Progress{Text: "checking earlier backups of " + u.label()}) }
	damaged, err := u.repository.Scrub(ctx, s.h.Now(), report)
	if len(damaged) > 0 {
		s.reportDamage(u, fmt.Sprintf("%d of its packs, such as %s, no longer have what was uploaded", len(damaged), damaged[0]))
	}
	return len(damaged) > 0, Explain(err, "the backup is stored, but earlier ones cannot be read back")
}

func (s *Service) reportDamage(u *upload, what string) {
	s.h.Event(workload.Event{
		Kind: "BackupDamaged", App: u.data.App, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("the backups of %s on %s are damaged: %s. What still exists is uploaded again, "+
			"but older backups may lack files that have changed since; check the target's disk", u.label(), u.To, what),
	})
}

// Walk is [packs.Index.Walk] with errors for the user. The source must have an Index.
func (s *Source) Walk(path string, visit func(*tar.Header) error) error {
	return s.explainPath(s.Index.Walk(path, visit), path)
}

// ReadPath calls read with the archive that [packs.Index.WriteTar] writes. The source must have an Index.
func (s *Source) ReadPath(ctx context.Context, path string, read func(io.Reader) error) error {
	err := Pipe(func(w io.Writer) error { return s.Index.WriteTar(ctx, w, path) }, func(r io.Reader) error {
		if err := read(r); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, r)
		return err
	})
	return explainDamage(s.explainPath(err, path))
}

func (s *Source) explainPath(err error, path string) error {
	switch {
	case errors.Is(err, packs.ErrOutside):
		return api.Invalidf("invalid path %.200q: %w", path, err)
	case errors.Is(err, packs.ErrNotInBackup):
		return api.NotFoundf("the backup of %s has no file or directory %.200q", s.Time.UTC().Format(time.RFC3339), path)
	}
	return err
}
