package chain

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/host/disk"
)

const (
	segmentSize = 8 << 20
	offsetBits  = 24
)

// Position is a place in the log: a segment's number and an offset in that segment.
type Position uint64

func position(segment uint64, offset int64) Position {
	return Position(segment<<offsetBits | uint64(offset))
}
func (p Position) segment() uint64 { return uint64(p) >> offsetBits }
func (p Position) offset() int64   { return int64(p & (1<<offsetBits - 1)) }

// Point is a position at which the disk had a certain state.
type Point struct {
	Position Position `json:"position"`
	Stamp
}

// Log is the log of one disk on one node.
type Log struct {
	dir     string
	encoder *zstd.Encoder
	found   Condition
	// syncFile is replaced by tests.
	syncFile func(f *os.File, resized bool) error

	// The locks are taken in the order of their declaration.
	applying sync.Mutex
	parser   parser
	unsynced int64 // the work since the checkpoint, in bytes

	appending sync.Mutex
	file      *os.File // the last segment; nil after Close or a failed rewind
	tail      Position
	whole     Point // the last Whole frame, which may not be synced
	out       []byte
	// The last segment is synced up to the offset synced, and any filler ends at filled. resized means that
	// its size is not synced, and created that its name is not.
	synced, filled   int64
	resized, created bool

	mu       sync.Mutex
	index    index
	limit    int64
	end      Point            // the last synced Whole frame
	applied  Point            // what the image has, which may not be synced
	added    int64            // index.Added, up to applied
	segments map[uint64]int64 // sizes by number
	holds    []*span
	breaks   int
	basing   bool
	retryAt  time.Time // when a base is due again after a failure
	changed  chan struct{}

	backlog Backlog
}

// Open opens or creates the log in dir, and drops everything after its last Whole frame. Call Apply next, to repair
// the image. Old history is deleted when the log exceeds limit bytes.
func Open(dir string, limit int64) (*Log, error) {
	encoder, err := newEncoder()
	if err != nil {
		return nil, err
	}
	l := &Log{
		dir:      dir,
		encoder:  encoder,
		syncFile: syncFile,
		limit:    limit,
		segments: map[uint64]int64{},
		changed:  make(chan struct{}),
	}
	l.backlog.log = l
	if err := l.load(); err != nil {
		return nil, fmt.Errorf("cannot open the log in %s: %w", dir, err)
	}
	return l, nil
}

// load finds the last Whole frame after the checkpoint, records any damage in found, and opens the log for appending.
func (l *Log) load() error {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	if err := l.loadIndex(); err != nil {
		return err
	}
	if err := l.scanDir(); err != nil {
		return err
	}
	l.applied = l.index.checkpoint()
	l.end = l.applied
	l.added = l.index.Added
	l.backlog.extents = slices.Clone(l.index.Backlog.Extents)
	last := l.end.Position.segment()
	for n := range l.segments {
		last = max(last, n)
	}
	for n := l.end.Position.segment(); n <= last; n++ {
		from := max(l.end.Position, position(n, 0))
		r := l.frames(from, position(n, l.segments[n]))
		length, stamp, err := Seek(r, Forever)
		r.Close()
		if length > 0 {
			l.end = Point{Position: from + Position(length), Stamp: stamp}
		}
		if err != nil && !errors.Is(err, ErrDamaged) {
			return err
		}
		// A power cut tears only the last segment. Other damage stays in the log, so that Apply reports it.
		condition := Intact
		_, found := l.segments[n]
		damagedOrMissing := err != nil || !found
		if n < last && damagedOrMissing {
			condition = Broken
		} else if err != nil {
			condition = l.classifyTail(from + Position(length))
		}
		l.found = max(l.found, condition)
		if condition == Broken {
			l.end.Position = position(last, l.segments[last])
			break
		}
	}
	if at := l.end.Position; l.segments[at.segment()] < at.offset() {
		// Likewise for a segment that is shorter than the checkpoint.
		l.end.Position = position(last+1, 0)
		l.found = Broken
	}
	return l.rewind(l.end)
}

