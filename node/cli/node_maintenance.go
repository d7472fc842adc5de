package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func (a *app) maintain(c *ucli.Context, conn *client.HTTP, arg []string) error {
	found, err := conn.Node(c.Context, arg[0])
	if err != nil {
		return err
	}
	n, interactive := found.Value, isTerminal(a.streams.In)
	wait := c.Bool("wait") || interactive && !c.IsSet("wait")
	answer, err := conn.Drain(c.Context, n.ID)
	switch {
	case err == nil:
	case c.Bool("dry-run") || c.Bool("wait"):
		return err
	case classify(err).Kind == api.KindNotFound: // older masters do not have this route
		wait = false
		a.notef("Warning: this master is too old to list the instances that will move or stop.")
	case interactive: // only the confirmation prompt needs the list
		return err
	}
	steps := answer.Value
	if c.Bool("dry-run") {
		return a.printTable(steps, a.drainTable(steps), "Nothing would move or stop on "+sanitize(n.Name)+".")
	}
	if len(steps) > 0 {
		a.drainTable(steps).write(a.streams.Err)
	}
	if steps, err = a.offerMoves(c, conn, n, steps); err != nil {
		return err
	}
	if n.Status != topology.StatusMaintenance || !c.Bool("wait") {
		if stops := servicesThat(steps, placement.DrainStops); stops != "" && interactive {
			if err := a.confirm(c, fmt.Sprintf("This stops %s on %s until you resume the node. Continue?", stops, sanitize(n.Name))); err != nil {
				return err
			}
		}
		if n, err = conn.PatchNode(c.Context, n.ID, api.NodePatch{Status: new(topology.StatusMaintenance)}); err != nil {
			return err
		}
	}
	if err := a.nodeDone(n, nil, "is in maintenance"); err != nil || !wait {
		return err
	}
	return a.followDrain(c.Context, conn, n, steps)
}

// offerMoves offers to move the volumes of the instances that would stop, and returns the steps that remain.
func (a *app) offerMoves(c *ucli.Context, conn *client.HTTP, n topology.Node, steps []placement.DrainStep) ([]placement.DrainStep, error) {
	if servicesThat(steps, placement.DrainStops) == "" {
		return steps, nil
	}
	requested := c.Bool("move-volumes")
	copies, err := volume.List.Call(c.Context, conn, volume.VolumeQuery{})
	if err != nil && requested { // older masters cannot move volumes
		return nil, err
	}
	var moved []string
	for _, v := range copies {
		stops := func(s placement.DrainStep) bool {
			return s.Action == placement.DrainStops && slices.Contains(v.UsedBy, s.Instance)
		}
		if v.Node != n.ID || v.Target != "" || !slices.ContainsFunc(steps, stops) || slices.Contains(moved, v.Ref()) {
			continue
		}
		ref := sanitize(v.Ref())
		switch {
		case requested:
		case !isTerminal(a.streams.In) || c.Bool("yes"):
			a.notef("Run `piccolo volume move %s` to move the volume and its services to another node.", ref)
			continue
		case !a.agrees(c.Context, "Move volume "+ref+" to another node? Its services stop while it is copied."):
			continue
		}
		shown := &stepPrinter{a: a}
		m, err := volume.Move.Call(op.WithProgress(c.Context, shown.show), conn, volume.MoveRequest{Volume: v.Ref()})
		shown.show(op.Progress{})
		if err != nil {
			if !slices.Contains([]api.Kind{api.KindConflict, api.KindInvalid, api.KindNotFound, api.KindDenied}, classify(err).Kind) {
				return nil, err
			}
			a.notef("Volume %s stays on %s: %s", ref, sanitize(n.Name), sanitize(err.Error()))
			continue
		}
		a.notef("%s", sanitize(m.String()))
		moved = append(moved, m.Volumes...)
	}
	return slices.DeleteFunc(steps, func(s placement.DrainStep) bool {
		return slices.ContainsFunc(copies, func(v volume.VolumeCopy) bool {
			return slices.Contains(moved, v.Ref()) && slices.Contains(v.UsedBy, s.Instance)
		})
	}), nil
}

func (a *app) drainTable(steps []placement.DrainStep) *grid {
	g := &grid{app: a, head: []string{"CHANGE", "INSTANCE", "TO", "REASON"}}
	for _, s := range steps {
		g.add(string(s.Action), s.Instance, s.ToName, s.Why)
	}
	return g
}

