package replace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

const (
	// minLost is how long a node must be lost, so that a restart is not mistaken for a dead board.
	minLost = time.Minute
	// releaseTimeout limits the wait for a removed node's name, which is held until its lease has expired.
	releaseTimeout = 3 * time.Minute
	releasePause   = 500 * time.Millisecond
)

// Options configures a Replacement.
type Options struct {
	Cluster op.Doer
	// Node is the name or ID of the node to replace.
	Node string
	// File holds the old node's record from its removal until the end.
	File string
	// Now returns the cluster's time.
	Now func() time.Time
}

// Replacement is a new or resumed replacement of one node.
type Replacement struct {
	// Old is the node to replace.
	Old topology.Node
	// Removed is set if Old had been removed before Open.
	Removed bool

	opts Options
}

// Open finds the node to replace, and returns an error unless it is dead or an earlier attempt has removed it. It
// changes nothing.
func Open(ctx context.Context, o Options) (*Replacement, error) {
	nodes, err := api.ListNodes.Call(ctx, o.Cluster, op.None{})
	if err != nil {
		return nil, err
	}
	saved, err := load(o.File)
	if err != nil {
		return nil, err
	}
	stillListed := slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == saved.ID })
	if saved.ID != "" && !stillListed {
		return &Replacement{Old: saved, Removed: true, opts: o}, nil
	}

	i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == o.Node || n.Called(o.Node) })
	if i < 0 {
		return nil, api.NotFoundf("node %q not found", o.Node).
			WithHint("if it was already removed, run `piccolo node add %s=USER@HOST`, with --role master for a master",
				o.Node)
	}
	old := nodes[i]
	if old.Status == topology.StatusTerminating {
		return &Replacement{Old: old, Removed: true, opts: o}, nil
	}
	if err := checkDead(old, o.Now()); err != nil {
		return nil, err
	}
	return &Replacement{Old: old, opts: o}, nil
}

func checkDead(n topology.Node, now time.Time) error {
	switch {
	case n.Status == topology.StatusPending:
		return api.Conflictf("cannot replace node %s: it is waiting for approval", n.Name).
			WithHint("run `piccolo node rm %s` to reject it", n.Name)
	case !n.Lost():
		return api.Conflictf("cannot replace node %s: it is alive (%s)", n.Name, n.Status.Word()).
			WithHint("to retire a working board, add the new one with `piccolo node add`, "+
				"run `piccolo node drain %s --move-volumes`, and remove the node", n.Name)
	case now.Sub(n.LostAt()).Abs() < minLost: // the clock may have been set back since
		return api.Conflictf("cannot replace node %s: it was alive less than a minute ago", n.Name).
			WithHint("it may be restarting; try again in a minute")
	}
	return nil
}

// Remove removes the old node, unless it has returned since Open, and waits until its name is free.
func (r *Replacement) Remove(ctx context.Context) error {
	if err := save(r.opts.File, r.Old); err != nil {
		return fmt.Errorf("save the settings of node %s: %w", r.Old.Name, err)
	}
	attempt := func() (op.None, error) {
		err := r.tryRemove(ctx)
		if err != nil && api.Classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return op.None{}, err
	}
	pause := backoff.NewConstantBackOff(releasePause)
	_, err := backoff.Retry(ctx, attempt, backoff.WithBackOff(pause), backoff.WithMaxElapsedTime(releaseTimeout))
	return backoff.LastError(err)
}

// tryRemove requests the removal if necessary. It returns nil only if the old node is no longer listed.
func (r *Replacement) tryRemove(ctx context.Context) error {
	nodes, err := api.ListNodes.Call(ctx, r.opts.Cluster, op.None{})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == r.Old.ID })
	if i < 0 {
		return nil
	}
	if nodes[i].Status != topology.StatusTerminating {
		if err := checkDead(nodes[i], r.opts.Now()); err != nil {
			_ = os.Remove(r.opts.File) // Open ignores the file while the node is listed
			return err
		}
		if _, err := api.RemoveNode.Call(ctx, r.opts.Cluster, r.Old.ID); err != nil {
			return err
		}
	}
	return api.Unavailablef("node %s is still being removed", r.Old.Name).WithHint("repeat the command later")
}

// Finish gives the new node the settings that a join cannot set, and ends the replacement.
func (r *Replacement) Finish(ctx context.Context) error {
	successor, err := api.GetNode.Call(ctx, r.opts.Cluster, r.Old.Name)
	if err != nil {
		return err
	}
	var patches []api.NodePatch
	if patch, needed := r.portsPatch(successor); needed {
		patches = append(patches, patch)
	}
	// Apps may be pinned to a former name, and a node gets one only by being renamed.
	for _, former := range r.Old.FormerNames {
		patches = append(patches, api.NodePatch{Name: &former}, api.NodePatch{Name: &r.Old.Name})
	}
	for _, patch := range patches {
		change := api.NodeChange{Node: successor.ID, Patch: patch}
		if _, err := api.PatchNode.Call(ctx, r.opts.Cluster, change); err != nil {
			return err
		}
	}
	return os.Remove(r.opts.File)
}

// portsPatch returns the patch that gives the successor the ports that the user had listed for the old node.
func (r *Replacement) portsPatch(successor topology.Node) (patch api.NodePatch, needed bool) {
	if r.Old.Ports != "" {
		patch.Ports = &r.Old.Ports
	}
	if listed := r.Old.PublicPorts; listed != "" && listed != topology.Unlisted && listed != successor.PublicPorts {
		patch.PublicPorts = &r.Old.PublicPorts
	}
	return patch, patch.Ports != nil || patch.PublicPorts != nil
}

// load returns the saved node, or the zero value if there is none.
func load(file string) (n topology.Node, err error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return n, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &n)
	}
	if err != nil {
		return n, api.Invalidf("cannot resume the replacement: %w", err).WithHint("delete %s to start again", file)
	}
	return n, nil
}

func save(file string, n topology.Node) error {
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return renameio.WriteFile(file, text, 0o600, renameio.WithTempDir(filepath.Dir(file)))
}
