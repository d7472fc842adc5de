package outbox

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/store/cache"
)

const (
	segmentSuffix = ".log"
	keptFile      = "kept"
)

// disk abstracts the file operations so that tests can inject failures.
type disk interface {
	// ReadAt fills data unless it reaches the end of the file.
	ReadAt(f *os.File, data []byte, at int64) (int, error)
	// WriteAt writes data and syncs it.
	WriteAt(f *os.File, data []byte, at int64) error
	// Replace atomically and durably replaces a file.
	Replace(path string, data []byte) error
	Remove(path string) error
}

// machineDisk is the real disk. full may be nil; see Options.Full.
type machineDisk struct{ full func() error }

func (machineDisk) ReadAt(f *os.File, data []byte, at int64) (int, error) {
	return f.ReadAt(data, at)
}

// WriteAt does not sync the file's timestamps, which would quadruple the bytes written.
func (machineDisk) WriteAt(f *os.File, data []byte, at int64) error {
	if _, err := f.WriteAt(data, at); err != nil {
		return err
	}
	return syncData(f)
}

func (d machineDisk) Replace(path string, data []byte) error {
	if d.full != nil {
		if err := d.full(); err != nil {
			return err
		}
	}
	dir := filepath.Dir(path)
	// Not renameio.WriteFile, which keeps the mode of an existing file.
	f, err := renameio.NewPendingFile(path, renameio.WithTempDir(dir), renameio.WithStaticPermissions(0o600))
	if err != nil {
		return err
	}
	defer f.Cleanup() //nolint:errcheck // nothing is left to clean up after a success
	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := f.CloseAtomicallyReplace(); err != nil {
		return err
	}
	return cache.SyncDir(dir)
}

func (machineDisk) Remove(path string) error { return os.Remove(path) }

// segment is one file of entries. It is filled with zeros at creation, so that appending an entry writes only its data
// blocks.
type segment struct {
	path string
	f    *os.File // open only for the newest segment
	// first and last are the sequence range, and count is the number of entries.
	first, last uint64
	count       int
	size, end   int
	// ran is the Entry.Run of the latest entry.
	ran time.Duration
}

func (s *segment) close() {
	if s.f != nil {
		_ = s.f.Close() // all data is already synced
		s.f = nil
	}
}

// waiting returns the number of entries after acked.
func (s *segment) waiting(acked uint64) int {
	if s.count == 0 || acked >= s.last {
		return 0
	}
	return int(min(uint64(s.count), s.last-acked))
}

// load reads the directory.
func (b *Outbox) load() error {
	leftovers, err := os.ReadDir(b.opts.Dir)
	if err != nil {
		return err
	}
	var names []string // sorted, as ReadDir returns them
	for _, l := range leftovers {
		switch name := l.Name(); {
		case strings.HasPrefix(name, "."): // left by an interrupted Replace
			err = errors.Join(err, os.Remove(filepath.Join(b.opts.Dir, name)))
		case strings.HasSuffix(name, segmentSuffix):
			names = append(names, name)
		}
	}
	if err != nil {
		return err
	}
	if err := b.loadKept(); err != nil {
		return err
	}
	b.upBase = b.opts.Now().Up
	for n, name := range names {
		if err := b.loadSegment(filepath.Join(b.opts.Dir, name), n == len(names)-1); err != nil {
			return err
		}
	}
	b.log = cmp.Or(b.log, rand.Text())
	b.stored = b.acked
	b.prune()
	return nil
}

// loadSegment reads one file. newest is true for the file that is being appended to.
func (b *Outbox) loadSegment(path string, newest bool) error {
	data, hole, err := b.read(path, math.MaxInt)
	if err != nil {
		return err
	}
	s := &segment{path: path, size: len(data)}
	if _, err := fmt.Sscanf(filepath.Base(path), "%d"+segmentSuffix, &s.first); err != nil {
		b.opts.Logger.Warn("ignoring unexpected file in the outbox", "file", path)
		return nil
	}
	s.last = s.first - 1
	var newestFrame frame
	var head fileHead
	end, torn := scan(data, func(f frame) {
		if f.kind == kindHead {
			head = f.head()
			return
		}
		s.last = max(s.last, f.sequence)
		s.count++
		newestFrame = f
		b.acked = max(b.acked, f.acked)
	})
	s.end = end
	b.log = cmp.Or(head.Log, b.log)
	torn = torn || hole > end || len(data) < head.Size
	if s.count == 0 && !torn || s.last <= b.through && s.count > 0 {
		return b.opts.disk.Remove(path) // unused, or already merged into the kept file
	}
	if e, ok := newestFrame.entry(); s.count > 0 && ok {
		s.ran = e.Run
		b.newest = e
		b.runBase = e.Run
		b.upBase = b.opts.Now().Up
		if e.Boot == b.opts.Boot {
			b.upBase = e.Up
		}
	}
	b.last = max(b.last, s.last)
	b.segments = append(b.segments, s)
	if newest && torn {
		b.cut(s, max(maxPending, (hole-end)/headBytes))
	}
	return nil
}

