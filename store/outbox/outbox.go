package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"
)

var (
	// ErrNotDurable: the disk did not take the entry. It waits in memory.
	ErrNotDurable = errors.New("not on the disk yet")
	// ErrClosed: Run has ended.
	ErrClosed = errors.New("the outbox is closed")
	// ErrInvalid: an option is not allowed.
	ErrInvalid = errors.New("invalid")
)

const (
	// maxPending entries wait in memory for the disk. Of more, the oldest go, by
	// the rule of the files: see fold.
	maxPending = 256
	// retryMin and retryMax lie between two attempts to write to a disk that
	// refuses.
	retryMin = time.Second
	retryMax = time.Minute
)

// Moment is when something happens.
type Moment struct {
	// Up is the machine's time since its boot, suspend included.
	Up time.Duration
	// At is what the clock says, and Trusted whether it is believed.
	At      time.Time
	Trusted bool
}

// Options of an Outbox. All fields without a stated default are needed.
type Options struct {
	// Dir holds the files and nothing else; it is made (0700) if it is missing.
	Dir string
	// MaxBytes of all files. Default 16 MiB; at least four times SegmentBytes.
	MaxBytes int64
	// SegmentBytes of one file. Default 256 KiB, at least 64 KiB.
	SegmentBytes int
	// MaxAge of an entry, by the time that the node has run. Default 30 days.
	MaxAge time.Duration
	// KeepSent is how much of what was acknowledged stays, in bytes. Default 1 MiB.
	KeepSent int64
	// Linger is how long entries that nobody waits for are gathered. Default 50 ms.
	Linger time.Duration
	// Boot names this boot of the machine.
	Boot string
	// Now is asked once for each entry.
	Now func() Moment
	// OnDurable is told of entries once they are on the disk, in order. It must
	// not block. Default: nothing.
	OnDurable func([]Entry)
	// OnTrouble is told when the disk begins to refuse entries, and nil when it
	// takes them again. It must not block. Default: nothing.
	OnTrouble func(error)
	// Full is asked before each new file, and its error refuses it: a disk without
	// room, for tests. Default: the disk's own word counts.
	Full   func() error
	Logger *slog.Logger

	// disk stands in for the machine's in tests.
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
		return o, fmt.Errorf("option Dir %q: want an absolute path: %w", o.Dir, ErrInvalid)
	case o.SegmentBytes < 64<<10 || o.SegmentBytes > 16<<20:
		return o, fmt.Errorf("option SegmentBytes %d: want 64 KiB to 16 MiB: %w", o.SegmentBytes, ErrInvalid)
	case o.MaxBytes < 4*int64(o.SegmentBytes):
		return o, fmt.Errorf("option MaxBytes %d: want four segments at least, %d: %w", o.MaxBytes, 4*o.SegmentBytes, ErrInvalid)
	case o.Boot == "":
		return o, fmt.Errorf("option Boot is missing: %w", ErrInvalid)
	case o.Now == nil:
		return o, fmt.Errorf("option Now is missing: %w", ErrInvalid)
	}
	return o, nil
}

// Outbox is one directory of entries. Its methods may be called by many
// goroutines at once; two processes must not share a directory.
type Outbox struct {
	opts Options
	// wake asks Run to write; added tells who sends that there is more.
	wake, added chan struct{}

	// io is held while the disk is at work, and never taken by who holds mu.
	io sync.Mutex
	mu sync.Mutex

	// These are written with both held, and read with either.

	// log is the outbox's random name.
	log string
	// through and kept: of the entries up to through, kept are all that is left.
	through uint64
	kept    int
	// keptBytes is the size of that file.
	keptBytes int64
	segments  []*segment // oldest first; the last one is written to

	// These are mu's.

	// last is the newest sequence that was given out, and acked the newest that a
	// master has.
	last, acked uint64
	// stored is the newest that was ever in the masters' store. It is above acked while
	// they lack what they have lost, as after a restore from an older backup.
	stored uint64
	// runBase and upBase: the node had run that long at that time since its boot.
	runBase, upBase time.Duration
	newest          Entry // that was added
	// pending wait for the disk, and writing are on their way to it.
	pending, writing []Entry
	waiting          []waiter
	urgent           bool // somebody waits
	trouble          error
	closed           bool
}

