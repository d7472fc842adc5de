package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// freshPatience is how long a read waits for the others: a new leader
	// stands after less.
	freshPatience = 2 * time.Second
	// askProgressAgain is how long an answer of the followers may take before they are
	// asked again. They answer within a millisecond, or not at all.
	askProgressAgain = 50 * time.Millisecond
	// failureHolds is how long a round that failed speaks for later ones: who
	// repeats a read in vain is told at once.
	failureHolds = 500 * time.Millisecond
)

// Freshness lets a read see what any master had acknowledged before it began.
// The mirrors alone can be late: by a millisecond, or for ever on a master that
// is cut off.
type Freshness struct {
	store   *store.Member
	mirrors []Any

	// round is one question to the others for all reads that wait for it.
	round singleflight.Group
	turn  chan struct{} // held by the round under way

	mu     sync.Mutex
	proven time.Time // when the newest round that went well began
	failed time.Time // when the newest one that failed ended; zero: it went well
	cause  error     // of the failure
}

// NewFreshness is that of these mirrors.
func NewFreshness(s *store.Member, mirrors ...Any) *Freshness {
	return &Freshness{store: s, mirrors: mirrors, turn: make(chan struct{}, 1)}
}

// Pass returns when the mirrors hold everything that any master had acknowledged
// before the call. ErrNoQuorum after two seconds without the others.
func (f *Freshness) Pass(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, freshPatience)
	defer cancel()
	// A round that is under way may have asked before this read began: this one
	// takes part in the next.
	round := f.round.DoChan("", func() (any, error) {
		f.turn <- struct{}{}
		defer func() { <-f.turn }()
		f.round.Forget("")
		if err := f.failure(); err != nil {
			return nil, err
		}
		return nil, f.recordRound(time.Now(), f.ask())
	})
	select {
	case r := <-round:
		return r.Err
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.Canceled) {
			return ctx.Err()
		}
		return fmt.Errorf("%w: %w", topology.ErrBehind, store.ErrNoQuorum)
	}
}

// ask is one round. It is nobody's in particular, so it has its own deadline.
func (f *Freshness) ask() error {
	ctx, cancel := context.WithTimeout(context.Background(), freshPatience)
	defer cancel()
	revision, err := f.store.NewestRevision(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", topology.ErrBehind, err)
	}
	if err := f.catchUp(ctx, revision); err != nil {
		return fmt.Errorf("wait until revision %d is known here: %w", revision, err)
	}
	return nil
}

// failure is that of a moment ago, if there was one.
func (f *Freshness) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed.IsZero() || time.Since(f.failed) > failureHolds {
		return nil
	}
	return f.cause
}

// recordRound remembers what has become of a round.
func (f *Freshness) recordRound(began time.Time, err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.failed, f.cause = time.Now(), err
		return err
	}
	f.proven, f.failed, f.cause = began, time.Time{}, nil
	return nil
}

// catchUp returns when all mirrors hold the revision. One whose collection has
// not changed for long does not know that there is nothing to wait for.
func (f *Freshness) catchUp(ctx context.Context, revision int64) error {
	for {
		behind := slices.DeleteFunc(slices.Clone(f.mirrors), func(t Any) bool { return t.Seen() >= revision })
		if len(behind) == 0 {
			return nil
		}
		for _, t := range behind {
			if err := t.requestProgress(ctx); err != nil {
				return err
			}
		}
		try, cancel := context.WithTimeout(ctx, askProgressAgain)
		err := behind[0].Wait(try, revision)
		cancel()
		if err != nil && ctx.Err() != nil {
			return fmt.Errorf("%w: %w", store.ErrNoQuorum, ctx.Err())
		}
	}
}

// AsOf is when a round went well, or when the member was still in touch with the
// majority, whichever is later: it is told everything within a heartbeat then.
func (f *Freshness) AsOf() time.Time {
	contact := f.store.Contact()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.proven.After(contact) {
		return f.proven
	}
	return contact
}
