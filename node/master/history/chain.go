package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
)

const (
	// auditKept is the minimum number of entries retained, and auditPruned the number pruned per write.
	auditKept   = 5000
	auditPruned = 64
	// The newest auditKept/auditShares entries of each principal survive pruning, up to auditKept in total, so that one
	// user cannot evict the entries of others.
	auditShares = 5
	// After a write conflict a master waits a random time, so that masters do not retry in lockstep. The upper bound
	// grows by auditPause per attempt, up to auditPauseMax.
	auditPause, auditPauseMax = 5 * time.Millisecond, 50 * time.Millisecond
	headKey                   = "head"
)

// chain is the hash-chained audit log in the store. Any master can append by advancing the head in the same
// transaction.
type chain struct {
	store   *store.Member
	entries *store.Collection[auth.AuditEntry]
	head    *store.Collection[auth.AuditHead]
	// unchained holds the entries written by format 0 masters.
	unchained *store.Collection[auth.AuditEntry]
	kept      uint64
	// turn serializes the writers on this master. full requests a prune.
	turn, full chan struct{}
}

func newChain(m *store.Member) *chain {
	return &chain{
		store:     m,
		entries:   store.NewCollection[auth.AuditEntry](m, "audit-chain", "audit"),
		head:      store.NewCollection[auth.AuditHead](m, "audit-head", "audit-head"),
		unchained: store.NewCollection[auth.AuditEntry](m, "audit", "audit"),
		kept:      auditKept,
		turn:      make(chan struct{}, 1),
		full:      make(chan struct{}, 1),
	}
}

func entryKey(sequence uint64) string { return fmt.Sprintf("%012d", sequence) }

// append commits e as the next entry, retrying on conflicts with other masters.
func (c *chain) append(ctx context.Context, e auth.AuditEntry, commit func(...store.Op) (int64, error)) (int64, error) {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	read := c.head.GetStale
	before := int64(-1)
	for try := time.Duration(1); ; try++ {
		r, err := read(ctx, headKey)
		if errors.Is(err, store.ErrNotFound) {
			err = nil
		}
		// The head is damaged if it is unreadable, or if it has not moved although the next entry exists.
		if errors.Is(err, store.ErrUnreadable) || err == nil && r.Revision == before {
			r.Value, err = c.rebuildHead(ctx, r.Value)
		}
		if err != nil {
			return 0, err
		}
		next, head := r.Value.Append(e)
		revision, err := commit(
			c.entries.OpCreate(entryKey(next.Sequence), next),
			mirror.OpPut(c.head, headKey, r.Revision, head),
		)
		if !errors.Is(err, store.ErrExtraConflict) {
			if head.Last-head.First >= c.kept+auditPruned {
				wake.Up(c.full)
			}
			return revision, err
		}
		if !wake.Sleep(ctx, rand.N(min(try*auditPause, auditPauseMax))) {
			return 0, ctx.Err()
		}
		read = c.head.Get
		before = r.Revision
	}
}

// appendAlone writes an entry that has no associated change.
func (c *chain) appendAlone(ctx context.Context, e auth.AuditEntry) error {
	ctx = store.WithInterceptor(ctx, func(ctx context.Context, commit func(...store.Op) (int64, error)) (int64, error) {
		return c.append(ctx, e, commit)
	})
	_, err := c.store.Commit(ctx, c.head.OpCheck("none", 0)) // this check always passes
	return err
}

// rebuildHead reconstructs the head from the entries, so that a damaged head cannot block changes to the cluster. An
// unreadable entry keeps its sequence number, and Verify reports it as missing.
func (c *chain) rebuildHead(ctx context.Context, head auth.AuditHead) (auth.AuditHead, error) {
	rows, _, err := records.Readable(ctx, c.entries)
	if err != nil {
		return head, err
	}
	for _, r := range rows {
		if head.First == 0 {
			head.First = r.Value.Sequence
		}
		if r.Value.Sequence > head.Last {
			head.Last = r.Value.Sequence
			head.Hash = r.Value.Hash
		}
	}
	for {
		_, err := c.entries.Get(ctx, entryKey(head.Last+1))
		if errors.Is(err, store.ErrNotFound) {
			return head, nil
		}
		if err != nil && !errors.Is(err, store.ErrUnreadable) {
			return head, err
		}
		head.Last++
	}
}

