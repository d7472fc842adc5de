package chain

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"
)

// Condition is the state in which Open found a log.
type Condition int

const (
	// Intact includes a log whose last frame was cut short or has gaps of filler, because that frame was never synced.
	Intact Condition = iota
	// Repaired means that the index was damaged, and its copy was used.
	Repaired
	// Torn means that invalid bytes were dropped from the end. A power cut can leave them, but so can damage to frames
	// that were synced and applied.
	Torn
	// Broken means that frames which the image may need are lost.
	Broken
)

// Found returns the state in which Open found the log.
func (l *Log) Found() Condition { return l.found }

// damaged makes an error of the card match ErrDamaged.
func damaged(err error) error {
	if errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}

// classifyTail returns the condition of a last segment that has something invalid after the Whole
// frame that ends at from.
func (l *Log) classifyTail(from Position) Condition {
	data, err := os.ReadFile(l.segmentPath(from.segment()))
	if err != nil || int64(len(data)) < from.offset() {
		return Broken
	}
	var p parser
	for rest := data[from.offset():]; len(rest) >= headerSize; rest = rest[1:] {
		if rest[versionAt] == version && rest[versionAt+1] == 1 && p.next(bytes.NewReader(rest)) == nil {
			return Broken // a Whole frame follows the damage
		}
	}

	// Find the first invalid frame. If it was never written completely, it was never synced, so nothing is lost.
	start := 0
	r := bytes.NewReader(data[from.offset():])
	for err == nil {
		start = len(data) - r.Len()
		err = p.next(r)
	}
	if errors.Is(err, errTruncated) || unwritten(data, start, len(data)-r.Len()) {
		return Intact
	}
	return Torn
}

// verifier passes frames on only after it has checked them.
type verifier struct {
	io.ReadCloser
	left   int64
	parser parser
	frame  bytes.Buffer
}

func (v *verifier) Read(p []byte) (int, error) {
	if v.frame.Len() == 0 {
		err := v.parser.next(io.TeeReader(v.ReadCloser, &v.frame))
		if v.left -= int64(v.frame.Len()); errors.Is(err, io.EOF) && v.left != 0 {
			err = errTruncated
		}
		if err != nil {
			v.frame.Reset()
			return 0, err
		}
	}
	return v.frame.Read(p)
}

// CheckIndex reports whether the index or its copy is damaged, and writes both again if so.
func (l *Log) CheckIndex() (bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range []string{indexName, copyName} {
		if _, err := l.readIndex(name); errors.Is(err, ErrDamaged) {
			return true, l.save(l.index)
		}
	}
	return false, nil
}

// Check reads a chain, and reports whether it found new damage. A damaged chain stops growing and is cut back to its
// intact part, unless the rest has a pin. Check calls pause between reads, and stops if that fails.
func (l *Log) Check(id string, pause func() error) (bool, error) {
	l.mu.Lock()
	c, err := l.find(id)
	if err != nil || c.Damaged {
		l.mu.Unlock()
		return false, nil
	}
	defer l.hold(c.From, c.End.Position)()
	l.mu.Unlock()

	base, err := l.ReadBase(id)
	if err == nil {
		_, err = io.Copy(io.Discard, paused{base, pause})
		base.Close()
	}
	var intact *Point
	if err == nil {
		frames := l.frames(c.From, max(c.Start.Position, c.End.Position))
		defer frames.Close()
		length, stamp, failure := Seek(paused{frames, pause}, Forever)
		if at := l.after(c.From, length); at == c.Start.Position {
			intact = &c.Start
		} else if at > c.Start.Position {
			intact = &Point{at, stamp}
		}
		err = failure
	}
	if !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrGone) {
		return false, err
	}
	return l.cutBack(id, intact)
}

// cutBack ends a damaged chain at the given point, or deletes it if there is none.
func (l *Log) cutBack(id string, intact *Point) (bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	chains := slices.Clone(l.index.Chains)
	i := slices.IndexFunc(chains, func(c Chain) bool { return c.ID == id })
	if i < 0 {
		return false, nil // it expired meanwhile
	} else if chains[i].Until == 0 {
		chains = l.endedChains(l.end, time.Now().UnixMilli())
	}
	lost := func(p Pin) bool {
		return chains[i].Contains(p.Position) && (intact == nil || p.Position > intact.Position)
	}
	switch {
	case slices.ContainsFunc(l.index.Pins, lost):
		chains[i].Damaged = true
	case intact == nil:
		_ = os.Remove(l.basePath(id)) // Open tries again
		chains = slices.Delete(chains, i, i+1)
	case intact.Position < chains[i].End.Position:
		chains[i].End = *intact
		chains[i].Until = max(intact.Time, 1)
	}
	defer l.notify()
	next := l.index
	next.Chains = chains
	return true, l.save(next)
}

// paused calls pause before each read, so that a check leaves the card time for other work.
type paused struct {
	io.Reader
	pause func() error
}

func (p paused) Read(b []byte) (int, error) {
	if err := p.pause(); err != nil {
		return 0, err
	}
	return p.Reader.Read(b)
}
