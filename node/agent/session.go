package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// onNotice obeys one message of the master. The node counts as attached once it has
// the first view: that says what part of the history the master is of, and what it
// has lost, which decides on the master's plan.
func (s *session) onNotice(ctx context.Context, n workload.Notice) {
	if n.View != nil {
		if err := s.a.checkEpoch(n.View.Epoch); err != nil {
			select {
			case s.refused <- err:
			default:
			}
			return
		}
	}
	s.a.heard()
	switch {
	case n.View != nil:
		s.markAttached()
		s.a.setView(*n.View)
	case n.Keyring != nil:
		s.a.opts.Node.SetKeyring(*n.Keyring)
	case n.Removed != "":
		s.a.applySignal(SignalRemoved, "", errors.New(n.Removed))
		wake.Up(s.removed)
	case n.Hold != 0:
		s.a.opts.Node.KeepBackup(n.Hold)
	case n.Ping != 0:
		s.answer(workload.Answer{Pong: n.Ping})
	case n.StatsQuery != 0:
		s.asked.Go(func() { // bounded by callTimeout and by the master's own bound of questions
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			s.answer(workload.Answer{Stats: s.a.stats(ctx, n.StatsQuery)})
		})
	case n.Open != nil:
		s.asked.Go(func() { s.openStream(ctx, *n.Open) })
	case n.PlanRevision != 0:
		s.a.fetchNewerPlan(n.PlanRevision)
	}
}

// markAttached notes once that the session is one.
func (s *session) markAttached() {
	select {
	case <-s.attached:
	default:
		s.a.setPlanConfirmed(false)
		close(s.attached)
		s.a.applySignal(SignalAttached, s.master, nil)
	}
}

func (s *session) answer(a workload.Answer) {
	select {
	case s.answers <- a:
	default:
		s.a.opts.Logger.Warn("answer dropped: too many wait", "master", s.master)
	}
}

// ready waits for the session to be accepted.
func (s *session) ready(ctx context.Context) error {
	select {
	case <-s.attached:
		return nil
	case <-time.After(callTimeout):
		return fmt.Errorf("attach: %w", errDoubt)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// heartbeats sends a sign of life at once and then at the plan's interval.
func (s *session) heartbeats(ctx context.Context) error {
	for {
		if err := s.heartbeat(ctx, callTimeout); err != nil {
			return err
		}
		select {
		case <-time.After(s.a.interval()):
		case <-s.a.wake.interval:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// confirmMaster sends a sign of life of its own whenever the master is doubted: the
// regular one may be on its way already, with all the time in the world.
func (s *session) confirmMaster(ctx context.Context) error {
	for {
		select {
		case <-s.a.wake.doubt:
		case <-ctx.Done():
			return ctx.Err()
		}
		s.a.applySignal(SignalDoubted, "", nil)
		if err := s.heartbeat(ctx, doubtTimeout); err != nil {
			return err
		}
		s.a.applySignal(SignalAssured, "", nil)
	}
}

func (s *session) heartbeat(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	standing := s.a.Status()
	sent := s.a.opts.Clock.Now()
	reply, err := s.link.Heartbeat(ctx, workload.Heartbeat{
		Node: s.a.opts.Identity.ID, Sequence: s.last.Add(1), Usage: s.a.figures.usage(ctx),
		AppliedRevision: standing.PlanRevision, ApplyError: standing.ApplyError, Held: s.a.opts.Node.HeldBackup(),
	})
	if err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("heartbeat: %w: %w", errDoubt, err)
		}
		return fmt.Errorf("heartbeat: %w", err)
	}
	s.a.heard()
	before := s.a.opts.Now()
	s.a.opts.Node.ObserveTime(reply.MasterTime)
	s.timed.mark()
	set := s.a.opts.Now().Sub(before) > time.Minute
	s.a.acknowledged(sent, reply)
	s.a.fetchNewerPlan(reply.PlanRevision)
	s.a.acknowledgedHistory(reply.History)
	s.a.retryEpoch()
	s.a.opts.Node.SetNewestPlan(reply.NewestPlan)
	if set { // the view was kept with a date from before that
		s.a.keepView()
	}
	return nil
}

// reports sends the newest report whenever it changed. One that the master
// does not take for what is in it would not be taken a second time either: it
// is said once, and the session goes on.
func (s *session) reports(ctx context.Context) error {
	if err := s.a.awaitFirstLook(ctx); err != nil {
		return err
	}
	for first := true; ; {
		err := s.call(ctx, func(ctx context.Context) error { return s.link.Report(ctx, s.a.report()) })
		switch {
		case errors.Is(err, topology.ErrInvalid):
			s.a.opts.Logger.Error("the master does not take this node's report", "error", err)
		case err != nil:
			return fmt.Errorf("report: %w", err)
		case first: // what it says may decide on the lease
			wake.Up(s.a.wake.interval)
		}
		s.reported.mark()
		first = false
		select {
		case <-s.a.wake.report:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// plans fetches, obeys and confirms.
func (s *session) plans(ctx context.Context) error {
	for {
		if err := s.fetchPlan(ctx); err != nil {
			return fmt.Errorf("fetch plan: %w", err)
		}
		s.planned.mark()
		select {
		case <-s.a.wake.plan:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// fetchPlan ends when there is nothing newer, and has confirmed that.
func (s *session) fetchPlan(ctx context.Context) error {
	for {
		standing := s.a.Status()
		var plan *workload.Plan
		err := s.call(ctx, func(ctx context.Context) (err error) {
			plan, err = s.link.Plan(ctx, s.a.opts.Identity.ID, standing.PlanRevision, standing.ApplyError)
			return err
		})
		if err != nil {
			return err
		}
		if plan == nil {
			s.a.confirmed()
			s.a.setPlanConfirmed(true)
			return nil
		}
		if !s.a.acceptPlan(*plan) {
			// Refused: the reason goes with this confirmation, and the next
			// plan is another attempt.
			standing = s.a.Status()
			return s.call(ctx, func(ctx context.Context) error {
				_, err := s.link.Plan(ctx, s.a.opts.Identity.ID, standing.PlanRevision, standing.ApplyError)
				return err
			})
		}
	}
}

func (s *session) call(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := call(ctx)
	if err == nil {
		s.a.heard()
	}
	return err
}