// cut zeroes the torn tail of the newest file, or retires the file if that fails. It skips the next most sequences,
// because the lost entries may have been durable and sent to a master.
func (b *Outbox) cut(s *segment, most int) {
	b.opts.Logger.Warn("discarding a torn write at the end of the outbox", "file", s.path, "at", s.end)
	if err := b.clearEnd(s); err != nil {
		b.opts.Logger.Warn("cannot repair the outbox file; continuing in a new file", "damaged", s.path, "error", err)
		s.end = s.size
		if s.count == 0 { // the next file reuses its name
			b.segments = b.segments[:len(b.segments)-1]
		}
	}
	now := b.opts.Now()
	from := b.last + 1
	b.last += uint64(most)
	e := Entry{
		Sequence: b.last,
		Kind:     KindGap,
		Boot:     b.opts.Boot,
		Up:       now.Up,
		At:       now.At.Round(0).UTC(),
		Trusted:  now.Trusted,
		Run:      b.runBase,
		Gap:      &Gap{From: from, To: b.last, Why: whyTorn},
	}
	e.follow(b.newest)
	b.newest = e
	b.pending = append(b.pending, e)
	trigger(b.wake)
}

func (b *Outbox) clearEnd(s *segment) error {
	if s.end == 0 {
		return errors.New("file has no readable header or entries")
	}
	f, err := os.OpenFile(s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(b.opts.disk.WriteAt(f, make([]byte, s.size-s.end), int64(s.end)), f.Close())
}

func (f frame) head() fileHead {
	var h fileHead
	if json.Unmarshal(f.payload, &h) != nil {
		return fileHead{}
	}
	return h
}

// write durably writes as many entries as fit in one file and returns their number. The caller must hold io.
func (b *Outbox) write(entries []Entry) (int, error) {
	b.mu.Lock()
	acked := b.acked
	b.mu.Unlock()
	var s *segment
	if len(b.segments) > 0 {
		s = b.segments[len(b.segments)-1]
	}
	for try := 0; ; try++ {
		var buf []byte
		n := 0
		for ; s != nil && n < len(entries); n++ {
			longer := entries[n].encode(buf, acked)
			if s.end+len(longer) > s.size {
				break
			}
			buf = longer
		}
		if n > 0 {
			if err := b.extend(s, buf, entries[:n]); err != nil {
				return 0, err
			}
			return n, nil
		}
		if try > 0 {
			return 0, errors.New("an entry is larger than a file") // unreachable given the entry size limits
		}
		var err error
		if s, err = b.roll(entries[0]); err != nil {
			return 0, err
		}
	}
}

func (b *Outbox) extend(s *segment, buf []byte, entries []Entry) error {
	if s.f == nil {
		f, err := os.OpenFile(s.path, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		s.f = f
	}
	if err := b.opts.disk.WriteAt(s.f, buf, int64(s.end)); err != nil {
		return err
	}
	newest := entries[len(entries)-1]
	b.mu.Lock()
	defer b.mu.Unlock()
	s.end += len(buf)
	s.last = newest.Sequence
	s.ran = max(s.ran, newest.Run)
	s.count += len(entries)
	return nil
}

// roll creates a new file that will start with the given entry, and then prunes.
func (b *Outbox) roll(with Entry) (*segment, error) {
	first := with.Sequence
	if with.Gap != nil {
		first = with.Gap.From
	}
	head := encodeHead(fileHead{Log: b.log, Size: b.opts.SegmentBytes})
	data := make([]byte, b.opts.SegmentBytes)
	copy(data, head)
	s := &segment{
		path:  filepath.Join(b.opts.Dir, fmt.Sprintf("%020d", first)+segmentSuffix),
		first: first,
		last:  first - 1,
		size:  len(data),
		end:   len(head),
	}
	if err := b.opts.disk.Replace(s.path, data); err != nil {
		return nil, fmt.Errorf("create %s: %w", s.path, err)
	}
	if n := len(b.segments); n > 0 {
		b.segments[n-1].close()
	}
	b.mu.Lock()
	b.segments = append(b.segments, s)
	b.mu.Unlock()
	b.prune()
	return s, nil
}

func missing(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// prune enforces the age and size limits, oldest first. It deletes fully acknowledged files, then evicts unacknowledged
// entries, keeping audit and gap entries longest. Failures are retried when the next file is created. The caller must
// hold io, except in New.
func (b *Outbox) prune() {
	b.pruneSent()
	for len(b.segments) > 1 {
		why := ""
		switch oldest := b.segments[0]; {
		case b.bytes() > b.opts.MaxBytes:
			why = whyFull
		case b.Ran()-oldest.ran > b.opts.MaxAge:
			why = whyOld
		default:
			return
		}
		if err := b.evict(why); err != nil {
			b.opts.Logger.Warn("cannot prune the outbox", "error", err)
			return
		}
	}
}

// pruneSent deletes the oldest fully acknowledged files beyond KeepSent. The caller must hold io.
func (b *Outbox) pruneSent() {
	acked := b.Stats().Acknowledged
	sent := int64(0)
	for _, s := range b.segments {
		if s.last <= acked {
			sent += int64(s.size)
		}
	}
	for len(b.segments) > 1 && b.segments[0].last <= acked && sent > b.opts.KeepSent {
		sent -= int64(b.segments[0].size)
		if err := b.drop(); err != nil {
			b.opts.Logger.Warn("cannot prune the outbox", "error", err)
			return
		}
	}
}

// drop removes the oldest file.
func (b *Outbox) drop() error {
	s := b.segments[0]
	s.close()
	if err := b.opts.disk.Remove(s.path); err != nil && !missing(err) {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.segments = b.segments[1:]
	return nil
}

// evict moves the retained entries of the oldest file to the kept file, then deletes the oldest file. If a power loss
// interrupts it in between, load deletes the file.
func (b *Outbox) evict(why string) error {
	s := b.segments[0]
	acked := b.Stats().Acknowledged
	if s.last <= acked {
		return b.drop()
	}
	kept, err := b.readKept()
	if err != nil {
		return err
	}
	entries, _, err := b.readSegment(s, 0, math.MaxInt)
	if err != nil {
		return err
	}
	entries = append(kept, fill(entries, max(b.through, acked))...)
	entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Sequence <= acked })
	entries = fold(entries, false, why)
	data := b.encodeKept(entries, s.last, acked)
	for int64(len(data)) > b.opts.MaxBytes/4 && len(entries) > 1 {
		half := len(entries) / 2
		entries = append(fold(entries[:half], true, why), entries[half:]...)
		data = b.encodeKept(entries, s.last, acked)
	}
	if err := b.opts.disk.Replace(filepath.Join(b.opts.Dir, keptFile), data); err != nil {
		return fmt.Errorf("save retained entries of %s: %w", s.path, err)
	}
	b.mu.Lock()
	b.through = s.last
	b.kept = len(entries)
	b.keptBytes = int64(len(data))
	b.mu.Unlock()
	return b.drop()
}

func (b *Outbox) encodeKept(entries []Entry, through, acked uint64) []byte {
	data := encodeHead(fileHead{Log: b.log, Through: through, Count: len(entries)})
	for _, e := range entries {
		data = e.encode(data, acked)
	}
	return data
}

// readKept returns the entries in the kept file. If some are damaged, the last entry is a gap.
func (b *Outbox) readKept() ([]Entry, error) {
	if b.through == 0 {
		return nil, nil
	}
	data, _, err := b.read(filepath.Join(b.opts.Dir, keptFile), math.MaxInt)
	if err != nil && !missing(err) {
		return nil, err
	}
	var out []Entry
	scan(data, func(f frame) {
		if e, ok := f.entry(); ok {
			out = append(out, e)
		}
	})
	if len(out) < b.kept {
		lost := Entry{Sequence: b.through, Kind: KindGap, Gap: &Gap{From: 1, To: b.through, Why: whyDamaged}}
		out = slices.DeleteFunc(out, func(e Entry) bool { return e.Kind == KindGap })
		out = append(out, lost)
	}
	return out, nil
}

// loadKept reads the metadata of the kept file.
func (b *Outbox) loadKept() error {
	data, _, err := b.read(filepath.Join(b.opts.Dir, keptFile), math.MaxInt)
	if missing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	b.keptBytes = int64(len(data))
	scan(data, func(f frame) {
		if f.kind != kindHead {
			b.through = max(b.through, f.sequence)
			b.kept = max(b.kept, 1)
			b.acked = max(b.acked, f.acked)
			return
		}
		h := f.head()
		b.log = h.Log
		b.through = h.Through
		b.kept = h.Count
	})
	b.last = max(b.last, b.through)
	return nil
}

// bytes returns the total size of all files.
func (b *Outbox) bytes() int64 {
	n := b.keptBytes
	for _, s := range b.segments {
		n += int64(s.size)
	}
	return n
}
