package clustercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func (a *Commands) maintain(c *ucli.Context, conn *client.HTTP, arg []string) error {
	found, err := conn.Node(c.Context, arg[0])
	if err != nil {
		return err
	}
	n := found.Value
	interactive := display.IsTerminal(a.Streams.In)
	wait := c.Bool("wait") || interactive && !c.IsSet("wait")
	steps, err := drainSteps(c.Context, conn, n.ID)
	if errors.Is(err, errCatchingUp) {
		steps, err = kit.RetryUnavailable(c.Context, func() ([]placement.DrainStep, error) {
			return drainSteps(c.Context, conn, n.ID)
		})
	}
	switch {
	case err == nil:
	case c.Bool("dry-run") || c.Bool("wait"):
		return err
	case interactive: // only the confirmation prompt needs the list
		return err
	default:
		a.Notef("Warning: cannot list the instances that will move or stop: %s", display.Sanitize(err.Error()))
	}
	if c.Bool("dry-run") {
		err := a.PrintTable(steps, a.drainTable(steps), "Nothing would move or stop on "+display.Sanitize(n.Name)+".")
		if effect := forecast.AfterDrain(c.Context, conn, n.ID); effect != "" {
			a.Notef("%s", display.Sanitize(effect))
		}
		return err
	}
	if len(steps) > 0 {
		a.drainTable(steps).Write(a.Streams.Err)
	}
	if steps, err = a.offerMoves(c, conn, n, steps); err != nil {
		return err
	}
	if n.Status != topology.StatusMaintenance || !c.Bool("wait") {
		if err := a.announceStops(c, n, steps); err != nil {
			return err
		}
		patch := api.NodePatch{Status: new(topology.StatusMaintenance)}
		if n, err = conn.PatchNode(c.Context, n.ID, patch); err != nil {
			return err
		}
	}
	if err := a.nodeDone(n, nil, "is in maintenance"); err != nil || !wait {
		return err
	}
	return a.followDrain(c.Context, conn, n, steps)
}

// announceStops names the services that a drain stops. On a terminal, it also asks for confirmation.
func (a *Commands) announceStops(c *ucli.Context, n topology.Node, steps []placement.DrainStep) error {
	stops := servicesThat(steps, placement.DrainStops)
	if stops == "" {
		return nil
	}
	effect := fmt.Sprintf("stops %s on %s until you resume the node.", stops, display.Sanitize(n.Name))
	if display.IsTerminal(a.Streams.In) && !c.Bool("yes") {
		return a.Confirm(c, "This "+effect+" Continue?")
	}
	a.Notef("Warning: this %s", effect)
	return nil
}

// offerMoves offers to move the volumes of the instances that would stop, and returns the steps that remain.
func (a *Commands) offerMoves(
	c *ucli.Context,
	conn *client.HTTP,
	n topology.Node,
	steps []placement.DrainStep,
) ([]placement.DrainStep, error) {
	if servicesThat(steps, placement.DrainStops) == "" {
		return steps, nil
	}
	requested := c.Bool("move-volumes")
	copies, err := volume.List.Call(c.Context, conn, volume.VolumeQuery{})
	if err != nil && requested {
		return nil, err
	}
	var moved []string
	for _, v := range copies {
		stops := func(s placement.DrainStep) bool {
			return s.Action == placement.DrainStops && slices.Contains(v.UsedBy, s.Instance)
		}
		holdsNothing := v.Target != "" && v.Floating
		if v.Node != n.ID || holdsNothing || !slices.ContainsFunc(steps, stops) || slices.Contains(moved, v.Ref()) {
			continue
		}
		ref := display.Sanitize(v.Ref())
		switch {
		case requested:
		case !display.IsTerminal(a.Streams.In) || c.Bool("yes"):
			a.Notef("Run `piccolo volume move %s` to move the volume and its services to another node.", ref)
			continue
		case !a.Agrees(c.Context, "Move volume "+ref+" to another node? Its services stop while it is copied."):
			continue
		}
		shown := &kit.StepPrinter{Session: a.Session}
		m, err := volume.MoveAndWait(op.WithProgress(c.Context, shown.Show), conn, volume.MoveRequest{Volume: v.Ref()})
		shown.Show(op.Progress{})
		if err != nil {
			refusals := []api.Kind{api.KindConflict, api.KindInvalid, api.KindNotFound, api.KindDenied}
			if !slices.Contains(refusals, kit.Classify(err).Kind) {
				return nil, err
			}
			a.Notef("Volume %s stays on %s: %s", ref, display.Sanitize(n.Name), display.Sanitize(err.Error()))
			continue
		}
		a.Notef("%s", display.Sanitize(m.String()))
		moved = append(moved, m.Volumes...)
	}
	return slices.DeleteFunc(steps, func(s placement.DrainStep) bool {
		return slices.ContainsFunc(copies, func(v volume.VolumeCopy) bool {
			return slices.Contains(moved, v.Ref()) && slices.Contains(v.UsedBy, s.Instance)
		})
	}), nil
}

