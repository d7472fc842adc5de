package history

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	bundle "piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/feature/volume/backup"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// disksOf returns the objects of each of an app's disks, the most recently uploaded disk first.
func disksOf(ctx context.Context, st *backup.Store, app string) ([][]object, error) {
	l, err := st.List(ctx, appDir(app))
	disks := map[string][]object{}
	for _, o := range parse(l.Complete) {
		disks[o.disk()] = append(disks[o.disk()], o)
	}
	for id, list := range disks {
		disks[id], _ = distinct(list)
	}
	return lean.SortedFunc(maps.Values(disks), func(a, b []object) int { return cmp.Compare(b[len(b)-1].uploaded, a[len(a)-1].uploaded) }), err
}

// Archives lists each base of a volume's disk and of the app's deleted disks, and the last object that follows it with the
// size of all its frames.
func (s diskBackups) Archives(ctx context.Context, st *backup.Store, d workload.Data) ([]backup.Archive, error) {
	disks, err := disksOf(ctx, st, d.App)
	for _, r := range s.disks.All() {
		if _, own := r.Volume(d.Key); !own {
			disks = slices.DeleteFunc(disks, func(all []object) bool { return all[0].disk() == r.ID })
		}
	}
	list := []backup.Archive{}
	for _, all := range disks {
		for i, o := range all {
			a := backup.Archive{Name: o.name(), Number: o.number, Time: o.time(), Bytes: o.bytes}
			if i > 0 && !o.base && !all[i-1].base {
				a.Bytes, list = a.Bytes+list[len(list)-1].Bytes, list[:len(list)-1]
			}
			list = append(list, a)
		}
	}
	lean.SortStableFunc(list, func(a, b backup.Archive) int { return a.Time.Compare(b.Time) })
	return list, err
}

// DiskChoice selects among the disks that a volume has had.
type DiskChoice int

const (
	// AnyDisk prefers the present disk.
	AnyDisk DiskChoice = iota
	// ObviousDisk is like AnyDisk, but fails while the present disk is new and an earlier one has backups too.
	ObviousDisk
	PresentDisk
	DeletedDisk
)

// Wanted selects the newest state of a volume, or the last one from before At.
type Wanted struct {
	Volume string
	At     time.Time
	Disk   DiskChoice
	// TrustOldKeys allows backups from before the cluster got new keys.
	TrustOldKeys bool
}

// InBackup finds a state on a target. It can be read until ctx ends, which it must.
func (s *Service) InBackup(ctx context.Context, target string, key bundle.Key, r disk.Record, w Wanted) (Source, error) {
	st, err := s.backups.OpenFor(ctx, target, key, w.TrustOldKeys)
	if err != nil {
		return Source{}, err
	}
	s.readers.Add(1)
	context.AfterFunc(ctx, func() { s.readers.Add(-1); st.Close() })
	return w.find(ctx, st, key, r)
}

func (w Wanted) find(ctx context.Context, st *backup.Store, key bundle.Key, r disk.Record) (Source, error) {
	disks, err := disksOf(ctx, st, r.App)
	if err != nil {
		return Source{}, err
	}
	var own []object
	if i := slices.IndexFunc(disks, func(all []object) bool { return all[0].disk() == r.ID }); i >= 0 {
		own = disks[i]
		disks = slices.Delete(disks, i, i+1)
	}
	converted := slices.ContainsFunc(r.Volumes, func(v disk.Volume) bool { return v.Name == w.Volume && v.Converted })
	switch {
	case w.Disk == PresentDisk:
		disks = nil
	case w.Disk == DeletedDisk:
		own = nil
	case w.Disk == ObviousDisk && own != nil && own[0].number == 1 && !converted:
		if err := w.ambiguous(ctx, st, own, disks); err != nil {
			return Source{}, err
		}
	}
	b := backedUp{store: st, key: key, until: chain.Forever}
	if !w.At.IsZero() {
		b.until = w.At.UnixMilli()
	}
	for _, all := range slices.Insert(disks, 0, own) {
		i := len(all) - 1
		for i >= 0 && all[i].written > b.until {
			i--
		}
		if i < 0 {
			continue
		}
		if b.objects = lineage(all[:i+1]); b.objects == nil {
			return Source{}, api.Conflictf("%w: a file that %s needs is missing", backup.ErrDamaged, all[i].name()).
				WithHint("choose an earlier time with --at")
		}
		if i+1 < len(all) && all[i+1].follows(all[i]) {
			b.objects = append(b.objects, all[i+1])
		}
		if src, err := b.source(ctx, w.Volume); err != nil || src.Has(w.Volume) {
			return src, err
		}
	}
	if own != nil && own[0].written > b.until {
		return Source{}, api.NotFoundf("the target has no backup from before %s: its backups begin at %s",
			w.At.Format(time.RFC3339), own[0].time().In(w.At.Location()).Format(time.RFC3339))
	} else if w.Disk == DeletedDisk {
		return Source{}, api.NotFoundf("the target has no backup of a deleted volume %s/%s", r.App, w.Volume).WithHint("omit --deleted")
	}
	return Source{}, api.NotFoundf("the target has no backup of %s/%s", r.App, w.Volume)
}

// ambiguous returns an error if one of the other disks had the volume. The new disk is then likely to be empty.
func (w Wanted) ambiguous(ctx context.Context, st *backup.Store, own []object, others [][]object) error {
	for _, all := range others {
		last := all[len(all)-1]
		if src, _, _ := describe(ctx, st, last); src.Has(w.Volume) { // a damaged backup is no alternative
			return api.Conflictf("the volume was created again, and the target also has the deleted one, up to %s", last.time().Format(time.RFC3339)).
				WithHint("use --deleted to restore that one, or --at %s for the new one", own[len(own)-1].time().Format(time.RFC3339))
		}
	}
	return nil
}

// describe returns the state at the end of an object, without its content.
func describe(ctx context.Context, st *backup.Store, o object) (Source, backup.Manifest, error) {
	src := Source{Time: timeOf(o.written), Disk: o.disk()}
	m, err := st.Manifest(ctx, o.name())
	if err == nil {
		src.size, _ = strconv.ParseInt(m.Meta[metaSize], 10, 64) // signed, and written by put
		err = json.Unmarshal([]byte(m.Meta[metaDirs]), &src.dirs)
	}
	return src, m, err
}

// backedUp is a lineage of objects, of which the last may reach beyond the time until.
type backedUp struct {
	store   *backup.Store
	key     bundle.Key
	objects []object
	until   int64
}

func (b backedUp) source(ctx context.Context, volume string) (Source, error) {
	last := b.objects[len(b.objects)-1]
	src, m, err := describe(ctx, b.store, last)
	if err != nil || !src.Has(volume) {
		return src, err
	}
	length := last.bytes
	if err = m.Opens(b.key); err == nil && last.written > b.until {
		err = b.store.Get(ctx, last.name(), b.key, func(r io.Reader) (err error) {
			var stamp chain.Stamp
			if length, stamp, err = chain.Seek(r, b.until); length == 0 {
				stamp.Time = b.objects[len(b.objects)-2].written
			}
			src.Time = timeOf(stamp.Time)
			return err
		})
	}
	for _, o := range b.objects {
		src.bytes += o.bytes
	}
	src.read = func(ctx context.Context, w io.Writer) error {
		for _, o := range b.objects {
			err := b.store.Get(ctx, o.name(), b.key, func(r io.Reader) error {
				if o.written > b.until && o == last {
					r = io.LimitReader(r, length)
				}
				_, err := io.Copy(w, r)
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	}
	return src, err
}
