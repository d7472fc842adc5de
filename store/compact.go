package store

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"piccolo.io/piccolo/topology/doubling"
)

const (
	// keepRevisions is how many revisions of history are kept for briefly disconnected followers. A follower that is
	// further behind lists again. Snapshots and backups include this history.
	keepRevisions = 100
	// crowdedRevisions replaces keepRevisions when the database is more than half full. A full database keeps no
	// history, so that history never causes writes to be rejected.
	crowdedRevisions = 25
)

// etcd's auto compaction runs every few minutes and writes whenever anything has changed. This package instead compacts
// when history reaches twice the retained length, which spreads the cost over 100 writes and needs no timer.

// compactIfDue is called with the revision of each write. It does not call etcd, whose locks may never be released
// after a failure.
func (m *Member) compactIfDue(rev int64) {
	if rev-m.compacted.Load() >= 2*crowdedRevisions {
		wake(m.compact)
	}
}

// countFirst and countLast bound the exponential backoff after a commit that freed no space. That happens when the
// database is full of live data, or when a reader still holds the compacted pages.
const (
	countFirst = time.Second
	countLast  = time.Minute
)

func (m *Member) compactLoop(ctx context.Context) {
	pause := doubling.New(countFirst, countLast)
	next := time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.compact:
		}
		did, err := call(ctx, m, m.compactHistory)
		if err != nil && ctx.Err() == nil {
			m.opts.Logger.Warn("cannot compact the store's history; will retry after a later write", "err", err)
		}
		if did.compacted {
			pause.Reset()
			next = time.Time{}
		}
		if did.full && !time.Now().Before(next) && !m.countFreed(ctx) && err == nil {
			next = time.Now().Add(pause.NextBackOff())
		}
	}
}

// compaction is the result of compactHistory.
type compaction struct{ compacted, full bool }

// compactHistory discards history that is no longer needed.
func (m *Member) compactHistory(ctx context.Context, c *clientv3.Client) (did compaction, err error) {
	kv := m.etcd.Server.KV()
	used := m.etcd.Server.Backend().SizeInUse()
	keep := int64(keepRevisions)
	switch {
	case used > m.opts.MaxBytes:
		did.full = true
		keep = 0
	case used > m.opts.MaxBytes/2:
		keep = crowdedRevisions
	}
	rev := kv.Rev()
	first := kv.FirstRev()
	m.compacted.Store(first)
	if rev > first && rev-first >= 2*keep {
		var opts []clientv3.CompactOption
		if did.full { // countFreed runs next and must see the freed pages
			opts = append(opts, clientv3.WithCompactPhysical())
		}
		_, err = c.Compact(ctx, rev-keep, opts...)
		did.compacted = err == nil
	}
	if errors.Is(err, rpctypes.ErrCompacted) { // another member compacted first
		err = nil
	}
	return did, err
}

// countFreed forces a commit and reports whether it freed space. etcd accounts for compacted pages only at the next
// commit, and does not commit while idle. The initial delay ensures that rejected writes cause no more disk writes than
// accepted ones would.
func (m *Member) countFreed(ctx context.Context) (freed bool) {
	if sleep(ctx, batchInterval) != nil {
		return false
	}
	freed, _ = call(ctx, m, func(context.Context, *clientv3.Client) (bool, error) { // the next rejected write retries
		m.tables.RLock()
		defer m.tables.RUnlock()
		if m.closed || m.stopping() {
			return false, nil
		}
		before := m.etcd.Server.Backend().SizeInUse()
		m.etcd.Server.Backend().ForceCommit() // KV().Commit can deadlock with a write and a watch's progress request
		return m.etcd.Server.Backend().SizeInUse() < before, nil
	})
	return freed
}
