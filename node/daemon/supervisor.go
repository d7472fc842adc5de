package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// supervisor runs parts that lean on one another: each starts after the ones
// before it and, at the end, stops before them. The first part that ends by
// itself ends them all.
type supervisor struct {
	ended chan struct{}
	first sync.Once
	err   error
	stop  []func()
}

func newSupervisor() *supervisor { return &supervisor{ended: make(chan struct{})} }

// start runs a part under its own context.
func (s *supervisor) start(name string, run func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := run(ctx)
		if err == nil && ctx.Err() == nil {
			err = errors.New("it ended by itself")
		}
		if err != nil {
			s.fail(fmt.Errorf("%s: %w", name, err))
		}
	}()
	s.stop = append(s.stop, func() {
		cancel()
		<-done
	})
}

// fail records why, once.
func (s *supervisor) fail(err error) {
	s.first.Do(func() {
		s.err = err
		close(s.ended)
	})
}

// awaitFor returns when ready is closed or limit is over. alive is false when
// ctx or a part has ended before.
func (s *supervisor) awaitFor(ctx context.Context, limit time.Duration, ready <-chan struct{}) (isReady, alive bool) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-timer.C:
		return false, true
	case <-ready:
		return true, true
	case <-ctx.Done():
	case <-s.ended:
	}
	return false, false
}

// finish stops the parts, the last started first, and returns why the first
// one ended, nil where ctx did it.
func (s *supervisor) finish() error {
	for i := len(s.stop) - 1; i >= 0; i-- {
		s.stop[i]()
	}
	s.fail(nil)
	return s.err
}

// goodbyeTime bounds the wait for parts to end that a node has as a member of
// its cluster.
const goodbyeTime = 2 * time.Second

// membershipScope is the time in which the node belongs to its cluster. Some parts work
// only as long; the daemon goes on without them.
type membershipScope struct {
	over  chan struct{}
	once  sync.Once
	parts []chan struct{} // closed when a part has ended
}

func newMembershipScope() *membershipScope { return &membershipScope{over: make(chan struct{})} }

// scoped makes run end, in order, with the membership; its stage goes on. All parts
// are named before one runs.
func (t *membershipScope) scoped(run func(context.Context) error) func(context.Context) error {
	done := make(chan struct{})
	t.parts = append(t.parts, done)
	return func(ctx context.Context) error {
		member, cancel := context.WithCancel(ctx)
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			defer close(done)
			ended <- run(member)
		}()
		select {
		case err := <-ended:
			return err
		case <-t.over:
			cancel()
		}
		if err := <-ended; err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	}
}

// end ends the membership, once.
func (t *membershipScope) end() { t.once.Do(func() { close(t.over) }) }

// leave ends the membership and waits until the parts have ended.
func (t *membershipScope) leave(ctx context.Context) {
	t.end()
	ctx, cancel := context.WithTimeout(ctx, goodbyeTime)
	defer cancel()
	for _, done := range t.parts {
		select {
		case <-done:
		case <-ctx.Done():
			return
		}
	}
}

// ended drops the error of a context that was ended on purpose.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}
