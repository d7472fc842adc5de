package runner

import (
	"context"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// lease is what the node holds of the masters' word.
type lease struct {
	// heard: a sign of life was acknowledged since the daemon's start; sent is
	// when the newest such one was sent, by the clock that counts suspend.
	heard bool
	sent  time.Duration
	// lasts is how long it holds from then on.
	lasts time.Duration
	// began is when the daemon did, by the same clock, and before for how long no
	// master had been heard then.
	began, before time.Duration
	// spoken is when the newest sign of life was sent that a master has answered,
	// with a lease or without; 0 for none.
	spoken time.Duration
}

// readLease takes in what masters have said.
func (w *Runner) readLease(in inbox) {
	spoken := max(w.lease.spoken, in.spoken)
	if in.acked != nil {
		in.acked.began = w.lease.began
		w.lease = *in.acked
	}
	w.lease.spoken = spoken
}

// until is when the lease ends.
func (l lease) until() time.Duration { return l.sent + l.lasts }

// silent is since when no master has been heard.
func (l lease) silent() time.Duration {
	switch {
	case l.heard:
		return max(l.sent, l.spoken)
	case l.spoken > 0:
		return l.spoken
	}
	return l.began - l.before
}

// mayNotRun says why a wanted unit is not to run at present, "" if it may.
func (w *Runner) mayNotRun(u *unit) string {
	i := u.want
	switch {
	case i.Stopped:
		return "stopped, as its plan says"
	case w.resting[u.id]:
		return workload.StoppedLocally
	case i.Exclusive && !w.lease.heard:
		return "exclusive: it waits for a master to acknowledge this node"
	case i.Exclusive && w.now >= w.lease.until():
		return fmt.Sprintf("exclusive: no master has acknowledged this node for %s", span(w.lease.lasts))
	}
	if i.Spec.StopAfter > 0 && w.now >= w.lease.silent()+time.Duration(i.Spec.StopAfter) {
		return fmt.Sprintf("no master has acknowledged this node for %s, after which it is to stop", span(time.Duration(i.Spec.StopAfter)))
	}
	return ""
}

// expiry notes when a unit that may run will be barred.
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
	// killAfter is how long after its grace an exclusive container that is to be
	// stopped may run on: then Podman is not waited for any longer. The scheduler's
	// margin is longer.
	killAfter = 2 * time.Second
	// killAgain is the pause between two attempts.
	killAgain = time.Second
	// surrenderGrace bounds the grace at the daemon's end, for which systemd has
	// its patience.
	surrenderGrace = 10 * time.Second
)

// killOverdue kills an exclusive container without Podman's help that should have
// been stopped long ago, because the lease is over: Podman hangs, or does not
// answer. Also one that is to go, or to be stopped, for another reason.
func (w *Runner) killOverdue(u *unit) {
	box := u.running()
	if box == nil || !u.exclusive() {
		return
	}
	at := max(w.lease.until(), w.lease.began) + grace(u) + killAfter
	if at = max(at, u.killAt); w.now < at {
		w.deadline(at)
		return
	}
	u.killAt = w.now + killAgain
	w.deadline(u.killAt)
	if box.PID == 0 {
		return
	}
	if err := w.opts.Kill(*box); err != nil {
		w.opts.Logger.Error("an exclusive container cannot be killed", "instance", u.id, "error", err)
		return
	}
	if u.ending == endingNone {
		u.ending = endingRest
	}
	w.opts.Logger.Warn("an exclusive container was killed without Podman, which did not stop it in time", "instance", u.id)
}

// stopExclusive stops the exclusive containers at the daemon's end.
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
		if known == nil && u.busy == opStart { // Podman has been asked to, and may still do it
			known = u.box
			left.Store(true) // the guard waits for that
		}
		if known == nil {
			continue
		}
		u.ending = endingRest
		id, box, limit := known.ID, *known, min(grace(u), surrenderGrace)
		all.Go(func() {
			err := w.opts.Podman.Stop(ctx, id, limit)
			if err != nil && box.PID != 0 {
				err = w.opts.Kill(box)
			}
			if err != nil {
				left.Store(true)
				w.opts.Logger.Error("an exclusive container runs on after the daemon's end", "instance", u.id, "error", err)
			}
		})
	}
	all.Wait()
	w.updateUnfinished()
	if w.opts.Guard == nil {
		return
	}
	if !left.Load() {
		_ = w.opts.Guard.Hold(fencer.Word{}) // else it ends what is not there any more
	}
	w.opts.Guard.Close()
}

// deadline notes that something is due at a time.
func (w *Runner) deadline(at time.Duration) {
	if w.next == 0 || at < w.next {
		w.next = at
	}
}

// Guard ends exclusive containers when this process is gone, or hangs.
type Guard interface {
	// Hold tells it a word, which is obeyed after nil whatever becomes of this
	// process. It takes a second or two at most.
	Hold(fencer.Word) error
	// Close leaves it alone with its last word.
	Close()
}

// guardAgain is the pause between two attempts to reach the guard.
const guardAgain = 5 * time.Second

// guarded is what the guard knows.
type guarded struct {
	told  fencer.Word
	known bool
	// why it could not be told, and when that is tried again.
	why   string
	retry time.Duration
}

// updateGuard lets the guard know of the lease and of every exclusive container,
// before one can be started. It says nothing before Podman has told which there
// are: until then the guard goes by what it was told by the daemon before.
func (w *Runner) updateGuard() {
	g := &w.guarded
	if w.opts.Guard == nil || !w.planned || !w.seen || g.why != "" && w.now < g.retry {
		return
	}
	word := fencer.Word{Until: max(w.lease.until(), w.lease.began)}
	for _, u := range w.order {
		if !u.exclusive() {
			continue
		}
		before := ""
		for _, c := range []*podman.Container{u.box, u.hint} {
			if c != nil && c.ID != before {
				word.Targets = append(word.Targets, fencer.Target{Container: c.ID, Grace: grace(u), Signal: u.instance().Spec.StopSignal})
				before = c.ID
			}
		}
	}
	if len(word.Targets) == 0 {
		word.Until = 0
	}
	if g.known && reflect.DeepEqual(word, g.told) {
		return
	}
	g.told, g.known, g.why = word, true, ""
	if err := w.opts.Guard.Hold(word); err != nil {
		g.known, g.why, g.retry = false, plain(err), w.now+guardAgain
		w.opts.Logger.Error("exclusive containers are not guarded", "error", err)
	}
}

// lacksGuard says why an exclusive unit cannot be started, "" if it can: nobody
// would end it if this process were killed.
func (w *Runner) lacksGuard(u *unit) string {
	if !u.want.Exclusive || w.guarded.why == "" {
		return ""
	}
	w.deadline(w.guarded.retry)
	return "exclusive: " + w.guarded.why
}

// killContainer sends SIGKILL to a container's first process, with which all others of it end.
func killContainer(c podman.Container) error {
	return podman.SignalProcess("/proc", c.PID, c.ID, unix.SIGKILL)
}
