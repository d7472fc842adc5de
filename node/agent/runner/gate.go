package runner

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// briefRun is how long a job's status stays Idle during a run. Every reported change is a write on each master.
const briefRun = 10 * time.Second

// disabled is the reason of an instance whose enable rules are off.
var disabled = workload.Text{Plain: "disabled by its rule"}

// runInterrupted is the error of a run that an earlier daemon may have started, and whose result is unknown.
var runInterrupted = workload.Text{Plain: "interrupted when the node or its daemon went down"}

// Job is a request for one run of an instance with workload.GateJob. It names a slot, because the instance may be
// replaced before the run starts.
type Job struct {
	App, Service, Slot string
	// Timeout includes the wait for the container and its dependencies, and the retries of the restart policy.
	Timeout time.Duration
	// Resume, if set, is the system time at which an earlier daemon requested this run, and SameBoot means that the
	// machine has been up since. After a reboot, the container is started only if its restart policy retries failures.
	Resume   time.Time
	SameBoot bool
	// Canceled is optional. When it is closed, the container is stopped, and the run ends with the error Canceled.
	Canceled <-chan struct{}
}

// Canceled is the error of a run that a user has canceled.
const Canceled = "canceled"

// NotStarted is the error of a run whose instance was stopped or removed first. Masters recognize it, so it
// must not change.
const NotStarted = "stopped before it started"

// job is a Job in progress.
type job struct {
	Job
	began time.Duration
	// requested is the system time of the request.
	requested time.Time
	// unit is nil until an instance is able to run. started means that its container has been started for this run.
	unit    *unit
	started bool
	// problem is why the run fails, or empty.
	problem workload.Text
	// canceled means that the runner has seen Canceled closed.
	canceled bool
	done     chan workload.RuleRun // capacity 1
}

// RunJob runs a job and returns its exit code, error and output. If ctx is done first, it returns an error and the run
// continues.
func (w *Runner) RunJob(ctx context.Context, request Job) (workload.RuleRun, error) {
	j := &job{Job: request, requested: time.Now(), began: w.opts.Clock.Now(), done: make(chan workload.RuleRun, 1)}
	w.changed(func(in *inbox) { in.jobs = append(in.jobs, j) })
	canceled := request.Canceled
	for {
		select {
		case <-canceled:
			canceled = nil
			w.changed(func(in *inbox) { in.canceled = append(in.canceled, j) })
		case run := <-j.done:
			return run, nil
		case <-ctx.Done():
			return workload.RuleRun{}, ctx.Err()
		}
	}
}

// Enable sets, by APP/SERVICE, whether instances with workload.GateRule run. The containers of other such services are
// neither started nor stopped. The caller must not modify on afterward.
func (w *Runner) Enable(on map[string]bool) { w.changed(func(in *inbox) { in.enabled = on }) }

// gated keeps a unit's container stopped while its gate is closed, and reports whether it has handled the unit.
func (w *Runner) gated(u *unit) bool {
	on, known := w.enabled[u.want.App+"/"+u.want.Service]
	switch {
	case u.want.Gate == "":
		return false
	case u.want.Gate == workload.GateJob:
		w.claim(u)
		isRequested := u.job != nil && u.job.problem == noReason && !u.job.canceled
		if u.runs() || isRequested {
			return false
		}
		w.idle(u, noReason)
	case on, u.runs() && (!known || u.ctr.State == podman.StatePaused):
		return false
	case u.runs():
		u.stop()
		w.setStopping(u, disabled)
		w.stop(u, endingRest, grace(u))
	case known:
		w.idle(u, disabled)
	default:
		w.idle(u, noReason)
	}
	return true
}

// idle makes a unit Idle, so that its next start is neither delayed nor counted as a restart.
func (w *Runner) idle(u *unit, reason workload.Text) {
	u.stop()
	u.exitHistory.forget()
	u.allowImmediateStart()
	u.restart = false
	u.restarts = 0
	w.signalOrExplain(u, workload.StateIdle, workload.LifeIdle, reason)
}

func (j Job) isFor(i *workload.Instance) bool {
	if i == nil || i.Gate != workload.GateJob {
		return false
	}
	return i.App == j.App && i.Service == j.Service && i.Slot == j.Slot
}

// claim assigns a waiting job of the unit's slot to the unit.
func (w *Runner) claim(u *unit) {
	at := slices.IndexFunc(w.jobs, func(j *job) bool { return j.unit == nil && j.isFor(u.want) })
	if at < 0 || u.job != nil {
		return
	}
	j := w.jobs[at]
	j.unit = u
	u.job = j
	w.turns++
	u.allowImmediateStart()
	switch {
	case u.runs(), !j.Resume.IsZero() && !u.ctr.StartedAt.Before(j.Resume):
		u.jobStarted()
	case w.mayHaveRun(j) && u.want.Spec.Restart.Policy == workload.RestartNo:
		j.problem = runInterrupted
	}
}

