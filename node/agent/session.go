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

// onNotice handles one message from the master. The node is attached only after the first view, because the view's
// epoch and gaps determine whether to accept the master's plan.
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
	s.a.recordContact()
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
		s.a.handlers.Go(func() { // bounded by callTimeout and by the master's limit on queries
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			s.answer(workload.Answer{Stats: s.a.stats(ctx, n.StatsQuery)})
		})
	case n.Open != nil:
		s.a.handlers.Go(func() { s.openStream(ctx, *n.Open) })
	case n.PlanRevision != 0:
		s.a.fetchNewerPlan(n.PlanRevision)
	}
}

// markAttached marks the session as attached. It is idempotent.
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
		s.a.opts.Logger.Warn("dropped a reply to the master: queue is full", "master", s.master)
	}
}

// ready waits for the session to be accepted.
func (s *session) ready(ctx context.Context) error {
	select {
	case <-s.attached:
		return nil
	case <-time.After(callTimeout):
		return fmt.Errorf("attach: %w", errUnresponsive)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// heartbeats sends a heartbeat immediately and then at the plan's interval.
func (s *session) heartbeats(ctx context.Context) error {
	for {
		if err := s.heartbeat(ctx, storeTimeout); err != nil {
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

// confirmMaster sends an extra heartbeat with a short timeout whenever the master is suspect. A regular heartbeat may
// already be in flight, but its timeout is much longer.
func (s *session) confirmMaster(ctx context.Context) error {
	for {
		select {
		case <-s.a.wake.suspect:
		case <-ctx.Done():
			return ctx.Err()
		}
		s.a.applySignal(SignalDoubted, "", nil)
		if err := s.heartbeat(ctx, probeTimeout); err != nil {
			return err
		}
		s.a.applySignal(SignalAssured, "", nil)
	}
}

func (s *session) heartbeat(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status := s.a.Status()
	sent := s.a.opts.Clock.Now()
	reply, err := s.link.Heartbeat(ctx, workload.Heartbeat{
		Node: s.a.opts.Identity.ID, Sequence: s.last.Add(1), Usage: s.a.board.usage(ctx),
		AppliedRevision: status.PlanRevision, ApplyError: status.ApplyError, Held: s.a.opts.Node.HeldBackup(),
	})
	if err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("heartbeat: %w: %w", errUnresponsive, err)
		}
		return fmt.Errorf("heartbeat: %w", err)
	}
	s.a.recordContact()
	before := s.a.opts.Now()
	s.a.opts.Node.ObserveTime(reply.MasterTime)
	s.timed.mark()
	set := s.a.opts.Now().Sub(before) > time.Minute
	s.a.acknowledged(sent, reply)
	s.a.fetchNewerPlan(reply.PlanRevision)
	s.a.acknowledgedHistory(reply.History)
	s.a.retryEpoch()
	s.a.opts.Node.SetNewestPlan(reply.NewestPlan)
	if set { // the saved view was dated before the clock was set
		s.a.saveView()
	}
	return nil
}

// reports sends a report whenever its content changes. A report rejected as invalid is logged but not retried, and the
// session continues.
func (s *session) reports(ctx context.Context) error {
	if err := s.a.awaitFirstChecks(ctx); err != nil {
		return err
	}
	first := true
	next := func() (workload.Report, []workload.Instance) { return s.a.report(), s.a.appliedPlan().Instances }
	return paceReports(ctx, s.a.wake.report, next, func(r workload.Report) error {
		err := s.call(ctx, func(ctx context.Context) error { return s.link.Report(ctx, r) })
		switch {
		case errors.Is(err, topology.ErrInvalid):
			s.a.opts.Logger.Error("master rejected the node's report", "error", err)
		case err != nil:
			return fmt.Errorf("report: %w", err)
		case first: // the lease may depend on the first report
			wake.Up(s.a.wake.interval)
		}
		first = false
		s.reported.mark()
		return nil
	})
}

// plans fetches, applies and confirms plans.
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

// fetchPlan applies plans until the master has no newer one or a plan is rejected.
func (s *session) fetchPlan(ctx context.Context) error {
	for {
		status := s.a.Status()
		var plan *workload.Plan
		err := s.call(ctx, func(ctx context.Context) (err error) {
			plan, err = s.link.Plan(ctx, s.a.opts.Identity.ID, status.PlanRevision, status.ApplyError)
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
			// Report why the plan was rejected, and ignore the reply until the next attempt.
			status = s.a.Status()
			return s.call(ctx, func(ctx context.Context) error {
				_, err := s.link.Plan(ctx, s.a.opts.Identity.ID, status.PlanRevision, status.ApplyError)
				return err
			})
		}
	}
}

func (s *session) call(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := call(ctx)
	if err == nil {
		s.a.recordContact()
	}
	return err
}
