package store

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// removalKey exists for removalTime after a removal that was made while a member's disk was full.
	removalKey  = root + "removal"
	removalKind = "removal"
	removalTime = 5 * time.Minute
	// removalBytes limits the writes for removals while the disk is full. With urgentBytes, it must stay below half of
	// headroomBytes. Each write counts as at least removalUnit.
	removalBytes, removalUnit = 2 << 20, 512
)

// A context's purpose decides whether its writes are allowed on a full disk.
type (
	purposeKey struct{}
	purpose    int
)

const (
	forRemoval purpose = iota + 1
	afterRemoval
)

// ForRemoval returns a context for a request that removes something. Its writes are allowed on a full disk, within a
// fixed budget, because a removal may be the only way to free space.
func ForRemoval(ctx context.Context) context.Context {
	return context.WithValue(ctx, purposeKey{}, forRemoval)
}

// AfterRemoval returns a context for background work that removals depend on. Its writes are allowed on a full disk only
// for a few minutes after a removal on any member, so that they do not use up the budget beforehand.
func AfterRemoval(ctx context.Context) context.Context {
	return context.WithValue(ctx, purposeKey{}, afterRemoval)
}

// admitRemoval reports whether ctx allows a write of this size on a full disk, and if so charges the budget.
func (m *Member) admitRemoval(ctx context.Context, bytes int) bool {
	switch ctx.Value(purposeKey{}) {
	case forRemoval:
	case afterRemoval:
		if r, err := m.readLocal(ctx, removalKey, 0); err != nil || len(r.KVs) == 0 {
			return false
		}
	default:
		return false
	}
	cost := int64(max(bytes, removalUnit))
	if m.room.removals.Add(cost) > removalBytes {
		m.room.removals.Add(-cost) // a smaller write may still fit
		return false
	}
	return true
}

// announceRemoval writes removalKey if ctx is that of a removal and any member's disk is full.
func (m *Member) announceRemoval(ctx context.Context) error {
	if ctx.Value(purposeKey{}) != forRemoval {
		return nil
	}
	full, err := m.get(ctx, fullRoot, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
	if err != nil || full.Count == 0 && !errors.Is(roomBy(m.opts.FreeSpace, m.opts.Dir), ErrDiskFull) {
		return err
	}
	sealed, err := sealRecord(m.opts.Sealer, removalKey, removalKind, struct{}{})
	if err != nil {
		return err
	}
	lease, err := m.Grant(ctx, removalTime)
	if err != nil {
		return err
	}
	resp, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.PutResponse, error) {
		return c.Put(ctx, removalKey, string(sealed), clientv3.WithLease(clientv3.LeaseID(lease)))
	})
	if err == nil {
		m.compactIfDue(resp.Header.Revision)
	}
	return err
}