// missingForRun returns the dependency on another node that the unit's job waits for, or noReason. The plan is outdated
// if the masters are lost, so the run starts after a limit that leaves it at least half of its timeout.
func (w *Runner) missingForRun(u *unit) workload.Text {
	if u.job == nil {
		return noReason
	}
	limit := min(workload.DependencyTimeout, u.job.Timeout/2)
	until := u.job.began + limit
	for _, service := range u.want.Awaits {
		if w.now < until && slices.Contains(u.want.Missing, service) {
			w.deadline(until)
			return waitingElsewhere(service, limit)
		}
	}
	return noReason
}

// mayHaveRun reports whether an earlier daemon may have started a job, in a container that need not exist any more.
func (w *Runner) mayHaveRun(j *job) bool {
	if j.Resume.IsZero() {
		return false
	}
	if !j.SameBoot || !w.seen { // a power cut can erase Podman's record of a start
		return true
	}
	return slices.ContainsFunc(w.inherited, j.ranIn)
}

// ranIn reports whether an earlier daemon has started a container for a resumed job.
func (j *job) ranIn(c podman.Container) bool {
	ofService := c.Labels[workload.LabelApp] == j.App && c.Labels[workload.LabelService] == j.Service
	return ofService && c.Labels[workload.LabelSlot] == j.Slot && !c.StartedAt.Before(j.Resume)
}

// adoptRun assigns a resumed job to the container in which it was started, if an update has since replaced that one.
func (w *Runner) adoptRun(j *job) {
	if j.unit != nil || j.Resume.IsZero() || !j.SameBoot {
		return
	}
	for _, u := range w.order {
		if w.mayHoldRun(u) && j.ranIn(*u.ctr) {
			j.unit = u
			u.job = j
			u.jobStarted()
			w.turns++
			return
		}
	}
}

// mayHoldRun reports whether a unit is the replaced container of a job, and may have a run of an earlier daemon.
func (w *Runner) mayHoldRun(u *unit) bool {
	if u.want != nil || u.job != nil || u.ctr == nil || u.ending != endingNone {
		return false
	}
	sameRun := func(c podman.Container) bool { return c.ID == u.ctr.ID && c.StartedAt.Equal(u.ctr.StartedAt) }
	if u.ctr.StartedAt.IsZero() || !slices.ContainsFunc(w.inherited, sameRun) {
		return false
	}
	i := u.instance()
	return w.replacedByJob(u, Job{App: i.App, Service: i.Service, Slot: i.Slot})
}

// awaitsAdoption reports whether a unit's container is kept for adoptRun. The rules resume their jobs only after the
// runner has seen the first plan, and the run or its result would be gone by then.
func (w *Runner) awaitsAdoption(u *unit) bool {
	if w.now >= w.adoptUntil || !w.mayHoldRun(u) {
		return false
	}
	w.deadline(w.adoptUntil)
	return true
}

// jobStarted records that the container's current run belongs to the unit's job, if it has one.
func (u *unit) jobStarted() {
	if u.job != nil {
		u.job.started = true
		u.judged = time.Time{}
		u.verdict = verdictNone
	}
}

// supervise enforces a job's timeout, and ends the job once its result is known.
func (w *Runner) supervise(j *job) {
	for _, at := range []time.Duration{j.began + briefRun, j.began + j.Timeout} {
		if w.now < at {
			w.deadline(at)
		}
	}
	w.adoptRun(j)
	u := j.unit
	late := w.now >= j.began+j.Timeout
	if u == nil {
		w.awaitUnit(j, late)
		return
	}
	if u.busy != "" || u.uncertain || !w.up {
		return
	}
	if j.canceled && !u.runs() {
		w.endJob(j, workload.Say(Canceled))
		return
	}
	if w.now < u.notBefore {
		return
	}
	barred := u.want == nil || w.mayNotRun(u) != noReason
	switch {
	case u.runs():
		j.started = true
		if j.canceled {
			w.stopRun(u, Canceled)
		} else if late {
			w.stopRun(u, "timed out after "+span(j.Timeout))
		}
	case j.problem != noReason:
		w.endJob(j, j.problem)
	case !j.started && (barred || late):
		j.unit = nil
		u.job = nil
		w.awaitUnit(j, late)
	case !j.started:
		if u.state == workload.StateBackOff && u.want.Spec.Restart.Policy == workload.RestartNo {
			w.endJob(j, u.cause)
		}
	case u.ctr == nil:
		w.endJob(j, workload.Say("container was removed"))
	case !barred && !late && u.verdict != verdictDone && u.verdict != verdictFailed: // not judged yet, or to be retried
	case u.ctr.ExitCode != 0 || u.ctr.CutOff:
		w.endJob(j, w.exitReason(u))
	default:
		w.endJob(j, noReason)
	}
}

