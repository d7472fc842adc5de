package volumebackup

import (
	"context"
	"errors"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// cleanupTimeout limits the work that follows a canceled backup.
const cleanupTimeout = 15 * time.Second

var errInterrupted = api.Interruptedf("the leader changed or restarted before it was finished").
	WithHint("it is repeated automatically")

// lane runs one backup at a time, which bounds their memory. Protected volumes have their own, so that their uploads do
// not wait for a large archive.
type lane struct {
	// turn has capacity 1.
	turn chan struct{}

	// term ends when the leadership that states belongs to does. Service.mu guards both.
	term   context.Context
	states map[[2]string]*state // by task name and target
}

func newLane() *lane { return &lane{turn: make(chan struct{}, 1), states: map[[2]string]*state{}} }

func (s *Service) laneOf(t task) *lane {
	if t.protected() {
		return s.protected
	}
	return s.plain
}

// currentTerm returns the context of this master's leadership, or nil.
func (s *Service) currentTerm(t task) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term := s.laneOf(t).term; term != nil && term.Err() == nil {
		return term
	}
	return nil
}

// awaitTurn waits for a task's turn. The returned context ends with the term, so that only one master writes to a
// target.
func (s *Service) awaitTurn(ctx context.Context, t task) (_ context.Context, leave func(), _ error) {
	turn := s.laneOf(t).turn
	ctx, cancel := context.WithCancelCause(ctx)
	stop := func() bool { return false }
	if term := s.currentTerm(t); term != nil {
		stop = context.AfterFunc(term, func() { cancel(errInterrupted) })
	}
	release := func() { stop(); cancel(nil) }
	select {
	case turn <- struct{}{}:
		return ctx, func() { release(); <-turn }, nil
	case <-ctx.Done():
		release()
		return nil, nil, api.Interruptedf("it was interrupted while another backup was running").WithHint("try again")
	}
}

// run backs up a group of tasks with the same target, and records the outcome. A scheduled run uploads nothing if all
// are unchanged.
func (s *Service) run(ctx context.Context, group []task, manual bool) (err error) {
	first := group[0]
	force := manual
	defer func() { err = Explain(err, "cannot back up %s", first.label()) }()
	op.Report(ctx, op.Progress{Text: "preparing the backup of " + first.label()})
	ctx, leave, err := s.awaitTurn(ctx, first)
	if err != nil {
		return err
	}
	defer leave()

	for _, t := range group {
		s.withState(t, func(st *state) {
			st.Running = true
			force = force || st.repeat
		})
		defer s.withState(t, func(st *state) { st.Running = false })
	}
	if first.protected() {
		err = s.attemptDisk(ctx, group, force)
	} else {
		err = s.attemptArchives(ctx, group, force)
	}

	// A canceled backup is not a failure. If this master still leads, the user has canceled it.
	if err != nil && ctx.Err() != nil {
		if s.currentTerm(first) != nil && !errors.Is(context.Cause(ctx), errInterrupted) {
			s.clearUnfinished(ctx, group)
		}
		return context.Cause(ctx)
	}
	for _, t := range group {
		s.recordOutcome(t, err, !manual && !t.Stop)
	}
	return err
}

// clearUnfinished keeps the next leader from repeating a backup that the user has canceled, if the target responds.
func (s *Service) clearUnfinished(ctx context.Context, group []task) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if st, err := s.Open(ctx, group[0].To); err == nil {
		defer st.Close()
		for _, t := range group {
			_ = (&Series{Dir: t.dir(), unfinished: true}).Finish(ctx, st)
		}
	}
}
