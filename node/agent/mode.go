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

// Mode is how the agent stands with the masters. It decides what the node says
// and what it allows, never what runs on it.
type Mode string

const (
	// ModeOnline: attached to a master, which has all that this node had to say.
	ModeOnline Mode = "Online"
	// ModeSuspect: attached to a master that may be gone; it is being asked.
	ModeSuspect Mode = "Suspect"
	// ModeOffline: no master can be reached; work goes on by the newest plan.
	ModeOffline Mode = "Offline"
	// ModeCatchingUp: attached to a master, which does not have all yet that
	// happened while there was none.
	ModeCatchingUp Mode = "CatchingUp"
	// ModeRemoved: the cluster has removed this node.
	ModeRemoved Mode = "Removed"
)

// Attached reports whether a session with a master is open.
func (m Mode) Attached() bool { return m == ModeOnline || m == ModeCatchingUp || m == ModeSuspect }

// Signal is what changes a Mode.
type Signal string

const (
	// SignalAttached: a master has opened a session.
	SignalAttached Signal = "attached"
	// SignalDoubted: the master has been silent for too long, or others lost it.
	SignalDoubted Signal = "doubted"
	// SignalAssured: a master that was doubted has answered.
	SignalAssured Signal = "assured"
	// SignalLost: the session has ended, or none can be opened.
	SignalLost Signal = "lost"
	// SignalCaughtUp: nothing waits to be sent any more.
	SignalCaughtUp Signal = "caughtUp"
	// SignalRemoved: a master says that the cluster has removed this node.
	SignalRemoved Signal = "removed"
)

// Transition is one line of the table: from a mode, by a signal, to a mode.
type Transition struct {
	From   Mode
	Signal Signal
	To     Mode
	// Waiting is the mode instead of To while something waits to be sent, where
	// the two differ.
	Waiting Mode
}

// Transitions returns the whole table. A signal that it does not list changes
// nothing.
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

// After is the mode after a signal, given whether something waits to be sent.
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

// Operation is something that a mode allows or does not.
type Operation string

const (
	// OperationHistory: send a master what happened before. A connection that is
	// doubted carries nothing that can wait.
	OperationHistory Operation = "history"
	// OperationNeighbour: take a newer plan from a node that is no master.
	OperationNeighbour Operation = "neighbour"
)

// Allows reports whether the node does an operation in this mode.
func (m Mode) Allows(op Operation) bool {
	switch op {
	case OperationHistory:
		return m == ModeOnline || m == ModeCatchingUp
	case OperationNeighbour:
		return m == ModeOffline
	}
	return false
}

// maxTold bounds how many kinds of reasons are said while the mode stays.
const maxTold = 8

// applySignal changes the mode as the table says; an unchanged one keeps its time.
// master is who gave an attached, why the reason for a lost or a removed. A mode
// and each kind of reason for it are said once: an agent that cannot attach tries
// every second or two, for months perhaps. A doubt is over in less than a second,
// one way or the other, and is not said at all: on a bad link there are many.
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
	st, news := a.status, false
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

// setMode notes the mode and what goes with it. The caller holds mu.
func (a *Agent) setMode(s Signal, mode Mode, master string, why error) {
	st, now := &a.status, a.moment()
	calm := mode == ModeOnline || mode == ModeCatchingUp
	switch {
	case s == SignalAttached:
		a.attached, a.since, st.Master = now, now, master
	case calm:
		a.since = a.attached
	case st.Mode != mode:
		a.since = now
	}
	if st.Mode != mode && mode != ModeSuspect && s != SignalAssured {
		a.loggedReasons = map[string]bool{}
	}
	st.Mode, st.Reason = mode, ""
	if !mode.Attached() {
		st.Master = ""
	}
	switch {
	case why != nil:
		st.Reason = why.Error()
	case mode == ModeSuspect:
		st.Reason = "the master is being asked whether it still answers"
	}
}

// moment is when something happened, for people.
type moment struct {
	// at is the time by the node's clock, which may be set meanwhile.
	at time.Time
	// up is the same by the clock that counts suspend and that nobody sets; 0 where
	// it was before this run of the machine.
	up time.Duration
}

// clockStep is how much further than the time that has passed the node's clock has
// moved when it counts as set.
const clockStep = time.Second

func (a *Agent) moment() moment { return moment{at: a.opts.Now(), up: a.opts.Clock.Now()} }

// redated is m by what the node's clock says now.
func (a *Agent) redated(m moment) moment {
	now := a.moment()
	if at := now.at.Add(m.up - now.up); m.up != 0 && at.Sub(m.at).Abs() > clockStep {
		m.at = at
	}
	return m
}

// logMode tells of a mode or of another reason for it; first: of the mode itself.
func (a *Agent) logMode(st Status, first bool, why error) {
	is := "agent is "
	if !first {
		is = "agent is still "
	}
	level, attrs := slog.LevelInfo, []any{"master", st.Master, "reason", st.Reason}
	switch {
	case errors.Is(why, topology.ErrIdentityInUse):
		level = slog.LevelError
		attrs = append(attrs, "hint", "`piccolo status` here says what to do")
	case st.Mode == ModeOffline:
		level = slog.LevelWarn
	}
	a.opts.Logger.Log(context.Background(), level, is+string(st.Mode), attrs...)
	if st.Mode == ModeCatchingUp {
		return // that it is attached is told when it has caught up: each entry costs flash
	}
	reason := st.Reason
	if st.Mode.Attached() {
		reason = "attached to " + st.Master
	}
	a.event("Mode", workload.SeverityInfo, string(st.Mode)+": "+reason)
}

// isNewReason notes a reason and reports whether its kind is new in this mode. The
// caller holds mu.
func (a *Agent) isNewReason(reason string) bool {
	kind := kindOf(reason)
	if a.loggedReasons[kind] || len(a.loggedReasons) == maxTold {
		return false
	}
	a.loggedReasons[kind] = true
	return true
}

// kindOf is a reason without its figures: ports and times differ each time.
func kindOf(reason string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsDigit(r) {
			return -1
		}
		return r
	}, reason)
}

// heard notes that a master has just said something.
func (a *Agent) heard() {
	at := a.moment()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.heardLast = at
}
