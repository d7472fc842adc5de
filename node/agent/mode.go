package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Mode is the state of the agent's connection to the masters. It determines what the node reports and allows, never
// which containers run.
type Mode string

const (
	// ModeOnline means that the agent is attached to a master and has no backlog.
	ModeOnline Mode = "Online"
	// ModeSuspect means that the attached master may be down and is being probed.
	ModeSuspect Mode = "Suspect"
	// ModeOffline means that no master is reachable. The node keeps running its latest plan.
	ModeOffline Mode = "Offline"
	// ModeCatchingUp means that the agent is attached to a master and is uploading its backlog of events.
	ModeCatchingUp Mode = "CatchingUp"
	// ModeRemoved means that the node was removed from the cluster.
	ModeRemoved Mode = "Removed"
)

// Attached reports whether a session with a master is open.
func (m Mode) Attached() bool { return m == ModeOnline || m == ModeCatchingUp || m == ModeSuspect }

// Signal is an event that changes the Mode.
type Signal string

const (
	// SignalAttached means that a master accepted a session.
	SignalAttached Signal = "attached"
	// SignalDoubted means that the master has been silent for too long or other nodes have lost it.
	SignalDoubted Signal = "doubted"
	// SignalAssured means that a suspect master responded.
	SignalAssured Signal = "assured"
	// SignalLost means that the session ended or none could be opened.
	SignalLost Signal = "lost"
	// SignalCaughtUp means that the backlog has been sent.
	SignalCaughtUp Signal = "caughtUp"
	// SignalRemoved means that a master reported this node as removed.
	SignalRemoved Signal = "removed"
)

// Transition is one row of the state transition table.
type Transition struct {
	From   Mode
	Signal Signal
	To     Mode
	// Waiting, if set, replaces To while there are unsent entries.
	Waiting Mode
}

// Transitions returns the state transition table. Signals that are not listed leave the mode unchanged.
func Transitions() []Transition {
	return []Transition{
		{From: ModeOffline, Signal: SignalAttached, To: ModeOnline, Waiting: ModeCatchingUp},
		{From: ModeOffline, Signal: SignalRemoved, To: ModeRemoved},
		{From: ModeCatchingUp, Signal: SignalCaughtUp, To: ModeOnline},
		{From: ModeCatchingUp, Signal: SignalDoubted, To: ModeSuspect},
		{From: ModeCatchingUp, Signal: SignalLost, To: ModeOffline},
		{From: ModeCatchingUp, Signal: SignalRemoved, To: ModeRemoved},
		{From: ModeOnline, Signal: SignalDoubted, To: ModeSuspect},
		{From: ModeOnline, Signal: SignalLost, To: ModeOffline},
		{From: ModeOnline, Signal: SignalRemoved, To: ModeRemoved},
		{From: ModeSuspect, Signal: SignalAssured, To: ModeOnline, Waiting: ModeCatchingUp},
		{From: ModeSuspect, Signal: SignalLost, To: ModeOffline},
		{From: ModeSuspect, Signal: SignalRemoved, To: ModeRemoved},
	}
}

// After returns the mode that follows signal s, given whether there are unsent entries.
func (m Mode) After(s Signal, waiting bool) Mode {
	all := Transitions()
	i := slices.IndexFunc(all, func(t Transition) bool { return t.From == m && t.Signal == s })
	switch {
	case i < 0:
		return m
	case waiting && all[i].Waiting != "":
		return all[i].Waiting
	}
	return all[i].To
}

// Operation is an action that only some modes allow.
type Operation string

const (
	// OperationHistory uploads events to a master. It is deferred while the master is suspect.
	OperationHistory Operation = "history"
	// OperationNeighbour accepts a newer plan from a node that is not a master.
	OperationNeighbour Operation = "neighbour"
)

// Allows reports whether op is allowed in mode m.
func (m Mode) Allows(op Operation) bool {
	switch op {
	case OperationHistory:
		return m == ModeOnline || m == ModeCatchingUp
	case OperationNeighbour:
		return m == ModeOffline
	}
	return false
}

// maxLoggedReasons limits the kinds of reasons logged while the mode stays the same.
const maxLoggedReasons = 8

