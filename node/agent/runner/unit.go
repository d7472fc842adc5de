package runner

import (
	"context"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// unit is what is known of one instance: of the plan, or of a container of this
// cluster that is to go.
type unit struct {
	// id is the instance's, or "container:" and Podman's where another container
	// has that already.
	id string
	// want is nil for one that is to go; was is the newest want, nil where there
	// was none since the daemon's start.
	want, was *workload.Instance
	// box is the container as Podman told it last, nil for none. hint is as the
	// newest picture has it.
	box, hint *podman.Container
	// doubt: box may be out of date. touched: an operation has changed the
	// container. asked: Podman was asked about this one alone. Pictures may be
	// older than either, and are only hints from then on.
	doubt, touched, asked bool
	// stillborn counts the starts in a row that Podman has refused. A container
	// that a power cut has left half written on the disk never starts again.
	stillborn int
	// refusal is why Podman refused to start its container last, whichever that
	// was; "" once one has started.
	refusal string
	// refused counts the looks in a row that Podman has refused: it cannot read
	// such a container either.
	refused int
	// suspect: its image may be damaged on the disk, and is looked at before the
	// container is recreated.
	suspect bool
	// outdated says why its container, though whole, is to be recreated; "" while it is
	// not.
	outdated string
	// placeAt is when the addresses at which it serves DNS are looked at next.
	placeAt time.Duration
	// joined is since when the container ran, at its own start, whose network it uses.
	joined time.Time
	// addresses are those that the plan gave it last on the cluster's network.
	addresses []string
	// routed is the start of the run whose routes are set; see restoreRoutes.
	routed time.Time
	// placeless is how often in a row it could not start for want of an address.
	placeless int
	// missing says which data of the board it waits for, as of missingAt of
	// Runner.pathChanges; empty for none.
	missing   string
	missingAt int
	// restart: a person wants its container to be restarted.
	restart bool
	// fetched: the image is here for the container that is to be made.
	fetched bool
	// busy names the operation that is under way, "" for none; cancel ends it.
	busy   string
	cancel context.CancelFunc
	// learnAt is when its image is asked about next; see fetchHealthCheck.
	learnAt time.Duration
	// notBefore keeps the next operation from starting; pause is for operations that
	// go wrong without being the instance's failure.
	notBefore time.Duration
	// killAt keeps the next attempt to kill without Podman from being made.
	killAt time.Duration
	pause  *backoff.ExponentialBackOff

	state  workload.InstanceState
	reason string
	since  time.Time

	exitHistory
	healthState
}

// exitHistory is what is known of how a unit's runs ended.
type exitHistory struct {
	// judged is when the newest run began whose end has been judged.
	judged time.Time
	// verdict on it; retryAt is when the next run may begin, after why.
	verdict verdict
	retryAt time.Duration
	// failures in a row, restarts by piccolo, and the code and last lines of the
	// run that ended last.
	failures, restarts int
	exit               int
	log                []string
	delays             *backoff.ExponentialBackOff
	// ending says why the container is being stopped by piccolo.
	ending ending
	// tended: this daemon has seen it run.
	tended bool
	// runsSince is when its present run, or its good health, was first seen.
	runsSince time.Duration
}

// ending is why piccolo stops a container.
type ending string

const (
	endingNone ending = ""
	// endingRest: it is not to run at present.
	endingRest ending = "rest"
	// endingIll: its health check failed.
	endingIll ending = "ill"
	// endingGone: it is to go.
	endingGone ending = "gone"
)

func newUnit(id string) *unit {
	return &unit{id: id, pause: &backoff.ExponentialBackOff{InitialInterval: time.Second, Multiplier: 2, RandomizationFactor: jitter, MaxInterval: time.Minute}}
}

// instance is the newest that the plan had of the unit; without one, what the
// container's labels say.
func (u *unit) instance() workload.Instance {
	if u.was != nil {
		return *u.was
	}
	if u.box == nil {
		return workload.Instance{ID: u.id}
	}
	i := workload.Labelled(u.box.Labels)
	i.ID, i.Spec.Image = u.id, u.box.Image
	return i
}

// broken reports whether its container cannot be started, or not even looked at.
func (u *unit) broken() bool {
	return u.stillborn >= maxStillborn || u.refused >= maxRefused && u.box != nil && !u.runs()
}

// maxStillborn is how often a container is started in vain before another one is
// made in its place.
const maxStillborn = 2

// maxRefused is how often Podman may refuse to tell of a container that does not
// run before it is taken for broken.
const maxRefused = 2

// leaving reports whether its container is to be removed. Of which spec it is, its name says:
// the masters have made that. Another version of piccolo may know a field more or less of
// the same spec here.
func (u *unit) leaving() bool { return u.want == nil || u.broken() || u.outdated != "" }

// runs reports whether its container runs, as far as is known.
func (u *unit) runs() bool { return runs(u.box) }

func runs(c *podman.Container) bool {
	if c == nil {
		return false
	}
	switch c.State {
	case podman.StateRunning, podman.StatePaused, podman.StateStopping, podman.StateRestarting:
		return true
	}
	return false
}

// running is its container if anything says that it runs: while Podman is slow to
// tell, the picture may know more.
func (u *unit) running() *podman.Container {
	for _, c := range []*podman.Container{u.box, u.hint} {
		if runs(c) {
			return c
		}
	}
	return nil
}

// held reports whether it has, or is about to have, a container.
func (u *unit) held() bool { return u.box != nil || u.busy != "" }

// signal moves the unit on by the table of its life. A reason alone may change
// as well.
func (w *Runner) signal(u *unit, s workload.LifeSignal, reason string) {
	next, err := u.state.Next(s)
	if err != nil {
		w.opts.Logger.Error("an instance took an unknown turn", "instance", u.id, "error", err)
		if w.opts.strict != nil {
			w.opts.strict(err)
		}
		return
	}
	w.setState(u, next, reason)
}

// signalOrExplain is signal for a unit that may be in that state already: then it gets the reason.
func (w *Runner) signalOrExplain(u *unit, state workload.InstanceState, s workload.LifeSignal, reason string) {
	if u.state == state {
		w.setState(u, state, reason)
		return
	}
	w.signal(u, s, reason)
}

// setState puts the unit into a state. An unchanged one keeps its time.
func (w *Runner) setState(u *unit, state workload.InstanceState, reason string) {
	if u.state == state && u.reason == reason {
		return
	}
	if u.state != state {
		u.since = w.opts.Now()
		w.opts.Logger.Info("instance", "instance", u.id, "state", state, "was", u.state, "reason", reason)
	}
	u.state, u.reason = state, reason
	w.turns++
}

func (w *Runner) wait(u *unit, reason string) {
	w.signalOrExplain(u, workload.StatePending, workload.LifeWaits, reason)
}

// halted: it is stopped by the plan, and its container surely does not run.
func (w *Runner) halted(u *unit) bool {
	switch u.busy {
	case opMake, opStart, opStop:
		return false
	}
	still := !u.runs() || u.box.State == podman.StatePaused
	return u.want != nil && u.want.Stopped && still && !u.doubt && w.up
}

// status is what is told of the unit.
func (w *Runner) status(u *unit) workload.InstanceStatus {
	i := u.instance()
	s := workload.InstanceStatus{
		ID: u.id, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, Image: i.Spec.Image, State: u.state, Reason: u.reason,
		Since: u.since, Halted: w.halted(u), StopMark: i.StopMark, HealthyWithin: u.healthyWithin(i.Spec.Health), ExitCode: u.exit, Restarts: u.restarts, Failures: u.failures, Log: slices.Clone(u.log),
		Completed: u.completed(),
	}
	if s.Reason == "" {
		s.Reason = w.unchanged(u.want)
	}
	if u.box != nil {
		s.Container = u.box.ID
		if u.runs() {
			s.PID, s.Paused = u.box.PID, u.box.State == podman.StatePaused
		}
		if at := u.box.StartedAt; !at.IsZero() && u.runs() {
			s.StartedAt = &at
		}
	}
	return s
}
