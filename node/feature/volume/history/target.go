package history

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	bundle "piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/feature/volume/backup"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/workload"
)

// The keys of an object's Manifest.Meta: the size of the image, and the directory of each volume as JSON.
const metaSize, metaDirs = "size", "dirs"

// object is a file on a target. It has either a base and its frames up to a position, or only the frames that follow
// an earlier object. All of this is in its name, which is signed.
type object struct {
	dir    string
	number int
	// uploaded is from the leader's clock, in Unix seconds. written is the time of the last frame, in milliseconds.
	uploaded, written int64
	chain             string
	base              bool
	from, to          chain.Position
	bytes             int64
}

func (o object) name() string {
	kind := "log"
	if o.base {
		kind = "base"
	}
	return fmt.Sprintf("%s/%08d-%d-%d-%s-%d-%d.%s.age", o.dir, o.number, o.uploaded, o.written, o.chain, o.from, o.to, kind)
}

var objectName = regexp.MustCompile(`/(\d{8})-(\d{1,18})-(\d{1,18})-(\w+)-(\d{1,18})-(\d{1,18})\.(base|log)\.age$`)

// parse returns the objects among files, in the same order.
func parse(files []target.Object) (list []object) {
	for _, f := range files {
		if m := objectName.FindStringSubmatch(f.Name); m != nil {
			n := func(i int) int64 { n, _ := strconv.ParseInt(m[i], 10, 64); return n } // at most 18 digits
			list = append(list, object{
				path.Dir(f.Name), int(n(1)), n(2), n(3), m[4], m[7] == "base", chain.Position(n(5)), chain.Position(n(6)), f.Size,
			})
		}
	}
	return list
}

func (o object) follows(previous object) bool {
	return !o.base && o.dir == previous.dir && o.chain == previous.chain && o.from == previous.to
}

// lineage returns the last object of list and those that it needs, base first, or nil if one is missing.
func lineage(list []object) (needed []object) {
	for _, o := range slices.Backward(list) {
		if len(needed) > 0 && !needed[len(needed)-1].follows(o) {
			continue
		}
		if needed = append(needed, o); o.base {
			slices.Reverse(needed)
			return needed
		}
	}
	return nil
}

// expired returns the objects before the newest base that is older than keep. The rest can restore that whole period.
func expired(list []object, now time.Time, keep time.Duration) []object {
	first := 0
	for i, o := range list {
		if now.Sub(time.Unix(o.uploaded, 0)) <= keep {
			break
		} else if o.base {
			first = i
		}
	}
	return list[:first]
}

func appDir(app string) string { return path.Join("disks", app) }

// archives lists each base of a volume's disk and of the app's deleted disks, and the last object that follows it with the
// size of all its frames.
func (s *Service) archives(ctx context.Context, st *backup.Store, d workload.Data) ([]backup.Archive, error) {
	files, err := st.List(ctx, appDir(d.App))
	list, all := []backup.Archive{}, parse(files)
	for _, r := range s.disks.All() {
		if _, own := r.Volume(d.Key); !own {
			all = slices.DeleteFunc(all, func(o object) bool { return path.Base(o.dir) == r.ID })
		}
	}
	for i, o := range all {
		a := backup.Archive{Name: o.name(), Number: o.number, Time: timeOf(o.written).Add(time.Second).Truncate(time.Second), Bytes: o.bytes}
		if i > 0 && !o.base && !all[i-1].base {
			a.Bytes, list = a.Bytes+list[len(list)-1].Bytes, list[:len(list)-1]
		}
		list = append(list, a)
	}
	slices.SortStableFunc(list, func(a, b backup.Archive) int { return a.Time.Compare(b.Time) })
	return list, err
}

// InBackup returns the newest state of a volume on a target, or the last one from before a time. It prefers the backups
// of the volume's present disk.
func (s *Service) InBackup(ctx context.Context, st *backup.Store, key bundle.Key, r disk.Record, volume string, at time.Time) (Source, error) {
	files, err := st.List(ctx, appDir(r.App))
	if err != nil {
		return Source{}, err
	}
	all, until := parse(files), int64(chain.Forever)
	if !at.IsZero() {
		until = at.UnixMilli()
	}
	// The candidates are the last object of each disk from before that time.
	var candidates []int
	for i, o := range slices.Backward(all) {
		if o.written <= until && (len(candidates) == 0 || all[candidates[len(candidates)-1]].dir != o.dir) {
			candidates = append(candidates, i)
		}
	}
	slices.SortFunc(candidates, func(a, b int) int { return int(all[b].uploaded - all[a].uploaded) })
	if own := slices.IndexFunc(candidates, func(i int) bool { return path.Base(all[i].dir) == r.ID }); own >= 0 {
		candidates = slices.Insert(candidates, 0, candidates[own])
	}
	for _, i := range candidates {
		b := backedUp{store: st, key: key, until: until, objects: lineage(all[:i+1])}
		if b.objects == nil {
			return Source{}, api.Conflictf("%w: a file that %s needs is missing", backup.ErrDamaged, all[i].name()).
				WithHint("choose an earlier time with --at")
		}
		if i+1 < len(all) && all[i+1].follows(all[i]) {
			b.objects = append(b.objects, all[i+1])
		}
		if src, err := b.source(ctx); err != nil || src.dirs[volume] != "" {
			return src, err
		}
	}
	if own := slices.IndexFunc(all, func(o object) bool { return path.Base(o.dir) == r.ID }); own >= 0 && all[own].written > until {
		return Source{}, api.NotFoundf("the target has no backup from before %s: its backups begin at %s",
			at.Format(time.RFC3339), timeOf(all[own].written).Add(time.Second).In(at.Location()).Format(time.RFC3339))
	}
	return Source{}, api.NotFoundf("the target has no backup of %s/%s", r.App, volume)
}

// backedUp is a lineage of objects, of which the last may reach beyond the time until.
type backedUp struct {
	store   *backup.Store
	key     bundle.Key
	objects []object
	until   int64
}

func (b backedUp) source(ctx context.Context) (Source, error) {
	last := b.objects[len(b.objects)-1]
	src, length := Source{Time: timeOf(last.written), Disk: path.Base(last.dir)}, last.bytes
	m, err := b.store.Manifest(ctx, last.name())
	if err == nil {
		err = m.Opens(b.key)
	}
	if err == nil {
		src.size, _ = strconv.ParseInt(m.Meta[metaSize], 10, 64) // signed, and written by put
		err = json.Unmarshal([]byte(m.Meta[metaDirs]), &src.dirs)
	}
	if err == nil && last.written > b.until {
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
