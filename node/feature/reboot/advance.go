package reboot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// stateTimeout limits each state of a step. It allows for an image pull or a file system check on an SD card.
const stateTimeout = 15 * time.Minute

// The values of RebootStep.State.
const (
	stateWaiting   = "waiting"
	stateDraining  = "draining"
	stateRebooting = "rebooting"
	stateStarting  = "starting"
	stateDone      = "done"
	stateFailed    = "failed"
)

// Reboot is a request to reboot nodes one at a time, and its progress. It ends at the first step that fails.
type Reboot struct {
	ID    string       `json:"id"`
	Steps []RebootStep `json:"steps"`
	// Unready lists the services, as APP/SERVICE, that lacked ready instances at the start. No step waits for them.
	Unready  []string `json:"unready,omitempty"`
	Canceled bool     `json:"canceled,omitempty"`
	// Epoch is the number of the cluster's epoch at the start. A restored backup does not continue a reboot.
	Epoch uint64 `json:"epoch"`
	// StartedAt keeps the schedule from starting a second reboot in the same window.
	StartedAt time.Time `json:"started_at,omitzero"`
}

// RebootStep is the reboot of one node.
type RebootStep struct {
	Node string `json:"node"`
	Name string `json:"name"`
	// State is waiting, draining, rebooting, starting, done or failed.
	State string `json:"state"`
	// Message says what the step is waiting for, or why it failed.
	Message string `json:"message,omitempty"`
	// Boot identifies the boot to end, so that a repeated order never causes a second reboot.
	Boot string `json:"boot"`
	// Drained means that the step has put the node into maintenance, and must resume it.
	Drained bool `json:"drained,omitempty"`
}

func (s RebootStep) text() string { return strings.TrimSuffix(s.State+": "+s.Message, ": ") }

// InProgress reports whether the reboot has not ended yet.
func (r Reboot) InProgress() bool { return r.current() != nil }

// current returns the step in progress, or nil if the reboot has ended.
func (r Reboot) current() *RebootStep {
	i := slices.IndexFunc(r.Steps, func(s RebootStep) bool { return s.State != stateDone })
	if i < 0 || r.Steps[i].State == stateFailed {
		return nil
	}
	return &r.Steps[i]
}

// facts is the state of the cluster.
type facts struct {
	nodes []topology.Node
	apps  []workload.AppStatus
	// volumes has the protected volumes of deployed apps, and unreached the IDs of the masters that are disconnected
	// from the store.
	volumes   []volume.VolumeCopy
	unreached []string
	upgrading bool
	epoch     uint64

	// The other fields describe the current step: the time in its state, the status of its drain, and
	// its node's answer.
	waited  time.Duration
	drain   placement.DrainStatus
	boot    string
	refusal error
	// job names a run that the drain could break. jobTimeout is the longest that such a run may take.
	job        string
	jobTimeout time.Duration
}

func (f facts) masters() []topology.Node {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(n topology.Node) bool { return n.Role != topology.RoleMaster })
}

// plan orders the nodes: subs, masters, the leader. A bad system update then stops at the least important node.
func (f facts) plan(nodes []topology.Node, leader string) Reboot {
	rank := func(n topology.Node) int {
		return slices.Index([]bool{n.Role != topology.RoleMaster, n.ID != leader, true}, true)
	}
	lean.SortFunc(nodes, func(a, b topology.Node) int {
		return cmp.Or(rank(a)-rank(b), strings.Compare(a.Name, b.Name))
	})
	r := Reboot{Unready: f.unready(nil), Epoch: f.epoch}
	for _, n := range nodes {
		r.Steps = append(r.Steps, RebootStep{Node: n.ID, Name: n.Name, State: stateWaiting})
	}
	return r
}