// scanDir finds the segments, and deletes unfinished and expired bases.
func (l *Log) scanDir() error {
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name, kind, _ := strings.Cut(entry.Name(), ".")
		if kind == "base" && !slices.ContainsFunc(l.index.Chains, func(c Chain) bool { return c.ID == name }) {
			_ = os.Remove(l.basePath(name)) // the next Open tries again
		}
		if n, err := strconv.ParseUint(name, 10, 64-offsetBits); err == nil && kind == "segment" {
			info, err := entry.Info()
			if err != nil {
				return err
			}
			l.segments[n] = min(info.Size(), segmentSize)
		}
	}
	return nil
}

func (l *Log) segmentPath(n uint64) string {
	return filepath.Join(l.dir, fmt.Sprintf("%010d.segment", n))
}
func (l *Log) basePath(id string) string { return filepath.Join(l.dir, id+".base") }

// rewind makes a point the synced end of the log. The caller holds appending.
func (l *Log) rewind(to Point) error {
	l.closeSegment()
	l.mu.Lock()
	last := to.Position.segment()
	for n := range l.segments {
		last = max(last, n)
	}
	// The newest goes first, so that an interruption leaves no gap.
	for ; last > to.Position.segment(); last-- {
		if err := os.Remove(l.segmentPath(last)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			l.mu.Unlock()
			return err
		}
		delete(l.segments, last)
	}
	l.mu.Unlock()
	l.whole = to
	if err := l.openSegment(to.Position); err != nil {
		return err
	}
	return l.sync()
}

