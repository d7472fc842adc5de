package runner

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// unit holds the state of one instance, which is either in the plan or has a container that must be removed.
type unit struct {
	// id is the instance ID, or "container:" plus the container ID if another container already has that instance ID.
	id string
	// want is the planned instance, or nil if it is not in the plan. was is the last non-nil want since the daemon
	// started, if any.
	want, was *workload.Instance
	// ctr is the last known state of the container, and hint its state in the latest snapshot. Each is nil if there is
	// no container.
	ctr, hint *podman.Container
	// uncertain means that ctr may be stale. touched means that an operation has changed the container, and asked that
	// it was inspected. After either, snapshots may be older than ctr and are only hints.
	uncertain, touched, asked bool
	// failedStarts counts consecutive starts that Podman rejected. A container left half written by a power
	// cut can never start.
	failedStarts int
	// refusal is the reason for the last rejected start. It outlives the container and is cleared by a successful
	// start.
	refusal workload.Text
	// refused counts consecutive inspections that Podman rejected, another sign of a damaged container.
	refused int
	// suspect means that the image may be damaged and must be verified before the container is recreated.
	suspect bool
	// outdated is the reason for recreating an intact container, or empty.
	outdated string
	// impaired means that the last status was Unhealthy because of Impair or a pause.
	impaired bool
	// noted is the ID of the last container whose anonymous volumes were recorded.
	noted string
	// placeAt is when checkDNSAddresses runs next.
	placeAt time.Duration
	// joined is the start time of the run whose network this container joined; see followLender.
	joined time.Time
	// addresses are the last planned addresses on the cluster network.
	addresses []string
	// routed is the start time of the run whose routes are set; see restoreRoutes.
	routed time.Time
	// names are the entries in the hosts file of the run that started at named. namesAt is the earliest time for the
	// next attempt to change them; see correctNames.
	names   []string
	named   time.Time
	namesAt time.Duration
	// addressFailures counts consecutive starts that failed because a host address was missing.
	addressFailures int
	// missing describes the host data that the unit is waiting for, or is empty. missingAt is the value of
	// Runner.pathChanges at the last check.
	missing   string
	missingAt int
	// cold means that the container has not run since the daemon found it, or since it was stopped on request.
	// coldUntil is when its wait for other nodes ends, or 0 if that has not begun.
	cold      bool
	coldUntil time.Duration
	// restart means that the user has requested a restart.
	restart bool
	// job is the run in progress, or nil. idleSince is when the status became Idle; see hideRun.
	job       *job
	idleSince time.Time
	// oneOffs lists the commands that run in copies of the container.
	oneOffs []*oneOff
	// stepChanged wakes the operation that waits for a pre_start hook. stepGivenUp means that one has failed for good.
	stepChanged chan struct{}
	stepGivenUp bool
	// fetched means that the image for the next container is present.
	fetched bool
	// busy is the name of the operation in progress, or empty. cancel cancels it.
	busy   string
	cancel context.CancelFunc
	// learnAt is the earliest time for the next image inspection; see fetchHealthCheck.
	learnAt time.Duration
	// notBefore is the earliest time for the next operation. pause is the backoff for operation errors that do not
	// count as instance failures.
	notBefore time.Duration
	// killAt is the earliest time for the next attempt to kill the container without Podman.
	killAt time.Duration
	pause  *backoff.ExponentialBackOff

	state workload.InstanceState
	// cause is reason without the time of the next attempt.
	reason, cause workload.Text
	since         time.Time

	exitHistory
	healthState
}

// exitHistory tracks the exits and restarts of a unit.
type exitHistory struct {
	// judged is the start time of the last run whose exit was processed.
	judged time.Time
	// verdict is the decision for that run, and retryAt the earliest time for the next one.
	verdict verdict
	retryAt time.Duration
	// failures counts consecutive failures, and restarts the restarts by Piccolo. exit and log are the exit code and
	// last lines of the previous run.
	failures, restarts int
	exit               int
	log                []string
	delays             *backoff.ExponentialBackOff
	ending             ending
	// lastExit describes the end of the previous run. oomKills is the result of Options.OOMKills before the current one.
	lastExit workload.Text
	oomKills uint64
	// rested means that the container was stopped on request, so its next start is no restart.
	rested bool
	// seenRunning means that this daemon has seen the container running.
	seenRunning bool
	// runsSince is when the current run was first seen, or when it became healthy.
	runsSince time.Duration
}

// ending is the reason why Piccolo is stopping a container.
type ending string

const (
	endingNone ending = ""
	// endingRest means that the container must not run for now.
	endingRest ending = "rest"
	// endingUnhealthy means that the container is unhealthy.
	endingUnhealthy ending = "ill"
	// endingGone means that the container is being removed.
	endingGone ending = "gone"
)

func newUnit(id string) *unit {
	pause := &backoff.ExponentialBackOff{
		InitialInterval:     time.Second,
		Multiplier:          2,
		RandomizationFactor: jitter,
		MaxInterval:         time.Minute,
	}
	return &unit{id: id, pause: pause}
}

// instance returns the last planned instance or, if there is none, one built from the container's labels.
func (u *unit) instance() workload.Instance {
	if u.was != nil {
		return *u.was
	}
	if u.ctr == nil {
		return workload.Instance{ID: u.id}
	}
	i := workload.Labelled(u.ctr.Labels)
	i.ID = u.id
	i.Spec.Image = u.ctr.Image
	return i
}

