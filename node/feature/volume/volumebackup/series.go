package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/target"
)

const (
	// maxPerDir limits the objects in one directory. FAT32 has 65,536 entries, and an object takes up to 20.
	maxPerDir = 2000
	// maxSeries limits the objects of one volume or disk, so that uploads stop long before a restore cannot list them.
	maxSeries = 100_000

	// The state of a series is on the target, so that it outlives the app, the leader and the cluster.
	stateDir, keepName, unfinishedName = "state", "keep", "unfinished"
)

// Series is the numbered backups of one volume, one disk or the cluster.
type Series struct {
	Dir string
	// Keep is the retention of new backups.
	Keep time.Duration
	// Err is set if the retention could not be read or recorded. Uploads may continue.
	Err error

	// The backups up to number through were made with the longer retention earlier. shortened means that this is news.
	earlier   time.Duration
	through   int
	shortened bool
	// damaged means that the retention of the existing backups is unknown.
	damaged bool
	// unfinished is set from Begin until Finish, even if another leader called Begin.
	unfinished bool
	// counts has the number of objects in each directory.
	counts map[string]int
}

// Listing has the objects below a directory, ordered by number. Nothing in it is verified.
type Listing struct {
	// Complete objects have a manifest. An interrupted Put or Delete leaves Partial ones.
	Complete, Partial []target.Object
}

// Series lists a directory, and records on the target that its new backups are made with the retention keep.
func (s *Store) Series(ctx context.Context, dir string, keep time.Duration) (*Series, Listing, error) {
	l, err := s.List(ctx, dir)
	r := &Series{Dir: dir, Keep: keep, counts: map[string]int{}}
	for _, o := range slices.Concat(l.Complete, l.Partial) {
		r.counts[path.Dir(o.Name)]++
	}
	if err == nil && dir != clusterDir && dir != imagesDir { // their retention is fixed
		err = r.load(ctx, s, l)
	}
	return r, l, err
}

// statePath returns the name of one of the series' state files on the target.
func (r *Series) statePath(name string) string { return path.Join(stateDir, r.Dir, name) }

// load reads the series' state from the target, and records a changed retention there. A shorter one applies only to
// new backups, so that a deploy cannot delete the existing ones.
func (r *Series) load(ctx context.Context, st *Store, l Listing) error {
	files, err := st.target.List(ctx, path.Join(st.root, r.statePath("")))
	var m Manifest
	for _, f := range files {
		switch path.Base(f.Name) {
		case unfinishedName:
			r.unfinished = true
		case keepName + manifestSuffix:
			m, err = st.Manifest(ctx, r.statePath(keepName))
		}
	}
	r.damaged = errors.Is(err, ErrDamaged)
	if r.damaged {
		file := r.statePath(keepName + manifestSuffix)
		r.Err = api.Conflictf("the backup is stored, but older ones do not expire, because %s is damaged", file).
			WithHint("run `piccolo backup prune` on the volume to apply its present `keep`")
		return nil
	} else if err != nil {
		return err
	}

	// The values are signed, so they are valid or absent.
	before, _ := time.ParseDuration(m.Meta["keep"])
	r.earlier, _ = time.ParseDuration(m.Meta["earlier"])
	r.through, _ = strconv.Atoi(m.Meta["through"])
	if before == r.Keep {
		return nil
	}

	// Forget an earlier retention once none of its backups is left.
	if !slices.ContainsFunc(l.Complete, func(o target.Object) bool { return numberOf(o) <= r.through }) {
		r.earlier = 0
		r.through = 0
	}
	if before > r.Keep {
		for _, o := range l.Complete {
			r.earlier = max(r.earlier, before)
			r.through = max(r.through, numberOf(o))
		}
	}

	meta := map[string]string{
		"keep":    r.Keep.String(),
		"earlier": r.earlier.String(),
		"through": strconv.Itoa(r.through),
	}
	err = st.putManifest(ctx, Manifest{Name: r.statePath(keepName), Meta: meta})
	r.Err = Explain(err, "cannot record how long backups are kept")
	r.shortened = before > r.Keep && r.through > 0 && r.Err == nil
	return nil
}

// numberOf returns the number with which an object's name begins, or 0.
func numberOf(o target.Object) int {
	digits, _, _ := strings.Cut(path.Base(o.Name), "-")
	n, _ := strconv.Atoi(digits)
	return n
}

// KeepOf returns the retention of a backup: the one that it was made with, or the present one if that is longer.
func (r *Series) KeepOf(number int) time.Duration {
	switch {
	case r.damaged:
		return 1<<63 - 1
	case number <= r.through:
		return max(r.earlier, r.Keep)
	}
	return r.Keep
}

// Place returns the directory for one more object: Dir, or a numbered subdirectory if that is full.
func (r *Series) Place() (string, error) {
	dir := r.Dir
	for i := 1; i <= maxSeries/maxPerDir; i++ {
		if r.counts[dir] < maxPerDir {
			r.counts[dir]++
			return dir, nil
		}
		dir = path.Join(r.Dir, strconv.Itoa(i))
	}
	return "", api.Conflictf("it has too many backups: the limit is %d", maxSeries).
		WithHint("lengthen `every` or shorten `keep`, and run `piccolo backup prune` on the volume")
}

// Begin notes on the target that a long upload starts. Without Finish, the next leader reports and repeats it.
func (r *Series) Begin(ctx context.Context, st *Store) error {
	if r.unfinished || r.Dir == clusterDir || r.Dir == imagesDir {
		return nil
	}
	r.unfinished = true
	note := strings.NewReader("A backup is running or was interrupted.\n")
	return st.target.Put(ctx, path.Join(st.root, r.statePath(unfinishedName)), note)
}

// Finish ends a successful attempt. Its error includes Err.
func (r *Series) Finish(ctx context.Context, st *Store) (err error) {
	if r.unfinished {
		err = st.target.Delete(ctx, path.Join(st.root, r.statePath(unfinishedName)))
		r.unfinished = err != nil
	}
	return cmp.Or(err, r.Err)
}
