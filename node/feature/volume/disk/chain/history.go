package chain

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"
)

// MaxPins is the limit of pins in one log.
const MaxPins = 64

// ErrGone means that the history does not contain a point.
var ErrGone = errors.New("not in the history")

// ErrBadBlock is returned by an image that needs a repair. Unlike other errors, it does not delay the next base.
var ErrBadBlock = errors.New("a block of the image is damaged")

// Chain is a base and the frames that follow it. It can restore every Whole frame from Start to End.
type Chain struct {
	// ID is random, so it is unique across nodes.
	ID string `json:"id"`
	// Size is the size of the image when the base was made, and Bytes the size of the base.
	Size  int64 `json:"size"`
	Bytes int64 `json:"bytes"`
	// The base was read while the frames from From to Start were applied, so it is consistent only with them.
	From  Position `json:"from"`
	Start Point    `json:"start"`
	End   Point    `json:"end"`
	// Until is the time at which the chain ended, in Unix milliseconds, or 0 if it still grows.
	Until int64 `json:"until,omitempty"`
	// Damaged means that a part of the chain cannot be read, and is kept only because it has a pin.
	Damaged bool `json:"damaged,omitempty"`
}

// Contains reports whether the chain can restore a position.
func (c Chain) Contains(p Position) bool { return c.Start.Position <= p && p <= c.End.Position }

// Pin is a named point that is never deleted automatically.
type Pin struct {
	Name string `json:"name"`
	Point
	// Created is in Unix milliseconds.
	Created int64 `json:"created"`
}

// span is a part of the log that is being read.
type span struct{ from, to Position }

// History describes what a log can restore.
type History struct {
	// Chains, Pins and Gaps are ordered from oldest to newest.
	Chains []Chain `json:"chains,omitempty"`
	Pins   []Pin   `json:"pins,omitempty"`
	Gaps   []Gap   `json:"gaps,omitempty"`
	Bytes  int64   `json:"bytes"`
}

// Growing returns the chain that receives new frames, if there is one.
func (h History) Growing() (Chain, bool) {
	if n := len(h.Chains); n > 0 && h.Chains[n-1].Until == 0 {
		return h.Chains[n-1], true
	}
	return Chain{}, false
}

// History returns the chains and pins.
func (l *Log) History() History {
	l.mu.Lock()
	defer l.mu.Unlock()
	return History{
		Chains: l.chains(),
		Pins:   slices.Clone(l.index.Pins),
		Gaps:   slices.Clone(l.index.Gaps),
		Bytes:  l.bytes(),
	}
}

// chains returns a copy of the chains, in which the growing one ends at End. The caller holds mu.
func (l *Log) chains() []Chain {
	chains := slices.Clone(l.index.Chains)
	if n := len(chains); n > 0 && chains[n-1].Until == 0 {
		chains[n-1].End = l.end
	}
	return chains
}

// endedChains returns a copy of the chains, in which the growing one has ended. The caller holds mu.
func (l *Log) endedChains(at Point, until int64) []Chain {
	chains := slices.Clone(l.index.Chains)
	if n := len(chains); n > 0 && chains[n-1].Until == 0 {
		chains[n-1].End = at
		chains[n-1].Until = max(until, at.Time, 1)
	}
	return chains
}

// bytes returns the size of all segments and bases. The caller holds mu.
func (l *Log) bytes() int64 {
	var sum int64
	for _, size := range l.segments {
		sum += size
	}
	for _, c := range l.index.Chains {
		sum += c.Bytes
	}
	return sum
}

// bytesBetween returns the number of bytes between two positions. The caller holds mu.
func (l *Log) bytesBetween(from, to Position) int64 {
	sum := to.offset() - from.offset()
	for n := from.segment(); n < to.segment(); n++ {
		sum += l.segments[n]
	}
	return sum
}

// Due reports whether Base should be called: frames have no base, or the chain is more than twice as large as a new
// base would be. While there is a backlog, the card is busy, and a chain may grow to half of the limit first.
func (l *Log) Due() bool {
	busy := !l.backlog.Empty()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.basing || time.Now().Before(l.retryAt) {
		return false
	}
	if n := len(l.index.Chains); n > 0 && l.index.Chains[n-1].Until == 0 {
		c := l.index.Chains[n-1]
		size := c.Bytes + l.bytesBetween(c.Start.Position, l.applied.Position)
		newBase := c.Bytes + l.added
		outgrown := size-newBase > max(newBase, l.limit/8, segmentSize)
		return outgrown && (!busy || size > l.limit/2)
	}
	return l.end.Position.offset() > 0
}