func (a *Commands) drainTable(steps []placement.DrainStep) *kit.Grid {
	g := &kit.Grid{Session: a.Session, Head: []string{"CHANGE", "INSTANCE", "TO", "REASON"}}
	for _, s := range steps {
		g.Add(string(s.Action), s.Instance, s.ToName, s.Why)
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
	return display.Sanitize(strings.Join(names, ", "))
}

// followDrain prints the master's status of a drain after each change, until the drain is done or stuck.
func (a *Commands) followDrain(
	ctx context.Context,
	conn *client.HTTP,
	n topology.Node,
	steps []placement.DrainStep,
) error {
	name := display.Sanitize(n.Name)
	again := "run `piccolo node maintenance " + name + " --wait` to keep watching"
	watching, cancel := context.WithCancelCause(ctx)
	changed := make(chan struct{}, 1)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	watch.Go(func() {
		closed := api.Unavailablef("the master closed the stream before %s was drained", name).WithHint("%s", again)
		cancel(cmp.Or[error](watchDrain(watching, conn, n, changed), closed))
	})
	q := api.DrainQuery{Node: n.ID}
	names := map[string]string{}
	printed := map[string]string{}
	done := map[string]bool{} // a slot reappears while its stopped container is removed
	for _, s := range steps {
		slot := workload.SlotName(s.App, s.Service, s.Slot)
		q.Follow = append(q.Follow, slot)
		names[slot] = s.Instance
		printed[slot] = s.Why
	}
	for watching.Err() == nil {
		select {
		case <-changed:
		case <-watching.Done():
		}
		st, err := kit.RetryUnavailable(watching, func() (placement.DrainStatus, error) {
			return api.GetDrainStatus.Call(watching, conn, q)
		})
		if err != nil {
			cancel(err)
			break
		}
		q.Follow = nil
		for _, p := range st.Instances {
			if p.Message != "" && p.Message != printed[p.Slot] && !done[p.Slot] {
				printed[p.Slot] = p.Message
				a.Notef("%s", display.Sanitize(cmp.Or(names[p.Slot], p.Slot)+"  "+p.Message))
			}
			if done[p.Slot] = done[p.Slot] || p.State == placement.DrainDone; !done[p.Slot] {
				q.Follow = append(q.Follow, p.Slot)
			}
		}
		switch st.State {
		case placement.DrainStuck:
			return api.Unavailablef("%s is not drained: %s", name, display.Sanitize(st.Reason)).
				WithHint("%s", display.Sanitize(st.Hint))
		case placement.DrainDone:
			a.Notef("Node %s is drained. Run `piccolo node resume %s` to return it to service.", name, name)
			return nil
		}
	}
	if ctx.Err() != nil {
		a.Notef("The drain continues: %s.", again)
		return kit.ExitCode(kit.ExitInterrupted)
	}
	return context.Cause(watching)
}

// watchDrain signals each change that can affect the drain of n. It returns an error if n leaves maintenance.
func watchDrain(ctx context.Context, conn *client.HTTP, n topology.Node, changed chan struct{}) error {
	synced := false
	return conn.Watch(ctx, []string{feed.KindNode, feed.KindInstance}, "", func(ch feed.Change) error {
		synced = ch.Type == feed.TypeSynced || synced && ch.Type != feed.TypeReset
		if ch.Kind == feed.KindNode && ch.Key == n.ID {
			var now topology.Node
			if ch.Type == feed.TypeDelete ||
				json.Unmarshal(ch.Object, &now) == nil && now.Status != topology.StatusMaintenance && synced {
				return api.Conflictf("node %s is no longer in maintenance", display.Sanitize(n.Name))
			}
		}
		if synced {
			wake.Up(changed)
		}
		return nil
	})
}

var errCatchingUp = errors.New("the master is catching up with a change")

// drainSteps returns what a drain does to the node's instances. It is unavailable just after a deploy.
func drainSteps(ctx context.Context, conn *client.HTTP, node string) ([]placement.DrainStep, error) {
	steps, err := conn.Drain(ctx, node)
	if err != nil && kit.Classify(err).Kind == api.KindConflict {
		return nil, api.Unavailablef("%w: %v", errCatchingUp, err)
	}
	return steps.Value, err
}