// servicesThat lists the services with an instance that the action applies to.
func servicesThat(steps []placement.DrainStep, action placement.DrainAction) string {
	var names []string
	for _, s := range steps {
		if name := s.App + "/" + s.Service; s.Action == action && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return sanitize(strings.Join(names, ", "))
}

// followDrain reports each instance that has moved or stopped, and the end of the drain.
func (a *app) followDrain(ctx context.Context, conn *client.HTTP, n topology.Node, steps []placement.DrainStep) error {
	d := &drain{node: n, notef: a.notef, instances: map[string]workload.InstanceStatus{}, reported: map[string]string{}}
	d.open = slices.DeleteFunc(slices.Clone(steps), func(s placement.DrainStep) bool { return s.Action == placement.DrainStays })
	err := conn.Watch(ctx, []string{feed.KindNode, feed.KindInstance}, "", d.change)
	name := sanitize(n.Name)
	again := "run `piccolo node maintenance " + name + " --wait` to keep watching"
	switch {
	case errors.Is(err, errSettled):
	case ctx.Err() != nil:
		a.notef("The drain continues: %s.", again)
		return exitCode(exitInterrupted)
	case err == nil:
		return api.Unavailablef("the master closed the stream before %s was drained", name).WithHint("%s", again)
	default:
		return err
	}
	if stays := servicesThat(steps, placement.DrainStays); stays != "" {
		return api.Unavailablef("%s is not drained: no other node can run %s, which keeps running there", name, stays).
			WithHint("free up capacity on another node, or stop the app with `piccolo app stop`")
	}
	a.notef("Node %s is drained. Run `piccolo node resume %s` to return it to service.", name, name)
	return nil
}

// drain tracks the progress of a drain from the watch stream.
type drain struct {
	node  topology.Node
	notef func(format string, args ...any)
	// open holds the unfinished steps. reported maps each instance to the last line printed for it.
	open      []placement.DrainStep
	reported  map[string]string
	instances map[string]workload.InstanceStatus
	synced    bool
}

// change returns errSettled when all steps are finished or stranded.
func (d *drain) change(ch feed.Change) error {
	switch {
	case ch.Type == feed.TypeReset:
		d.synced = false
		clear(d.instances)
	case ch.Type == feed.TypeSynced:
		d.synced = true
	case ch.Kind == feed.KindNode && ch.Key == d.node.ID:
		var n topology.Node
		if ch.Type == feed.TypeDelete || json.Unmarshal(ch.Object, &n) == nil && n.Status != topology.StatusMaintenance && d.synced {
			return api.Conflictf("node %s is no longer in maintenance", sanitize(d.node.Name))
		}
	case ch.Kind == feed.KindInstance && ch.Type == feed.TypeDelete:
		delete(d.instances, ch.Key)
	case ch.Kind == feed.KindInstance:
		var i workload.InstanceStatus
		if err := json.Unmarshal(ch.Object, &i); err != nil {
			return fmt.Errorf("cannot decode instance: %w", err)
		}
		d.instances[ch.Key] = i
	}
	if !d.synced || len(d.instances) == 0 && len(d.open) > 0 && ch.Type == feed.TypeSynced { // a master that has just started lists no instances yet
		return nil
	}
	var open []placement.DrainStep
	settled := true
	for _, s := range d.open {
		line, finished, err := d.progress(s)
		if err != nil {
			return err
		}
		if line != "" && line != d.reported[s.Instance] {
			d.reported[s.Instance] = line
			d.notef("%s", sanitize(s.Instance+"  "+line))
		}
		if !finished {
			open, settled = append(open, s), settled && d.stranded(s)
		}
	}
	if d.open = open; settled {
		return errSettled
	}
	return nil
}

// stranded reports whether an instance has left the node, and its replacement waits for something that the drain does
// not bring about: a node for itself, or for another instance of its app.
func (d *drain) stranded(s placement.DrainStep) bool {
	unplaced := false
	for _, i := range d.instances {
		if i.App != s.App || i.State == workload.StateLost {
			continue
		}
		unplaced = unplaced || i.Node == ""
		if i.Service == s.Service && i.Slot == s.Slot && i.Node != "" && (i.Node == d.node.ID || i.State != workload.StatePending) {
			return false
		}
	}
	return unplaced
}

// progress describes the state of a step. It returns an error if the replacement instance fails.
func (d *drain) progress(s placement.DrainStep) (line string, finished bool, err error) {
	left, listed := true, false
	var next *workload.InstanceStatus
	for _, i := range d.instances {
		switch {
		case i.App != s.App || i.Service != s.Service || i.Slot != s.Slot || i.State == workload.StateLost:
		case i.Node == d.node.ID:
			left, listed = left && i.Halted, true
		case next == nil || instanceReady(i):
			next = &i
		}
	}
	switch {
	case next == nil && left: // a moving instance may have to stop before its replacement is placed
		return "stopped", s.Action == placement.DrainStops || !listed, nil
	case next == nil:
		return "", false, nil
	case next.Node == "":
		return "waiting: " + next.Reason, false, nil
	case left && (instanceReady(*next) || next.Completed || next.Halted):
		return "moved to " + next.NodeName, true, nil
	case next.State == workload.StateFailed || next.State == workload.StateBackOff && next.Failures >= drainFailures:
		return "", false, api.Unavailablef("%s is not drained: %s fails to start on %s: %s", sanitize(d.node.Name), sanitize(next.ID), sanitize(next.NodeName), sanitize(next.Reason)).
			WithHint("the cluster keeps trying; run `piccolo app show %s` for details", sanitize(s.App))
	}
	return strings.TrimSuffix(fmt.Sprintf("%s on %s: %s", next.State, next.NodeName, next.Reason), ": "), false, nil
}

// drainFailures is the number of consecutive failures of a replacement instance that ends the wait for a drain.
const drainFailures = 3
