package store

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// keepRevisions stay readable behind the newest one, for followers that were
	// away for a moment; who was away longer lists again. Each snapshot and each backup
	// has them, too.
	keepRevisions = 100
	// crowdedRevisions is the same when the database is more than half full. When it
	// is full, none stay: history must not be what writes are refused for.
	crowdedRevisions = 25
)

// etcd's own compaction runs every few minutes and writes each time that anything
// has changed. Here a compaction is due when history is twice as long as what is
// kept, so its cost is spread over a hundred writes, and no clock is involved.

// compactIfDue is called after each write, with its revision. It asks etcd
// nothing: after a failure etcd's locks may never be released.
func (m *Member) compactIfDue(rev int64) {
	if rev-m.compacted.Load() >= 2*crowdedRevisions {
		wake(m.compact)
	}
}

// A commit that has found nothing freed is followed by another one after countFirst, then after twice as long each time,
// up to countLast: the database is full of what is wanted, or somebody was still reading what is not.
const (
	countFirst = time.Second
	countLast  = time.Minute
)

func (m *Member) compactLoop(ctx context.Context) {
	pause, next := countFirst, time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.compact:
		}
		did, err := call(ctx, m, m.compactHistory)
		if err != nil && ctx.Err() == nil {
			m.opts.Logger.Warn("cannot compact the store's history; a later write tries again", "err", err)
		}
		if did.compacted {
			pause, next = countFirst, time.Time{}
		}
		if did.full && !time.Now().Before(next) && !m.countFreed(ctx) && err == nil {
			next, pause = time.Now().Add(pause), min(2*pause, countLast)
		}
	}
}

// compaction is what compactHistory has done, and whether the database is full.
type compaction struct{ compacted, full bool }

// compactHistory lets go what history need not have.
func (m *Member) compactHistory(ctx context.Context, c *clientv3.Client) (did compaction, err error) {
	kv, used, keep := m.etcd.Server.KV(), m.etcd.Server.Backend().SizeInUse(), int64(keepRevisions)
	switch {
	case used > m.opts.MaxBytes:
		did.full, keep = true, 0
	case used > m.opts.MaxBytes/2:
		keep = crowdedRevisions
	}
	rev, first := kv.Rev(), kv.FirstRev()
	m.compacted.Store(first)
	if rev > first && rev-first >= 2*keep {
		var opts []clientv3.CompactOption
		if did.full { // what it frees is counted next
			opts = append(opts, clientv3.WithCompactPhysical())
		}
		_, err = c.Compact(ctx, rev-keep, opts...)
		did.compacted = err == nil
	}
	if errors.Is(err, rpctypes.ErrCompacted) { // by another member
		err = nil
	}
	return did, err
}

// countFreed has the space counted that a compaction has freed. etcd counts it with
// the commit that follows, and makes none while nothing is written. The pause
// bounds what refused writes cost the disk: no more than accepted ones would. It
// reports whether there was any.
func (m *Member) countFreed(ctx context.Context) (freed bool) {
	if sleep(ctx, batchInterval) != nil {
		return false
	}
	freed, _ = call(ctx, m, func(context.Context, *clientv3.Client) (bool, error) { // the next refused write asks again
		m.tables.RLock()
		defer m.tables.RUnlock()
		if m.closed || m.stopping() {
			return false, nil
		}
		before := m.etcd.Server.Backend().SizeInUse()
		m.etcd.Server.KV().Commit()
		return m.etcd.Server.Backend().SizeInUse() < before, nil
	})
	return freed
}
