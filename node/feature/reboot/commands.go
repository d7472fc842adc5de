package reboot

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/placement"
)

type arguments struct {
	Node   string `arg:""`
	All    bool   `help:"reboot all nodes, one at a time"`
	Cancel bool   `help:"cancel the reboot of the remaining nodes"`
	DryRun bool   `help:"only list what would move and stop" flag:"dry-run"`
	Yes    bool   `help:"do not prompt for confirmation"`
}

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "node reboot", Args: "[NODE]", Usage: "drain and reboot nodes, one at a time",
		Help: "Drains a node, reboots it, " +
			"and waits until it and the apps are ready before it continues with the next one. " +
			"The masters continue if this command is interrupted. Without arguments, it follows the latest reboot.",
		Examples: []string{"piccolo node reboot board-2", "piccolo node reboot --all --yes"},
		Action:   op.Custom(run),
	}, shutdownCommand()}
}

func run(ctx context.Context, c op.Doer, a arguments) (op.Output, error) {
	var r Reboot
	var err error
	q := RebootRequest{Nodes: strings.Fields(a.Node), All: a.All}
	switch starts := a.All || a.Node != ""; {
	case a.Cancel && starts:
		err = api.Invalidf("flag --cancel takes neither a node nor --all")
	case a.DryRun:
		return preview(ctx, c, q)
	case starts:
		question := "Reboot " + cmp.Or(a.Node, "all nodes") +
			"? Instances that cannot move stop until their node returns."
		if err = Start.Check(q); err == nil {
			WarnOfEmptyVolumes(ctx, c, q)
			err = op.TerminalOf(ctx).Confirm(question)
		}
		if err == nil {
			r, err = Start.Call(ctx, c, q)
		}
	case a.Cancel:
		_, err = Cancel.Call(ctx, c, op.None{})
		return op.Output{Value: op.Outcome{Done: "canceled"}, Text: "No further node will be rebooted."}, err
	default:
		r, err = Get.Call(ctx, c, op.None{})
	}
	if err != nil {
		return op.Output{}, err
	}
	return Follow(ctx, c, r)
}

// preview lists the effects of draining each selected node, given where the instances are now.
func preview(ctx context.Context, c op.Doer, q RebootRequest) (op.Output, error) {
	if err := Start.Check(q); err != nil {
		return op.Output{}, err
	}
	nodes, err := selectedNames(ctx, c, q)
	if err != nil {
		return op.Output{}, err
	}
	byNode := map[string]any{}
	out := op.Output{
		Value:   byNode,
		Text:    "Nothing would move or stop.",
		Columns: []string{"NODE", "CHANGE", "INSTANCE", "TO", "REASON"},
	}
	for _, node := range nodes {
		steps, err := api.GetNodeDrain.Call(ctx, c, node)
		if err != nil {
			return out, err
		}
		byNode[node] = steps
		for _, s := range steps {
			out.Rows = append(out.Rows, []any{node, s.Action, s.Instance, s.ToName, s.Why})
		}
	}
	return out, nil
}

// selectedNames returns the nodes that a request would reboot.
func selectedNames(ctx context.Context, c op.Doer, q RebootRequest) (names []string, _ error) {
	if !q.All {
		return q.Nodes, nil
	}
	nodes, err := api.ListNodes.Call(ctx, c, op.None{})
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names, err
}

// WarnOfEmptyVolumes names the instances that a reboot moves away from their anonymous volumes. It ignores errors,
// which the request itself reports.
func WarnOfEmptyVolumes(ctx context.Context, c op.Doer, q RebootRequest) {
	nodes, _ := selectedNames(ctx, c, q)
	for _, node := range nodes {
		steps, _ := api.GetNodeDrain.Call(ctx, c, node)
		for _, s := range steps {
			if s.Action == placement.DrainMoves && s.Why != "" {
				op.TerminalOf(ctx).Note(fmt.Sprintf("Warning: %s/%s moves to %s: %s.",
					s.App, s.Service, s.ToName, s.Why))
			}
		}
	}
}

// Follow prints the progress of a reboot until it ends. It polls, because the master that it asks may itself reboot.
func Follow(ctx context.Context, c op.Doer, r Reboot) (op.Output, error) {
	shown := ""
	lastResponse := time.Now()
	for s := r.current(); s != nil; s = r.current() {
		if line := s.Name + "  " + s.text(); line != shown {
			shown = line
			op.TerminalOf(ctx).Note(line)
		}
		if !wake.Sleep(ctx, time.Second) {
			op.TerminalOf(ctx).Note("The reboot continues. Run `piccolo node reboot` to follow it, or add --cancel.")
			return op.Output{}, ctx.Err()
		}
		switch now, err := Get.Call(ctx, c, op.None{}); {
		case err == nil && now.ID != r.ID:
			return op.Output{}, api.Conflictf("the reboot has ended, and another one has started").
				WithHint("run `piccolo events` for the result")
		case err == nil:
			r = now
			lastResponse = time.Now()
		case ctx.Err() == nil &&
			(api.Classify(err).Kind != api.KindUnavailable || time.Since(lastResponse) > stateTimeout):
			return op.Output{}, fmt.Errorf("cannot follow the reboot: %w", err)
		}
	}
	var names []string
	for i, s := range r.Steps {
		names = append(names, s.Name)
		if s.State == stateFailed {
			return op.Output{}, api.Conflictf("the reboot stopped at %s, after %d of %d nodes: %s",
				s.Name, i, len(r.Steps), s.Message).
				WithHint("run `piccolo status` for advice")
		}
	}
	return op.Output{Value: r, Text: "Rebooted " + strings.Join(names, ", ") + "."}, nil
}
