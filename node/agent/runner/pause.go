package runner

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/host/wake"
)

// pause is the time during which a backup freezes a container, or one that the services of an app may depend on.
// Podman does not know of it.
type pause struct {
	// Either container or app is set.
	container, app string
	// interrupt asks for the end of a container's pause.
	interrupt func()
	ended     chan struct{}
}

// Pausing announces that a container is about to be frozen. Until end is called, it has no health checks, and commands
// in it wait. While the Runner stops the container, it calls interrupt, which must not block.
func (w *Runner) Pausing(container string, interrupt func()) (end func()) {
	return w.beginPause(&pause{container: container, interrupt: interrupt})
}

// SuspendChecks suspends the health checks of an app until end is called.
func (w *Runner) SuspendChecks(app string) (end func()) { return w.beginPause(&pause{app: app}) }

func (w *Runner) beginPause(p *pause) (end func()) {
	p.ended = make(chan struct{})
	w.mu.Lock()
	w.pauses = append(w.pauses, p)
	w.mu.Unlock()
	wake.Up(w.wake)
	return func() {
		w.mu.Lock()
		w.pauses = slices.DeleteFunc(w.pauses, func(other *pause) bool { return other == p })
		w.mu.Unlock()
		close(p.ended)
		wake.Up(w.wake)
	}
}

// pauseOf returns the pause of a container, or nil.
func (w *Runner) pauseOf(container string) *pause {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.pauses {
		if p.container != "" && p.container == container {
			return p
		}
	}
	return nil
}

// AwaitResume waits until a container is not paused for a backup, or ctx is done. The OCI runtime refuses to run a
// command in a frozen container.
func (w *Runner) AwaitResume(ctx context.Context, container string) {
	if p := w.pauseOf(container); p != nil {
		select {
		case <-p.ended:
		case <-ctx.Done():
		}
	}
}

// interruptPause ends the pause of a container that is being stopped, so that it can handle its signal.
func (w *Runner) interruptPause(u *unit) {
	if u.busy != opStop || u.ctr == nil {
		return
	}
	if p := w.pauseOf(u.ctr.ID); p != nil {
		p.interrupt()
	}
}

// checksSuspended reports whether a pause could make the unit's health checks fail.
func (w *Runner) checksSuspended(u *unit) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.pauses, func(p *pause) bool {
		if p.container != "" {
			return u.ctr != nil && u.ctr.ID == p.container
		}
		return p.app == u.instance().App
	})
}