// waiter waits until the entry of a sequence is durable.
type waiter struct {
	sequence uint64
	done     chan error // capacity 1
}

// New makes the directory, or reads what is there: a torn end is cut off, and what
// is too old or too much goes.
func New(o Options) (*Outbox, error) {
	o, err := o.complete()
	if err != nil {
		return nil, fmt.Errorf("make outbox: %w", err)
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("make outbox: %w", err)
	}
	b := &Outbox{opts: o, wake: make(chan struct{}, 1), added: make(chan struct{}, 1)}
	if err := b.load(); err != nil {
		return nil, fmt.Errorf("open outbox %s: %w", o.Dir, err)
	}
	return b, nil
}

// Log is the outbox's random name: that of another one counts from 1 again.
func (b *Outbox) Log() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.log
}

// Boot names this boot of the machine.
func (b *Outbox) Boot() string { return b.opts.Boot }

// Added has something when entries have become durable since it was read last.
func (b *Outbox) Added() <-chan struct{} { return b.added }

// Add takes an entry that becomes durable soon, together with others. It never
// blocks.
func (b *Outbox) Add(e Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.push(e)
}

// Append returns when the entry is durable. ErrNotDurable, with the reason, if the
// disk refuses it: it waits in memory then and is tried again. When ctx ends first
// it may become durable anyway.
func (b *Outbox) Append(ctx context.Context, e Entry) error {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return ErrClosed
	}
	w := waiter{sequence: b.push(e), done: make(chan error, 1)}
	b.waiting, b.urgent = append(b.waiting, w), true
	b.mu.Unlock()
	trigger(b.wake)
	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("keep %s: %w", e.Kind, ctx.Err())
	}
}

// push numbers and dates an entry. The caller holds mu.
func (b *Outbox) push(e Entry) uint64 {
	now := b.opts.Now()
	b.last++
	e.tidy()
	e.Sequence, e.Boot, e.Up, e.At, e.Trusted = b.last, b.opts.Boot, now.Up, now.At.Round(0).UTC(), now.Trusted
	e.Run, e.Gap = b.ran(now.Up), nil
	e.follow(b.newest)
	b.newest = e
	b.pending = append(b.pending, e)
	b.bound()
	trigger(b.wake)
	return e.Sequence
}

// ran is how long the node has run when it is up for so long.
func (b *Outbox) ran(up time.Duration) time.Duration { return b.runBase + max(0, up-b.upBase) }

// Run writes until ctx ends, and then what waits still.
func (b *Outbox) Run(ctx context.Context) error {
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
			_ = b.flush() // told already, as trouble
			b.close()
			return nil
		}
		if err := b.flush(); err != nil {
			retry = min(max(2*retry, retryMin), retryMax)
		} else {
			retry = 0
		}
	}
}

// linger gathers entries, unless somebody waits for one.
func (b *Outbox) linger(ctx context.Context) {
	timer := time.NewTimer(b.opts.Linger)
	defer timer.Stop()
	for {
		b.mu.Lock()
		hurry := b.urgent || len(b.pending) > maxPending/2
		b.mu.Unlock()
		if hurry {
			return
		}
		select {
		case <-b.wake:
		case <-timer.C:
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

// flush makes everything durable that waits.
func (b *Outbox) flush() error {
	b.io.Lock()
	defer b.io.Unlock()
	if err := b.pruneSent(); err != nil {
		b.opts.Logger.Warn("the outbox keeps more than it should", "error", err)
	}
	return b.drain()
}

// drain is flush; the caller holds io.
func (b *Outbox) drain() error {
	var err error
	for err == nil {
		b.mu.Lock()
		b.writing, b.pending, b.urgent = b.pending, nil, false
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

// written takes note of what has become durable of a batch, and of the rest.
func (b *Outbox) written(batch []Entry, done int, err error) {
	b.mu.Lock()
	b.writing, b.pending = nil, append(append([]Entry(nil), batch[done:]...), b.pending...)
	b.bound()
	news := (err == nil) != (b.trouble == nil)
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
	if news {
		b.opts.OnTrouble(err)
	}
	if done > 0 {
		b.opts.OnDurable(batch[:done])
		trigger(b.added)
	}
}

// bound lets go of the oldest that wait in memory, if there are too many. The
// caller holds mu.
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

// trigger wakes whoever reads the channel; a wake-up that is pending already
// covers this one.
func trigger(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
