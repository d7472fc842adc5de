package upgrade

import (
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// reportTimeout is the time allowed beyond the gate for a node to unpack and install on a slow SD card, roll back and
// reboot.
const reportTimeout = 5 * time.Minute

// advance returns u updated for the current cluster state, and the time until the next deadline, or 0 if there is none.
func (c cluster) advance(u upgradeplan.Upgrade) (_ upgradeplan.Upgrade, next time.Duration) {
	if u.State == upgradeplan.UpgradeDone {
		return u, 0
	}
	u.Steps = slices.Clone(u.Steps)
	if u.Epoch != c.epoch {
		u = c.resume(u)
		u.State = upgradeplan.UpgradePaused
		u.Message = "the masters were restored or recovered"
	}
	for i, before := range u.Steps {
		s := c.advanceStep(u, before)
		if s.State == upgradeplan.StepFailed && before.State != upgradeplan.StepFailed {
			u.State = upgradeplan.UpgradeStopped
			u.Message = s.Name + ": " + s.Message
		}
		u.Steps[i] = s
	}
	if _, busy := u.Installing(); !busy && u.State == upgradeplan.UpgradeRunning {
		u = c.startNext(u)
	}
	if s, busy := u.Installing(); busy {
		next = max(deadline(u, s).Sub(c.now), time.Second)
	}
	return u, next
}

func deadline(u upgradeplan.Upgrade, s upgradeplan.UpgradeStep) time.Time {
	return s.StartedAt.Add(time.Duration(u.Gate.Watch+u.Gate.Timeout) + reportTimeout)
}

// progress returns the progress that the step's node has reported for the current attempt.
func (c cluster) progress(u upgradeplan.Upgrade, s upgradeplan.UpgradeStep) upgradeplan.UpgradeProgress {
	if b, ok := c.board(s.Node); ok && b.progress.ID == orderID(u, s) {
		return b.progress
	}
	return upgradeplan.UpgradeProgress{State: upgradeplan.StepWaiting}
}

// advanceStep finishes a step if its node has reported a result or the deadline has passed.
func (c cluster) advanceStep(u upgradeplan.Upgrade, s upgradeplan.UpgradeStep) upgradeplan.UpgradeStep {
	if s.State == upgradeplan.StepDone || s.State == upgradeplan.StepSkipped {
		return s
	}
	_, belongs := c.board(s.Node)
	switch p := c.progress(u, s); {
	case !belongs:
		s.State = upgradeplan.StepSkipped
		s.Message = "the node has left the cluster"
	case p.State == upgradeplan.StepDone:
		s.State = upgradeplan.StepDone
		s.Message = ""
	case s.State == upgradeplan.StepFailed:
		return s
	case p.State == upgradeplan.StepFailed:
		s.State = upgradeplan.StepFailed
		s.Message = p.Message
	case s.State == upgradeplan.StepInstalling && !c.now.Before(deadline(u, s)):
		s.State = upgradeplan.StepFailed
		s.Message = "timed out waiting for the node to report the result"
	default:
		return s
	}
	s.EndedAt = c.now
	return s
}

// startNext starts the next step, or sets the message to the reason why it is blocked.
func (c cluster) startNext(u upgradeplan.Upgrade) upgradeplan.Upgrade {
	for {
		i := c.nextStep(u)
		if i < 0 {
			u.State = upgradeplan.UpgradeDone
			u.Message = ""
			u.EndedAt = c.now
			return u
		}
		s := &u.Steps[i]
		// Skip a lost sub: it may be down for days, and the other nodes do not depend on it.
		b, _ := c.board(s.Node)
		if b.Lost() && b.Role != topology.RoleMaster && c.now.Sub(b.LostAt()) >= workload.TroublePatience {
			s.State = upgradeplan.StepSkipped
			s.Message = lostMessage
			s.EndedAt = c.now
			continue
		}
		if u.Message = c.obstacle(u, *s); u.Message == "" {
			s.State = upgradeplan.StepInstalling
			s.StartedAt = c.now
		}
		return u
	}
}

// nextStep returns the index of the first waiting step, or -1. There are two exceptions: a sub goes first as the canary
// until one node has succeeded, and the leader goes after the other masters.
func (c cluster) nextStep(u upgradeplan.Upgrade) int {
	waiting := func(also func(upgradeplan.UpgradeStep) bool) int {
		return slices.IndexFunc(u.Steps, func(s upgradeplan.UpgradeStep) bool {
			return s.State == upgradeplan.StepWaiting && also(s)
		})
	}
	first := waiting(func(upgradeplan.UpgradeStep) bool { return true })
	sub := waiting(func(s upgradeplan.UpgradeStep) bool { return s.Role == topology.RoleSub })
	switch {
	case sub >= 0 &&
		!slices.ContainsFunc(u.Steps, func(s upgradeplan.UpgradeStep) bool {
			return s.State == upgradeplan.StepDone
		}) && !u.Back:
		return sub
	case first >= 0 && u.Steps[first].Node == c.leader:
		return max(first, waiting(func(s upgradeplan.UpgradeStep) bool {
			return s.Role == topology.RoleMaster && s.Node != c.leader
		}))
	}
	return first
}

// missingMaster returns a message that names a missing master, which blocks all steps, or "" if none is missing.
func (c cluster) missingMaster() string {
	for _, b := range c.boards {
		if b.Role == topology.RoleMaster &&
			(b.Lost() || b.Seat != topology.SeatVoter && b.Seat != topology.SeatStandby) {
			return "waiting for master " + b.Name + ", which is missing"
		}
	}
	return ""
}

// obstacle returns the reason why a step cannot start, or "" if it can.
func (c cluster) obstacle(u upgradeplan.Upgrade, s upgradeplan.UpgradeStep) string {
	if missing := c.missingMaster(); missing != "" {
		return missing
	}
	if n := c.voters(); n < u.Voters {
		return fmt.Sprintf("waiting for masters: %d voting now, %d when the upgrade started", n, u.Voters)
	}
	if b, _ := c.board(s.Node); b.Lost() {
		return "waiting for " + s.Name + ", which is lost"
	}
	// Every node must check the release before any node installs it.
	for _, other := range u.Steps {
		b, _ := c.board(other.Node)
		switch state := c.progress(u, other).State; {
		case state == upgradeplan.StepInstalling:
			return "waiting for an earlier upgrade of " + other.Name + " to finish"
		case state != upgradeplan.StepPrepared && other.State == upgradeplan.StepWaiting && !b.Lost():
			return "waiting for " + other.Name + " to check and fetch the release"
		}
	}
	return ""
}

// resume continues an upgrade and retries each failed step.
func (c cluster) resume(u upgradeplan.Upgrade) upgradeplan.Upgrade {
	u.State = upgradeplan.UpgradeRunning
	u.Message = ""
	u.Steps = slices.Clone(u.Steps)
	u.Voters = c.voters() // resuming confirms any removal of a master
	for i, s := range u.Steps {
		if s.State == upgradeplan.StepFailed || s.State == upgradeplan.StepInstalling && u.Epoch != c.epoch {
			s.State = upgradeplan.StepWaiting
			s.Message = ""
			s.StartedAt = time.Time{}
			s.EndedAt = time.Time{}
			s.Attempt++
			u.Steps[i] = s
		}
	}
	u.Epoch = c.epoch
	return u
}
