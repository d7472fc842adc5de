package chain

import (
	"errors"
	"fmt"
	"math"
)

const (
	// checkpointSize bounds what a takeover must sync, and what recovery must apply again.
	checkpointSize = 2 << 20
	// Blocks in the backlog need no sync, so they count for this fraction of their size.
	backlogDiscount = 32
)

// Image is the file that a log is applied to.
type Image interface {
	// Put writes blocks or adds them to the [Backlog].
	Put(Blocks) (Outcome, error)
	Sync() error
}

// Outcome is what an image has done with some blocks.
type Outcome struct {
	// Deferred means that they are in the backlog.
	Deferred bool
	// Filled counts the blocks that had only zeros before, and Cleared those that have only zeros now.
	Filled, Cleared int
}

// Apply brings the image to End and returns that point. It syncs the image if sync is set, and after every few
// megabytes. After an error the image is not usable until Apply succeeds. ErrDamaged lasts until Break.
func (l *Log) Apply(image Image, sync bool) (Point, error) {
	l.applying.Lock()
	defer l.applying.Unlock()
	l.mu.Lock()
	from := l.applied
	to := l.end
	saved := l.index.checkpoint()
	l.mu.Unlock()

	added, err := l.put(image, from.Position, to.Position)
	checkpoint := to != saved && (sync || l.unsynced >= checkpointSize)
	if err == nil && checkpoint {
		err = image.Sync()
	}
	l.mu.Lock()
	l.added = max(l.added+added, 0)
	l.mu.Unlock()
	if err == nil {
		err = l.withRoom(func() error { return l.setApplied(to, checkpoint) })
	}
	if err != nil {
		// A failed sync may have dropped any write since the checkpoint.
		return saved, errors.Join(fmt.Errorf("cannot apply the log in %s: %w", l.dir, err), l.setApplied(saved, false))
	}
	if checkpoint {
		l.unsynced = 0
	}
	return to, nil
}

// put passes the frames between two positions to the image. It returns the bytes that they would add to a new base. The
// caller holds applying.
func (l *Log) put(image Image, from, to Position) (added int64, err error) {
	r := l.frames(from, to)
	defer r.Close()
	p := &l.parser
	_, err = p.replay(r, math.MaxInt64, func(b Blocks) error {
		b.frame = r.at - Position(p.size())
		outcome, err := image.Put(b)
		storedBlock := p.size() / int64(p.Blocks)
		added += int64(outcome.Filled)*storedBlock - int64(outcome.Cleared)*BlockSize // rather too little than too much

		// Blocks count as well, because a few bytes of log can stand for many of them.
		work := int64(len(b.Data)/BlockSize) * max(storedBlock, BlockSize/8)
		if outcome.Deferred {
			work /= backlogDiscount
		}
		l.unsynced += work
		return err
	})
	return added, err
}

// Skip replaces Apply for an image that is written directly, and so is ahead of the log. Such a log needs a Break after
// a crash.
func (l *Log) Skip() error {
	l.applying.Lock()
	defer l.applying.Unlock()
	l.mu.Lock()
	to := l.end
	saved := l.index.checkpoint()
	l.mu.Unlock()
	return l.withRoom(func() error { return l.setApplied(to, to.Position.segment() != saved.Position.segment()) })
}

func (l *Log) setApplied(to Point, checkpoint bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.applied = to
	if !checkpoint {
		return nil
	}
	next := l.index.at(to, l.backlog.list())
	next.Added = l.added
	return l.checkpoint(next)
}
