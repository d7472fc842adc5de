package cli

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) clusterCommand() *ucli.Command {
	return &ucli.Command{
		Name: "cluster", Usage: "manage parent and child clusters",
		Description: "A child cluster keeps running on its own while its parent is unreachable. Add --cluster NAME to another command to run it against that child.\n\n" +
			examples("piccolo cluster token            # on the parent: prints the command to run on the child", "piccolo cluster ls", "piccolo --cluster farm status"),
		Subcommands: []*ucli.Command{
			a.clusterTokenCommand(), a.clusterJoinCommand(), a.clusterLabelCommand(), a.clusterAppCommand(),
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the child clusters", Description: examples("piccolo cluster ls"),
				Action: a.serverAction(nil, a.listClusters),
			},
			{
				Name: "show", Usage: "show the last known status of a child cluster", ArgsUsage: "NAME", Description: examples("piccolo cluster show farm"),
				Action: a.serverAction([]string{"NAME"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
					child, err := conn.ChildCluster(c.Context, arg[0])
					if err != nil {
						return err
					}
					return a.print(child, func(w io.Writer) { a.clusterPage(w, child) })
				}),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "remove a child cluster", ArgsUsage: "NAME",
				Description: "The cluster and its apps keep running independently.\n\n" + examples("piccolo cluster rm farm"),
				Action:      a.changeAction("NAME", (*client.HTTP).RemoveCluster, "removed", "Cluster %s is no longer a child. It keeps running independently.\n"),
			},
			{
				Name: "detach", Usage: "detach this cluster from its parent", Description: "All apps keep running.\n\n" + examples("piccolo cluster detach"),
				Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
					if err := conn.LeaveParent(c.Context); err != nil {
						return err
					}
					return a.printLine(done{"detached"}, "This cluster is detached from its parent.\n")
				}),
			},
		},
	}
}

func (a *app) clusterTokenCommand() *ucli.Command {
	return &ucli.Command{
		Name: "token", Usage: "create a join token for one child cluster and print the join command",
		Description: examples("piccolo cluster token", "piccolo cluster token --ttl 1h"),
		Flags: []ucli.Flag{
			&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until the token expires, such as 90m", DefaultText: "24h"},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown by `piccolo token ls`"},
		},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			t, err := conn.CreateToken(c.Context, api.TokenRequest{Role: auth.RoleCluster, TTL: topology.Duration(c.Duration("ttl")), Description: c.String("description")})
			if err != nil {
				return err
			}
			return a.print(t, func(w io.Writer) {
				a.say("Token %s for one cluster, valid until %s. Run this on a master of that cluster:", t.ID, t.ExpiresAt.Local().Format(time.DateTime))
				fmt.Fprintln(w, plain(t.JoinCommand))
			})
		}),
	}
}

func (a *app) clusterJoinCommand() *ucli.Command {
	return &ucli.Command{
		Name: "join", Usage: "join a parent cluster as its child", ArgsUsage: "MASTER[:PORT]",
		Description: "MASTER is a master of the parent cluster. This cluster's masters must be able to reach it; the parent does not need to reach them. " +
			"The parent's administrators get the same permissions in this cluster, except for running commands in containers, managing tokens, saving backups and changing the parent.\n\n" +
			examples("piccolo cluster join hq.example.org --token pic1.…", "piccolo cluster join 10.0.0.1 --token-file parent.token --name farm"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "token", Usage: "`TOKEN` from `piccolo cluster token` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "read the token from `FILE`; - for standard input"},
			&ucli.StringFlag{Name: "name", Usage: "`NAME` of this cluster in the parent", DefaultText: "the cluster's name"},
			&ucli.StringSliceFlag{Name: "label", Usage: "cluster label as `KEY=VALUE`, such as site=farm; the parent assigns apps by label"},
		},
		Action: a.joinParent,
	}
}

func (a *app) joinParent(c *ucli.Context) error {
	arg, err := words(c, "MASTER[:PORT]")
	if err != nil {
		return err
	}
	master := arg[0]
	if err := checkMaster(master); err != nil {
		return err
	}
	if _, _, err := net.SplitHostPort(master); err != nil {
		master = net.JoinHostPort(strings.Trim(master, "[]"), strconv.Itoa(config.DefaultAPIPort))
	}
	if name := c.String("name"); c.IsSet("name") {
		if err := topology.ValidateName(name); err != nil {
			return api.Invalidf("flag --name: %w", err)
		}
	}
	labels, _, err := parseLabels(c.StringSlice("label"), false)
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
	return a.ask(c, []string{"MASTER[:PORT]"}, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
		p, err := conn.JoinParent(c.Context, workload.ParentRequest{Master: master, Token: token, Name: c.String("name"), Labels: labels})
		if err != nil {
			return err
		}
		return a.printLine(p, "Joined parent cluster %s as %s.\n", plain(p.Name), plain(p.As))
	})
}

func (a *app) listClusters(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.Clusters(c.Context)
	if err != nil {
		return err
	}
	none := "No child clusters found. Run `piccolo cluster token` to add one."
	if p := list.Parent; p != nil {
		none = fmt.Sprintf("This cluster is a child of %s, under the name %s: ", plain(p.Name), plain(p.As))
		if p.Connected {
			none += "connected."
		} else {
			none += "not connected" + prefixed(": ", plain(p.Trouble)) + "."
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

// prefixed returns prefix+text, or "" if text is empty.
func prefixed(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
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
	fmt.Fprintf(w, "%s  %s, %s, piccolo %s\n", plain(c.Name), a.clusterState(c), c.ID, orDash(plain(c.Summary.Version)))
	part := func(g *grid) {
		if len(g.rows) > 0 {
			fmt.Fprintln(w)
			g.write(w)
		}
	}
	nodes := &grid{app: a, head: []string{"NODE", "ROLE", "STATUS"}, tint: map[int]func(string) colour{2: statusColour}}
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
		fmt.Fprintf(w, "%d more: piccolo --cluster %s alert ls\n", more, plain(c.Name))
	}
}