// Base starts a new chain from the image, and returns its Start. Append and Apply may continue meanwhile. If the image
// is ahead of the log, settle must wait until End includes all writes so far; otherwise it is nil.
func (l *Log) Base(ctx context.Context, image io.ReaderAt, size int64, settle func() error) (Point, error) {
	l.mu.Lock()
	if l.basing {
		l.mu.Unlock()
		return Point{}, errors.New("another base is being written")
	}
	c := Chain{ID: rand.Text()[:16], Size: size, From: l.applied.Position}
	breaks := l.breaks
	l.basing = true
	defer l.hold(c.From, Forever)()
	l.mu.Unlock()

	err := l.writeBase(ctx, &c, image)
	if err == nil && settle != nil {
		err = settle()
	}
	l.mu.Lock()
	c.Start = l.end
	if c.Start.Position.offset() == 0 {
		c.Start.Time = time.Now().UnixMilli() // no frame records when the image was last written
	}
	if err == nil && breaks != l.breaks {
		err = errors.New("the image was replaced")
	}
	if err != nil {
		_ = os.Remove(l.basePath(c.ID)) // Open tries again
	} else {
		next := l.index
		next.Chains = append(l.endedChains(c.Start, time.Now().UnixMilli()), c)
		next.Added = 0
		if err = l.save(next); err == nil {
			l.added = 0
			l.notify()
		}
	}
	l.basing = false
	interrupted := ctx.Err() != nil || breaks != l.breaks
	if err != nil && !interrupted && !errors.Is(err, ErrBadBlock) {
		l.retryAt = time.Now().Add(10 * time.Minute)
	}
	l.mu.Unlock()
	if err != nil {
		return Point{}, fmt.Errorf("cannot write a base in %s: %w", l.dir, err)
	}
	return c.Start, nil
}

// writeBase writes all blocks of the image that are not zero as frames.
func (l *Log) writeBase(ctx context.Context, c *Chain, image io.ReaderAt) error {
	file, err := os.OpenFile(l.basePath(c.ID), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	var f Frame
	var out []byte
	in := make([]byte, maxData/4)
	zero := make([]byte, BlockSize)
	synced := int64(0)
	for at := int64(0); at < c.Size; at += int64(len(in)) {
		in = in[:min(int64(len(in)), c.Size-at)]
		if _, err := image.ReadAt(in, at); err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		for i := 0; i+BlockSize <= len(in); i += BlockSize {
			if block := in[i : i+BlockSize]; !bytes.Equal(block, zero) {
				f.Put(at+int64(i), block)
			}
		}
		f.Whole = at+int64(len(in)) == c.Size
		if f.Len() == 0 && !f.Whole {
			continue
		}
		out = f.encode(l.encoder, out)
		if err := l.withRoom(func() error { return l.mayGrow(c.Bytes, int64(len(out))) }); err != nil {
			return err
		}
		write := func() error {
			_, err := file.WriteAt(out, c.Bytes)
			return err
		}
		if err := l.withRoom(write); err != nil {
			return err
		}
		f.Reset()
		// Small syncs keep the card free for the log.
		c.Bytes += int64(len(out))
		if f.Whole || c.Bytes-synced > segmentSize {
			if err := file.Sync(); err != nil {
				return err
			}
			synced = c.Bytes
		}
	}
	return nil
}

// hold keeps a part of the log from being deleted until release is called. The caller holds mu, but not for release.
func (l *Log) hold(from, to Position) (release func()) {
	s := &span{from, to}
	l.holds = append(l.holds, s)
	return func() {
		l.mu.Lock()
		l.holds = slices.DeleteFunc(l.holds, func(other *span) bool { return other == s })
		l.mu.Unlock()
		l.prune()
	}
}

// Pin names a point and keeps it restorable. It fails if the name exists.
func (l *Log) Pin(name string, at Point) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case slices.ContainsFunc(l.index.Pins, func(p Pin) bool { return p.Name == name }):
		return fmt.Errorf("snapshot %q: %w", name, fs.ErrExist)
	case len(l.index.Pins) >= MaxPins:
		return fmt.Errorf("too many snapshots: the limit is %d", MaxPins)
	case !slices.ContainsFunc(l.chains(), func(c Chain) bool { return c.Contains(at.Position) }):
		return ErrGone
	}
	pin := Pin{Name: name, Point: at, Created: time.Now().UnixMilli()}
	next := l.index
	next.Pins = append(slices.Clone(l.index.Pins), pin)
	return l.save(next)
}

