package topology

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// NodeStatus is a node's lifecycle state.
type NodeStatus string

const (
	// StatusNone is the state before a node registers and after its record is removed.
	StatusNone NodeStatus = ""
	// StatusPending means that the node is waiting for approval to join.
	StatusPending NodeStatus = "Pending"
	// StatusInitializing means that the node is approved but has not been Ready yet.
	StatusInitializing NodeStatus = "Initializing"
	// StatusReady means that the node can be assigned work.
	StatusReady NodeStatus = "Ready"
	// StatusNotReady means that the node cannot be assigned work. Node.Reasons explains why.
	StatusNotReady NodeStatus = "NotReady"
	// StatusMaintenance means that an administrator has taken the node out of service.
	StatusMaintenance NodeStatus = "Maintenance"
	// StatusTerminating means that the node is leaving. Its record is removed once it has left.
	StatusTerminating NodeStatus = "Terminating"
)

// Statuses returns all states in lifecycle order.
func Statuses() []NodeStatus {
	return []NodeStatus{
		StatusPending,
		StatusInitializing,
		StatusReady,
		StatusNotReady,
		StatusMaintenance,
		StatusTerminating,
	}
}

// Signal is an event that changes a node's state.
type Signal string

const (
	SignalRequested  Signal = "requested"  // a registration is awaiting approval
	SignalApproved   Signal = "approved"   // by a valid token, or by an administrator
	SignalRejected   Signal = "rejected"   // by an administrator
	SignalExpired    Signal = "expired"    // not approved or rejected in time
	SignalConfigured Signal = "configured" // plan applied, first heartbeat, readiness passed
	SignalStalled    Signal = "stalled"    // readiness failed, or InitializingTimeout expired
	SignalImpaired   Signal = "impaired"   // at least one reason is active
	SignalRecovered  Signal = "recovered"  // every reason is cleared
	SignalMaintain   Signal = "maintain"   // by an administrator
	SignalResume     Signal = "resume"     // by an administrator
	SignalRemove     Signal = "remove"     // by an administrator, or by the node itself
	SignalReleased   Signal = "released"   // the agent has left, or TerminatingGrace expired
)

// InitializingTimeout is how long a node may take from approval to its first
// heartbeat before it is NotReady.
const InitializingTimeout = 30 * time.Second

// TerminatingGrace is how long a Terminating node has to leave before its record is removed anyway.
const TerminatingGrace = 30 * time.Second

// ErrTransition is returned for a signal that is not allowed in the current state.
var ErrTransition = errors.New("not allowed in the current state")

// Transition is one edge of the node state machine.
type Transition struct {
	From   NodeStatus
	Signal Signal
	To     NodeStatus
	// Impaired, if set, replaces To while any reason is active.
	Impaired NodeStatus
}

// Transitions returns all allowed transitions.
func Transitions() []Transition {
	return []Transition{
		{From: StatusNone, Signal: SignalRequested, To: StatusPending},
		{From: StatusPending, Signal: SignalApproved, To: StatusInitializing},
		{From: StatusPending, Signal: SignalRejected, To: StatusTerminating},
		{From: StatusPending, Signal: SignalExpired, To: StatusTerminating},
		{From: StatusInitializing, Signal: SignalConfigured, To: StatusReady},
		{From: StatusInitializing, Signal: SignalStalled, To: StatusNotReady},
		{From: StatusReady, Signal: SignalImpaired, To: StatusNotReady},
		{From: StatusNotReady, Signal: SignalRecovered, To: StatusReady},
		{From: StatusReady, Signal: SignalMaintain, To: StatusMaintenance},
		{From: StatusNotReady, Signal: SignalMaintain, To: StatusMaintenance},
		{From: StatusMaintenance, Signal: SignalResume, To: StatusReady, Impaired: StatusNotReady},
		{From: StatusPending, Signal: SignalRemove, To: StatusTerminating},
		{From: StatusInitializing, Signal: SignalRemove, To: StatusTerminating},
		{From: StatusReady, Signal: SignalRemove, To: StatusTerminating},
		{From: StatusNotReady, Signal: SignalRemove, To: StatusTerminating},
		{From: StatusMaintenance, Signal: SignalRemove, To: StatusTerminating},
		{From: StatusTerminating, Signal: SignalReleased, To: StatusNone},
	}
}

// Apply returns n after the signal, given the currently active reasons and the time of the change. In addition to
// Transitions, it enforces that a NotReady node has at least one reason and a Ready node has none. If the signal is not
// allowed, Apply returns n unchanged and an error that wraps ErrTransition.
func Apply(n Node, signal Signal, reasons Reasons, at time.Time) (Node, error) {
	i := slices.IndexFunc(Transitions(), func(t Transition) bool { return t.From == n.Status && t.Signal == signal })
	if i < 0 {
		return n, fmt.Errorf("%s node %s: %w: the node is %s", signal, n.Name, ErrTransition, n.Status.Word())
	}
	t := Transitions()[i]
	to := t.To
	if len(reasons) > 0 && t.Impaired != "" {
		to = t.Impaired
	}
	switch {
	case to == StatusNotReady && len(reasons) == 0:
		return n, fmt.Errorf("%s node %s: %w: NotReady needs a reason", signal, n.Name, ErrTransition)
	case to == StatusReady && len(reasons) > 0:
		return n, fmt.Errorf("%s node %s: %w: %s is still active", signal, n.Name, ErrTransition, reasons)
	}
	out := n.withReasons(reasons, at)
	out.Status = to
	out.StatusSince = at
	return out, nil
}

// Settle returns the signal that the active reasons trigger in state s, or "" if there is none.
func (s NodeStatus) Settle(reasons Reasons) Signal {
	switch {
	case s == StatusReady && len(reasons) > 0:
		return SignalImpaired
	case s == StatusNotReady && len(reasons) == 0:
		return SignalRecovered
	}
	return ""
}

// Word returns the state for display. StatusNone is "unknown".
func (s NodeStatus) Word() string {
	if s == StatusNone {
		return "unknown"
	}
	return string(s)
}
