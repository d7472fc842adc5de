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
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// rejoinMin and rejoinMax bound the backoff between attempts to rejoin.
	rejoinMin = 500 * time.Millisecond
	rejoinMax = 5 * time.Second
	// spaceEvery is how often a full disk is checked, at the cost of one system call. The other masters are queried
	// every leadersEvery checks.
	spaceEvery   = time.Second
	leadersEvery = 10
)

// rejoin runs a master without its store, like a sub, until it can replicate the store from other masters or rebuild it
// from local data.
type rejoin struct {
	c      *Controller
	reason string
	since  time.Time // from the trusted clock
	began  time.Time // monotonic

	// remedy caches the data recoverable from damaged files.
	remedy *store.Remedy

	mu   sync.Mutex
	last string // error of the last attempt
}

func newRejoin(c *Controller, reason string) *rejoin {
	return &rejoin{c: c, reason: reason, since: c.opts.Clock.Now(), began: time.Now()}
}

// run returns ErrRestart when this master can use a store again.
func (r *rejoin) run(ctx context.Context) error {
	r.c.logger.Warn("this master is not using its store", "reason", r.reason)
	r.c.opts.Config.Status("store unavailable: " + r.reason)
	if r.c.m.Damage == "" && !r.c.outdated() {
		return r.awaitSpace(ctx)
	}
	pause := doubling.New(rejoinMin, rejoinMax)
	for {
		err := r.tryOnce(ctx)
		if err == nil {
			return ErrRestart
		}
		if ctx.Err() != nil {
			return nil
		}
		if r.setReason(err) {
			r.c.logger.Warn("cannot rejoin yet; retrying", "error", err)
		}
		select {
		case <-time.After(pause.NextBackOff()):
		case <-r.c.checkEpochs: // another master may have appeared
		case <-ctx.Done():
			return nil
		}
	}
}

// awaitSpace returns ErrRestart when the disk has space again, or when this master is needed anyway because no other
// master has a quorum.
func (r *rejoin) awaitSpace(ctx context.Context) error {
	tick := time.NewTicker(spaceEvery)
	defer tick.Stop()
	for checks := 1; ; checks++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		if r.c.diskFull() == "" {
			return ErrRestart
		}
		if checks%leadersEvery != 0 {
			continue
		}
		answers := r.c.askMasters(ctx, r.c.reachable(), workload.Standing{Epoch: r.c.epoch()})
		r.c.saveNewestEpoch(answers)
		if ctx.Err() == nil && r.c.facts(answers).Decide().Action == Use {
			return ErrRestart
		}
	}
}

// setReason saves the error of the last attempt and reports whether it changed.
func (r *rejoin) setReason(err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.last
	r.last = err.Error()
	return before != r.last
}

func (r *rejoin) describe() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == "" {
		return r.reason
	}
	return r.reason + "; not recovered yet: " + r.last
}

// tryOnce makes one attempt to recover. It rejoins the masters that have a quorum, and rebuilds locally only if no
// other master can lead.
func (r *rejoin) tryOnce(ctx context.Context) error {
	mine := workload.Standing{Epoch: r.c.epoch()}
	if r.c.m.Damage != "" {
		if r.remedy == nil { // the files do not change while the store is unused
			left, err := store.FindRemedy(ctx, r.c.opts.Dir.Join(datadir.EtcdDir), r.c.opts.Snapshots)
			if err != nil {
				return err
			}
			r.remedy = &left
		}
		mine.Damaged = true
		mine.Revision = r.remedy.Revision
	}
	answers := r.c.askMasters(ctx, r.c.reachable(), mine)
	r.c.saveNewestEpoch(answers)
	return r.act(ctx, answers)
}

// act carries out the decision. An error explains why this master still has no store.
func (r *rejoin) act(ctx context.Context, answers []masterStatus) error {
	f := r.c.facts(answers)
	f.Others = r.c.otherMasters()
	f.Waited = time.Since(r.began)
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
			m.Begin = &datadir.Begin{
				Reason:  "the store files on " + m.Name + " were damaged",
				Process: r.c.opts.Dir.Process(),
			}
		})
		return err
	default:
		return errors.New(next.Reason)
	}
}

// followLeaders rejoins the masters in lead with an empty store. Local data stays available to `piccolo recover` until
// they have accepted this master.
func (r *rejoin) followLeaders(ctx context.Context, lead []string) error {
	c := r.c
	peerAddress := workload.HostPort(c.opts.Node.Address().String(), c.m.EtcdPeerPort)
	peers, err := masterconn.JoinStore(ctx, c.opts.Dir, c.opts.Source, c.opts.Clock, lead, peerAddress, true)
	if err != nil {
		return err
	}
	aside, err := store.Quarantine(c.opts.Dir.Join(datadir.EtcdDir), c.opts.Clock.Now())
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	epoch := c.epoch()
	notice := fmt.Sprintf("%s; the store was restored from the other masters", r.reason)
	if aside.Path != "" {
		c.logger.Warn("moved the local store aside", "path", aside.Path, "bytes", aside.Bytes, "removed", aside.Removed)
		notice += ", and the old files are in " + aside.Path
	}
	_, err = c.opts.Dir.Change(func(m *datadir.Membership) {
		// No data is missing, but an SD card that corrupted files will do so again.
		m.Loss = m.Damage != "" && !m.Joining
		m.Damage = ""
		m.Joining = false
		m.Peers = peers
		m.Notice = notice
		m.Follow(epoch)
	})
	return err
}

// Rejoin recovers a master that is not using its store. It returns ErrRestart when the store is usable again.
func (c *Controller) Rejoin(ctx context.Context) error { return c.rejoin.run(ctx) }
