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

// clusterCommands returns the commands that share their handling of tokens and addresses with `piccolo token` and
// `piccolo join`. Package clusters has the others.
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
	}}
}

func (a *app) createClusterToken(c *ucli.Context, conn *client.HTTP, _ []string) error {
	t, err := conn.CreateToken(c.Context, api.TokenRequest{Role: auth.RoleCluster, TTL: topology.Duration(c.Duration("ttl")), Description: c.String("description")})
	if err != nil {
		return err
	}
	return a.print(t, func(w io.Writer) {
		a.notef("Join token %s for one cluster, %s. Run this on a master of that cluster:", t.ID, op.Expiry(t.ExpiresAt))
		fmt.Fprintln(w, sanitize(t.JoinCommand))
	})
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
