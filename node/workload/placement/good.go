package placement

import (
	"cmp"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// key returns the Progress.Good key of the instance's current run.
func (it *item) key() string {
	return it.board.Node.ID + "/" + it.ID + "#" + strconv.Itoa(it.status.Restarts)
}

// serves reports whether the instance is known to be ready or Idle, or is a job that has finished.
func (it *item) serves() bool {
	if it.board.Lost || !it.known || it.toStop() || it.stillStopping() {
		return false
	}
	switch it.status.State {
	case workload.StateHealthy, workload.StateIdle:
		return true
	case workload.StateRunning:
		return !it.hasHealthCheck()
	case workload.StateStopped:
		return it.finished()
	}
	return false
}

// hasHealthCheck reports whether the instance is known to have a health check.
func (it *item) hasHealthCheck() bool { return it.status.Checked(it.Spec.Readiness()) }

// finished reports whether the instance is a job that exited successfully. A job that rules start is never finished.
func (it *item) finished() bool {
	once := it.Spec.Restart.Policy == workload.RestartNo || it.Spec.Restart.Policy == workload.RestartOnFailure
	if !once || it.Gate == workload.GateJob {
		return false
	}
	succeeded := it.status.State == workload.StateStopped && it.status.ExitCode == 0
	return succeeded && !it.Instance.Stopped && !it.interrupted()
}

// interrupted reports whether the container was told to stop before it had completed. Its exit code then means nothing.
// The plan need not show that stop: the report may be older, and a node stops its containers itself for a shutdown.
func (it *item) interrupted() bool { return it.status.Halted && !it.status.Completed }

// runningSince returns when the leader first saw the instance serving.
func (p *planner) runningSince(it *item) time.Duration {
	return p.timeOf(p.Progress.Good, it.key())
}

// timeOf returns the time recorded for key, or the current time if there is none.
func (p *planner) timeOf(times map[string]time.Duration, key string) time.Duration {
	if at, ok := times[key]; ok {
		return at
	}
	return p.Elapsed
}

// runKey identifies one run of a container, even across a reboot of its node.
func (it *item) runKey() string {
	return it.tryKey() + "@" + strconv.FormatInt(it.status.StartedAt.UnixNano(), 10)
}

// firstSeen returns when the leader first saw the container's current run.
func (p *planner) firstSeen(it *item) time.Duration {
	return p.timeOf(p.Progress.Seen, it.runKey())
}

// compareAge sorts the longer-running container first, because it may hold state in memory. Node clocks only break
// ties, since a rebooted node may be years behind.
func (p *planner) compareAge(x, y *item) int {
	if x.status.StartedAt == nil || y.status.StartedAt == nil {
		return 0
	}
	return cmp.Or(cmp.Compare(p.firstSeen(x), p.firstSeen(y)), x.status.StartedAt.Compare(*y.status.StartedAt))
}

// good reports whether an instance is healthy, has run for its monitoring period, or is a job that has finished.
func (p *planner) good(it *item) bool {
	if !it.serves() {
		return false
	}
	if it.status.State != workload.StateRunning {
		return true
	}
	left := p.runningSince(it) + time.Duration(it.slot.service.config().Monitor) - p.Elapsed
	if left > 0 {
		p.wake(left)
	}
	return left <= 0
}

// config returns the service's rollback settings during a rollback, and its update settings otherwise.
func (s *service) config() workload.Update {
	if s.app.rollout.State == workload.RolloutRollingBack {
		return s.def.Rollback
	}
	return s.def.Update
}

// A new instance counts as failed after this many consecutive crashes, or failures to create its container.
const (
	crashes        = 3
	createFailures = 2
)

// minReadyTimeout is the minimum timeout for a new instance to become good.
const minReadyTimeout = 2 * time.Minute

// readyTimeout returns the timeout for an instance that is neither good nor clearly failed, or that cannot be
// placed. check is the deadline of its health check, or nil if no node has reported it.
func (s *service) readyTimeout(check *topology.Duration) time.Duration {
	d := max(5*time.Duration(s.config().Monitor), minReadyTimeout) + s.def.Spec.HookTime()
	if check != nil {
		return d + time.Duration(*check)
	}
	if h := s.def.Spec.Readiness(); h != nil {
		d += time.Duration(h.Deadline())
	}
	return d
}

func (it *item) readyTimeout() time.Duration {
	return it.slot.service.readyTimeout(it.status.HealthyWithin)
}

// failed returns why a new instance counts as failed, if it does. On a node that is not Ready, the revision is not
// at fault, unless the instance keeps crashing while a drain waits for it.
func (p *planner) failed(it *item) workload.Text {
	st := it.status
	switch {
	case p.Suspended:
		return workload.Text{}
	case it.crashesInDrain():
		return describeStatus(st)
	case it.idle() || it.board.Node.Status != topology.StatusReady || it.serves():
		return workload.Text{}
	case st.State == workload.StateFailed: // an unhealthy instance may only be slow, and has until its timeout
		return describeStatus(st)
	case st.State == workload.StateBackOff:
		cannotCreate := st.Container == "" && st.Failures >= createFailures
		if st.Failures >= crashes || cannotCreate {
			return describeStatus(st)
		}
	}
	if why := it.neverHealthy(); why.Plain != "" {
		return why
	}
	since, ok := p.Progress.Trying[it.tryKey()]
	if left := since + it.readyTimeout() - p.Elapsed; !ok || left > 0 {
		return workload.Text{}
	}
	return workload.Say("not ready after "+topology.Roughly(it.readyTimeout())+": ", describeStatus(st))
}

func (it *item) crashesInDrain() bool {
	draining := it.board.Node.Status == topology.StatusMaintenance && !it.board.Lost
	spared := draining && !it.Instance.Stopped && it.immovable()
	return spared && it.status.State == workload.StateBackOff && it.status.Failures >= crashes
}

// goodInDrain reports whether the instance has become good before a drain stops it. Rollouts are judged before the
// drain decides what it spares.
func (p *planner) goodInDrain(it *item) bool {
	spared := *it
	spared.spared = true
	return !it.Instance.Stopped && p.good(&spared)
}

// unproven reports whether the instance is new and its node was lost before the instance was seen to be ready.
func (it *item) unproven() bool {
	st := it.status.State
	ready := st == workload.StateHealthy || st == workload.StateIdle || st == workload.StateRunning && !it.hasHealthCheck()
	return it.want && it.board.Lost && !it.finished() && !ready
}

// describeStatus formats a status as its state and reason.
func describeStatus(st workload.InstanceStatus) workload.Text {
	state := cmp.Or(string(st.State), "no status reported")
	if st.Reason == "" {
		return workload.Say(state)
	}
	return workload.Say(state, ": ", st.Why())
}

func (it *item) tryKey() string { return it.board.Node.ID + "/" + it.ID }

// waits reports whether the instance is pulling its image or waiting for dependencies. That time does not count toward
// its timeout.
func (it *item) waits() bool {
	switch {
	case it.status.State == workload.StatePulling:
		return true
	case it.status.State == workload.StatePending, !it.known:
		return it.Instance.Hold != "" || len(it.DependsOn) > 0
	}
	return false
}

// recordTimers records the instance's timers in Progress.
func (p *planner) recordTimers(it *item) {
	if it.serves() {
		p.out.Progress.Good[it.key()] = p.runningSince(it)
	}
	if it.status.StartedAt != nil && (it.board.Lost || len(it.slot.items) > 1) {
		p.out.Progress.Seen[it.runKey()] = p.firstSeen(it)
	}
	a := it.slot.service.app
	updating := a.rollout.State == workload.RolloutUpdating && !a.Record.Stopped
	if !updating || !it.want || it.waits() || it.idle() {
		return
	}
	if it.serves() && p.good(it) {
		return
	}
	since := p.since(it.tryKey())
	if left := since + it.readyTimeout() - p.Elapsed; left > 0 {
		p.wake(left)
	}
}
