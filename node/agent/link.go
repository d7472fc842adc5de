package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// callTimeout is the timeout for connecting to a master, and for answering it.
	callTimeout = 5 * time.Second
	// storeTimeout is the timeout for a call that needs the masters' store. It outlasts a stalled card,
	// because a failed call ends the session and all its transfers. A dead master is detected sooner, by
	// gossip or by its silence.
	storeTimeout = 10 * time.Second
	// probeTimeout is the timeout for probing a suspect master.
	probeTimeout = 700 * time.Millisecond
	// retryMin and retryMax bound the reconnect backoff. It is jittered so that nodes that boot together do not all
	// connect at once.
	retryMin = 100 * time.Millisecond
	retryMax = 2 * time.Second
	// maxAnswers limits the answers queued for the master. Further answers are dropped, and their requests time out.
	maxAnswers = 16
)

// errMoved closes a session whose local address is no longer valid.
var errMoved = errors.New("node address changed")

// errNews aborts a connection attempt because the list of masters has changed.
var errNews = errors.New("new masters discovered")

// errUnresponsive closes a session whose master did not respond in time.
var errUnresponsive = errors.New("master is not responding")

// stayConnected maintains a session with any one reachable master.
func (a *Agent) stayConnected(ctx context.Context) error {
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval = retryMin
	pause.MaxInterval = retryMax
	pause.RandomizationFactor = 0.3
	defer a.awaitHandlers()
	var rejected answer
	for turn := 0; ; turn++ {
		masters := a.masters()
		err := errors.New("no known masters")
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
				rejected = answer{} // a master accepted this node in the meantime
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
			turn = -1 // start over with the most likely master
			continue
		}
		a.applySignal(SignalLost, "", rejected.over(err, len(masters)))
		if len(masters) > 0 && (turn+1)%len(masters) != 0 {
			continue // try the next master without a delay
		}
		select {
		case <-time.After(pause.NextBackOff()):
		case <-a.wake.connect:
		case <-ctx.Done():
			return nil
		}
	}
}

// answer remembers that a master rejected this node as unknown. That error is more useful than connection errors from
// the other masters, so it takes precedence for two rounds of attempts.
type answer struct {
	err  error
	left int
}

// over returns the error to report for a failed attempt, given the number of masters.
func (w *answer) over(err error, masters int) error {
	if errors.Is(err, topology.ErrUnknownNode) {
		w.err = err
		w.left = 2 * masters
	} else if w.left--; w.left < 0 {
		w.err = nil
	}
	if w.err != nil {
		return w.err
	}
	return err
}

// masters returns the addresses to try. Discovered ones come first because they are more recent than the view.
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
	alreadyListed := func(m string) bool { return slices.Contains(out, m) }
	found := slices.DeleteFunc(slices.Clone(a.opts.Elsewhere.Found()), alreadyListed)
	return append(found, out...)
}

// dial connects to a master. It gives up early if the list of masters changes, because this master may have moved.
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

// session connects to a master and runs one session until it ends.
func (a *Agent) session(ctx context.Context, master string) error {
	select {
	case <-a.wake.moved: // this session already uses the new address
	default:
	}
	link, own, err := a.dial(ctx, master)
	if err != nil {
		return err
	}
	defer func() {
		if err := link.Close(); err != nil {
			a.opts.Logger.Debug("cannot close connection", "master", master, "error", err)
		}
	}()
	own = a.address(own)
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	a.mu.Lock()
	a.leave = func() { leave(errUnresponsive) }
	a.mu.Unlock()
	g, ctx := errgroup.WithContext(ctx)
	s := &session{
		a:        a,
		link:     link,
		master:   master,
		attached: make(chan struct{}),
		removed:  make(chan struct{}, 1),
		refused:  make(chan error, 1),
		answers:  make(chan workload.Answer, maxAnswers),
	}
	s.timed.done = make(chan struct{})
	s.reported.done = make(chan struct{})
	s.planned.done = make(chan struct{})
	g.Go(func() error {
		err := link.Attach(ctx, a.hello(own), func(n workload.Notice) { s.onNotice(ctx, n) }, s.answers)
		if err == nil && ctx.Err() == nil {
			err = errors.New("master closed the session")
		}
		return err
	})
	g.Go(func() error { // closing the session acknowledges a removal to the master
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
	if cause := context.Cause(ctx); errors.Is(cause, errUnresponsive) {
		err = cause
	}
	return fmt.Errorf("session with master %s: %w", master, err)
}

// awaitHandlers gives the canceled handlers time to clean up when the agent stops. One may be blocked in the kernel.
func (a *Agent) awaitHandlers() {
	done := make(chan struct{})
	go func() {
		a.handlers.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(callTimeout):
		a.opts.Logger.Warn("stopping although a master's request is still running")
	}
}

// address returns the address to advertise, given the connection's local address.
func (a *Agent) address(own string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return cmp.Or(a.advertise, own)
}

// host returns the address at which hints tell the user to log in to this node. It takes no lock.
func (a *Agent) host() string {
	announced, _ := a.announced.Load().(string)
	return cmp.Or(announced, a.opts.Identity.Advertise, a.opts.Identity.Name)
}

func (a *Agent) hello(own string) workload.Hello {
	a.announced.Store(own)
	i := a.opts.Identity
	return workload.Hello{
		Node:            i.ID,
		Instance:        i.Instance,
		MachineID:       i.MachineID,
		IP:              own,
		GossipPort:      i.GossipPort,
		APIPort:         i.APIPort,
		Version:         i.Version,
		Format:          topology.Format,
		AppliedRevision: a.appliedPlan().Revision,
		Time:            a.opts.Now(),
		Epoch:           a.Epoch(),
	}
}

// session is the agent's side of one connection.
type session struct {
	a        *Agent
	link     Uplink
	master   string
	attached chan struct{} // closed when the first view arrives
	removed  chan struct{} // capacity 1
	refused  chan error    // capacity 1
	answers  chan workload.Answer
	last     atomic.Uint64 // sequence number of the last heartbeat
	// timed is marked after the first heartbeat reply, reported after the first report, and planned once the latest
	// plan is applied or rejected.
	timed, reported, planned first
}
