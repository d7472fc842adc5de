package mirror

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// late is a mirror that reaches a revision when the test allows it.
type late struct {
	Any
	at    atomic.Int64
	asked atomic.Int64 // the revision that a caller waits for
}

func (l *late) position() *position {
	return &position{requestProgress: func(context.Context) error { return nil }}
}

func (l *late) Seen() int64 { return l.at.Load() }

func (l *late) Wait(ctx context.Context, revision int64) error {
	l.asked.Store(revision)
	<-ctx.Done()
	return ctx.Err()
}

// A read never takes part in a question that was asked before it
// came, and those that wait share the next one.
func TestWaitingReadsShareTheNextRound(t *testing.T) {
	member := storetest.New(t)
	slow := &late{}
	f := NewFreshness(member, slow)
	pass := func() chan error {
		done := make(chan error, 1)
		go func() { done <- f.Pass(t.Context()) }()
		return done
	}
	begun := func(round string) {
		runtest.Until(t, round, func() bool { return len(f.turn) != 0 })
	}
	first := pass()
	begun("the first round")
	runtest.Until(t, "the first question", func() bool { return slow.asked.Load() != 0 })
	asked := slow.asked.Load()
	written, err := store.NewCollection[string](member, "words", "word").Create(t.Context(), "later", "")
	runtest.OK(t, err)
	later := []chan error{pass(), pass(), pass()}
	slow.at.Store(asked)
	runtest.OK(t, <-first)
	begun("the second round")
	for _, done := range later {
		if len(done) > 0 {
			t.Error("a read was answered by a question from before it came")
		}
	}
	slow.at.Store(written)
	for _, done := range later {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// A mirror that does not come up makes the read fail in time,
// the next one at once, and what is known is as of an earlier time.
func TestFreshFailsInTimeIfAMirrorLags(t *testing.T) {
	member := storetest.New(t)
	f := NewFreshness(member, &late{})
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			if err := f.Pass(t.Context()); !errors.Is(err, store.ErrNoQuorum) {
				t.Errorf("%v, want ErrNoQuorum", err)
			}
		})
	}
	wg.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := f.Pass(ctx); !errors.Is(err, context.Canceled) && !errors.Is(err, store.ErrNoQuorum) {
		t.Errorf("of a caller who has gone: %v", err)
	}
}
