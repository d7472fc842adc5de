package history

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

const (
	// listEvery is how often the target's contents are checked, merged and expired.
	listEvery = time.Hour
	// minBaseAge keeps a very short retention from uploading the whole disk all the time.
	minBaseAge = 24 * time.Hour
	// maxMerges and maxDeletions limit the work of one attempt, so that a backlog does not hold up new writes.
	maxMerges, maxDeletions = 50, 500
)

// uploader is what the leader remembers about the backup of one disk to one target.
type uploader struct {
	// readers counts the restores in progress, during which nothing is deleted.
	readers *atomic.Int32
	logger  *slog.Logger

	// series is nil if the target must be listed again.
	series *volumebackup.Series
	listed time.Time
	// last is the newest object on the target. Its chain is empty if no frames can follow it.
	last object
	// bytes is the size of last and of the objects that it needs.
	bytes int64
	// based is when the base that last needs was uploaded, and recipient the public key that it is encrypted to.
	based     time.Time
	recipient string
	// garbage lists the objects to delete, in order.
	garbage []string
}

// attempt brings the target up to date with the history on one node.
type attempt struct {
	*uploader
	volumebackup.Job
	record  disk.Record
	history chain.History
	losses  []int64
	read    func(mirror.Query, io.Writer) error
	now     time.Time
	store   *volumebackup.Store
}

// run uploads what the target lacks, and deletes and merges older objects. It connects only if there is work. After a
// failure, the next attempt lists the target again, because its contents are uncertain.
func (a *attempt) run(ctx context.Context, open func() (*volumebackup.Store, error)) (err error) {
	c, ok := a.history.Growing()
	if !ok {
		return volumebackup.ErrNotReady
	}
	unchanged := func() bool { return a.last.chain == c.ID && a.last.to == c.End.Position }
	relist := a.Force || a.series == nil || a.series.Keep != a.Keep || a.now.Sub(a.listed).Abs() >= listEvery
	if !relist && unchanged() && len(a.garbage) == 0 {
		return nil
	}

	defer func() {
		if err != nil {
			a.series = nil
		}
	}()
	if a.store, err = open(); err != nil {
		return err
	}
	defer a.store.Close()
	var list []object
	if relist {
		if list, err = a.listTarget(ctx); err != nil {
			return err
		}
	}

	sweepErr := a.deleteGarbage(ctx) // first, because the target may be full
	if a.recipient != a.store.Recipient() {
		a.last.chain = "" // one key must open a base and all its frames
	}
	if !unchanged() {
		if err := a.uploadMissing(ctx, c); err != nil {
			return err
		}
	}
	a.mergeAll(ctx, list)
	finishErr := a.series.Finish(ctx, a.store)
	return cmp.Or(finishErr, volumebackup.Explain(sweepErr, "the backup is stored, but older ones cannot be removed"))
}

// listTarget learns from the target where to continue and what to delete. It returns the objects that stay.
func (a *attempt) listTarget(ctx context.Context) ([]object, error) {
	series, l, err := a.List(ctx, a.store)
	if err != nil {
		return nil, err
	}
	list, merged := splitMerged(parseObjects(l.Complete))
	a.series = series
	a.listed = a.now
	a.last = object{}
	a.recipient = ""
	a.garbage = nil
	if len(list) == 0 {
		return nil, nil
	}

	a.last = list[len(list)-1]
	needed := lineage(list)
	a.bytes = 0
	for _, o := range needed {
		a.bytes += o.bytes
	}
	base, err := a.verify(ctx, needed)
	if errors.Is(err, volumebackup.ErrDamaged) {
		return nil, nil // the older backups stay until a new base has replaced the damaged one
	} else if err != nil {
		return nil, err
	}
	// An unchecked base leaves recipient empty, so run starts a new one.
	if base.Meta[volumebackup.MetaChecked] != "" {
		a.based = time.Unix(needed[0].uploaded, 0)
		a.recipient = base.Recipient
	}

	all := list
	list, old := splitExpired(list, a.now, series.KeepOf, a.recordLosses(ctx, l)...)
	if old, err = withoutLastBackups(ctx, a.store, all, old); err != nil {
		return nil, err
	}
	recent := func(o object) bool { return a.now.Sub(time.Unix(o.uploaded, 0)) <= a.Keep }
	abandoned := slices.DeleteFunc(parseObjects(l.Partial), recent)
	a.garbage = newestFirst(slices.Concat(merged, old, abandoned))
	return list, nil
}

// verify returns the manifest of a lineage's base. With Force, it reads all the objects back. What cannot be read
// counts as damaged, so that a bad block on the target is cured by a new base.
func (a *attempt) verify(ctx context.Context, needed []object) (volumebackup.Manifest, error) {
	if needed == nil {
		return volumebackup.Manifest{}, volumebackup.ErrDamaged
	}
	m, err := a.store.Manifest(ctx, needed[0].name())
	for i := 0; a.Force && err == nil && i < len(needed); i++ {
		op.Report(ctx, op.Progress{Text: "verifying the previous backup of " + a.Label()})
		err = a.store.Verify(ctx, needed[i].name())
	}
	if err != nil || m.Bytes != needed[0].bytes {
		return m, cmp.Or(ctx.Err(), volumebackup.ErrDamaged)
	}
	return m, nil
}

