package outbox

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Stats describes the state of an Outbox.
type Stats struct {
	// Waiting is the number of unacknowledged entries, and Unwritten is how many of them are not on disk yet.
	Waiting, Unwritten int
	// Bytes is the total size of all files.
	Bytes int64
	// Acknowledged and Last are the highest acknowledged and assigned sequences.
	Acknowledged, Last uint64
	// Trouble is the current write error, or nil.
	Trouble error
}

// Stats returns the current state without accessing the disk.
func (b *Outbox) Stats() Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := Stats{
		Unwritten:    len(b.pending) + len(b.writing),
		Bytes:        b.bytes(),
		Acknowledged: b.acked,
		Last:         b.last,
		Trouble:      b.trouble,
	}
	s.Waiting = s.Unwritten
	if b.acked < b.through {
		s.Waiting += b.kept
	}
	for _, x := range b.segments {
		s.Waiting += x.waiting(b.acked)
	}
	return s
}

// Ran returns the node's total running time, across boots, since the outbox was created.
func (b *Outbox) Ran() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ran(b.opts.Now().Up)
}

// Ack records that a master has all entries up to sequence. It does not write; the acknowledgment is persisted with the
// next entry. If the node restarts before that, it resends entries that the master already has.
func (b *Outbox) Ack(sequence uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	sequence = min(sequence, b.last)
	b.stored = max(b.stored, sequence)
	if sequence > b.acked {
		b.acked = sequence
		trigger(b.wake) // acknowledged files can be pruned
	}
}

// resumeBytes is how many bytes of entries Resume compares at a time.
const resumeBytes = 64 << 10

// Resume reconciles the outbox with a master that has all entries up to received. bootOf returns the boot ID of the
// master's entry with a given sequence, or "" if it is unknown.
//
// If the disk lost entries that it had reported durable, their sequences were reused, and Resume renumbers the entries
// that the master cannot have. If the masters lost acknowledged entries, those are sent again, or replaced by a gap if
// the node no longer has them.
func (b *Outbox) Resume(received uint64, bootOf func(sequence uint64) string) {
	b.io.Lock()
	defer b.io.Unlock()
	b.mu.Lock()
	if received < min(b.acked, b.stored) {
		b.opts.Logger.Warn("the masters lost acknowledged outbox entries; resending them",
			"acknowledged", b.acked, "master", received)
		b.acked = received
	}
	b.mu.Unlock()
	last := b.Stats().Last
	reused := func(e Entry) bool {
		if e.Sequence > received || e.Gap != nil && e.Gap.Why == whyDamaged {
			return false
		}
		boot := bootOf(e.Sequence)
		if boot == "" { // for entries of this boot, prefer a duplicate to a loss
			return last < received && e.Boot == b.opts.Boot
		}
		return boot != e.Boot
	}
	var again []Entry
	for after := b.Stats().Acknowledged; after < received; {
		entries, err := b.after(after, resumeBytes)
		if err != nil {
			b.opts.Logger.Warn("cannot compare outbox entries with the master's", "error", err)
		}
		if len(entries) == 0 {
			break
		}
		after = entries[len(entries)-1].Sequence
		again = append(again, slices.DeleteFunc(entries, func(e Entry) bool { return !reused(e) })...)
	}
	b.mu.Lock()
	for _, e := range b.pending {
		if reused(e) {
			again = append(again, e)
		}
	}
	b.pending = slices.DeleteFunc(b.pending, reused)
	b.last = max(b.last, received)
	if last < received || len(again) > 0 {
		b.opts.Logger.Warn("the disk lost outbox entries that a master already received",
			"last", last, "master", received, "numbered again", len(again))
		b.acked = max(b.acked, received)
	}
	b.mu.Unlock()
	for some := range slices.Chunk(again, maxPending/2) {
		b.renumber(some)
		_ = b.drain() // failed writes stay queued and are reported through OnTrouble
	}
}

// renumber queues entries again with new sequences.
func (b *Outbox) renumber(entries []Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range entries {
		b.last++
		e.Sequence = b.last
		if e.Gap != nil {
			e.Gap = &Gap{From: e.Sequence, To: e.Sequence, Count: e.Gap.Count, Why: e.Gap.Why}
		}
		b.pending = append(b.pending, e)
	}
	b.bound()
}

// Range returns the durable entries with a sequence greater than after, oldest first. It returns up to maxBytes of
// entries as stored on disk, but at least one if any exist. Missing entries are represented by a KindGap entry.
func (b *Outbox) Range(after uint64, maxBytes int) ([]Entry, error) {
	b.io.Lock()
	defer b.io.Unlock()
	b.mu.Lock()
	after = max(after, b.acked)
	stored := b.stored
	b.mu.Unlock()
	out, err := b.after(after, maxBytes)
	if err != nil {
		return nil, fmt.Errorf("read outbox: %w", err)
	}
	for _, e := range out {
		if g := e.Gap; g != nil && g.Why == whyDamaged && after < g.From && g.From <= stored {
			g.Why = whyGone
		}
	}
	return out, nil
}