// applySignal performs the transition for s. master is set for SignalAttached, and why for SignalLost and
// SignalRemoved. An unchanged mode keeps its start time.
//
// Each mode and kind of reason is logged once, because an offline agent may retry every second or two for months.
// ModeSuspect is never logged: it lasts less than a second and is frequent on a poor link.
func (a *Agent) applySignal(s Signal, master string, why error) {
	waits := a.unsent() > 0
	a.mu.Lock()
	before := a.status.Mode
	mode := before.After(s, waits)
	if mode == before && !(s == SignalLost && mode == ModeOffline) {
		a.mu.Unlock()
		return
	}
	a.setMode(s, mode, master, why)
	st := a.status
	news := false
	first := len(a.loggedReasons) == 0
	if mode != ModeSuspect && s != SignalAssured {
		news = a.isNewReason(st.Reason)
	}
	a.mu.Unlock()
	if mode != before {
		wake.Up(a.wake.silence)
	}
	if news {
		a.logMode(st, first, why)
	}
}

// setMode updates the mode and the related status fields. The caller must hold mu.
func (a *Agent) setMode(s Signal, mode Mode, master string, why error) {
	st := &a.status
	now := a.moment()
	calm := mode == ModeOnline || mode == ModeCatchingUp
	switch {
	case s == SignalAttached:
		a.attached = now
		a.since = now
		st.Master = master
	case calm:
		a.since = a.attached
	case st.Mode != mode:
		a.since = now
	}
	if st.Mode != mode && mode != ModeSuspect && s != SignalAssured {
		a.loggedReasons = map[string]bool{}
	}
	st.Mode = mode
	st.Reason = ""
	st.Code = refusalCode(why)
	if !mode.Attached() {
		st.Master = ""
	}
	switch {
	case why != nil:
		st.Reason = why.Error()
	case mode == ModeSuspect:
		st.Reason = "checking whether the master is still reachable"
	}
}

// refusalCode identifies why the masters refuse this node, if they do.
func refusalCode(err error) workload.ReasonCode {
	switch {
	case errors.Is(err, topology.ErrIdentityInUse):
		return workload.ReasonIdentityInUse
	case errors.Is(err, topology.ErrUnknownNode):
		return workload.ReasonUnknownNode
	}
	return ""
}

// moment is a timestamp for display that can be corrected after the clock is set.
type moment struct {
	// at is the time on the node's wall clock.
	at time.Time
	// up is the same instant on the boot-time clock, or 0 if it was in an earlier boot.
	up time.Duration
}

// clockStep is how far the wall clock must deviate from elapsed time to count as having been set.
const clockStep = time.Second

func (a *Agent) moment() moment { return moment{at: a.opts.Now(), up: a.opts.Clock.Now()} }

// redated returns m corrected for any change to the wall clock.
func (a *Agent) redated(m moment) moment {
	now := a.moment()
	if at := now.at.Add(m.up - now.up); m.up != 0 && at.Sub(m.at).Abs() > clockStep {
		m.at = at
	}
	return m
}

// logMode logs a new mode if first is true, and otherwise a new reason for the current mode.
func (a *Agent) logMode(st Status, first bool, why error) {
	is := "agent is "
	if !first {
		is = "agent is still "
	}
	level := slog.LevelInfo
	attrs := []any{"master", st.Master, "reason", st.Reason}
	switch {
	case errors.Is(why, topology.ErrIdentityInUse):
		level = slog.LevelError
		attrs = append(attrs, "hint", "run `piccolo status` on this node for instructions")
	case st.Mode == ModeOffline:
		level = slog.LevelWarn
	}
	a.opts.Logger.Log(context.Background(), level, is+string(st.Mode), attrs...)
	if st.Mode == ModeCatchingUp {
		return // save a disk write: the event follows when the agent has caught up
	}
	reason := st.Reason
	if st.Mode.Attached() {
		reason = "attached to " + st.Master
	}
	a.event("Mode", workload.SeverityInfo, string(st.Mode)+": "+reason)
}

// isNewReason records a reason and reports whether its kind is new in this mode. The caller must hold mu.
func (a *Agent) isNewReason(reason string) bool {
	kind := kindOf(reason)
	if a.loggedReasons[kind] || len(a.loggedReasons) == maxLoggedReasons {
		return false
	}
	a.loggedReasons[kind] = true
	return true
}

// kindOf strips the digits from a reason, because ports and times differ on each attempt.
func kindOf(reason string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsDigit(r) {
			return -1
		}
		return r
	}, reason)
}

// recordContact records that a message just arrived from a master.
func (a *Agent) recordContact() {
	at := a.moment()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lastContact = at
}
