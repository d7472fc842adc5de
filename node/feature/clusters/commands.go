package clusters

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "cluster label", Args: "NAME KEY=VALUE…", Synopsis: "NAME KEY=VALUE… KEY-…",
		Usage: "set or remove labels of a child cluster",
		Help: "KEY=VALUE sets a label and KEY- removes it. Apps that now match the cluster are deployed to it, and apps that no " +
			"longer match are removed.",
		Examples: []string{"piccolo cluster label farm site=barn", "piccolo cluster label farm site-"},
		Action:   op.Custom(runLabel),
	}, {
		Path: "cluster app", Usage: "manage apps deployed to child clusters with `piccolo deploy --clusters`",
		Examples: []string{"piccolo deploy --clusters site=farm shop.yaml", "piccolo cluster app ls", "piccolo cluster app rm shop"},
	}, {
		Path: "cluster app ls", Usage: "list the apps and their status in each child cluster",
		Action: op.Custom(runApps),
	}, {
		Path: "cluster app rm", Args: "APP", Usage: "remove an app from all child clusters",
		Help:     "Volumes are kept, as with `piccolo app rm`.",
		Examples: []string{"piccolo cluster app rm shop"},
		Action: op.Done(api.RemoveClusterApp, "removed", func(app string) string {
			return "App " + app + " is being removed from the child clusters. Disconnected clusters remove it when they reconnect."
		}),
	}, {
		Path: "cluster ls", Usage: "list the child clusters",
		Action: op.Custom(runList),
	}, {
		Path: "cluster show", Args: "NAME", Usage: "show the last known status of a child cluster",
		Examples: []string{"piccolo cluster show farm"},
		Action:   op.Custom(runShow),
	}, {
		Path: "cluster rm", Args: "NAME", Usage: "remove a child cluster",
		Help:     "The cluster and its apps keep running independently.",
		Examples: []string{"piccolo cluster rm farm"},
		Action: op.Done(api.RemoveCluster, "removed", func(name string) string {
			return "Cluster " + name + " is no longer a child. It keeps running independently."
		}),
	}, {
		Path: "cluster detach", Usage: "detach this cluster from its parent",
		Help:   "All apps keep running.",
		Action: op.Done(api.LeaveParent, "detached", func(op.None) string { return "This cluster is detached from its parent." }),
	}}
}

type labelArgs struct {
	Name   string             `arg:""`
	Labels map[string]*string `arg:""`
}

func runLabel(ctx context.Context, c op.Doer, a labelArgs) (op.Output, error) {
	child, err := api.PatchCluster.Call(ctx, c, api.ClusterChange{Cluster: a.Name, Patch: api.ClusterPatch{Labels: a.Labels}})
	labels := cmp.Or(op.TerminalOf(ctx).Text(child.Labels), "-")
	return op.Output{Value: child, Text: "Cluster " + child.Name + " has the labels " + labels}, err
}

func runApps(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	list, err := api.ListClusterApps.Call(ctx, c, op.None{})
	out := AppTable(list...)
	out.Value, out.Text = list, "No apps for child clusters found. Run `piccolo deploy --clusters SELECTOR` to deploy one."
	return out, err
}

func runList(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	list, err := api.ListClusters.Call(ctx, c, op.None{})
	out := Table(list.Children)
	out.Value, out.Text = list, "No child clusters found. Run `piccolo cluster token` to add one."
	if p := list.Parent; p != nil {
		state := "connected"
		if !p.Connected {
			state = strings.TrimSuffix("not connected: "+p.Trouble, ": ")
		}
		out.Text = fmt.Sprintf("This cluster is a child of %s, under the name %s: %s.", p.Name, p.As, state)
	}
	return out, err
}

func runShow(ctx context.Context, c op.Doer, name string) (op.Output, error) {
	child, err := api.GetCluster.Call(ctx, c, name)
	nodes := op.Output{Columns: []string{"NODE", "ROLE", "STATUS"}}
	for _, n := range child.Summary.Nodes {
		nodes.Rows = append(nodes.Rows, []any{n.Name, string(n.Role), n.Status})
	}
	apps := op.Output{Columns: []string{"APP", "STATE"}}
	for _, a := range child.Summary.Apps {
		apps.Rows = append(apps.Rows, []any{a.Name, string(a.State)})
	}
	alerts := op.Output{Columns: []string{"SEVERITY", "NODE", "ALERT", "AGE"}}
	for _, a := range child.Summary.Alerts {
		alerts.Rows = append(alerts.Rows, []any{string(a.Severity), a.Node, a.Message, op.Age(a.RaisedAt)})
	}
	state := op.TerminalOf(ctx).Text(stateCell(child))
	title := fmt.Sprintf("%s  %s, %s, piccolo %s", child.Name, state, child.ID, cmp.Or(child.Summary.Version, "-"))
	out := op.Output{Value: child, Page: []string{title}, Tables: []op.Output{nodes, apps, alerts}}
	if more := child.Summary.AlertCount - len(child.Summary.Alerts); more > 0 {
		out.Footer = []string{fmt.Sprintf("%d more: piccolo --cluster %s alert ls", more, child.Name)}
	}
	return out, err
}

// AppTable returns a table with one row per app and cluster.
func AppTable(list ...workload.ClusterAppStatus) op.Output {
	out := op.Output{Columns: []string{"APP", "SELECTOR", "CLUSTER", "REVISION", "STATE", "REASON"}}
	for _, s := range list {
		if len(s.Clusters) == 0 {
			out.Rows = append(out.Rows, []any{s.Name, workload.SelectorText(s.Selector), "", "", "", "no cluster matches"})
		}
		for _, c := range s.Clusters {
			revision := ""
			switch {
			case c.Current:
				revision = "newest"
			case c.State != "":
				revision = "older"
			}
			out.Rows = append(out.Rows, []any{s.Name, workload.SelectorText(s.Selector), c.Cluster, revision, string(c.State), c.Reason})
		}
	}
	return out
}

// Table returns a table with one row per child.
func Table(children []workload.ChildCluster) op.Output {
	out := op.Output{Columns: []string{"NAME", "STATE", "NODES", "APPS", "ALERTS", "VERSION", "LABELS"}}
	for _, child := range children {
		out.Rows = append(out.Rows, []any{child.Name, stateCell(child), readyOf(child.Summary), len(child.Summary.Apps), child.Summary.AlertCount, child.Summary.Version, child.Labels})
	}
	return out
}

func stateCell(c workload.ChildCluster) any {
	switch {
	case c.Connected:
		return "connected"
	case c.AsOf.IsZero():
		return "never connected"
	}
	return []any{"disconnected for ", op.Age(c.AsOf)}
}

func readyOf(s workload.ClusterSummary) string {
	ready := 0
	for _, n := range s.Nodes {
		if n.Status == topology.StatusReady {
			ready++
		}
	}
	return fmt.Sprintf("%d of %d ready", ready, len(s.Nodes))
}
