package apps

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// keepPaths stores the nodes' host paths, as computed from the records up to revision seen.
func (o *leaderTerm) keepPaths(ctx context.Context, paths map[string][]workload.KeptPath, seen int64) error {
	m := o.m
	ops := []store.Op{o.scheduleFence()}
	for _, r := range m.paths.All() {
		if _, scheduled := paths[r.Key]; !scheduled && !m.opts.Nodes.Has(r.Key) {
			ops = append(ops, m.paths.Collection.OpDelete(r.Key, r.Revision))
		}
	}
	for node, want := range paths {
		if have, _ := m.paths.Get(node); have.Revision > seen {
			return errBehind
		} else if !slices.Equal(have.Value.Paths, want) {
			ops = append(ops, m.paths.OpPut(node, have.Revision, workload.KeptPaths{Paths: want}))
		}
	}
	if len(ops) == 1 {
		return nil
	}
	return m.paths.Commit(ctx, ops[:min(len(ops), store.MaxTxnOps)]...)
}

// Paths returns the host paths that services have written to, by node ID. The lists must not be modified.
func (m *Manager) Paths() map[string]workload.KeptPaths { return values(m.paths.All()) }

// ForgetPath records that the user has deleted a node's files of the data with the given key.
func (m *Manager) ForgetPath(ctx context.Context, key, node string) error {
	return loop.Retry(func() error {
		if err := m.opts.Fresh(ctx); err != nil {
			return err
		}
		r, _ := m.paths.Get(node)
		rest := slices.DeleteFunc(slices.Clone(r.Value.Paths), func(k workload.KeptPath) bool { return k.Key() == key })
		if len(rest) == len(r.Value.Paths) {
			return nil
		}
		return m.paths.Commit(ctx, m.paths.OpPut(node, r.Revision, workload.KeptPaths{Paths: rest}, store.ForRemoval()))
	}, store.ErrConflict)
}
