package master

import (
	"context"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// expandAgain is the delay before expandRecords retries.
const expandAgain = time.Second

// hasStore reports whether a node has the store, or is about to.
func hasStore(n topology.Node) bool {
	return n.Role == topology.RoleMaster || n.Seat != topology.SeatNone
}

// mayCompress reports whether every master reads compressed records. One that is away may return with an older release.
func (m *Master) mayCompress() bool {
	return !slices.ContainsFunc(m.nodes.Values(), func(n topology.Node) bool {
		return hasStore(n) && (n.Format < split.Format || n.ID != m.opts.Self && !m.sessions.Attached(n.ID))
	})
}

// expandRecords rewrites compressed plans and reports uncompressed while a master is too old for them, as after a
// rollback. Every master does so, because the leader may be the older one.
func (m *Master) expandRecords(ctx context.Context) error {
	older := func(n topology.Node) bool { return hasStore(n) && n.Format < split.Format }
	for {
		var again time.Duration
		if slices.ContainsFunc(m.nodes.Values(), older) {
			if err := errors.Join(expand(ctx, m.plans), expand(ctx, m.reports)); err != nil {
				m.opts.Logger.Debug("cannot rewrite records for an older master", "error", err)
				again = expandAgain
			}
		}
		if !loop.Wait(ctx, m.expand, again) {
			return nil
		}
	}
}

// expand needs no fence: it writes a record only at the revision that it has read, and with the same value.
func expand[T any](ctx context.Context, t *mirror.Table[T]) error {
	for _, r := range t.All() {
		if !r.Compressed {
			continue
		}
		err := t.Commit(ctx, t.OpPut(r.Key, r.Revision, r.Value))
		if err != nil && !errors.Is(err, store.ErrConflict) && !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}
	return nil
}