// stopRun stops the container of a job before it has finished.
func (w *Runner) stopRun(u *unit, reason string) {
	w.setStopping(u, workload.Say(reason))
	w.stop(u, endingRest, grace(u))
}

// awaitUnit ends a job without a unit if it is canceled or has timed out, or if its instance was removed or stopped on
// request. The latter waits for briefRun, because a request can arrive just before the plan with its instance.
func (w *Runner) awaitUnit(j *job, late bool) {
	at := slices.IndexFunc(w.order, func(u *unit) bool {
		return j.isFor(u.want) && (!w.stoppedLocally(u) || u.want.Wait != "")
	})
	gone := at < 0 && (late || w.now >= j.began+briefRun)
	switch {
	case j.canceled && !w.mayHaveRun(j): // otherwise its unit must stop the container
		w.endJob(j, workload.Say(Canceled))
	case gone && w.mayHaveRun(j): // after NotStarted, another node would repeat the run
		w.endJob(j, runInterrupted)
	case gone:
		w.endJob(j, workload.Say(NotStarted))
	case late:
		u := w.order[at]
		cause := cmp.Or(workload.Say(u.want.Wait), u.reason, workload.Say(u.state))
		w.endJob(j, workload.Say("did not start within "+span(j.Timeout)+": ", cause))
	}
}

// endJob delivers a job's result, after reading the output of its container.
func (w *Runner) endJob(j *job, problem workload.Text) {
	w.jobs = slices.DeleteFunc(w.jobs, func(o *job) bool { return o == j })
	run := workload.RuleRun{Error: problem.Plain, ErrorMarks: problem.Marks}
	u := j.unit
	if u != nil {
		u.job = nil
		if u.ctr != nil && !u.leaving() && w.mayNotRun(u) == noReason {
			w.idle(u, noReason)
		}
	}
	if u == nil || u.ctr == nil || !j.started {
		j.done <- run
		return
	}
	// Podman records the start after the process is already running, so the first lines can be older than StartedAt.
	c := *u.ctr
	since := slices.MinFunc([]time.Time{c.StartedAt, j.requested}, time.Time.Compare)
	w.operation(u, opCollectExitReason, w.inspects, exitReasonTime, func(ctx context.Context) func() {
		run.ExitCode = c.ExitCode
		run.Output = w.lastLines(ctx, c.ID, since)
		return func() { j.done <- run }
	})
}

// mayFinishRun reports whether an unplanned unit may complete its run, because a job that does not need its resources
// has replaced it on this node.
func (w *Runner) mayFinishRun(u *unit) bool {
	if u.want != nil || u.job == nil || !u.runs() {
		return false
	}
	return w.replacedByJob(u, u.job.Job)
}

// replacedByJob reports whether the plan has another instance for a job's slot that can do without u's resources.
func (w *Runner) replacedByJob(u *unit, j Job) bool {
	return slices.ContainsFunc(w.order, func(next *unit) bool {
		if !j.isFor(next.want) {
			return false
		}
		if !next.want.Finish && w.mayNotRun(next) != noReason {
			return false
		}
		// The networks of a container from an earlier daemon are unknown. That daemon stopped it if it saw them change.
		sameNetworks := u.was == nil || reflect.DeepEqual(u.was.Networks, next.want.Networks)
		return sameNetworks && !w.contended(u, next) && !u.predates(next)
	})
}

// stopsNow reports whether the plan stops the unit, and does not let a run finish first.
func (u *unit) stopsNow() bool {
	return u.want.Stopped && (!u.want.Finish || u.job == nil && !u.runs())
}

// hideRun gives an Idle unit a constant status, which also covers the first seconds of a run that no drain waits for.
func (w *Runner) hideRun(u *unit, s *workload.InstanceStatus) {
	justBegan := u.job != nil && w.now < u.job.began+briefRun
	brief := justBegan && u.want != nil && !u.want.Finish && w.mayNotRun(u) == noReason
	if !brief && u.state != workload.StateIdle {
		u.idleSince = time.Time{}
		return
	}
	if brief {
		s.SetWhy(noReason)
	}
	u.idleSince = cmp.Or(u.idleSince, u.since)
	s.State = workload.StateIdle
	s.Since = u.idleSince
	s.StartedAt = nil
	s.Log = nil
	s.NoVolumes = false
	s.ExitCode = 0
	s.Restarts = 0
	s.Failures = 0
}
