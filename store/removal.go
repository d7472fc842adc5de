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

// ForRemoval marks a write that a removal depends on; see [Member.BeginRemoval]. It applies to the whole Commit.
func ForRemoval() WriteOption {
	return func(o *writeOptions) { o.removal = true }
}

// ForRemoval returns op with the effect of the option [ForRemoval].
func (op Op) ForRemoval() Op {
	op.removal = true
	return op
}

// removes reports whether a Commit is marked ForRemoval, or deletes records and puts none.
func removes(ops []Op) bool {
	var marked, acts, puts bool
	for _, op := range ops {
		if !op.extra {
			marked = marked || op.removal
			acts = acts || op.acts
			puts = puts || op.sealed != nil
		}
	}
	return marked || acts && !puts
}

// admitRemoval reports whether a removal has begun and may write this much on a full disk, and if so
// charges the budget.
func (m *Member) admitRemoval(ctx context.Context, bytes int) bool {
	r, err := m.readLocal(ctx, removalKey, 0)
	return err == nil && len(r.KVs) > 0 && m.chargeRemoval(bytes)
}

func (m *Member) chargeRemoval(bytes int) bool {
	cost := int64(max(bytes, removalUnit))
	if m.room.removals.Add(cost) > removalBytes {
		m.room.removals.Add(-cost) // a smaller write may still fit
		return false
	}
	return true
}

// BeginRemoval announces that a user is removing something, which may be the only way to free space. For the next five
// minutes and within a fixed budget, all members allow deletes and writes marked [ForRemoval] on a full disk. It writes
// nothing unless a member's disk is full.
func (m *Member) BeginRemoval(ctx context.Context) error {
	full, err := m.get(ctx, fullRoot, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
	if err != nil || full.Count == 0 && !errors.Is(m.roomToWrite(ctx), ErrDiskFull) {
		return err
	}
	sealed, err := sealRecord(m.opts.Sealer, removalKey, removalKind, struct{}{})
	if err != nil {
		return err
	}
	lease, err := m.grant(ctx, removalTime, func() bool { return m.chargeRemoval(0) })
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