// predates reports whether the unit's container belongs to a removed app, and next is planned in its slot by a new app
// of the same name.
func (u *unit) predates(next *unit) bool {
	if u.want != nil || u.ctr == nil || next.want == nil || next.want.FirstRevision == 0 {
		return false
	}
	revision, err := strconv.Atoi(u.ctr.Labels[workload.LabelRevision])
	return err == nil && revision < next.want.FirstRevision && slotOf(u.instance()) == slotOf(*next.want)
}

// broken reports whether the container repeatedly failed to start or to be inspected.
func (u *unit) broken() bool {
	return u.failedStarts >= maxFailedStarts || u.refused >= maxRefused && u.ctr != nil && !u.runs()
}

// maxFailedStarts is the number of rejected starts after which a container is recreated.
const maxFailedStarts = 2

// maxRefused is the number of rejected inspections after which a stopped container is considered broken.
const maxRefused = 2

// leaving reports whether the container must be removed. It does not compare specs: the instance ID, assigned by the
// masters, identifies the spec, whose fields may differ between Piccolo versions.
func (u *unit) leaving() bool { return u.want == nil || u.broken() || u.outdated != "" }

// runs reports whether the container was running when last seen.
func (u *unit) runs() bool { return runs(u.ctr) }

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

// running returns the container if either ctr or hint shows it running. The snapshot may be more recent while an
// inspection is slow.
func (u *unit) running() *podman.Container {
	for _, c := range []*podman.Container{u.ctr, u.hint} {
		if runs(c) {
			return c
		}
	}
	return nil
}

// held reports whether the unit has a container or an operation in progress.
func (u *unit) held() bool { return u.ctr != nil || u.busy != "" || len(u.oneOffs) > 0 }

// signal applies a lifecycle transition to the unit and sets its reason.
func (w *Runner) signal(u *unit, s workload.LifeSignal, reason workload.Text) {
	next, err := u.state.Next(s)
	if err != nil {
		w.opts.Logger.Error("invalid instance state transition", "instance", u.id, "error", err)
		if w.opts.strict != nil {
			w.opts.strict(err)
		}
		return
	}
	w.setState(u, next, reason)
}

// signalOrExplain is like signal, but only updates the reason if the unit is already in state.
func (w *Runner) signalOrExplain(u *unit, state workload.InstanceState, s workload.LifeSignal, reason workload.Text) {
	if u.state == state {
		w.setState(u, state, reason)
		return
	}
	w.signal(u, s, reason)
}

// setState sets the unit's state and reason. The timestamp changes only with the state.
func (w *Runner) setState(u *unit, state workload.InstanceState, reason workload.Text) {
	if u.state == state && u.reason == reason {
		return
	}
	if u.state != state {
		u.since = w.opts.Now()
		w.opts.Logger.Info("instance", "instance", u.id, "state", state, "was", u.state, "reason", reason.Plain)
	}
	u.state = state
	u.reason = reason
	u.cause = reason
	w.turns++
}

func (w *Runner) wait(u *unit, reason workload.Text) {
	w.signalOrExplain(u, workload.StatePending, workload.LifeWaits, reason)
}

// halted reports whether the plan has stopped the unit and its container is confirmed not to be running.
func (w *Runner) halted(u *unit) bool {
	switch u.busy {
	case opMake, opStart, opStop, opStep:
		return false
	}
	if u.want == nil || !u.stopsNow() {
		return false
	}
	inactive := !u.runs() || u.ctr.State == podman.StatePaused
	stateKnown := !u.uncertain && w.up
	return inactive && stateKnown && len(u.oneOffs) == 0 && w.stepOf(u) == ""
}

func (w *Runner) status(u *unit) workload.InstanceStatus {
	i := u.instance()
	s := workload.InstanceStatus{
		ID:            u.id,
		App:           i.App,
		Service:       i.Service,
		Slot:          i.Slot,
		Revision:      i.Revision,
		Image:         i.Spec.Image,
		State:         u.state,
		Since:         u.since,
		Halted:        w.halted(u),
		StopMark:      i.StopMark,
		HealthyWithin: u.healthyWithin(i.Spec.Readiness()),
		ExitCode:      u.exit,
		Restarts:      u.restarts,
		Failures:      u.failures,
		Log:           slices.Clone(u.log),
		Completed:     u.completed(),
		Homes:         i.HomesMark(),
	}
	s.Anonymous, s.Unwritten = w.anonymousTargets(u, i)
	s.SetWhy(cmp.Or(u.reason, w.unchanged(u.want)))
	if u.replaced() {
		s.SetWhy(workload.Say("a one-off command runs in its place"))
	}
	if u.ctr != nil {
		s.Container = u.ctr.ID
	}
	if u.runs() {
		s.PID = u.ctr.PID
		s.Paused = u.ctr.State == podman.StatePaused
		if at := u.ctr.StartedAt; !at.IsZero() { // zero if Podman cannot inspect the container
			s.StartedAt = &at
			s.NoVolumes = len(u.ctr.Volumes) == 0
		}
	}
	if i.Gate == workload.GateJob { // see examine
		s.HealthyWithin = new(topology.Duration)
	}
	w.showImpaired(u, &s)
	u.showMemoryKill(&s)
	w.hideRun(u, &s)
	return s
}
