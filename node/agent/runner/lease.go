package runner

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// lease is the node's permission from the masters to run exclusive instances. Times are Clock times.
type lease struct {
	// heard is true once a heartbeat has been acknowledged since the daemon started. sent is the send time of the
	// latest such heartbeat.
	heard bool
	sent  time.Duration
	// lasts is how long the lease is valid after sent.
	lasts time.Duration
	// began is when the daemon started, and before is how long the node had then been without contact with a master.
	began, before time.Duration
	// answered is the send time of the latest heartbeat that a master answered, with or without a lease, or 0.
	answered time.Duration
}

// readLease updates the lease from the inbox.
func (w *Runner) readLease(in inbox) {
	answered := max(w.lease.answered, in.answered)
	if in.acked != nil {
		in.acked.began = w.lease.began
		w.lease = *in.acked
	}
	w.lease.answered = answered
}

// until returns when the lease expires.
func (l lease) until() time.Duration { return l.sent + l.lasts }

// silent returns the time of the last contact with a master.
func (l lease) silent() time.Duration {
	switch {
	case l.heard:
		return max(l.sent, l.answered)
	case l.answered > 0:
		return l.answered
	}
	return l.began - l.before
}

// mayNotRun returns why a planned unit may not run now, or noReason if it may.
func (w *Runner) mayNotRun(u *unit) workload.Text {
	i := u.want
	switch {
	case u.stopsNow():
		return workload.Say("stopped by the node's plan")
	case slices.Contains(w.suspended, u.id):
		return workload.ReasonStoppedLocally.Say(workload.StoppedLocally)
	case i.Exclusive && !w.lease.heard:
		return workload.Say("exclusive: waiting for a master to acknowledge this node")
	case i.Exclusive && w.now >= w.lease.until():
		return workload.Say("exclusive: no master has acknowledged this node for ", span(w.lease.lasts))
	case i.Spec.StopAfter > 0 && w.now >= w.lease.silent()+time.Duration(i.Spec.StopAfter):
		return workload.Say("stopped: no master has acknowledged this node for ", span(time.Duration(i.Spec.StopAfter)))
	}
	return noReason
}

// expiry sets deadlines for the expiry of the unit's lease and of its StopAfter timeout.
func (w *Runner) expiry(u *unit) {
	if u.want == nil || w.stoppedLocally(u) {
		return
	}
	if u.want.Exclusive && w.lease.heard && w.now < w.lease.until() {
		w.deadline(w.lease.until())
	}
	if at := w.lease.silent() + time.Duration(u.want.Spec.StopAfter); u.want.Spec.StopAfter > 0 && w.now < at {
		w.deadline(at)
	}
}

const (
	// killAfter is how long an exclusive container may outlive its grace period before it is killed without Podman. The
	// scheduler's safety margin is longer.
	killAfter = 2 * time.Second
	// killAgain is the delay between kill attempts.
	killAgain = time.Second
	// surrenderGrace caps the grace period at daemon shutdown, to stay within systemd's stop timeout.
	surrenderGrace = 10 * time.Second
)

// killOverdue kills an exclusive container directly if it is still running after its lease and grace period have
// expired, as when Podman is hung or down. This includes containers that are being stopped for another reason.
func (w *Runner) killOverdue(u *unit) {
	ctr := u.running()
	if ctr == nil || !u.exclusive() {
		return
	}
	at := max(w.lease.until(), w.lease.began) + grace(u) + killAfter
	if at = max(at, u.killAt); w.now < at {
		w.deadline(at)
		return
	}
	u.killAt = w.now + killAgain
	w.deadline(u.killAt)
	if ctr.PID == 0 {
		return
	}
	if err := w.opts.Kill(*ctr); err != nil {
		w.opts.Logger.Error("cannot kill exclusive container", "instance", u.id, "error", err)
		return
	}
	if u.ending == endingNone {
		u.ending = endingRest
	}
	w.opts.Logger.Warn("killed exclusive container because Podman did not stop it in time", "instance", u.id)
}

