package master

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// A node has a record in this collection from Rekey until it is back. Until then it needs a join token to get a
// certificate, so that a stolen board that was not removed stays out.
const oldKeysPrefix, oldKeysKind = "old-keys", "old-keys"

// Rekeyed describes a cluster whose keys were replaced.
type Rekeyed struct {
	// Others are the nodes that need the new keys, sorted by name, as they were before.
	Others []topology.Node
	// Secrets are the names of the secrets, which the old keys revealed.
	Secrets []string
}

// Rekey replaces the tokens and the gossip and recovery keys with those of seed, in a copy of the store that no master
// runs on yet. All nodes except self become lost subs. It is not atomic: discard the copy after an error.
func Rekey(ctx context.Context, st *store.Member, self string, seed Seed, now time.Time) (out Rekeyed, err error) {
	nodes := store.NewCollection[topology.Node](st, "nodes", "node")
	all, err := records.Values(ctx, nodes)
	if err != nil {
		return out, err
	}
	out.Others = slices.DeleteFunc(all, func(n topology.Node) bool {
		return n.ID == self || n.Status == topology.StatusTerminating
	})
	lean.SortFunc(out.Others, func(a, b topology.Node) int { return strings.Compare(a.Name, b.Name) })
	if out.Secrets, err = apps.Rekey(ctx, st); err != nil {
		return out, err
	}
	for _, n := range out.Others {
		if n.Role == topology.RoleMaster {
			n.Role = topology.RoleSub
			n.Seat = topology.SeatNone
			n.APIPort = 0
			n.RoleReason = "the cluster got new keys"
		}
		if n, err = unreachable(n, now); err == nil {
			oldKeys := store.NewCollection[bool](st, oldKeysPrefix, oldKeysKind)
			err = cmp.Or(put(ctx, nodes, n.ID, n), put(ctx, oldKeys, n.ID, true))
		}
		if err != nil {
			return out, err
		}
	}
	tokens := store.NewCollection[auth.JoinRecord](st, "tokens", "token")
	admins := store.NewCollection[auth.APIRecord](st, "users", "user")
	return out, cmp.Or(
		records.DeleteAll(ctx, tokens), put(ctx, tokens, seed.JoinToken.ID, seed.JoinToken),
		records.DeleteAll(ctx, admins), put(ctx, admins, seed.AdminUser.ID, seed.AdminUser),
		put(
			ctx,
			store.NewCollection[meshKeyring](st, "mesh", "keyring"),
			keyringKey,
			meshKeyring{Keyring: seed.Keyring},
		),
		put(ctx, store.NewCollection[backuprecord.RecoveryKey](st, "recovery", "recovery-key"), recoveryKey, seed.Recovery))
}

func put[T any](ctx context.Context, c *store.Collection[T], key string, value T) error {
	_, _, err := c.Put(ctx, key, value)
	return err
}

// checkRekeying verifies the join token of a known node that still has the old keys.
func (m *Master) checkRekeying(ctx context.Context, r workload.Registration) error {
	if !m.opts.Rekeyed {
		return nil
	}
	switch _, err := m.oldKeys.Collection.Get(ctx, r.NodeID); {
	case errors.Is(err, store.ErrNotFound):
		return nil
	case err != nil:
		return err
	case r.Token == "":
		return fmt.Errorf("%w: the cluster has new keys, so the node needs a join token", auth.ErrDenied)
	}
	_, err := m.checkToken(ctx, r)
	return err
}

// forgetOldKeys deletes the records of the nodes that are back or were removed, and reports whether it succeeded.
func (o *leaderTerm) forgetOldKeys(ctx context.Context) (done bool) {
	done = true
	for _, r := range o.m.oldKeys.All() {
		if n, ok := o.m.nodes.Get(r.Key); !ok || o.m.leases.Has(r.Key) && !n.Value.Lost() {
			remove := o.m.oldKeys.Collection.OpDelete(r.Key, r.Revision)
			if err := o.m.oldKeys.Commit(ctx, o.term.Fence(), remove); err != nil {
				done = false
			}
		}
	}
	return done
}

// oldKeysAlert explains a node's NodeLost alert by its old keys.
func (m *Master) oldKeysAlert(a workload.Alert) workload.Alert {
	name := m.nodes.NameOf(a.Node)
	a.Message = name + " is lost: it does not have the cluster's new keys"
	a.Hint = "run `piccolo token create`, and run the command that it prints on " + name + " with --rekey; " +
		"if the node is gone, run `piccolo node rm " + name + "`"
	return a
}
