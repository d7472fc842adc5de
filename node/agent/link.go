package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// callTimeout bounds one call to a master.
	callTimeout = 5 * time.Second
	// doubtTimeout bounds the call that finds out whether a master still lives.
	doubtTimeout = 700 * time.Millisecond
	// retryMin and retryMax bound the pause between two attempts to reach a
	// master. Pauses have jitter, so that boards that come back together do
	// not knock together.
	retryMin = 100 * time.Millisecond
	retryMax = 2 * time.Second
	// maxAnswers that wait to be sent up; one more is dropped, and whoever
	// asked gives up by its own deadline.
	maxAnswers = 16
)

// errMoved ends a session from an address that this node no longer has.
var errMoved = errors.New("this node's address has changed")

// errNews ends an attempt to reach a master: others are known now.
var errNews = errors.New("masters are known now that were not before")

// errDoubt ends a session whose master did not answer in time.
var errDoubt = errors.New("the master does not answer")

// stayConnected keeps one session with one master, whichever can be reached.
func (a *Agent) stayConnected(ctx context.Context) error {
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval, pause.MaxInterval, pause.RandomizationFactor = retryMin, retryMax, 0.3
	var word answer
	for turn := 0; ; turn++ {
		masters := a.masters()
		err := errors.New("no master is known")
		if a.opts.Elsewhere != nil && !a.opts.Only {
			a.opts.Elsewhere.Seek()
		}
		if len(masters) > 0 {
			began := time.Now()
			err = a.session(ctx, masters[turn%len(masters)])
			if time.Since(began) > retryMax {
				pause.Reset()
			}
			if a.Status().Mode != ModeOffline {
				word = answer{} // a master has let this node in meanwhile
			}
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, topology.ErrRemoved):
			a.applySignal(SignalRemoved, "", err)
			a.opts.Node.Removed(a.Status().Reason)
			return nil
		case errors.Is(err, errNews):
			turn = -1 // the likeliest first
			continue
		}
		a.applySignal(SignalLost, "", word.over(err, len(masters)))
		if len(masters) > 0 && (turn+1)%len(masters) != 0 {
			continue // the next one may be well
		}
		select {
		case <-time.After(pause.NextBackOff()):
		case <-a.wake.connect:
		case <-ctx.Done():
			return nil
		}
	}
}

// answer is what a master has said that lets this node not in. It tells more than
// that others are not reached, for as long as it may be said again.
type answer struct {
	err  error
	left int
}

// over is the reason to tell for one more attempt that failed, of so many masters.
func (w *answer) over(err error, masters int) error {
	if errors.Is(err, topology.ErrUnknownNode) {
		w.err, w.left = err, 2*masters
	} else if w.left--; w.left < 0 {
		w.err = nil
	}
	if w.err != nil {
		return w.err
	}
	return err
}

// masters to try: what was found elsewhere is newer than the view.
func (a *Agent) masters() []string {
	if a.opts.Only {
		return a.opts.Masters
	}
	out := a.View().Masters()
	for _, m := range a.opts.Masters {
		if !slices.Contains(out, m) {
			out = append(out, m)
		}
	}
	if a.opts.Elsewhere == nil {
		return out
	}
	var found []string
	for _, m := range a.opts.Elsewhere.Found() {
		if !slices.Contains(out, m) {
			found = append(found, m)
		}
	}
	return append(found, out...)
}

// dial connects to a master, unless others become known meanwhile: one that has
// moved is waited for at its old address for nothing.
func (a *Agent) dial(ctx context.Context, master string) (link Uplink, own string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	known := a.masters()
	news := false
	var watch sync.WaitGroup
	watch.Go(func() {
		for !news {
			select {
			case <-a.wake.connect:
				news = !slices.Equal(known, a.masters())
			case <-ctx.Done():
				return
			}
		}
		cancel()
	})
	link, own, err = a.opts.Connect(ctx, master)
	cancel()
	watch.Wait()
	if err != nil && news {
		err = fmt.Errorf("%w: %w", errNews, err)
	}
	return link, own, err
}

// session is one connection from dial to end.
func (a *Agent) session(ctx context.Context, master string) error {
	select {
	case <-a.wake.moved: // this session begins after that
	default:
	}
	link, own, err := a.dial(ctx, master)
	if err != nil {
		return err
	}
	defer func() {
		if err := link.Close(); err != nil {
			a.opts.Logger.Debug("close connection", "master", master, "error", err)
		}
	}()
	own = a.address(own)
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	a.mu.Lock()
	a.leave = func() { leave(errDoubt) }
	a.mu.Unlock()
	g, ctx := errgroup.WithContext(ctx)
	s := &session{a: a, link: link, master: master, attached: make(chan struct{}), removed: make(chan struct{}, 1), refused: make(chan error, 1), answers: make(chan workload.Answer, maxAnswers)}
	s.timed.done, s.reported.done, s.planned.done = make(chan struct{}), make(chan struct{}), make(chan struct{})
	g.Go(func() error {
		err := link.Attach(ctx, a.hello(own), func(n workload.Notice) { s.onNotice(ctx, n) }, s.answers)
		if err == nil && ctx.Err() == nil {
			err = errors.New("the master ended the session")
		}
		return err
	})
	g.Go(func() error { // the end of the session tells the master that this node has let go
		select {
		case <-s.removed:
			return topology.ErrRemoved
		case err := <-s.refused:
			return err
		case <-a.wake.moved:
			return errMoved
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	for _, loop := range []func(context.Context) error{s.heartbeats, s.confirmMaster, s.reports, s.plans, s.history} {
		g.Go(func() error {
			if err := s.ready(ctx); err != nil {
				return err
			}
			return loop(ctx)
		})
	}
	err = g.Wait()
	if cause := context.Cause(ctx); errors.Is(cause, errDoubt) {
		err = cause
	}
	s.asked.Wait()
	return fmt.Errorf("session with master %s: %w", master, err)
}

// address is the one that is told, given that from which a master was reached.
func (a *Agent) address(own string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.advertise != "" {
		return a.advertise
	}
	return own
}

func (a *Agent) hello(own string) workload.Hello {
	i := a.opts.Identity
	return workload.Hello{
		Node: i.ID, Instance: i.Instance, MachineID: i.MachineID, IP: own, GossipPort: i.GossipPort, APIPort: i.APIPort,
		Version: i.Version, Format: topology.Format, AppliedRevision: a.inForce().Revision, Time: a.opts.Now(), Epoch: a.Epoch(),
	}
}

// session is the agent's side of one connection.
type session struct {
	a        *Agent
	link     Uplink
	master   string
	attached chan struct{} // closed with the first view
	removed  chan struct{} // capacity 1
	refused  chan error    // capacity 1
	answers  chan workload.Answer
	last     atomic.Uint64 // sequence of the last heartbeat
	asked    sync.WaitGroup
	// timed, reported and planned: the master has told the time, the first report was
	// sent, and the newest plan obeyed or refused.
	timed, reported, planned first
}
