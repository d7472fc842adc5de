package upgrades

import (
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// answerTime is what a board has beside its gate: to unpack and install on a slow card, to go back, and to reboot.
const answerTime = 5 * time.Minute

// advance returns the upgrade with all that follows from the cluster as it is, and how long it takes until something
// follows from time alone; 0 for never.
func (c cluster) advance(u workload.Upgrade) (_ workload.Upgrade, next time.Duration) {
	if u.State == workload.UpgradeDone {
		return u, 0
	}
	u.Steps = slices.Clone(u.Steps)
	if u.Epoch != c.epoch {
		u = c.resume(u)
		u.State, u.Message = workload.UpgradePaused, "the masters were restored or recovered"
	}
	for i, before := range u.Steps {
		s := c.advanceStep(u, before)
		if s.State == workload.StepFailed && before.State != workload.StepFailed {
			u.State, u.Message = workload.UpgradeStopped, s.Name+": "+s.Message
		}
		u.Steps[i] = s
	}
	if _, busy := u.Installing(); !busy && u.State == workload.UpgradeRunning {
		u = c.startNext(u)
	}
	if s, busy := u.Installing(); busy {
		next = max(deadline(u, s).Sub(c.now), time.Second)
	}
	return u, next
}

func deadline(u workload.Upgrade, s workload.UpgradeStep) time.Time {
	return s.StartedAt.Add(time.Duration(u.Gate.Watch+u.Gate.Timeout) + answerTime)
}

// progress is what a step's board says of this attempt.
func (c cluster) progress(u workload.Upgrade, s workload.UpgradeStep) workload.UpgradeProgress {
	if b, ok := c.board(s.Node); ok && b.progress.ID == orderID(u, s) {
		return b.progress
	}
	return workload.UpgradeProgress{State: workload.StepWaiting}
}

// advanceStep ends a step if its board has said how it ended, or says nothing for too long.
func (c cluster) advanceStep(u workload.Upgrade, s workload.UpgradeStep) workload.UpgradeStep {
	if s.State == workload.StepDone || s.State == workload.StepSkipped {
		return s
	}
	_, belongs := c.board(s.Node)
	switch p := c.progress(u, s); {
	case !belongs:
		s.State, s.Message = workload.StepSkipped, "it has left the cluster"
	case p.State == workload.StepDone:
		s.State, s.Message = workload.StepDone, ""
	case s.State == workload.StepFailed:
		return s
	case p.State == workload.StepFailed:
		s.State, s.Message = workload.StepFailed, p.Message
	case s.State == workload.StepInstalling && !c.now.Before(deadline(u, s)):
		s.State, s.Message = workload.StepFailed, "it does not say how its upgrade has ended"
	default:
		return s
	}
	s.EndedAt = c.now
	return s
}

// startNext gives the next board its turn, or says what that waits for.
func (c cluster) startNext(u workload.Upgrade) workload.Upgrade {
	for {
		i := c.nextStep(u)
		if i < 0 {
			u.State, u.Message, u.EndedAt = workload.UpgradeDone, "", c.now
			return u
		}
		s := &u.Steps[i]
		// A sub may be away for days, and the others do not need it.
		if b, _ := c.board(s.Node); b.Lost() && b.Role != topology.RoleMaster && c.now.Sub(b.LostAt()) >= workload.TroublePatience {
			s.State, s.Message, s.EndedAt = workload.StepSkipped, lostMessage, c.now
			continue
		}
		if u.Message = c.obstacle(u, *s); u.Message == "" {
			s.State, s.StartedAt = workload.StepInstalling, c.now
		}
		return u
	}
}

// nextStep is the first that waits, -1 for none. But a sub is the trial as long as no board has passed, and the leader
// waits for the other masters.
func (c cluster) nextStep(u workload.Upgrade) int {
	waiting := func(also func(workload.UpgradeStep) bool) int {
		return slices.IndexFunc(u.Steps, func(s workload.UpgradeStep) bool { return s.State == workload.StepWaiting && also(s) })
	}
	first := waiting(func(workload.UpgradeStep) bool { return true })
	sub := waiting(func(s workload.UpgradeStep) bool { return s.Role == topology.RoleSub })
	switch {
	case sub >= 0 && !slices.ContainsFunc(u.Steps, func(s workload.UpgradeStep) bool { return s.State == workload.StepDone }) && !u.Back:
		return sub
	case first >= 0 && u.Steps[first].Node == c.leader:
		return max(first, waiting(func(s workload.UpgradeStep) bool { return s.Role == topology.RoleMaster && s.Node != c.leader }))
	}
	return first
}

// missingMaster says which one no board begins without; empty if all are there.
func (c cluster) missingMaster() string {
	for _, b := range c.boards {
		if b.Role == topology.RoleMaster && (b.Lost() || b.Seat != topology.SeatVoter && b.Seat != topology.SeatStandby) {
			return "waits for master " + b.Name + ", which is missing"
		}
	}
	return ""
}

// obstacle says why a step cannot begin now; empty if it can.
func (c cluster) obstacle(u workload.Upgrade, s workload.UpgradeStep) string {
	if missing := c.missingMaster(); missing != "" {
		return missing
	}
	if n := c.voters(); n < u.Voters {
		return fmt.Sprintf("waits for masters: %d vote, and %d did at the start", n, u.Voters)
	}
	if b, _ := c.board(s.Node); b.Lost() {
		return "waits for " + s.Name + ", which is lost"
	}
	// Whatever a board has against the release is told before any board changes.
	for _, other := range u.Steps {
		b, _ := c.board(other.Node)
		switch state := c.progress(u, other).State; {
		case state == workload.StepInstalling:
			return "waits for the end of an earlier upgrade of " + other.Name
		case state != workload.StepPrepared && other.State == workload.StepWaiting && !b.Lost():
			return "waits for " + other.Name + " to check and fetch the release"
		}
	}
	return ""
}

// resume lets an upgrade go on, with another attempt for each board that has failed.
func (c cluster) resume(u workload.Upgrade) workload.Upgrade {
	u.State, u.Message, u.Steps = workload.UpgradeRunning, "", slices.Clone(u.Steps)
	u.Voters = c.voters() // a person who has taken a master away says so by this
	for i, s := range u.Steps {
		if s.State == workload.StepFailed || s.State == workload.StepInstalling && u.Epoch != c.epoch {
			s.State, s.Message, s.StartedAt, s.EndedAt = workload.StepWaiting, "", time.Time{}, time.Time{}
			s.Attempt++
			u.Steps[i] = s
		}
	}
	u.Epoch = c.epoch
	return u
}