// after implements Range. The caller must hold io.
func (b *Outbox) after(after uint64, maxBytes int) ([]Entry, error) {
	var out []Entry
	left := maxBytes
	take := func(entries []Entry) (more bool) {
		for _, e := range entries {
			if e.Sequence <= after {
				continue
			}
			left -= e.size()
			if left < 0 && len(out) > 0 {
				return false
			}
			out = append(out, e)
		}
		return left > 0
	}
	if after < b.through {
		kept, err := b.readKept()
		if err != nil {
			return nil, err
		}
		if !take(fill(kept, after)) { // the kept file omits acknowledged entries
			return out, nil
		}
	}
	before := max(b.through, after)
	for _, s := range b.segments {
		if s.last <= after {
			continue
		}
		entries, whole, err := b.readSegment(s, after, left)
		if err != nil {
			return nil, err
		}
		if !take(fill(entries, before)) || !whole {
			break
		}
		before = max(before, s.last)
	}
	return out, nil
}

// size returns the entry's approximate size on disk.
func (e Entry) size() int {
	n := headBytes + len(e.Message) + 160
	for k, v := range e.Data {
		n += len(k) + len(v) + 6
	}
	return n
}

// Newest returns up to limit of the latest durable entries, oldest first.
func (b *Outbox) Newest(limit int) ([]Entry, error) {
	b.io.Lock()
	defer b.io.Unlock()
	var out []Entry
	for n := len(b.segments) - 1; n >= 0 && len(out) < limit; n-- {
		entries, _, err := b.readSegment(b.segments[n], 0, math.MaxInt)
		if err != nil {
			return nil, fmt.Errorf("read outbox: %w", err)
		}
		out = append(fill(entries, b.segments[n].first-1), out...)
	}
	if len(out) < limit {
		kept, err := b.readKept()
		if err != nil {
			return nil, fmt.Errorf("read outbox: %w", err)
		}
		out = append(kept, out...)
	}
	return out[max(0, len(out)-limit):], nil
}

// readSegment returns up to about maxBytes of the intact entries in s with a sequence greater than after. whole reports
// whether it reached the end of the file.
func (b *Outbox) readSegment(s *segment, after uint64, maxBytes int) (out []Entry, whole bool, err error) {
	data, _, err := b.read(s.path, s.end)
	if err != nil && !missing(err) { // a missing file becomes a gap
		return nil, false, err
	}
	whole = true
	size := 0
	newest := max(after, s.first-1)
	scan(data, func(f frame) {
		if f.kind == kindHead || f.sequence <= after {
			return
		}
		if size > maxBytes {
			whole = false
			return
		}
		if e, ok := f.entry(); ok {
			out = append(out, e)
			size += headBytes + len(f.payload)
			newest = e.Sequence
		}
	})
	if whole && newest < s.last { // the end of the file is no longer readable
		out = append(out, lost(newest+1, s.last))
	}
	return out, whole, nil
}

// readBlock is the smallest unit that a failing SD card loses.
const readBlock = 4 << 10

// read returns up to the first n bytes of a file, with unreadable blocks zeroed. hole is the end of the last such
// block, or 0 if there is none.
func (b *Outbox) read(path string, n int) (data []byte, hole int, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return nil, 0, err
	}
	data = make([]byte, min(int64(n), info.Size()))
	if _, err = b.opts.disk.ReadAt(f, data, 0); !errors.Is(err, unix.EIO) {
		return data, 0, err
	}
	for at := 0; at < len(data); at += readBlock {
		block := data[at:min(at+readBlock, len(data))]
		if _, err := b.opts.disk.ReadAt(f, block, int64(at)); errors.Is(err, unix.EIO) {
			clear(block)
			hole = at + len(block)
		} else if err != nil {
			return nil, 0, err
		}
	}
	b.opts.Logger.Warn("part of the outbox is unreadable", "file", path)
	return data, hole, nil
}

// fill inserts a gap entry for each run of missing sequences between before and the last entry.
func fill(entries []Entry, before uint64) []Entry {
	out := make([]Entry, 0, len(entries))
	var gaps []Gap // a gap entry may come after the range that it describes
	for _, e := range entries {
		if e.Gap != nil {
			gaps = append(gaps, *e.Gap)
		}
	}
	for _, e := range entries {
		first := e.Sequence
		if e.Gap != nil {
			first = min(first, e.Gap.From)
		}
		covered := slices.ContainsFunc(gaps, func(g Gap) bool { return g.From <= before+1 && first-1 <= g.To })
		if first > before+1 && !covered {
			to := first - 1
			for _, g := range gaps { // a gap that starts later covers the rest
				if g.From > before+1 {
					to = min(to, g.From-1)
				}
			}
			g := lost(before+1, to)
			// The entry's time is the best available estimate.
			g.Boot = e.Boot
			g.Up = e.Up
			g.Run = e.Run
			g.At = e.At
			g.Trusted = e.Trusted
			out = append(out, g)
		}
		before = max(before, e.Sequence)
		out = append(out, e)
	}
	return slices.Clip(out)
}

// lost returns a gap entry for unreadable entries.
func lost(from, to uint64) Entry {
	return Entry{Sequence: to, Kind: KindGap, Gap: &Gap{From: from, To: to, Count: to - from + 1, Why: whyDamaged}}
}
