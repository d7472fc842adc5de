package cli

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) clusterCommands() []command {
	return []command{{
		path: "cluster", usage: "manage parent and child clusters",
		help: "A child cluster keeps running on its own while its parent is unreachable. Add --cluster NAME to another command to " +
			"run it against that child.",
		examples: []string{"piccolo cluster token            # on the parent: prints the command to run on the child",
			"piccolo cluster ls", "piccolo --cluster farm status"},
	}, {
		path: "cluster token", usage: "create a join token for one child cluster and print the join command",
		examples: []string{"piccolo cluster token", "piccolo cluster token --ttl 1h"},
		flags: []ucli.Flag{
			&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until the token expires, such as 90m", DefaultText: "24h"},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown by `piccolo token ls`"},
		},
		run: a.createClusterToken,
	}, {
		path: "cluster join", args: "MASTER[:PORT]", usage: "join a parent cluster as its child",
		help: "MASTER is a master of the parent cluster. This cluster's masters must be able to reach it; the parent does not " +
			"need to reach them. The parent's administrators get the same permissions in this cluster, except for running " +
			"commands in containers, managing tokens, saving backups and changing the parent.",
		examples: []string{"piccolo cluster join hq.example.org --token pic1.…",
			"piccolo cluster join 10.0.0.1 --token-file parent.token --name farm"},
		flags: []ucli.Flag{
			&ucli.StringFlag{Name: "token", Usage: "`TOKEN` from `piccolo cluster token` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "read the token from `FILE`; - for standard input"},
			&ucli.StringFlag{Name: "name", Usage: "`NAME` of this cluster in the parent", DefaultText: "the cluster's name"},
			&ucli.StringSliceFlag{Name: "label", Usage: "cluster label as `KEY=VALUE`, such as site=farm; the parent assigns apps by label"},
		},
		local: a.joinParent,
	}, {
		path: "cluster label", args: "NAME KEY=VALUE…", synopsis: "NAME KEY=VALUE… KEY-…",
		usage: "set or remove labels of a child cluster",
		help: "KEY=VALUE sets a label and KEY- removes it. Apps that now match the cluster are deployed to it, and apps that no " +
			"longer match are removed.",
		examples: []string{"piccolo cluster label farm site=barn", "piccolo cluster label farm site-"},
		run:      a.labelCluster,
	}, {
		path: "cluster app", usage: "manage apps deployed to child clusters with `piccolo deploy --clusters`",
		examples: []string{"piccolo deploy --clusters site=farm shop.yaml", "piccolo cluster app ls", "piccolo cluster app rm shop"},
	}, {
		path: "cluster app ls", usage: "list the apps and their status in each child cluster",
		run: a.listClusterApps,
	}, {
		path: "cluster app rm", args: "APP", usage: "remove an app from all child clusters",
		help:     "Volumes are kept, as with `piccolo app rm`.",
		examples: []string{"piccolo cluster app rm shop"},
		run:      a.change((*client.HTTP).RemoveClusterApp, "removed", "App %s is being removed from the child clusters. Disconnected clusters remove it when they reconnect.\n"),
	}, {
		path: "cluster ls", usage: "list the child clusters",
		run: a.listClusters,
	}, {
		path: "cluster show", args: "NAME", usage: "show the last known status of a child cluster",
		examples: []string{"piccolo cluster show farm"},
		run:      showPage(a, byName((*client.HTTP).ChildCluster), a.clusterPage),
	}, {
		path: "cluster rm", args: "NAME", usage: "remove a child cluster",
		help:     "The cluster and its apps keep running independently.",
		examples: []string{"piccolo cluster rm farm"},
		run:      a.change((*client.HTTP).RemoveCluster, "removed", "Cluster %s is no longer a child. It keeps running independently.\n"),
	}, {
		path: "cluster detach", usage: "detach this cluster from its parent",
		help: "All apps keep running.",
		run: func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			if err := conn.LeaveParent(c.Context); err != nil {
				return err
			}
			return a.printLine(op.Outcome{Done: "detached"}, "This cluster is detached from its parent.\n")
		},
	}}
}

func (a *app) createClusterToken(c *ucli.Context, conn *client.HTTP, _ []string) error {
	t, err := conn.CreateToken(c.Context, api.TokenRequest{Role: auth.RoleCluster, TTL: topology.Duration(c.Duration("ttl")), Description: c.String("description")})
	if err != nil {
		return err
	}
	return a.print(t, func(w io.Writer) {
		a.notef("Token %s for one cluster, %s. Run this on a master of that cluster:", t.ID, op.Expiry(t.ExpiresAt))
		fmt.Fprintln(w, sanitize(t.JoinCommand))
	})
}

