package history

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"strconv"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// InBackup returns the state that b selects on a disk. It can be read until ctx ends, which it must.
func (s *Service) InBackup(ctx context.Context, b *volumebackup.Source) (Source, error) {
	s.readers.Add(1)
	context.AfterFunc(ctx, func() { s.readers.Add(-1) })
	return findInBackup(ctx, b)
}

// findInBackup selects the objects that rebuild the wanted state: a base, and its frames up to the wanted time.
func findInBackup(ctx context.Context, w *volumebackup.Source) (Source, error) {
	l, err := w.Store.List(ctx, w.Dir)
	if err != nil {
		return Source{}, err
	}
	all, _ := splitMerged(parseObjects(l.Complete))
	all = slices.DeleteFunc(all, func(o object) bool { return o.number > w.Number })
	b := backedUp{store: w.Store, key: w.Key, until: chain.Forever}
	if !w.At.IsZero() {
		b.until = w.At.UnixMilli()
	}

	// Find the last object that ends by that time.
	i := len(all) - 1
	for i >= 0 && all[i].written > b.until {
		i--
	}
	notFound := api.NotFoundf("the target has no backup of %s/%s from that time", w.Volume.App, w.Volume.Name).
		WithHint("run `piccolo backup archives %s/%s`", w.Volume.App, w.Volume.Name)
	if i < 0 {
		return Source{}, notFound
	}
	if b.objects = lineage(all[:i+1]); b.objects == nil {
		return Source{}, api.Conflictf("%w: a file that %s needs is missing", volumebackup.ErrDamaged, all[i].name()).
			WithHint("choose an earlier time with --at")
	}
	// The next object may begin with frames from before that time.
	if i+1 < len(all) && all[i+1].follows(all[i]) {
		b.objects = append(b.objects, all[i+1])
	}
	src, err := b.source(ctx, w.Volume.Name)
	if err == nil && !src.Has(w.Volume.Name) {
		err = notFound
	}
	return src, err
}

// describe returns the state at the end of an object, without its content.
func describe(ctx context.Context, st *volumebackup.Store, o object) (Source, volumebackup.Manifest, error) {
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
	store   *volumebackup.Store
	key     clusterbackup.Key
	objects []object
	until   int64
}

// source returns the state at the time until. If that is inside the last object, it reads that object once to find
// where to cut it off.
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
