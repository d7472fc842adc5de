package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// supervisor starts components in order and stops them in reverse. If any component exits on its own, all are stopped.
type supervisor struct {
	ended chan struct{}
	first sync.Once
	err   error
	stop  []func()
}

func newSupervisor() *supervisor { return &supervisor{ended: make(chan struct{})} }

// start runs a component with its own context.
func (s *supervisor) start(name string, run func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := run(ctx)
		if err == nil && ctx.Err() == nil {
			err = errors.New("exited unexpectedly")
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

// fail triggers shutdown with err. Only the first call has an effect.
func (s *supervisor) fail(err error) {
	s.first.Do(func() {
		s.err = err
		close(s.ended)
	})
}

// awaitFor waits until ready is closed or limit has elapsed. alive is false if ctx is done or a component exits first.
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

// finish stops the components in reverse order and returns the first failure, or nil after a clean shutdown.
func (s *supervisor) finish() error {
	for _, stop := range slices.Backward(s.stop) {
		stop()
	}
	s.fail(nil)
	return s.err
}

// goodbyeTime is how long leave waits for the scoped components to exit.
const goodbyeTime = 2 * time.Second

// membershipScope stops some components when the node is no longer a cluster member. The daemon keeps running without
// them.
type membershipScope struct {
	over  chan struct{}
	once  sync.Once
	parts []chan struct{} // each is closed when its component exits
}

func newMembershipScope() *membershipScope { return &membershipScope{over: make(chan struct{})} }

// scoped wraps run so that it is canceled when membership ends. The wrapper then blocks until ctx is done, so that the
// supervisor sees no exit. All calls to scoped must precede the first run.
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

// end stops the scoped components. It is idempotent.
func (t *membershipScope) end() { t.once.Do(func() { close(t.over) }) }

// leave calls end and waits for the scoped components to exit.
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

// ended returns err, or nil if ctx is done.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}
