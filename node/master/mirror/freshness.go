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
	// freshTimeout is how long a read waits for a quorum, unless store.Member.WithTimeout extends it.
	freshTimeout = 2 * time.Second
	// askProgressAgain is the delay before a progress request is repeated. The reply arrives within a millisecond or
	// not at all.
	askProgressAgain = 50 * time.Millisecond
	// failureHolds is how long a failed round is cached, so that repeated reads fail immediately.
	failureHolds = 500 * time.Millisecond
)

// Freshness lets a read see every write that any master acknowledged before the read began. Without it a mirror can
// lag, indefinitely so on a partitioned master.
type Freshness struct {
	store   *store.Member
	mirrors []Any

	// round shares one quorum read among all waiting callers.
	round singleflight.Group
	turn  chan struct{} // held by the round in progress

	mu    sync.Mutex
	ended time.Time // end of the last round
	cause error     // error of the last round, or nil
}

// NewFreshness returns a Freshness for the given mirrors.
func NewFreshness(s *store.Member, mirrors ...Any) *Freshness {
	return &Freshness{store: s, mirrors: mirrors, turn: make(chan struct{}, 1)}
}

// Add covers more mirrors. It must be called before Pass.
func (f *Freshness) Add(mirrors ...Any) { f.mirrors = append(f.mirrors, mirrors...) }

// Pass blocks until the mirrors contain every write that any master acknowledged before the call. It returns
// ErrNoQuorum after two seconds without a quorum.
func (f *Freshness) Pass(ctx context.Context) error {
	ctx, cancel := f.store.WithTimeout(ctx, freshTimeout)
	defer cancel()
	// A round in progress may have started before this read, so join the next one.
	round := f.round.DoChan("", func() (any, error) {
		f.turn <- struct{}{}
		defer func() { <-f.turn }()
		f.round.Forget("")
		if err := f.failure(); err != nil {
			return nil, err
		}
		return nil, f.recordRound(f.ask())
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

// ask runs one round. The round is shared between callers, so it has its own deadline.
func (f *Freshness) ask() error {
	ctx, cancel := f.store.WithTimeout(context.Background(), freshTimeout)
	defer cancel()
	revision, err := f.store.NewestRevision(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", topology.ErrBehind, err)
	}
	if err := f.catchUp(ctx, revision); err != nil {
		return fmt.Errorf("wait for revision %d: %w", revision, err)
	}
	return nil
}

// failure returns the error of a round that failed within failureHolds, or nil.
func (f *Freshness) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.ended) > failureHolds {
		return nil
	}
	return f.cause
}

func (f *Freshness) recordRound(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ended = time.Now()
	f.cause = err
	return err
}

// catchUp blocks until all mirrors have reached revision. A mirror of an idle collection needs a progress notification
// to advance.
func (f *Freshness) catchUp(ctx context.Context, revision int64) error {
	for {
		behind := slices.DeleteFunc(slices.Clone(f.mirrors), func(t Any) bool { return t.Seen() >= revision })
		if len(behind) == 0 {
			return nil
		}
		for _, t := range behind {
			if err := t.position().requestProgress(ctx); err != nil {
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