// Unpin removes a pin, if it exists.
func (l *Log) Unpin(name string) error {
	defer l.prune()
	l.mu.Lock()
	defer l.mu.Unlock()
	pins := slices.DeleteFunc(slices.Clone(l.index.Pins), func(p Pin) bool { return p.Name == name })
	if len(pins) == len(l.index.Pins) {
		return nil
	}
	next := l.index
	next.Pins = pins
	return l.save(next)
}

// StartAtEnd removes all states before End from the history, unless the log has a pin.
func (l *Log) StartAtEnd() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	chains := l.chains()
	if len(chains) == 0 || len(l.index.Pins) > 0 {
		return nil
	}
	next := l.index
	next.Chains = nil
	next.Gaps = nil
	if c, growing := (History{Chains: chains}).Growing(); growing {
		if c.Start.Position < c.End.Position {
			c.Start = c.End
		}
		next.Chains = []Chain{c}
		chains = chains[:len(chains)-1]
	}
	if err := l.save(next); err != nil {
		return err
	}
	for _, ended := range chains {
		_ = os.Remove(l.basePath(ended.ID)) // Open tries again
	}
	l.sweep()
	l.notify()
	return nil
}

// SetLimit changes the size above which old history is deleted.
func (l *Log) SetLimit(limit int64) {
	l.mu.Lock()
	l.limit = limit
	l.mu.Unlock()
	l.prune()
}

// prune deletes old history until the log is within its limit, or only pinned chains and the newest one are left.
func (l *Log) prune() {
	for {
		l.mu.Lock()
		l.sweep()
		over := l.bytes() > l.limit
		l.mu.Unlock()
		if !over || !l.shrink() {
			return
		}
	}
}

// pinnedPart returns the part of an ended chain that must be kept: everything up to its last pin. If the chain has no
// pin, all of it may be deleted.
func pinnedPart(c Chain, pins []Pin) (part Chain, pinned bool) {
	var last Pin
	for _, pin := range pins {
		if c.Contains(pin.Position) && pin.Position >= last.Position {
			last = pin
			pinned = true
		}
	}
	if !pinned {
		return Chain{}, false
	}
	if last.Position < c.End.Position {
		c.End = last.Point
		c.Until = max(last.Created, last.Time, 1) // 0 would mean that it still grows
	}
	return c, true
}

// shrink deletes the oldest chain, or its part after the last pin. It reports whether it found anything to delete.
func (l *Log) shrink() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sweep() {
		return true
	}
	chains := slices.Clone(l.index.Chains)
	for i := 0; i < len(chains)-1; i++ { // the newest chain always stays
		c := chains[i]
		kept, pinned := pinnedPart(c, l.index.Pins)
		switch {
		case !pinned:
			// The base goes first, because a full card has no room for the new index. Read reports a missing base.
			if err := os.Remove(l.basePath(c.ID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return false
			}
			chains = slices.Delete(chains, i, i+1)
		case kept.End.Position < c.End.Position:
			chains[i] = kept
		default:
			continue
		}
		next := l.index
		next.Chains = chains
		if l.save(next) == nil {
			l.sweep()
			return true
		}
		chains = slices.Clone(l.index.Chains)
	}
	return false
}

// sweep deletes the segments that nothing needs, and reports whether there were any. The caller holds mu.
func (l *Log) sweep() (found bool) {
	needed := []span{{min(l.index.Applied.Position, l.index.Backlog.Extents.oldest()), Forever}}
	for _, c := range l.chains() {
		needed = append(needed, span{c.From, c.End.Position})
	}
	for _, s := range l.holds {
		needed = append(needed, *s)
	}
	for n := range l.segments {
		if slices.ContainsFunc(needed, func(s span) bool { return s.from.segment() <= n && n <= s.to.segment() }) {
			continue
		}
		if err := os.Remove(l.segmentPath(n)); err == nil || errors.Is(err, fs.ErrNotExist) {
			delete(l.segments, n)
			found = true
		}
	}
	return found
}
