package apps

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/lean"
)

// digest is the hash and length of a value's JSON.
type digest struct {
	sum  [sha256.Size]byte
	size int
}

func digestOf(value any) digest {
	// A value that cannot be encoded differs from the stored one, and its write reports the error.
	b, _ := json.Marshal(value)
	return digest{sha256.Sum256(b), len(b)}
}

// tableDigest covers the networks and services of all apps. They are most of a plan, and the same in most plans.
func tableDigest(n *workload.ClusterNetwork) digest {
	if n == nil {
		return digest{}
	}
	return digestOf(workload.ClusterNetwork{Networks: n.Networks, Services: n.Services})
}

// ownDigest covers the rest of a plan, except for the revision, which the store assigns.
func ownDigest(p workload.Plan) digest {
	p.Revision = 0
	if p.Network != nil {
		p.Network = new(*p.Network)
		p.Network.Networks = nil
		p.Network.Services = nil
	}
	return digestOf(p)
}

// storedPlan holds the digests of one revision of a plan.
type storedPlan struct {
	revision   int64
	own, table digest
}

// planChange is the write of one node's plan.
type planChange struct {
	node       string
	own, table digest
	ops        []store.Op
	// Changes with a lower rank are written first.
	rank int
}

// planChange returns the change that sets a node's plan to want, or false if it is unchanged. table is the tableDigest
// of want. An unreadable plan is replaced.
func (s *scheduler) planChange(
	ctx context.Context,
	m *Manager,
	b placement.Board,
	want workload.Plan,
	table digest,
) (planChange, bool) {
	id := b.Node.ID
	own := ownDigest(want)
	have, ok := m.opts.Plans.Get(id)
	if ok && s.stored[id].revision != have.Revision {
		s.stored[id] = storedPlan{have.Revision, ownDigest(have.Value), tableDigest(have.Value.Network)}
	}
	if ok && s.stored[id] == (storedPlan{have.Revision, own, table}) {
		return planChange{}, false
	}
	c := planChange{
		node:  id,
		own:   own,
		table: table,
		ops:   []store.Op{m.opts.Nodes.Collection.OpCheck(id, store.AnyRevision)},
	}
	switch {
	case losesExclusive(b.Assigned, want.Instances):
		if b.Released { // if the node has just returned, it holds a lease and keeps its instances
			c.ops = append(c.ops, m.opts.Leases.OpCheck(id, 0))
		}
	case s.stored[id].own != own:
		c.rank = 1
	default:
		c.rank = 2
	}
	if !ok {
		if _, err := m.opts.Plans.Collection.Get(ctx, id); errors.Is(err, store.ErrUnreadable) {
			have.Revision = store.AnyRevision
		}
	}
	c.ops = append(c.ops, m.opts.Plans.OpPut(id, have.Revision, want, store.Compress(split.Table)))
	return c, true
}

// leftRunning returns lease checks for released nodes that last reported running an instance no longer in their plan.
// Exclusive instances must not start elsewhere if such a node has just returned.
func (m *Manager) leftRunning(boards []placement.Board, plans map[string][]workload.Instance) []store.Op {
	var ops []store.Op
	for _, b := range boards {
		// The change of a node that loses an exclusive instance has the check already, and the store allows only one.
		if !b.Released || losesExclusive(b.Assigned, plans[b.Node.ID]) {
			continue
		}
		for id, s := range b.Statuses {
			active := s.State.Runs() || s.State == workload.StateIdle
			if active && !hasInstance(b.Assigned, id) && len(ops) < maxFences {
				ops = append(ops, m.opts.Leases.OpCheck(b.Node.ID, 0))
				break
			}
		}
	}
	return ops
}

// losesExclusive reports whether an exclusive instance is in before and not in after.
func losesExclusive(before, after []workload.Instance) bool {
	return slices.ContainsFunc(before, func(i workload.Instance) bool {
		return i.Exclusive && !hasInstance(after, i.ID)
	})
}

func hasInstance(instances []workload.Instance, id string) bool {
	return slices.ContainsFunc(instances, func(i workload.Instance) bool { return i.ID == id })
}

// commitPlans writes plans in as few transactions as possible, so that a move changes both nodes' plans together. If it
// needs several, the plans that lose an exclusive instance come first, and those with only a new table last.
func (o *leaderTerm) commitPlans(ctx context.Context, changes []planChange, fences ...store.Op) error {
	lean.SortStableFunc(changes, func(x, y planChange) int { return x.rank - y.rank })
	for len(changes) > 0 {
		ops := append([]store.Op{o.scheduleFence()}, fences...)
		n := 0
		for size := 0; n < min(len(changes), plansAtOnce); n++ {
			if size += changes[n].own.size + changes[n].table.size; size > store.MaxTxnBytes && n > 0 {
				break
			}
			ops = append(ops, changes[n].ops...)
		}
		revision, err := o.m.opts.Store.Commit(ctx, ops...)
		if err == nil {
			err = o.m.opts.Plans.Wait(ctx, revision)
		}
		if err != nil {
			return fmt.Errorf("write the plans of %d nodes: %w", n, err)
		}
		for _, c := range changes[:n] {
			o.scheduler.stored[c.node] = storedPlan{revision, c.own, c.table}
		}
		changes = changes[n:]
	}
	return nil
}
