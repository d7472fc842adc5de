package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/raft/v3"
)

const (
	// retryPause is the delay between attempts.
	retryPause = 20 * time.Millisecond
	// answerGrace is how long to wait for etcd's response after an attempt is canceled.
	answerGrace = 20 * time.Millisecond
)

// wake signals a channel of capacity 1 without blocking. Pending signals are coalesced.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sleep waits for d or until ctx is done, and returns ctx.Err().
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// isClosed reports whether c is closed. Nothing may ever be sent on c.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// call retries fn until it succeeds, fails permanently, or the deadline (the caller's or Options.RequestTimeout)
// passes. It returns by the deadline even if etcd hangs, for example on the disk. An abandoned attempt may still be
// running when the next one starts.
func call[R any](parent context.Context, m *Member, fn func(context.Context, *clientv3.Client) (R, error)) (R, error) {
	var zero R
	if m.life.Err() != nil {
		return zero, ErrClosed
	}
	ctx, cancel := m.WithTimeout(parent, m.opts.RequestTimeout)
	defer cancel()
	defer context.AfterFunc(m.life, cancel)()

	limit := m.opts.TryTimeout
	r, err := backoff.Retry(ctx, func() (R, error) {
		began := time.Now()
		r, err := try(ctx, m, limit, fn)
		if v, _ := m.leads.get(); time.Since(began) >= limit && m.hasLeader(v) {
			limit *= 2 // otherwise no write would ever succeed on disks that need longer
		}
		if err != nil && !transient(err) {
			err = backoff.Permanent(err)
		}
		return r, err
	}, backoff.WithBackOff(backoff.NewConstantBackOff(retryPause)), backoff.WithMaxElapsedTime(0))
	err = backoff.LastError(err)
	switch {
	case err == nil:
		return r, nil
	case m.life.Err() != nil:
		return zero, ErrClosed
	case errors.Is(parent.Err(), context.Canceled):
		return zero, parent.Err()
	case ctx.Err() != nil || transient(err):
		return zero, fmt.Errorf("%w: %w", ErrNoQuorum, err)
	}
	return zero, err
}

// try runs fn once in a new goroutine, which holds a slot in m.calls until fn returns. Any etcd call that takes etcd's
// locks must run in such a goroutine, because a slow or failed disk can hold those locks indefinitely.
func try[R any](
	ctx context.Context, m *Member, limit time.Duration, fn func(context.Context, *clientv3.Client) (R, error),
) (R, error) {
	var zero R
	select {
	case <-m.started:
	case <-ctx.Done():
		return zero, ctx.Err()
	}
	select {
	case m.calls <- struct{}{}:
	case <-ctx.Done():
		return zero, ctx.Err()
	}
	if m.alone.Load() {
		limit = m.opts.RequestTimeout + m.extension
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type result struct {
		r   R
		err error
	}
	results := make(chan result, 1)
	asked, changed := m.leads.get()
	go func() {
		defer func() { <-m.calls }()
		defer func() {
			if p := recover(); p != nil {
				if !m.stopping() {
					panic(p)
				}
				results <- result{err: ErrClosed}
			}
		}()
		if m.stopping() { // the panic would leave a lock held, on which the next call would wait forever
			results <- result{err: etcderrors.ErrStopped}
			return
		}
		m.countVoters()
		r, err := fn(ctx, m.client)
		results <- result{r: r, err: err}
	}()
	for ctx.Err() == nil {
		select {
		case res := <-results:
			return res.r, res.err
		case <-changed:
			// A proposal sent to the previous leader is lost.
			var now leaderView
			if now, changed = m.leads.get(); now.succeeds(asked) {
				cancel()
			}
		case <-ctx.Done():
		}
	}
	select {
	case res := <-results:
		return res.r, res.err
	case <-time.After(answerGrace):
		return zero, ctx.Err()
	}
}

// get is a call that reads key.
func (m *Member) get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.GetResponse, error) {
		return c.Get(ctx, key, opts...)
	})
}

// stopping reports whether etcd has begun to stop. Its backend panics if it is used after that.
func (m *Member) stopping() bool {
	return isClosed(m.etcd.Server.StoppingNotify()) || m.life.Err() != nil
}

// readLocal reads a record from this member's local database at a revision (0 for the latest). It checks for shutdown
// first, because reading a closed database makes etcd panic while holding a lock.
func (m *Member) readLocal(ctx context.Context, key string, revision int64) (*mvcc.RangeResult, error) {
	m.tables.RLock()
	defer m.tables.RUnlock()
	if m.closed || m.stopping() {
		return nil, ErrClosed
	}
	return m.etcd.Server.KV().Range(ctx, []byte(key), nil, mvcc.RangeOptions{Rev: revision})
}

// countVoters records whether this member is the only voter, in which case proposals cannot get lost.
func (m *Member) countVoters() {
	self := m.etcd.Server.MemberID()
	m.alone.Store(!slices.ContainsFunc(m.etcd.Server.Cluster().Members(), func(p *membership.Member) bool {
		return p.IsLearner == (p.ID == self) // another voter, or this member is a learner
	}))
}

// transientErrors indicate a missing leader or a lost response. A retry may succeed.
var transientErrors = []error{
	context.DeadlineExceeded, context.Canceled, errMoved,
	rpctypes.ErrNoLeader, rpctypes.ErrNotLeader, rpctypes.ErrLeaderChanged, rpctypes.ErrTimeout,
	rpctypes.ErrTimeoutDueToLeaderFail, rpctypes.ErrTimeoutDueToConnectionLost,
	rpctypes.ErrTimeoutWaitAppliedIndex, rpctypes.ErrUnhealthy, rpctypes.ErrTooManyRequests,
	etcderrors.ErrNoLeader, etcderrors.ErrNotLeader, etcderrors.ErrLeaderChanged, etcderrors.ErrTimeout,
	etcderrors.ErrTimeoutDueToLeaderFail, etcderrors.ErrTimeoutDueToConnectionLost,
	etcderrors.ErrTimeoutWaitAppliedIndex, etcderrors.ErrUnhealthy, etcderrors.ErrTooManyRequests,
	lease.ErrNotPrimary,
	// etcd stops before the member notices; the retry then finds the member closed.
	rpctypes.ErrStopped, etcderrors.ErrStopped, etcderrors.ErrCanceled,
}

func transient(err error) bool {
	// Raft drops proposals while the leadership is handed over, and when it stops. etcd passes on only the
	// text of its errors.
	fromRaft := func(t error) bool { return strings.HasSuffix(err.Error(), t.Error()) }
	return slices.ContainsFunc(transientErrors, func(t error) bool { return errors.Is(err, t) }) ||
		err != nil && (fromRaft(raft.ErrProposalDropped) || fromRaft(raft.ErrStopped))
}