// stopExclusive stops the exclusive containers at daemon shutdown.
func (w *Runner) stopExclusive() {
	ctx, cancel := context.WithTimeout(context.Background(), surrenderGrace+killAfter)
	defer cancel()
	var all sync.WaitGroup
	var left atomic.Bool
	for _, u := range w.order {
		if !u.exclusive() {
			continue
		}
		known := u.running()
		if known == nil && u.busy == opStart { // Podman may still complete the start
			known = u.ctr
			left.Store(true) // keep the fencer armed for that case
		}
		if step := w.stepOf(u); known == nil && step != "" {
			known = &podman.Container{ID: step}
		}
		if known == nil {
			continue
		}
		u.ending = endingRest
		id := known.ID
		ctr := *known
		limit := min(grace(u), surrenderGrace)
		preStop := w.preStop(u)
		all.Go(func() {
			err := w.opts.Podman.Stop(ctx, id, preStop(ctx, limit))
			if err != nil && ctr.PID != 0 {
				err = w.opts.Kill(ctr)
			}
			if err != nil {
				left.Store(true)
				w.opts.Logger.Error("cannot stop exclusive container at shutdown", "instance", u.id, "error", err)
			}
		})
	}
	all.Wait()
	w.updateUnfinished()
	if w.opts.Guard == nil {
		return
	}
	if !left.Load() {
		_ = w.opts.Guard.Hold(fencer.Lease{}) // on error, the fencer only targets containers that have already stopped
	}
	w.opts.Guard.Close()
}

// deadline makes the main loop run again no later than at.
func (w *Runner) deadline(at time.Duration) {
	if w.next == 0 || at < w.next {
		w.next = at
	}
}

// Guard stops exclusive containers if this process dies or hangs.
type Guard interface {
	// Hold sends the fencer a lease deadline and its containers. Once Hold returns nil, the fencer enforces them even
	// if this process dies. It blocks for at most about two seconds.
	Hold(fencer.Lease) error
	// Close disconnects from the fencer, which keeps enforcing the last Hold.
	Close()
}

// fencerRetry is the retry delay after a failed Hold.
const fencerRetry = 5 * time.Second

// guarded tracks what was last sent to the fencer.
type guarded struct {
	sent  fencer.Lease
	known bool
	// why is the error from the last Hold, if any, and retry is the time of the next attempt.
	why   string
	retry time.Duration
}

// updateFencer sends the fencer the lease and all exclusive containers, before any of them can start. Until Podman has
// listed the containers, it sends nothing, and the fencer keeps the previous daemon's instructions.
func (w *Runner) updateFencer() {
	g := &w.guarded
	backingOff := g.why != "" && w.now < g.retry
	if w.opts.Guard == nil || !w.planned || !w.seen || backingOff {
		return
	}
	grant := fencer.Lease{Until: max(w.lease.until(), w.lease.began)}
	for _, u := range w.order {
		if !u.exclusive() {
			continue
		}
		before := ""
		for _, c := range []*podman.Container{u.ctr, u.hint} {
			if c != nil && c.ID != before {
				grant.Targets = append(grant.Targets, fencer.Target{
					Container: c.ID,
					Grace:     grace(u),
					Signal:    u.instance().Spec.StopSignal,
				})
				before = c.ID
			}
		}
		if step := w.stepOf(u); step != "" {
			grant.Targets = append(grant.Targets, fencer.Target{Container: step, Grace: grace(u)})
		}
	}
	if len(grant.Targets) == 0 {
		grant.Until = 0
	}
	if g.known && reflect.DeepEqual(grant, g.sent) {
		return
	}
	g.sent = grant
	g.known = true
	g.why = ""
	if err := w.opts.Guard.Hold(grant); err != nil {
		g.known = false
		g.why = failure(err).Plain
		g.retry = w.now + fencerRetry
		w.opts.Logger.Error("exclusive containers are not guarded", "error", err)
	}
}

// lacksFencer returns why an exclusive unit cannot start, or "" if it can. Without the fencer, nothing would stop the
// container if this process were killed.
func (w *Runner) lacksFencer(u *unit) string {
	if !u.want.Exclusive || w.guarded.why == "" {
		return ""
	}
	w.deadline(w.guarded.retry)
	return "exclusive: " + w.guarded.why
}

// killContainer sends SIGKILL to a container's main process, which also kills its other processes.
func killContainer(c podman.Container) error {
	return podman.SignalProcess("/proc", c.PID, c.ID, unix.SIGKILL)
}
