package restore

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/replace"
	"piccolo.io/piccolo/topology"
)

const (
	// nodeTimeout limits the wait for an old node to be found dead or alive, and for its name to become free.
	nodeTimeout = 4 * time.Minute
	pollPause   = 500 * time.Millisecond
)

// isAlive reports whether a node has been in touch with the restored cluster. Its status alone does not say so: right
// after the restore, it is still that of the backup.
func isAlive(n topology.Node, restored time.Time) bool {
	return !n.Lost() && n.LastHeartbeat != nil && n.LastHeartbeat.After(restored)
}

// isDead reports whether a node has been silent for so long that it is neither restarting nor still searching for the
// new master. mastersAreDead means that the old masters were asked before the restore, and that none has answered.
func isDead(n topology.Node, restored, now time.Time, mastersAreDead bool) bool {
	if !n.Lost() {
		return false
	}
	if n.LastHeartbeat != nil && n.LastHeartbeat.After(restored) {
		return now.Sub(n.LostAt()) >= replace.MinLost
	}
	return mastersAreDead && n.Role == topology.RoleMaster || now.Sub(restored) >= replace.MinLost
}

// poll calls attempt until it succeeds, or fails with an error that is not temporary.
func poll(ctx context.Context, timeout time.Duration, attempt func() error) error {
	_, err := backoff.Retry(ctx, func() (op.None, error) {
		err := attempt()
		if err != nil && api.Classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return op.None{}, err
	}, backoff.WithBackOff(backoff.NewConstantBackOff(pollPause)), backoff.WithMaxElapsedTime(timeout))
	return backoff.LastError(err)
}

// nodes returns the cluster's nodes, and waits for a master that is busy with a change of the masters.
func (r *run) nodes(ctx context.Context) (nodes []topology.Node, err error) {
	err = poll(ctx, nodeTimeout, func() error {
		nodes, err = api.ListNodes.Call(ctx, r.cluster, op.None{})
		return err
	})
	return nodes, err
}

// survives waits until it is clear whether an old node is alive.
func (r *run) survives(ctx context.Context, old topology.Node) (alive bool, err error) {
	err = poll(ctx, nodeTimeout, func() error {
		status, err := api.GetStatus.Call(ctx, r.cluster, op.None{})
		if err != nil {
			return err
		}
		nodes, err := r.nodes(ctx)
		if err != nil {
			return err
		}
		n, listed := nodeWithID(nodes, old.ID)
		if !listed || !isMember(n) {
			return nil
		}
		alive = isAlive(n, r.restored)
		if alive || isDead(n, r.restored, status.Self.Now, r.mastersAreDead) {
			return nil
		}
		r.step(ctx, "waiting a minute for nodes that may have survived")
		return api.Unavailablef("it is not clear yet whether node %s has survived", n.Name).
			WithHint("run the same command again")
	})
	r.step(ctx, "")
	return alive, err
}

// remove removes an old node unless it has survived, and waits until its name is free.
func (r *run) remove(ctx context.Context, a Assignment) error {
	alive, err := r.survives(ctx, a.Old)
	if err != nil {
		return err
	}
	if alive {
		return api.Conflictf("node %s has survived, so the board does not replace it", a.Name).
			WithHint("omit the board, or give it a name of its own, as in NAME=%s", a.Address)
	}
	return poll(ctx, nodeTimeout, func() error {
		nodes, err := r.nodes(ctx)
		n, listed := nodeWithID(nodes, a.Old.ID)
		if err != nil || !listed {
			return err
		}
		if n.Status != topology.StatusTerminating {
			if _, err := api.RemoveNode.Call(ctx, r.cluster, n.ID); err != nil {
				return err
			}
		}
		return api.Unavailablef("node %s is still being removed", n.Name).WithHint("run the same command again")
	})
}

// configure gives a new node the old one's settings that a join cannot set. It leaves alone what is set already, so
// that a repeated run does not undo the user's changes.
func (r *run) configure(ctx context.Context, old topology.Node) error {
	successor, err := api.GetNode.Call(ctx, r.cluster, old.Name)
	if err != nil {
		return err
	}
	if successor.Ports != "" || successor.PublicPorts != topology.Unlisted {
		old.Ports = ""
		old.PublicPorts = ""
	}
	if len(successor.FormerNames) > 0 {
		old.FormerNames = nil
	}
	for _, patch := range replace.Patches(old, successor) {
		if _, err := api.PatchNode.Call(ctx, r.cluster, api.NodeChange{Node: successor.ID, Patch: patch}); err != nil {
			return err
		}
	}
	return nil
}
