package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Seed is what a new cluster begins with. Planting it twice changes nothing,
// so that a power cut in the middle does no harm.
type Seed struct {
	Cluster topology.ClusterTopology `json:"cluster"`
	// Node is the first master itself.
	Node      topology.Node   `json:"node"`
	AdminUser auth.APIRecord  `json:"admin_user"`
	JoinToken auth.JoinRecord `json:"join_token"`
	// Keyring is the gossip mesh's first key.
	Keyring workload.Keyring `json:"keyring"`
	// Recovery is the public half of the key that backups are sealed with.
	Recovery workload.RecoveryKey `json:"recovery"`
}

// writeSeed writes the seed where its records do not exist yet.
func (m *Master) writeSeed(ctx context.Context) error {
	if m.opts.Seed == nil {
		return nil
	}
	s := m.opts.Seed
	for _, create := range []func() error{
		func() error { _, err := m.admins.Create(ctx, s.AdminUser.ID, s.AdminUser); return err },
		func() error { _, err := m.tokens.Create(ctx, s.JoinToken.ID, s.JoinToken); return err },
		func() error { _, err := m.nodes.Collection.Create(ctx, s.Node.ID, s.Node); return err },
		func() error {
			_, err := m.keyrings.Collection.Create(ctx, keyringKey, meshKeyring{Keyring: s.Keyring})
			return err
		},
		func() error {
			if s.Recovery.Recipient == "" { // left by an older version
				return nil
			}
			_, err := m.recovery.Collection.Create(ctx, recoveryKey, s.Recovery)
			return err
		},
		func() error { _, err := m.cluster.Collection.Create(ctx, clusterKey, s.Cluster); return err },
	} {
		if err := m.untilAnswered(ctx, create); err != nil && !errors.Is(err, store.ErrExists) && ctx.Err() == nil {
			return fmt.Errorf("make cluster %s: %w", s.Cluster.Name, err)
		}
	}
	return nil
}

// seedPause is the pause before a write of the seed is tried again.
const seedPause = 200 * time.Millisecond

// untilAnswered repeats a write that timed out, as on a busy board, until ctx ends.
func (m *Master) untilAnswered(ctx context.Context, write func() error) error {
	for {
		err := write()
		if !errors.Is(err, store.ErrNoQuorum) || !wake.Sleep(ctx, seedPause) {
			return err
		}
		m.opts.Logger.Warn("the board is busy: a write of the new cluster timed out, trying again", "error", err)
	}
}

// Revival makes a store that was restored from a backup that of a new master.
type Revival struct {
	// ClusterID that the store must be of.
	ClusterID string
	// Node is the new master itself, without its state.
	Node topology.Node
	Now  time.Time
}

// Revived says whom the restored cluster knows. The slices are never nil.
type Revived struct {
	// Replaced is the old master whose name the new one has taken, and which is
	// no node of the cluster any more; zero for none.
	Replaced topology.Node
	// Masters are the other old ones. They count as lost until they are heard.
	Masters []topology.Node
	// Subs will come back by themselves.
	Subs []topology.Node
	// Epoch that the backup was made in, zero for the first.
	Epoch workload.Epoch
}

// Revive writes the new master into a restored store, whose old masters are
// gone: one of the same name is removed, the others are NotReady until they
// come back. Either all of it is written or nothing. store.ErrExists: the name
// is that of a sub.
func Revive(ctx context.Context, st *store.Member, r Revival) (Revived, error) {
	out, err := revive(ctx, st, r)
	if err != nil {
		return out, fmt.Errorf("make %s the master of the restored cluster: %w", r.Node.Name, err)
	}
	return out, nil
}

