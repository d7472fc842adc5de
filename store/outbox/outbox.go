package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/topology/doubling"
)

var (
	// ErrNotDurable means that the entry could not be written and is queued in memory.
	ErrNotDurable = errors.New("not yet written to disk")
	// ErrClosed means that Run has returned.
	ErrClosed = errors.New("the outbox is closed")
	// ErrInvalid means that an option is not allowed.
	ErrInvalid = errors.New("invalid")
)

const (
	// maxPending limits the entries queued in memory. Beyond it, the oldest are replaced by a gap; see fold.
	maxPending = 256
	// retryMin and retryMax bound the backoff after a failed write.
	retryMin = time.Second
	retryMax = time.Minute
)

// Moment is the time of an entry.
type Moment struct {
	// Up is the time since boot, including suspend.
	Up time.Duration
	// At is the wall-clock time, and Trusted reports whether the clock is reliable.
	At      time.Time
	Trusted bool
}

// Options configures an Outbox. Dir, Boot and Now are required.
type Options struct {
	// Dir is a directory used only by the outbox. It is created with mode 0700 if missing.
	Dir string
	// MaxBytes limits the total size of all files. Default 16 MiB; at least four times SegmentBytes.
	MaxBytes int64
	// SegmentBytes is the size of one file. Default 256 KiB; at least 64 KiB.
	SegmentBytes int
	// MaxAge limits an entry's age, measured in node running time. Default 30 days.
	MaxAge time.Duration
	// KeepSent is how many bytes of acknowledged entries are retained. Default 1 MiB.
	KeepSent int64
	// Linger is how long entries are batched when no caller is waiting. Default 50 ms.
	Linger time.Duration
	// Boot identifies the current boot.
	Boot string
	// Now is called once per entry.
	Now func() Moment
	// OnDurable is called with entries, in order, once they are on disk. It must not block. Optional.
	OnDurable func([]Entry)
	// OnTrouble is called with the error when writes start failing, and with nil when they recover. It must not block.
	// Optional.
	OnTrouble func(error)
	// Full simulates a full disk in tests. It is called before each file is created, and its error fails the write.
	// Optional.
	Full   func() error
	Logger *slog.Logger

	// disk replaces the real disk in tests.
	disk disk
}

func (o Options) complete() (Options, error) {
	o.MaxBytes = cmp.Or(o.MaxBytes, 16<<20)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 256<<10)
	o.MaxAge = cmp.Or(o.MaxAge, 30*24*time.Hour)
	o.KeepSent = cmp.Or(o.KeepSent, 1<<20)
	o.Linger = cmp.Or(o.Linger, 50*time.Millisecond)
	if o.OnDurable == nil {
		o.OnDurable = func([]Entry) {}
	}
	if o.OnTrouble == nil {
		o.OnTrouble = func(error) {}
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.disk == nil {
		o.disk = machineDisk{o.Full}
	}
	switch {
	case !filepath.IsAbs(o.Dir):
		return o, fmt.Errorf("option Dir %q: must be an absolute path: %w", o.Dir, ErrInvalid)
	case o.SegmentBytes < 64<<10 || o.SegmentBytes > 16<<20:
		return o, fmt.Errorf("option SegmentBytes %d: must be between 64 KiB and 16 MiB: %w",
			o.SegmentBytes, ErrInvalid)
	case o.MaxBytes < 4*int64(o.SegmentBytes):
		return o, fmt.Errorf("option MaxBytes %d: must be at least four segments (%d): %w",
			o.MaxBytes, 4*o.SegmentBytes, ErrInvalid)
	case o.Boot == "":
		return o, fmt.Errorf("option Boot is missing: %w", ErrInvalid)
	case o.Now == nil:
		return o, fmt.Errorf("option Now is missing: %w", ErrInvalid)
	}
	return o, nil
}

// Outbox is a directory of entries. It is safe for concurrent use, but two processes must not share a directory.
type Outbox struct {
	opts Options
	// wake signals Run to write; added signals the sender that there are new entries.
	wake, added chan struct{}

	// io is held during disk I/O. It must not be acquired while holding mu.
	io sync.Mutex
	mu sync.Mutex

	// Writing these fields requires both locks; reading requires either.

	// log is the outbox's random ID.
	log string
	// The kept file covers the sequences up to through and holds kept entries.
	through uint64
	kept    int
	// keptBytes is the size of the kept file.
	keptBytes int64
	segments  []*segment // oldest first; the last one is written to

	// These fields are guarded by mu.

	// last is the highest assigned sequence, and acked is the highest that a master has acknowledged.
	last, acked uint64
	// stored is the highest sequence ever acknowledged. It exceeds acked while the masters are missing entries, for
	// example after a restore from an older backup.
	stored uint64
	// runBase is the node's total running time at uptime upBase.
	runBase, upBase time.Duration
	newest          Entry // last entry added
	// pending entries are queued; writing entries are being written.
	pending, writing []Entry
	waiting          []waiter
	urgent           bool // an Append is waiting
	trouble          error
	closed           bool
}

// waiter is an Append waiting for its entry to become durable.
type waiter struct {
	sequence uint64
	done     chan error // capacity 1
}

// New creates or opens the outbox directory. It clears a torn tail and evicts entries beyond the age and size limits.
func New(o Options) (*Outbox, error) {
	o, err := o.complete()
	if err != nil {
		return nil, fmt.Errorf("create outbox: %w", err)
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create outbox: %w", err)
	}
	b := &Outbox{opts: o, wake: make(chan struct{}, 1), added: make(chan struct{}, 1)}
	if err := b.load(); err != nil {
		return nil, fmt.Errorf("open outbox %s: %w", o.Dir, err)
	}
	return b, nil
}