func (a *app) labelCluster(c *ucli.Context, conn *client.HTTP, args []string) error {
	set, remove, err := parseLabels(args[1:], true)
	if err != nil {
		return err
	}
	child, err := conn.PatchCluster(c.Context, args[0], api.ClusterPatch{Labels: labelPatch(set, remove)})
	if err != nil {
		return err
	}
	return a.printLine(child, "Cluster %s has the labels %s\n", child.Name, orDash(sanitize(labelText(child.Labels))))
}

func (a *app) listClusterApps(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.ClusterApps(c.Context)
	if err != nil {
		return err
	}
	return a.printTable(list, a.clusterAppTable(list...), "No apps for child clusters found. Run `piccolo deploy --clusters SELECTOR` to deploy one.")
}

func (a *app) joinParent(c *ucli.Context) error {
	master := c.Args().First()
	if err := checkMaster(master); err != nil {
		return err
	}
	if _, _, err := net.SplitHostPort(master); err != nil {
		master = net.JoinHostPort(strings.Trim(master, "[]"), strconv.Itoa(config.DefaultAPIPort))
	}
	d, err := a.describe(c)
	if err != nil {
		return err
	}
	token, err := a.readToken(c)
	if err != nil {
		return err
	}
	if _, err := auth.ParseJoinToken(token); err != nil {
		return api.Invalidf("%w", err).WithHint("run `piccolo cluster token` on the parent to create a token")
	}
	return a.connect(c, func(conn *client.HTTP) error {
		p, err := conn.JoinParent(c.Context, workload.ParentRequest{Master: master, Token: token, Name: d.name, Labels: d.labels})
		if err != nil {
			return err
		}
		return a.printLine(p, "Joined parent cluster %s as %s.\n", p.Name, p.As)
	})
}

func (a *app) listClusters(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.Clusters(c.Context)
	if err != nil {
		return err
	}
	none := "No child clusters found. Run `piccolo cluster token` to add one."
	if p := list.Parent; p != nil {
		none = fmt.Sprintf("This cluster is a child of %s, under the name %s: ", sanitize(p.Name), sanitize(p.As))
		if p.Connected {
			none += "connected."
		} else {
			none += strings.TrimSuffix("not connected: "+sanitize(p.Trouble), ": ") + "."
		}
	}
	return a.printTable(list, a.clusterTable(list.Children), none)
}

func (a *app) clusterTable(children []workload.ChildCluster) *grid {
	g := &grid{app: a, head: []string{"NAME", "STATE", "NODES", "APPS", "ALERTS", "VERSION", "LABELS"}}
	for _, child := range children {
		g.add(child.Name, a.clusterState(child), readyOf(child.Summary), fmt.Sprint(len(child.Summary.Apps)), fmt.Sprint(child.Summary.AlertCount), child.Summary.Version, labelText(child.Labels))
	}
	return g
}

func (a *app) clusterState(c workload.ChildCluster) string {
	switch {
	case c.Connected:
		return "connected"
	case c.AsOf.IsZero():
		return "never connected"
	}
	return "disconnected for " + age(c.AsOf, a.now())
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

func (a *app) clusterPage(w io.Writer, c workload.ChildCluster) {
	fmt.Fprintf(w, "%s  %s, %s, piccolo %s\n", sanitize(c.Name), a.clusterState(c), c.ID, orDash(sanitize(c.Summary.Version)))
	part := func(g *grid) {
		if len(g.rows) > 0 {
			fmt.Fprintln(w)
			g.write(w)
		}
	}
	nodes := &grid{app: a, head: []string{"NODE", "ROLE", "STATUS"}, tint: map[int]func(string) color{2: statusColor}}
	for _, n := range c.Summary.Nodes {
		nodes.add(n.Name, string(n.Role), n.Status.Word())
	}
	part(nodes)
	apps := &grid{app: a, head: []string{"APP", "STATE"}}
	for _, s := range c.Summary.Apps {
		apps.add(s.Name, string(s.State))
	}
	part(apps)
	alerts := &grid{app: a, head: []string{"SEVERITY", "NODE", "ALERT", "AGE"}}
	for _, l := range c.Summary.Alerts {
		alerts.add(string(l.Severity), l.Node, l.Message, age(l.RaisedAt, a.now()))
	}
	part(alerts)
	if more := c.Summary.AlertCount - len(c.Summary.Alerts); more > 0 {
		fmt.Fprintf(w, "%d more: piccolo --cluster %s alert ls\n", more, sanitize(c.Name))
	}
}