// prune removes the oldest entries from the chain and deletes those that exceed their principal's share. The first
// remaining entry holds the hash of the last removed one.
func (c *chain) prune(ctx context.Context) error {
	rows, _, err := records.Readable(ctx, c.entries) // outside the lock, so that changes are not delayed
	if err != nil {
		return err
	}
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	r, err := c.head.GetStale(ctx, headKey)
	if err != nil || r.Value.Last-r.Value.First < c.kept+auditPruned {
		return err
	}
	var ops []store.Op
	for range auditPruned {
		old, err := c.entries.GetStale(ctx, entryKey(r.Value.First))
		if errors.Is(err, store.ErrUnreadable) { // not included in rows
			ops = append(ops, c.entries.OpDelete(old.Key, old.Revision))
		}
		r.Value.First++
	}
	for _, old := range c.surplus(rows, r.Value.First) {
		ops = append(ops, c.entries.OpDelete(old.Key, old.Revision))
	}
	ops = ops[:min(len(ops), store.MaxTxnOps-1)] // the next prune deletes the rest
	// Write the head as an extra operation, which is allowed even when the store is full.
	ctx = store.WithInterceptor(ctx, func(_ context.Context, commit func(...store.Op) (int64, error)) (int64, error) {
		return commit(mirror.OpPut(c.head, headKey, r.Revision, r.Value))
	})
	_, err = c.store.Commit(ctx, append(ops, c.head.OpCheck("none", 0))...)
	raced := errors.Is(err, store.ErrExtraConflict) ||
		errors.Is(err, store.ErrConflict) ||
		errors.Is(err, store.ErrNotFound)
	if raced {
		return nil // conflict with another master; the next append triggers a retry
	}
	return err
}

// surplus returns the rows before the chain's first entry that should be deleted, oldest first.
func (c *chain) surplus(rows []store.Record[auth.AuditEntry], first uint64) (out []store.Record[auth.AuditEntry]) {
	newer := map[string]uint64{}
	outside := uint64(0)
	for _, row := range slices.Backward(rows) {
		e := row.Value
		switch newer[e.Principal]++; {
		case e.Sequence >= first:
		case newer[e.Principal] <= c.kept/auditShares && outside < c.kept:
			outside++
		default:
			out = append(out, row)
		}
	}
	slices.Reverse(out)
	return out
}

// Entries returns all readable entries, oldest first. Entries pruned from the chain have no sequence number.
func (c *chain) Entries(ctx context.Context) ([]auth.AuditEntry, error) {
	chained, err := records.Values(ctx, c.entries)
	if err != nil {
		return nil, err
	}
	head, _ := c.head.GetStale(ctx, headKey) // without a head, all entries count as chained
	for i := range chained {
		if e := &chained[i]; e.Sequence < head.Value.First {
			e.Sequence = 0
			e.Previous = ""
			e.Hash = ""
		}
	}
	return c.withUnchained(ctx, chained)
}

// Verify checks that no entry is missing or modified.
func (c *chain) Verify(ctx context.Context) (auth.AuditVerdict, error) {
	before, err := c.head.Get(ctx, headKey)
	lost := errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable)
	if err != nil && !lost {
		return auth.AuditVerdict{}, err
	}
	entries, err := records.Values(ctx, c.entries)
	if err != nil {
		return auth.AuditVerdict{}, err
	}
	after, err := c.head.Get(ctx, headKey)
	before.Value.First = max(before.Value.First, after.Value.First) // old entries may have been pruned in the meantime
	v := before.Value.Verify(entries)
	if lost && err != nil && len(entries) > 0 {
		v.Problems = append(v.Problems,
			"the audit log's head record is missing or unreadable: the next change recreates it")
	}
	return v, nil
}