// Log returns the outbox's random ID. Sequences are comparable only within one ID.
func (b *Outbox) Log() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.log
}

// Boot returns the ID of the current boot.
func (b *Outbox) Boot() string { return b.opts.Boot }

// Added returns a channel that is signaled when new entries become durable.
func (b *Outbox) Added() <-chan struct{} { return b.added }

// Add queues an entry to be written with the next batch. It never blocks.
func (b *Outbox) Add(e Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.push(e)
}

// Append adds an entry and waits until it is durable. If the write fails, it returns an error that wraps ErrNotDurable
// and the cause; the entry stays queued and is retried. If ctx is done first, the entry may still become durable.
func (b *Outbox) Append(ctx context.Context, e Entry) error {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrClosed
	}
	w := waiter{sequence: b.push(e), done: make(chan error, 1)}
	b.waiting = append(b.waiting, w)
	b.urgent = true
	b.mu.Unlock()
	trigger(b.wake)
	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("append %s entry: %w", e.Kind, ctx.Err())
	}
}

// push assigns a sequence and timestamps to an entry and queues it. The caller must hold mu.
func (b *Outbox) push(e Entry) uint64 {
	now := b.opts.Now()
	b.last++
	e.tidy()
	e.Sequence = b.last
	e.Boot = b.opts.Boot
	e.Up = now.Up
	e.At = now.At.Round(0).UTC()
	e.Trusted = now.Trusted
	e.Run = b.ran(now.Up)
	e.Gap = nil
	e.follow(b.newest)
	b.newest = e
	b.pending = append(b.pending, e)
	b.bound()
	trigger(b.wake)
	return e.Sequence
}

// ran converts an uptime to the node's total running time.
func (b *Outbox) ran(up time.Duration) time.Duration { return b.runBase + max(0, up-b.upBase) }

// Run writes entries until ctx is done, then flushes the queue and returns.
func (b *Outbox) Run(ctx context.Context) error {
	pauses := doubling.New(retryMin, retryMax)
	retry := time.Duration(0)
	for {
		var again <-chan time.Time
		if retry > 0 {
			again = time.After(retry)
		}
		select {
		case <-b.wake:
			b.linger(ctx)
		case <-again:
		case <-ctx.Done():
			_ = b.flush() // already reported through OnTrouble
			b.close()
			return nil
		}
		if err := b.flush(); err != nil {
			retry = pauses.NextBackOff()
		} else {
			retry = 0
			pauses.Reset()
		}
	}
}

// linger waits for more entries to batch, unless an Append is waiting.
func (b *Outbox) linger(ctx context.Context) {
	over := time.After(b.opts.Linger)
	for {
		b.mu.Lock()
		hurry := b.urgent || len(b.pending) > maxPending/2
		b.mu.Unlock()
		if hurry {
			return
		}
		select {
		case <-b.wake:
		case <-over:
			return
		case <-ctx.Done():
			return
		}
	}
}

func (b *Outbox) close() {
	b.io.Lock()
	defer b.io.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, w := range b.waiting {
		w.done <- ErrClosed
	}
	b.waiting = nil
	for _, s := range b.segments {
		s.close()
	}
}

// flush makes all queued entries durable.
func (b *Outbox) flush() error {
	b.io.Lock()
	defer b.io.Unlock()
	b.pruneSent()
	return b.drain()
}

// drain writes all queued entries. The caller must hold io.
func (b *Outbox) drain() error {
	var err error
	for err == nil {
		b.mu.Lock()
		b.writing = b.pending
		b.pending = nil
		b.urgent = false
		batch := b.writing
		b.mu.Unlock()
		if len(batch) == 0 {
			break
		}
		var done int
		for done < len(batch) && err == nil {
			var n int
			n, err = b.write(batch[done:])
			done += n
		}
		if err != nil {
			err = fmt.Errorf("write to %s: %w: %w", b.opts.Dir, ErrNotDurable, err)
		}
		b.written(batch, done, err)
	}
	return err
}

// written records that the first done entries of batch are durable, requeues the rest and notifies waiters.
func (b *Outbox) written(batch []Entry, done int, err error) {
	b.mu.Lock()
	b.writing = nil
	b.pending = slices.Concat(batch[done:], b.pending)
	b.bound()
	changed := (err == nil) != (b.trouble == nil)
	b.trouble = err
	tried := batch[len(batch)-1].Sequence
	durable := tried
	if done < len(batch) {
		durable = batch[done].Sequence - 1
	}
	var later []waiter
	for _, w := range b.waiting {
		switch {
		case w.sequence <= durable:
			w.done <- nil
		case w.sequence <= tried:
			w.done <- err
		default:
			later = append(later, w)
		}
	}
	b.waiting = later
	b.mu.Unlock()
	if changed {
		b.opts.OnTrouble(err)
	}
	if done > 0 {
		b.opts.OnDurable(batch[:done])
		trigger(b.added)
	}
}

// bound drops the oldest queued entries if there are too many. The caller must hold mu.
func (b *Outbox) bound() {
	if len(b.pending) <= maxPending {
		return
	}
	half := len(b.pending) / 2
	older := fold(b.pending[:half], false, whyFull)
	if len(older) == half {
		older = fold(older, true, whyFull)
	}
	b.pending = append(older, b.pending[half:]...)
}

// trigger signals c without blocking. Pending signals are coalesced.
func trigger(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