// advance updates the current step, and returns the signal for its node, if any. Both must be stored atomically.
func (f facts) advance(r *Reboot) (signal topology.Signal) {
	s := r.current()
	var n topology.Node
	if i := slices.IndexFunc(f.nodes, func(n topology.Node) bool { return n.ID == s.Node }); i >= 0 {
		n = f.nodes[i]
	}
	maintained := n.Status == topology.StatusMaintenance
	next, why := f.next(*r, *s, n)
	switch {
	case n.ID == "" || n.Status == topology.StatusTerminating:
		next = stateFailed
		why = "the node has left the cluster"
	case r.Epoch != f.epoch:
		next = stateFailed
		why = "the masters were restored or recovered"
	case r.Canceled && (s.State == stateWaiting || s.State == stateDraining):
		next = stateFailed
		why = "canceled"
	case s.State == stateDraining && !maintained:
		next = stateFailed
		why = "the node was resumed before it was drained"
	case why != "" && r.Canceled && s.State == stateStarting:
		next = stateDone
		why = ""
	case why != "" && f.waited >= stateTimeout+f.jobTimeout:
		next = stateFailed
		why = fmt.Sprintf("timed out after %.0f minutes: %s", (stateTimeout + f.jobTimeout).Minutes(), why)
	case why != "":
		next = s.State
	}
	s.State = next
	s.Message = why
	switch {
	case next == stateDraining && !maintained:
		s.Drained = true
		signal = topology.SignalMaintain
	case next != stateDraining && next != stateRebooting && s.Drained:
		// A node that has not returned is resumed too, because maintenance would silence its alerts.
		s.Drained = false
		if maintained {
			signal = topology.SignalResume
		}
	}
	return signal
}

// next returns the state that follows s, and the reason why s cannot enter it yet, or "".
func (f facts) next(r Reboot, s RebootStep, n topology.Node) (state, why string) {
	lost := ""
	if n.Lost() {
		lost = "the node is lost"
	}
	switch s.State {
	case stateWaiting:
		return stateDraining, cmp.Or(lost, f.missing(), f.unsettled(r.Unready), f.job)
	case stateDraining:
		// Any service may need one that has stopped with the node, so waiting for readiness would only
		// prolong the outage.
		return stateRebooting, cmp.Or(lost, f.missing(), f.undrained(n), f.unprotected())
	case stateRebooting:
		switch {
		case f.refusal != nil && !n.Lost() && f.waited >= stateTimeout:
			return stateStarting, f.refusal.Error()
		case f.refusal != nil || f.boot == s.Boot || n.Lost():
			return stateStarting, "the node has not returned yet"
		}
		return stateStarting, ""
	}
	if len(n.Reasons) > 0 {
		return stateDone, "the node is not ready: " + n.Reasons.String()
	}
	// A user's choice, so the instances that are bound to the node stay stopped.
	if n.Status == topology.StatusMaintenance {
		return stateDone, f.missing()
	}
	return stateDone, cmp.Or(f.missing(), f.unsettled(r.Unready))
}

// missing returns the reason why the masters cannot spare a node now, or "".
func (f facts) missing() string {
	for _, n := range f.masters() {
		if n.Lost() || slices.Contains(f.unreached, n.ID) {
			return "master " + n.Name + " is missing"
		}
		if n.Seat != topology.SeatVoter && n.Seat != topology.SeatStandby {
			return "master " + n.Name + " is not in sync with the others yet"
		}
	}
	if f.upgrading {
		return "an upgrade is in progress"
	}
	return ""
}

// unready returns the services that lack ready instances, other than those in except.
func (f facts) unready(except []string) (out []string) {
	for _, a := range f.apps {
		for _, s := range a.Services {
			ref := a.Name + "/" + s.Name
			if a.State != workload.AppStopped && s.Good < s.Wanted && !slices.Contains(except, ref) {
				out = append(out, ref)
			}
		}
	}
	return out
}

// unsettled names a service or protected volume that is still recovering, or returns "".
func (f facts) unsettled(except []string) string {
	why := f.unprotected()
	if services := f.unready(except); why == "" && len(services) > 0 {
		return services[0] + " is not ready"
	}
	return why
}

// unprotected names a protected volume that is still recovering, or returns "".
func (f facts) unprotected() string {
	for _, v := range f.volumes {
		if v.Disk.State == "moving" || v.Disk.State == "failing over" {
			return "volume " + v.Ref() + " is " + v.Disk.State
		}
		for _, c := range v.Disk.Copies {
			if c.State == "catching up" {
				return "the copy of " + v.Ref() + " on " + c.Node + " is catching up"
			}
		}
	}
	return ""
}

// undrained names something that is still leaving the node, or returns "". An instance that is stuck goes down with it.
func (f facts) undrained(n topology.Node) string {
	for _, p := range f.drain.Instances {
		if p.State == placement.DrainMoving {
			return p.Service() + " is still running on the node"
		}
	}
	for _, v := range f.volumes {
		if v.Disk.Writer == n.Name && v.Disk.Movable() {
			return "volume " + v.Ref() + " is moving"
		}
	}
	return ""
}