func (l *Log) openSegment(at Position) error {
	f, err := os.OpenFile(l.segmentPath(at.segment()), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if err := f.Truncate(at.offset()); err != nil {
		return errors.Join(err, f.Close())
	}
	l.closeSegment()
	l.file = f
	l.synced = at.offset()
	l.filled = 0
	l.resized = true
	l.created = true
	l.advance(at)
	return nil
}

func (l *Log) closeSegment() {
	if l.file != nil {
		_ = l.file.Close() // what counts has been synced
		l.file = nil
	}
}

func (l *Log) advance(tail Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tail = tail
	l.segments[tail.segment()] = tail.offset()
}

// Append adds a frame without syncing it. On a full card it deletes old chains to make room. After an error the log
// ends at End.
func (l *Log) Append(f *Frame) error {
	l.appending.Lock()
	defer l.appending.Unlock()
	l.out = f.encode(l.encoder, l.out)
	if err := l.withRoom(func() error { return l.write(l.out, f.Whole) }); err != nil {
		return l.rewindAfter(err)
	}
	if f.Whole {
		l.whole = Point{l.tail, f.Stamp}
	}
	return nil
}

func (l *Log) write(frame []byte, whole bool) error {
	if l.file == nil {
		return fs.ErrClosed
	}
	if l.tail.offset()+int64(len(frame)) > segmentSize {
		if err := l.trim(); err != nil {
			return fmt.Errorf("cannot sync: %v", err) // not wrapped: a failed sync must never be retried
		}
		if err := l.mayGrow(0, segmentSize); err != nil {
			return err
		}
		if err := l.openSegment(position(l.tail.segment()+1, 0)); err != nil {
			return err
		}
		l.prune()
	} else if whole && l.overwriting() {
		if err := l.sync(); err != nil {
			return fmt.Errorf("cannot sync: %v", err) // likewise
		}
	} else if whole && l.tail.offset()-l.synced > smallSync {
		// The file system must not commit this frame without the earlier ones, because the gap would be taken for damage.
		if err := FinishWriting(l.file); err != nil {
			return fmt.Errorf("cannot sync: %v", err) // likewise
		}
	}
	if _, err := l.file.WriteAt(frame, l.tail.offset()); err != nil {
		return err
	}
	if len(frame) > smallSync {
		StartWriting(l.file) // otherwise the card is idle until the sync, and the sender waits during it
	}
	l.advance(l.tail + Position(len(frame)))
	l.resized = l.resized || l.tail.offset() > l.filled
	return nil
}

// EndsSegment reports whether the next frame may be the last one of its segment. A full segment is synced in any case.
func (l *Log) EndsSegment() bool {
	l.appending.Lock()
	defer l.appending.Unlock()
	return l.tail.offset()+2*(headerSize+maxBody) > segmentSize
}

// withRoom repeats a write while the card is full and old history can be deleted.
func (l *Log) withRoom(write func() error) error {
	for {
		err := write()
		full := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
		if !full || !l.shrink() {
			return err
		}
	}
}

// rewindAfter drops everything after End, because a failed write or sync leaves it unknown what the card has stored. It
// returns err with context. The caller holds appending.
func (l *Log) rewindAfter(err error) error {
	if l.file != nil {
		err = errors.Join(err, l.rewind(l.End()))
	}
	return fmt.Errorf("cannot write the log in %s: %w", l.dir, err)
}

// Sync makes the appended frames durable. After an error the log ends at End.
func (l *Log) Sync() error {
	l.appending.Lock()
	defer l.appending.Unlock()
	l.fill()
	if err := l.sync(); err != nil {
		return l.rewindAfter(err)
	}
	return nil
}

func (l *Log) sync() error {
	if err := l.syncFile(l.file, l.resized); err != nil {
		return err
	}
	if l.created { // after the file, whose sync has usually stored the name already
		if err := disk.SyncDir(l.dir); err != nil {
			return err
		}
		l.created = false
	}
	l.synced = l.tail.offset()
	l.resized = false
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end != l.whole {
		l.end = l.whole
		l.notify()
	}
	return nil
}

// Discard drops the frames after the last Whole one, and syncs the rest.
func (l *Log) Discard() error {
	l.appending.Lock()
	defer l.appending.Unlock()
	if err := l.rewind(l.whole); err != nil {
		return l.rewindAfter(err)
	}
	return nil
}

// End returns the end of the last synced Whole frame, or the last Break if that is later.
func (l *Log) End() Point {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end
}

// Changed returns a channel that is closed at the next change of End or of the chains.
func (l *Log) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *Log) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Break ends the newest chain. Call it before anything but Apply writes to the image: earlier frames are never applied
// again. The stamp becomes that of End.
func (l *Log) Break(stamp Stamp) error { return l.BreakAt(stamp, time.Now().UnixMilli()) }

// BreakAt is like Break for a log that may lack the writes after the time until.
func (l *Log) BreakAt(stamp Stamp, until int64) error {
	l.applying.Lock()
	defer l.applying.Unlock()
	l.appending.Lock()
	defer l.appending.Unlock()
	next := Point{position(l.tail.segment()+1, 0), stamp}
	if _, growing := l.History().Growing(); !growing && l.tail == l.End().Position && l.tail.offset() == 0 {
		next.Position = l.tail
	}
	err := l.withRoom(func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		ended := l.index
		ended.Applied = next
		ended = ended.at(next, l.backlog.list())
		ended.Chains = l.endedChains(l.end, until)
		if err := l.save(ended); err != nil {
			return err
		}
		l.applied = next
		l.end = next
		l.retryAt = time.Time{}
		l.breaks++
		l.notify()
		return nil
	})
	if err == nil {
		l.unsynced = 0
		// A writer does not need the buffers.
		l.parser = parser{}
		l.out = nil
		err = l.rewind(next)
	}
	if err != nil {
		return fmt.Errorf("cannot write the log in %s: %w", l.dir, err)
	}
	return nil
}

// Close closes the log without syncing it.
func (l *Log) Close() error {
	l.appending.Lock()
	defer l.appending.Unlock()
	l.closeSegment()
	return nil
}
