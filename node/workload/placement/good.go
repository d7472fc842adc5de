package placement

import (
	"cmp"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// key of an instance's present run in what is remembered.
func (it *item) key() string {
	return it.board.Node.ID + "/" + it.ID + "#" + strconv.Itoa(it.status.Restarts)
}

// serves reports whether it does its work, as far as is known.
func (it *item) serves() bool {
	if it.board.Lost || !it.known || it.toStop() {
		return false
	}
	switch it.status.State {
	case workload.StateHealthy:
		return true
	case workload.StateRunning:
		return !it.checked()
	case workload.StateStopped:
		return it.finished()
	}
	return false
}

// checked: it has a health check, as far as is known.
func (it *item) checked() bool { return it.status.Checked(it.Spec.Health) }

// finished: it was to end, and ended well.
func (it *item) finished() bool {
	once := it.Spec.Restart.Policy == workload.RestartNo || it.Spec.Restart.Policy == workload.RestartOnFailure
	return once && it.status.State == workload.StateStopped && it.status.ExitCode == 0 && !it.Instance.Stopped
}

// runningSince by the leader's clock, which counts from when it saw it first.
func (p *planner) runningSince(it *item) time.Duration {
	if since, ok := p.Progress.Good[it.key()]; ok {
		return since
	}
	return p.Elapsed
}

// runKey identifies one run of a container, also across a reboot of its board.
func (it *item) runKey() string {
	return it.tryKey() + "@" + strconv.FormatInt(it.status.StartedAt.UnixNano(), 10)
}

// firstSeen is when the leader first saw the container's present run.
func (p *planner) firstSeen(it *item) time.Duration {
	if at, ok := p.Progress.Seen[it.runKey()]; ok {
		return at
	}
	return p.Elapsed
}

// compareAge sorts the container first that has run for longer: it may hold state in memory. The
// boards' clocks only break ties, because a board that has rebooted may be years behind.
func (p *planner) compareAge(x, y *item) int {
	if x.status.StartedAt == nil || y.status.StartedAt == nil {
		return 0
	}
	return cmp.Or(cmp.Compare(p.firstSeen(x), p.firstSeen(y)), x.status.StartedAt.Compare(*y.status.StartedAt))
}

// good reports whether an instance has proved itself: it is healthy, has run for
// the time in which it is watched, or was to end and ended well.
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

// config is by which the service is being replaced.
func (s *service) config() workload.Update {
	if s.app.rollout.State == workload.RolloutRollingBack {
		return s.def.Rollback
	}
	return s.def.Update
}

// Failures in a row after which a new instance counts as failed: of a container
// that ends, and of one that cannot even be made.
const (
	crashes = 3
	unmade  = 2
)

// leastPatience is how long a new instance may take to become good, unless its
// service needs longer.
const leastPatience = 2 * time.Minute

// patience with an instance that is neither good nor clearly bad, or fits nowhere. check
// is how long its health check may take, nil where no node says.
func (s *service) patience(check *topology.Duration) time.Duration {
	d := max(5*time.Duration(s.config().Monitor), leastPatience)
	if check != nil {
		return d + time.Duration(*check)
	}
	if h := s.def.Spec.Health; h != nil {
		d += time.Duration(h.Deadline())
	}
	return d
}

func (it *item) patience() time.Duration { return it.slot.service.patience(it.status.HealthyWithin) }

// failed says why a new instance counts as failed, empty while it does not. One
// whose board is not well is not judged: that is not its fault.
func (p *planner) failed(it *item) string {
	st := it.status
	switch {
	case it.idle() || it.board.Node.Status != topology.StatusReady || it.serves():
		return ""
	case st.State == workload.StateFailed, st.State == workload.StateUnhealthy,
		st.State == workload.StateBackOff && (st.Failures >= crashes || st.Failures >= unmade && st.Container == ""):
		return words(st)
	}
	since, ok := p.Progress.Trying[it.tryKey()]
	if left := since + it.patience() - p.Elapsed; !ok || left > 0 {
		return ""
	}
	return "not good after " + topology.Roughly(it.patience()) + ": " + words(st)
}

// unproven: it is new, and nobody has seen it work before its board was lost.
func (it *item) unproven() bool {
	st := it.status.State
	return it.want && it.board.Lost && !it.finished() && st != workload.StateHealthy && (st != workload.StateRunning || it.checked())
}

// words of a status: its state and the reason.
func words(st workload.InstanceStatus) string {
	state := string(st.State)
	if state == "" {
		state = "nothing was heard of it"
	}
	if st.Reason == "" {
		return state
	}
	return state + ": " + st.Reason
}

func (it *item) tryKey() string { return it.board.Node.ID + "/" + it.ID }

// waits: it is fetched, or waits for others, which does not try anybody's
// patience.
func (it *item) waits() bool {
	switch {
	case it.status.State == workload.StatePulling:
		return true
	case it.status.State == workload.StatePending, !it.known:
		return it.Instance.Hold != "" || len(it.DependsOn) > 0
	}
	return false
}

// remember notes since when an instance has been running, or tried.
func (p *planner) remember(it *item) {
	if it.serves() {
		p.out.Progress.Good[it.key()] = p.runningSince(it)
	}
	if it.status.StartedAt != nil && (it.board.Lost || len(it.slot.items) > 1) {
		p.out.Progress.Seen[it.runKey()] = p.firstSeen(it)
	}
	a := it.slot.service.app
	if a.rollout.State != workload.RolloutUpdating || a.Record.Stopped || !it.want || it.waits() || it.idle() || it.serves() && p.good(it) {
		return
	}
	since := p.since(it.tryKey())
	if left := since + it.patience() - p.Elapsed; left > 0 {
		p.wake(left)
	}
}
