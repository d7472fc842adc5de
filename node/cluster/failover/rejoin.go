package failover

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// rejoinMin and rejoinMax bound the pause between two tries to come back.
	rejoinMin = 500 * time.Millisecond
	rejoinMax = 5 * time.Second
	// roomEvery lies between two looks at a disk that is full. It is one system
	// call. leadersEvery of them, the other masters are asked whether they lead.
	roomEvery    = time.Second
	leadersEvery = 10
)

// rejoin runs a master without its store, like a sub, until it can use one again: that of the
// other masters, or one that is made from what is left here.
type rejoin struct {
	c      *Controller
	reason string
	since  time.Time // by the trusted clock
	began  time.Time // monotonic

	// remedy is what is left of damaged files, once it was looked for.
	remedy *store.Remedy

	mu   sync.Mutex
	last string // why the last try has failed
}

func newRejoin(c *Controller, reason string) *rejoin {
	return &rejoin{c: c, reason: reason, since: c.opts.Clock.Now(), began: time.Now()}
}

// run ends with ErrRestart when this master can use a store again.
func (r *rejoin) run(ctx context.Context) error {
	r.c.logger.Warn("this master does not use its store", "reason", r.reason)
	r.c.opts.Config.Status("without its store: " + r.reason)
	if r.c.m.Damage == "" && !r.c.outdated() {
		return r.awaitSpace(ctx)
	}
	pause := rejoinMin
	for {
		err := r.tryOnce(ctx)
		if err == nil {
			return ErrRestart
		}
		if ctx.Err() != nil {
			return nil
		}
		if r.setReason(err) {
			r.c.logger.Warn("this master is not back yet, trying again", "error", err)
		}
		select {
		case <-time.After(pause):
		case <-r.c.checkEpochs: // somebody has come
		case <-ctx.Done():
			return nil
		}
		pause = min(2*pause, rejoinMax)
	}
}

// awaitSpace ends with ErrRestart when the disk has space again, or when this master
// is needed as it is because no other leads.
func (r *rejoin) awaitSpace(ctx context.Context) error {
	tick := time.NewTicker(roomEvery)
	defer tick.Stop()
	for looks := 1; ; looks++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		if r.c.diskFull() == "" {
			return ErrRestart
		}
		if looks%leadersEvery != 0 {
			continue
		}
		answers := r.c.askMasters(ctx, r.c.reachable(), workload.Standing{Epoch: r.c.epoch()})
		r.c.saveNewestEpoch(answers)
		if ctx.Err() == nil && r.c.facts(answers).Decide().Action == Use {
			return ErrRestart
		}
	}
}

// setReason keeps why the last try failed, and reports whether that is news.
func (r *rejoin) setReason(err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.last
	r.last = err.Error()
	return before != r.last
}

// describe says how it stands.
func (r *rejoin) describe() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == "" {
		return r.reason
	}
	return r.reason + "; not back yet: " + r.last
}

// tryOnce makes one try. Masters that lead give a seat; only where none does,
// and none can, this one helps itself.
func (r *rejoin) tryOnce(ctx context.Context) error {
	mine := workload.Standing{Epoch: r.c.epoch()}
	if r.c.m.Damage != "" {
		if err := r.findRemedy(ctx); err != nil {
			return err
		}
		mine.Damaged, mine.Revision = true, r.remedy.Revision
	}
	answers := r.c.askMasters(ctx, r.c.reachable(), mine)
	r.c.saveNewestEpoch(answers)
	return r.act(ctx, answers)
}

// act does what is decided. An error says why this master has no store yet.
func (r *rejoin) act(ctx context.Context, answers []masterStatus) error {
	f := r.c.facts(answers)
	f.Others, f.Waited = r.c.otherMasters(), time.Since(r.began)
	if r.remedy != nil {
		f.Left = r.c.leftOf(*r.remedy)
	}
	switch next := f.Decide(); next.Action {
	case Use:
		return nil
	case Follow:
		return r.followLeaders(ctx, f.Leaders())
	case Rebuild:
		_, err := r.c.opts.Dir.Change(func(m *datadir.Membership) {
			m.Begin = &datadir.Begin{Reason: "the files of " + m.Name + "'s store were damaged", Process: r.c.opts.Dir.Process()}
		})
		return err
	default:
		return errors.New(next.Reason)
	}
}

// followLeaders follows the masters that lead, with an empty store. What is left here
// stays where `piccolo recover` finds it until they have given a seat.
func (r *rejoin) followLeaders(ctx context.Context, lead []string) error {
	c := r.c
	peers, err := masterconn.TakeSeat(ctx, c.opts.Dir, c.opts.Source, c.opts.Clock, lead, workload.HostPort(c.opts.Node.Address().String(), c.m.EtcdPeerPort), true)
	if err != nil {
		return err
	}
	aside, err := store.Quarantine(c.opts.Dir.Join(datadir.EtcdDir), c.opts.Clock.Now())
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	if aside.Path != "" {
		c.logger.Warn("this master's own store is set aside", "path", aside.Path, "bytes", aside.Bytes, "removed", aside.Removed)
	}
	epoch, notice := c.epoch(), fmt.Sprintf("%s; it has come back from the other masters", r.reason)
	if aside.Path != "" {
		notice += ", and what it had is in " + aside.Path
	}
	_, err = c.opts.Dir.Change(func(m *datadir.Membership) {
		m.Loss = m.Damage != "" && !m.Joining // nothing is missing, but a card that damages files does so again
		m.Damage, m.Joining, m.Peers, m.Notice = "", false, peers, notice
		m.Follow(epoch)
	})
	return err
}

// findRemedy looks once at what is left; nothing changes it meanwhile.
func (r *rejoin) findRemedy(ctx context.Context) error {
	if r.remedy != nil {
		return nil
	}
	left, err := store.FindRemedy(ctx, r.c.opts.Dir.Join(datadir.EtcdDir), r.c.opts.Snapshots)
	if err != nil {
		return err
	}
	r.remedy = &left
	return nil
}

// Rejoin ends with ErrRestart when this master, which does not use its store, can do so again.
func (c *Controller) Rejoin(ctx context.Context) error { return c.rejoin.run(ctx) }