func revive(ctx context.Context, st *store.Member, r Revival) (Revived, error) {
	out := Revived{Masters: []topology.Node{}, Subs: []topology.Node{}}
	clusters := store.NewCollection[topology.ClusterTopology](st, "cluster", "cluster")
	c, err := clusters.Get(ctx, clusterKey)
	switch {
	case err != nil:
		return out, fmt.Errorf("read the cluster's record: %w", err)
	case c.Value.ID != r.ClusterID:
		return out, fmt.Errorf("the store is of cluster %s (%s), not of %s: %w", c.Value.Name, c.Value.ID, r.ClusterID, store.ErrConflict)
	}
	epoch, err := store.NewCollection[workload.Epoch](st, "epoch", "epoch").Get(ctx, epochKey)
	if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrUnreadable) {
		return out, fmt.Errorf("read the epoch's record: %w", err)
	}
	out.Epoch = epoch.Value
	nodes := store.NewCollection[topology.Node](st, "nodes", "node")
	all, _, err := nodes.List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return out, err
	}
	own := r.Node
	for _, signal := range []topology.Signal{topology.SignalRequested, topology.SignalApproved} {
		if own, err = topology.Apply(own, signal, nil, r.Now); err != nil {
			return out, err
		}
	}
	ops := []store.Op{nodes.OpCreate(own.ID, own)}
	for _, old := range all {
		more, err := out.classify(ctx, st, nodes, old, r)
		if err != nil {
			return out, err
		}
		ops = append(ops, more...)
	}
	_, err = st.Commit(ctx, ops...)
	byName := func(a, b topology.Node) int { return strings.Compare(a.Name, b.Name) }
	slices.SortFunc(out.Masters, byName)
	slices.SortFunc(out.Subs, byName)
	return out, err
}

// classify notes what becomes of one node that the store knows, and returns what is to be
// written for it.
func (out *Revived) classify(ctx context.Context, st *store.Member, nodes *store.Collection[topology.Node], old store.Record[topology.Node], r Revival) ([]store.Op, error) {
	n := old.Value
	switch {
	case n.Role != topology.RoleMaster && n.Name == r.Node.Name && n.Status != topology.StatusTerminating:
		return nil, fmt.Errorf("%w: the name %q is that of a sub (%s, %s): choose one with --name", store.ErrExists, n.Name, n.ID, n.IP)
	case n.Role != topology.RoleMaster:
		if n.Status != topology.StatusPending && n.Status != topology.StatusTerminating {
			out.Subs = append(out.Subs, n)
		}
		return nil, nil
	case n.Name == r.Node.Name:
		out.Replaced = n
		revoked := store.NewCollection[revocation](st, "revoked", "revocation")
		gone := revocation{Name: n.Name, At: r.Now, By: "a restore from a backup, as " + r.Node.ID, Why: "replaced"}
		// Its plan and report lie there unread: nothing speaks of a node without a
		// record. Its alerts would be shown for ever.
		ops, err := opsForgetAlerts(ctx, st, n.ID)
		if err != nil {
			return nil, err
		}
		left, err := apps.OpsLeaveRestored(ctx, st, n, r.Now)
		return slices.Concat(ops, left, []store.Op{nodes.OpDelete(n.ID, old.Revision), revoked.OpCreate(n.ID, gone)}), err
	case n.Status != topology.StatusReady && n.Status != topology.StatusInitializing:
		out.Masters = append(out.Masters, n)
		return nil, nil
	}
	signal := topology.SignalImpaired
	if n.Status == topology.StatusInitializing {
		signal = topology.SignalStalled
	}
	lost, err := topology.Apply(n, signal, n.Reasons.With(topology.ReasonUnreachable), r.Now)
	if err != nil {
		return nil, err
	}
	out.Masters = append(out.Masters, lost)
	return []store.Op{nodes.OpUpdate(n.ID, old.Revision, lost)}, nil
}

// opsForgetAlerts deletes the alerts of a node. One that cannot be read is not shown
// either, and stays.
func opsForgetAlerts(ctx context.Context, st *store.Member, node string) ([]store.Op, error) {
	alerts := store.NewCollection[workload.Alert](st, "alerts", "alert")
	all, _, err := alerts.List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return nil, err
	}
	var ops []store.Op
	for _, a := range all {
		if a.Value.Node == node {
			ops = append(ops, alerts.OpDelete(a.Key, a.Revision))
		}
	}
	return ops, nil
}
