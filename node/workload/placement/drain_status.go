package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// DrainState is the state of a drain, or of one instance in it.
type DrainState string

const (
	// DrainMoving means that instances are still moving or stopping.
	DrainMoving DrainState = "moving"
	// DrainDone means that nothing is left to move or stop.
	DrainDone DrainState = "done"
	// DrainStuck means that an instance fits on no other node, or that its replacement fails.
	DrainStuck DrainState = "stuck"
)

// DrainStatus is the progress of a node's drain.
type DrainStatus struct {
	// State stays moving while a replacement that has failed gets its first retries.
	State DrainState `json:"state"`
	// Reason says why the drain is stuck, and Hint what to try.
	Reason    string          `json:"reason,omitempty"`
	Hint      string          `json:"hint,omitempty"`
	Instances []DrainProgress `json:"instances"`
}

// DrainProgress is the progress of one slot in a drain.
type DrainProgress struct {
	// Slot is APP/SERVICE/SLOT.
	Slot  string     `json:"slot"`
	State DrainState `json:"state"`
	// Message is empty until the instance has stopped, has a replacement or is stuck.
	Message string `json:"message,omitempty"`
}

// Service returns the slot's service as APP/SERVICE.
func (p DrainProgress) Service() string { return p.Slot[:max(0, strings.LastIndex(p.Slot, "/"))] }

// JudgeDrain returns the status of the drain of a node. steps is the current result of Situation.Drain. Nothing records
// where an instance came from, so slots that have already left the node count only if follow lists them.
func JudgeDrain(node string, steps []DrainStep, instances []workload.InstanceStatus, follow []string) DrainStatus {
	slots := slices.Clone(follow)
	stepOf := map[string]DrainStep{}
	for _, s := range steps {
		slot := workload.SlotName(s.App, s.Service, s.Slot)
		slots = append(slots, slot)
		stepOf[slot] = s
	}
	bySlot := map[string][]workload.InstanceStatus{}
	unplaced := map[string]bool{}
	for _, i := range instances {
		slot := workload.SlotName(i.App, i.Service, i.Slot)
		if i.State != workload.StateLost {
			bySlot[slot] = append(bySlot[slot], i)
			unplaced[i.App] = unplaced[i.App] || i.Node == ""
		}
		if i.Node == node && i.State.Runs() && !i.Halted { // it may have left the plan
			slots = append(slots, slot)
		}
	}
	slices.Sort(slots)
	out := DrainStatus{State: DrainDone, Instances: []DrainProgress{}}
	var stay []string
	var fails *workload.InstanceStatus
	pausedApp := ""
	for _, slot := range slices.Compact(slots) {
		p, next := progressOf(node, stepOf[slot], bySlot[slot], unplaced)
		p.Slot = slot
		out.Instances = append(out.Instances, p)
		switch {
		case p.State == DrainDone:
		case keepsFailing(next):
			fails = &next
		case p.State == DrainStuck && stepOf[slot].paused:
			pausedApp = stepOf[slot].App
		case p.State == DrainStuck && next.Node == "":
			stay = append(stay, p.Service())
		default:
			out.State = DrainMoving
		}
	}
	if fails != nil {
		out.State = DrainStuck
		out.Reason = fmt.Sprintf("%s fails to start on %s: %s", fails.ID, fails.NodeName, fails.Reason)
		out.Hint = "the cluster keeps trying; run `piccolo app show " + fails.App + "` for details"
	} else if out.State == DrainDone && len(stay) > 0 {
		out.State = DrainStuck
		out.Reason = "no other node can run " + strings.Join(slices.Compact(stay), ", ") + ", which keeps running there"
		out.Hint = "free up capacity on another node, or stop the app with `piccolo app stop`"
	} else if out.State == DrainDone && pausedApp != "" {
		out.State = DrainStuck
		out.Reason = "the update of app " + pausedApp + " is paused, and the instances that it removes keep running there"
		out.Hint = "deploy a correction, or run `piccolo app rollback " + pausedApp + "`"
	}
	return out
}

// progressOf returns the progress of the slot with these instances, and its replacement, which is zero if there is
// none. unplaced holds the apps that have an instance without a node.
func progressOf(
	node string,
	step DrainStep,
	instances []workload.InstanceStatus,
	unplaced map[string]bool,
) (p DrainProgress, next workload.InstanceStatus) {
	listed := false
	stopped := true
	parked := step.Action != DrainMoves
	for _, i := range instances {
		if i.Node == node {
			listed = true
			stopped = stopped && (i.Halted || i.Completed)
			code := i.Why().Code // with any other reason, it waits for its data to move
			parked = parked && (i.Completed || code == workload.ReasonMaintenance || code == workload.ReasonDisplaced)
		} else if next.Node == "" || i.Ready() {
			next = i
		}
	}
	p.State = DrainMoving
	if next.Node != "" {
		p.Message = strings.TrimSuffix(fmt.Sprintf("%s on %s: %s", next.State, next.NodeName, next.Reason), ": ")
	} else if next.ID != "" {
		p.Message = "waiting: " + next.Reason
	}
	switch {
	case step.Action == DrainStays && next.Node == "":
		p.State = DrainStuck
		p.Message = cmp.Or(step.Why, p.Message)
	case stopped && next.ID == "":
		p.Message = "stopped"
		if parked || !listed {
			p.State = DrainDone
		}
	case stopped && (next.Ready() || next.Completed || next.Halted):
		p.State = DrainDone
		p.Message = "moved to " + next.NodeName
	case !listed && next.State == workload.StatePending && unplaced[next.App]:
		p.State = DrainDone // it waits for a node, which no drain provides
	case step.Action == DrainStays, keepsFailing(next):
		p.State = DrainStuck
	}
	return p, next
}

// keepsFailing reports whether a replacement has failed for good, or too often to wait for it. It allows one more
// failure than an update does, whose rollback may still provide another replacement.
func keepsFailing(i workload.InstanceStatus) bool {
	switch i.State {
	case workload.StateFailed:
		return true
	case workload.StateBackOff, workload.StateUnhealthy:
		return i.Failures > crashes
	}
	return false
}
