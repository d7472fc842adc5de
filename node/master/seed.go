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
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Seed is the initial data of a new cluster. Writing it is idempotent, so an interruption by a power cut is harmless.
type Seed struct {
	Cluster topology.ClusterTopology `json:"cluster"`
	// Node is the first master.
	Node      topology.Node   `json:"node"`
	AdminUser auth.APIRecord  `json:"admin_user"`
	JoinToken auth.JoinRecord `json:"join_token"`
	// Keyring holds the initial gossip key.
	Keyring workload.Keyring `json:"keyring"`
	// Recovery is the public key that backups are encrypted to.
	Recovery backuprecord.RecoveryKey `json:"recovery"`
}

// writeSeed creates the seed records that do not exist yet.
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
			if s.Recovery.Recipient == "" { // the seed was created by an older version
				return nil
			}
			_, err := m.recovery.Collection.Create(ctx, recoveryKey, s.Recovery)
			return err
		},
		func() error { _, err := m.cluster.Collection.Create(ctx, clusterKey, s.Cluster); return err },
	} {
		if err := m.untilAnswered(ctx, create); err != nil && !errors.Is(err, store.ErrExists) && ctx.Err() == nil {
			return fmt.Errorf("create cluster %s: %w", s.Cluster.Name, err)
		}
	}
	return nil
}

// seedPause is the delay before a seed write is retried.
const seedPause = 200 * time.Millisecond

// untilAnswered retries a write that times out, as it may on a busy board, until ctx is done.
func (m *Master) untilAnswered(ctx context.Context, write func() error) error {
	for {
		err := write()
		if !errors.Is(err, store.ErrNoQuorum) || !wake.Sleep(ctx, seedPause) {
			return err
		}
		m.opts.Logger.Warn("write timed out while creating the cluster (the board is busy), retrying", "error", err)
	}
}

// Revival describes the new master of a store that was restored from a backup.
type Revival struct {
	// Node is the new master, without a status.
	Node topology.Node
	Now  time.Time
}

// Revived lists the nodes of a restored cluster. The slices are never nil.
type Revived struct {
	ClusterID string
	// Replaced is the old master that was removed because the new master has its name, or the zero value.
	Replaced topology.Node
	// Masters are the other old masters. They count as lost until they reconnect.
	Masters []topology.Node
	// Subs are the subs, which reconnect automatically.
	Subs []topology.Node
	// Epoch is the epoch of the backup. The zero value is the first epoch.
	Epoch workload.Epoch
}

// Revive atomically adds the new master to a restored store. An old master with the same name is removed, and the
// others are NotReady until they return. It returns store.ErrExists if a sub has the name.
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
	if err != nil {
		return out, fmt.Errorf("read cluster record: %w", err)
	}
	out.ClusterID = c.Value.ID
	epoch, err := store.NewCollection[workload.Epoch](st, "epoch", "epoch").Get(ctx, epochKey)
	if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrUnreadable) {
		return out, fmt.Errorf("read epoch record: %w", err)
	}
	out.Epoch = epoch.Value
	nodes := store.NewCollection[topology.Node](st, "nodes", "node")
	all, _, err := records.Readable(ctx, nodes)
	if err != nil {
		return out, err
	}
	own := r.Node
	for _, signal := range []topology.Signal{topology.SignalRequested, topology.SignalApproved} {
		if own, err = topology.Apply(own, signal, nil, r.Now); err != nil {
			return out, err
		}
	}
	var ops []store.Op
	for _, old := range all {
		more, err := out.classify(ctx, st, nodes, old, r)
		if err != nil {
			return out, err
		}
		ops = append(ops, more...)
	}
	own.PublicPorts = topology.Unlisted
	own.InheritPorts(out.Replaced)
	_, err = st.Commit(ctx, append(ops, nodes.OpCreate(own.ID, own))...)
	byName := func(a, b topology.Node) int { return strings.Compare(a.Name, b.Name) }
	lean.SortFunc(out.Masters, byName)
	lean.SortFunc(out.Subs, byName)
	return out, err
}

// classify adds a node of the restored store to out and returns the writes that it needs.
func (out *Revived) classify(
	ctx context.Context,
	st *store.Member,
	nodes *store.Collection[topology.Node],
	old store.Record[topology.Node],
	r Revival,
) ([]store.Op, error) {
	n := old.Value
	switch {
	case n.Role != topology.RoleMaster && n.Name == r.Node.Name && n.Status != topology.StatusTerminating:
		return nil, fmt.Errorf("%w: the name %q belongs to a sub (%s, %s): choose a different name with --name",
			store.ErrExists, n.Name, n.ID, n.IP)
	case n.Role != topology.RoleMaster:
		if n.Status != topology.StatusPending && n.Status != topology.StatusTerminating {
			out.Subs = append(out.Subs, n)
		}
		return nil, nil
	case n.Name == r.Node.Name:
		out.Replaced = n
		revoked := store.NewCollection[revocation](st, "revoked", "revocation")
		gone := revocation{Name: n.Name, At: r.Now, By: "a restore from a backup, as " + r.Node.ID, Why: "replaced"}
		// The node's plan and report can stay, because they are ignored without its record. Its alerts would be shown
		// forever.
		ops, err := opsForgetAlerts(ctx, st, n.ID)
		if err != nil {
			return nil, err
		}
		left, err := apps.OpsLeaveRestored(ctx, st, n, r.Now)
		revoke := []store.Op{nodes.OpDelete(n.ID, old.Revision), revoked.OpCreate(n.ID, gone)}
		return slices.Concat(ops, left, revoke), err
	}
	lost, err := unreachable(n, r.Now)
	if err != nil {
		return nil, err
	}
	out.Masters = append(out.Masters, lost)
	return []store.Op{nodes.OpUpdate(n.ID, old.Revision, lost)}, nil
}

// unreachable returns a Ready or Initializing node as lost, and any other node unchanged.
func unreachable(n topology.Node, now time.Time) (topology.Node, error) {
	switch n.Status {
	case topology.StatusReady:
		return topology.Apply(n, topology.SignalImpaired, n.Reasons.With(topology.ReasonUnreachable), now)
	case topology.StatusInitializing:
		return topology.Apply(n, topology.SignalStalled, n.Reasons.With(topology.ReasonUnreachable), now)
	}
	return n, nil
}

// opsForgetAlerts returns operations that delete a node's alerts. It skips unreadable alerts, which are never shown.
func opsForgetAlerts(ctx context.Context, st *store.Member, node string) ([]store.Op, error) {
	alerts := store.NewCollection[workload.Alert](st, "alerts", "alert")
	all, _, err := records.Readable(ctx, alerts)
	if err != nil {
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