// deleteGarbage deletes the garbage in order.
func (a *attempt) deleteGarbage(ctx context.Context) error {
	for deleted := 0; len(a.garbage) > 0; deleted++ {
		if a.Continuous && deleted >= maxDeletions {
			break // the next attempt continues
		}
		if a.readers.Load() != 0 {
			break // a restore may need these objects
		}
		if err := a.store.Delete(ctx, a.garbage[0]); err != nil {
			return err
		}
		a.garbage = a.garbage[1:]
	}
	return nil
}

// chainOf returns an object's chain, if the node still has it.
func (a *attempt) chainOf(o object) (chain.Chain, bool) {
	for _, c := range a.history.Chains {
		if c.ID == o.chain && c.Contains(o.to) {
			return c, true
		}
	}
	return chain.Chain{}, false
}

// uploadMissing uploads what the target lacks of the growing chain. A continuous backup appends frames to the last
// object while it can. Otherwise it uploads a new base.
func (a *attempt) uploadMissing(ctx context.Context, c chain.Chain) (err error) {
	start := c.End
	if previous, ok := a.chainOf(a.last); ok && a.Continuous {
		if a.last.to < previous.End.Position {
			err = a.uploadObject(ctx, previous, previous.End, false)
		}
		// Objects expire only behind a base, so a chain that grows slowly is uploaded again as one. A chain that has
		// ended may be damaged, which must not hold up its successor.
		baseIsRecent := a.now.Sub(a.based).Abs() <= max(a.Keep, minBaseAge)+listEvery
		if previous.ID == c.ID && (err != nil || baseIsRecent) {
			return err
		}
		if previous.ID != c.ID && previous.End == c.Start { // no second is lost between the two
			start = c.Start
		}
	}

	if err = a.series.Begin(ctx, a.store); err == nil {
		err = a.uploadObject(ctx, c, start, true)
	}
	if err == nil && start != c.End {
		err = a.uploadObject(ctx, c, c.End, false)
	}
	return err
}

// uploadObject uploads a chain up to a point, from its base or from the last object.
func (a *attempt) uploadObject(ctx context.Context, c chain.Chain, to chain.Point, base bool) error {
	o := object{
		number:   a.last.number + 1,
		uploaded: a.now.Unix(),
		written:  cmp.Or(to.Time, c.Start.Time),
		chain:    c.ID,
		base:     base,
		from:     a.last.to,
		to:       to.Position,
	}
	if base {
		o.from = c.From
	}
	dirs, _ := json.Marshal(dirsOf(a.record)) // strings always marshal
	stored, err := a.put(ctx, c, o, string(dirs))
	if err != nil {
		return err
	}
	a.last = o
	if base {
		// The next attempt merges the previous chain's objects, before the node drops that chain.
		a.based = a.now
		a.recipient = a.store.Recipient()
		a.listed = time.Time{}
		a.bytes = 0
	}
	a.bytes += stored
	return nil
}

// put stores an object, if its frames replay as a restore would replay them, and returns its size.
func (a *attempt) put(ctx context.Context, c chain.Chain, o object, dirs string) (_ int64, err error) {
	if o.dir, err = a.series.Place(); err != nil {
		return 0, err
	}
	q := mirror.Query{Do: mirror.DoRead, Chain: c, From: o.from, To: o.to}
	size := max(a.record.Size, c.Size)
	if o.base {
		q.Do = mirror.DoReadAll
	}
	check := func(r io.Reader) error {
		end, err := chain.Replay(r, discard{}, imageSize(size))
		if err == nil && !o.base && end.Time != 0 && end.Time != o.written { // the node's card may be a clone
			return fmt.Errorf("%w: it ends with another write than expected", chain.ErrDamaged)
		}
		return err
	}
	meta := map[string]string{metaSize: strconv.FormatInt(size, 10), metaDirs: dirs, volumebackup.MetaChecked: "true"}
	write := func(w io.Writer) error { return a.read(q, w) }
	return a.store.PutVerified(ctx, o.name(), meta, volumebackup.Checked(write, check))
}

type discard struct{}

func (discard) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }

// mergeAll replaces runs of small objects by one each. The leader cannot decrypt them, so it reads their frames from
// the node again. A failure loses nothing.
func (a *attempt) mergeAll(ctx context.Context, list []object) {
	left := maxMerges
	for _, run := range slices.Backward(mergeable(list)) {
		if c, ok := a.chainOf(run[len(run)-1]); ok && left > 0 && ctx.Err() == nil {
			left--
			if err := a.merge(ctx, c, run); err != nil {
				a.logger.Warn("cannot merge the files of a backup", "disk", a.record.ID, "error", err)
			}
		}
	}
}

// merge uploads a run as one object, and adds its parts to the garbage. It skips a run that has an earlier key, or
// during which the disk's volumes changed.
func (a *attempt) merge(ctx context.Context, c chain.Chain, run []object) error {
	o := run[len(run)-1]
	first, err := a.store.Manifest(ctx, run[0].name())
	if err != nil || first.Recipient != a.store.Recipient() {
		return err
	}
	last, err := a.store.Manifest(ctx, o.name())
	if err != nil || last.Meta[metaDirs] != first.Meta[metaDirs] {
		return err
	}
	// The remains of an interrupted merge may be waiting for deletion under the same name.
	o.from = run[0].from
	a.garbage = slices.DeleteFunc(a.garbage, func(name string) bool { return path.Base(name) == path.Base(o.name()) })
	if _, err = a.put(ctx, c, o, last.Meta[metaDirs]); err == nil {
		a.garbage = append(a.garbage, newestFirst(run)...)
	}
	return err
}
