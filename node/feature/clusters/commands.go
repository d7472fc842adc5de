package clusters

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/alerts"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "cluster label", Args: "NAME KEY=VALUE…", Synopsis: "NAME KEY=VALUE… KEY-…",
		Usage: "set or remove labels of a child cluster",
		Help: "KEY=VALUE sets a label and KEY- removes it. " +
			"Apps that now match the cluster are deployed to it, and apps that no longer match are removed.",
		Examples: []string{"piccolo cluster label farm site=barn", "piccolo cluster label farm site-"},
		Action:   op.Custom(runLabel),
	}, {
		Path: "cluster app", Usage: "manage apps deployed to child clusters with `piccolo deploy --clusters`",
		Examples: []string{
			"piccolo deploy --clusters site=farm shop.yaml",
			"piccolo cluster app ls",
			"piccolo cluster app rm shop",
		},
	}, {
		Path: "cluster app ls", Usage: "list the apps and their status in each child cluster",
		Action: op.Custom(runApps),
	}, {
		Path: "cluster app rm", Args: "APP", Usage: "remove an app from all child clusters",
		Help:     "Volumes are kept, as with `piccolo app rm`.",
		Examples: []string{"piccolo cluster app rm shop"},
		Action: op.Done(api.RemoveClusterApp, "removed", func(app string) string {
			return "App " + app + " is being removed from the child clusters. " +
				"Disconnected clusters remove it when they reconnect."
		}),
	}, {
		Path: "cluster policy", Usage: "manage the alert rules and settings of child clusters",
		Examples: []string{
			"piccolo cluster policy apply policy.yaml --clusters site=farm",
			"piccolo cluster policy show",
		},
	}, {
		Path: "cluster policy apply", Args: "FILE", Usage: "replace the policy for child clusters from a file",
		Help: "FILE is a YAML file, or - for standard input. " +
			"It has alert rules, and the settings log_level, heartbeat_interval, rebalance and reboot:\n\n" +
			"  rules:\n" +
			"    - {name: hot, when: \"any(nodes, .temperature > 75)\"}\n" +
			"  config:\n" +
			"    reboot: {at: \"0 4 * * sun\", timezone: Europe/Berlin}",
		Examples: []string{
			"piccolo cluster policy apply policy.yaml --clusters site=farm",
			"piccolo cluster policy apply policy.yaml --clusters all",
		},
		Action: op.Custom(runApplyPolicy),
	}, {
		Path: "cluster policy show", Usage: "show which child clusters have applied the policy",
		Help:   "With -o yaml, the output includes the rules and settings.",
		Action: op.Custom(runShowPolicy),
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
		Help: "All apps keep running.",
		Action: op.Done(api.LeaveParent, "detached", func(op.None) string {
			return "This cluster is detached from its parent."
		}),
	}}
}

type labelArgs struct {
	Name   string             `arg:""`
	Labels map[string]*string `arg:""`
}

func runLabel(ctx context.Context, c op.Doer, a labelArgs) (op.Output, error) {
	change := api.ClusterChange{Cluster: a.Name, Patch: api.ClusterPatch{Labels: a.Labels}}
	child, err := api.PatchCluster.Call(ctx, c, change)
	labels := cmp.Or(op.TerminalOf(ctx).Text(child.Labels), "-")
	return op.Output{Value: child, Text: "Cluster " + child.Name + " has the labels " + labels}, err
}

func runApps(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	list, err := api.ListClusterApps.Call(ctx, c, op.None{})
	out := AppTable(list...)
	out.Value = list
	out.Text = "No apps for child clusters found. Run `piccolo deploy --clusters SELECTOR` to deploy one."
	return out, err
}

type policyArgs struct {
	File     string `arg:""`
	Clusters string `help:"{SELECTOR} of the child clusters: KEY=VALUE, name=NAME or all"`
}

func runApplyPolicy(ctx context.Context, c op.Doer, a policyArgs) (out op.Output, err error) {
	r := PolicyRequest{Selector: map[string]string{}}
	for pair := range strings.SplitSeq(a.Clusters, ",") {
		if key, value, ok := strings.Cut(pair, "="); ok {
			r.Selector[key] = value
		} else if a.Clusters != workload.AllClusters {
			return out, api.Invalidf("flag --clusters must select the child clusters").
				WithHint("use KEY=VALUE, name=NAME or all")
		}
	}
	var before, now PolicyStatus
	err = alerts.ApplyFile(ctx, a.File, &r.Policy, func() (err error) {
		before, _ = GetPolicy.Call(ctx, c, op.None{}) // only for the warnings; a refusal must be audited as a change
		now, err = PutPolicy.Call(ctx, c, r)
		return err
	})
	for _, was := range before.Clusters {
		sameCluster := func(s PolicyState) bool { return s.Cluster == was.Cluster }
		if err == nil && !slices.ContainsFunc(now.Clusters, sameCluster) {
			op.TerminalOf(ctx).Note("Warning: cluster " + was.Cluster +
				" no longer matches and will remove the policy's rules; its settings are kept")
		}
	}
	return op.Output{
		Value: now,
		Text:  "Policy stored. Run `piccolo cluster policy show` to see which clusters have applied it.",
	}, err
}

func runShowPolicy(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	p, err := GetPolicy.Call(ctx, c, op.None{})
	out := op.Output{
		Value: p, Text: "No child cluster has a policy. Run `piccolo cluster policy apply` to set one.",
		Columns: []string{"CLUSTER", "SELECTOR", "POLICY", "REASON"},
	}
	if len(p.Selector) > 0 {
		out.Text = "No child cluster matches the policy's selector " + workload.SelectorText(p.Selector) + "."
	}
	for _, s := range p.Clusters {
		state := "pending"
		if s.Current {
			state = "applied"
		}
		out.Rows = append(out.Rows, []any{s.Cluster, workload.SelectorText(p.Selector), state, s.Reason})
	}
	return out, err
}

func runList(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	list, err := api.ListClusters.Call(ctx, c, op.None{})
	out := Table(list.Children)
	out.Value = list
	out.Text = "No child clusters found. Run `piccolo cluster token` to add one."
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
		apps.Rows = append(apps.Rows, []any{a.Name, a.Word()})
	}
	active := op.Output{Columns: []string{"SEVERITY", "NODE", "ALERT", "AGE"}}
	for _, a := range child.Summary.Alerts {
		active.Rows = append(active.Rows, []any{string(a.Severity), a.Node, a.Message, op.Age(a.RaisedAt)})
	}
	state := op.TerminalOf(ctx).Text(stateCell(child))
	title := fmt.Sprintf("%s  %s, %s, piccolo %s", child.Name, state, child.ID, cmp.Or(child.Summary.Version, "-"))
	out := op.Output{Value: child, Page: []string{title}, Tables: []op.Output{nodes, apps, active}}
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
			row := []any{s.Name, workload.SelectorText(s.Selector), "", "", "", "no cluster matches"}
			out.Rows = append(out.Rows, row)
		}
		for _, c := range s.Clusters {
			revision := ""
			switch {
			case c.Current:
				revision = "newest"
			case c.State != "":
				revision = "older"
			}
			state := workload.AppSummary{State: c.State, Down: c.Down, Failing: c.Failing}.Word()
			row := []any{s.Name, workload.SelectorText(s.Selector), c.Cluster, revision, state, c.Reason}
			out.Rows = append(out.Rows, row)
		}
	}
	return out
}

// Table returns a table with one row per child.
func Table(children []workload.ChildCluster) op.Output {
	out := op.Output{Columns: []string{"NAME", "STATE", "NODES", "APPS", "ALERTS", "VERSION", "LABELS"}}
	for _, child := range children {
		out.Rows = append(out.Rows, []any{
			child.Name,
			stateCell(child),
			readyOf(child.Summary),
			len(child.Summary.Apps),
			child.Summary.AlertCount,
			child.Summary.Version,
			child.Labels,
		})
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
