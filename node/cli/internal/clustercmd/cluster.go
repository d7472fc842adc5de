package clustercmd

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
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// ClusterCommands returns the commands that share their handling of tokens and addresses with `piccolo token` and
// `piccolo join`. Package clusters has the others.
func (a *Commands) ClusterCommands() []kit.Command {
	return []kit.Command{{
		Path:  "cluster",
		Usage: "manage parent and child clusters",
		Help: "A child cluster keeps running on its own while its parent is unreachable. " +
			"Add --cluster NAME to another command to run it against that child.",
		Examples: []string{"piccolo cluster token            # on the parent: prints the command to run on the child",
			"piccolo cluster ls", "piccolo --cluster farm status"},
	}, {
		Path:     "cluster token",
		Usage:    "create a join token for one child cluster and print the join command",
		Examples: []string{"piccolo cluster token", "piccolo cluster token --ttl 1h"},
		Flags: []ucli.Flag{
			&ucli.GenericFlag{
				Name:        "ttl",
				Value:       new(kit.Days),
				Usage:       "`DURATION` until the token expires, such as 90m",
				DefaultText: "24h",
			},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown by `piccolo token ls`"},
		},
		Run: a.createClusterToken,
	}, {
		Path:  "cluster join",
		Args:  "MASTER[:PORT]",
		Usage: "join a parent cluster as its child",
		Help: "MASTER is a master of the parent cluster. This cluster's masters must be able to reach it; " +
			"the parent does not need to reach them. " +
			"The parent's administrators get the same permissions in this cluster, " +
			"except for running commands in containers, managing tokens, saving backups and changing the parent.",
		Examples: []string{"piccolo cluster join hq.example.org --token pic1.…",
			"piccolo cluster join 10.0.0.1 --token-file parent.token --name farm"},
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "token", Usage: "`TOKEN` from `piccolo cluster token` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "read the token from `FILE`; - for standard input"},
			&ucli.StringFlag{
				Name:        "name",
				Usage:       "`NAME` of this cluster in the parent",
				DefaultText: "the cluster's name",
			},
			&ucli.StringSliceFlag{
				Name:  "label",
				Usage: "cluster label as `KEY=VALUE`, such as site=farm; the parent assigns apps by label",
			},
		},
		Local: a.joinParent,
	}}
}

func (a *Commands) createClusterToken(c *ucli.Context, conn *client.HTTP, _ []string) error {
	t, err := conn.CreateToken(c.Context, api.TokenRequest{
		Role:        auth.RoleCluster,
		TTL:         topology.Duration(c.Duration("ttl")),
		Description: c.String("description"),
	})
	if err != nil {
		return err
	}
	return a.Print(t, func(w io.Writer) {
		a.Notef("Join token %s for one cluster, %s. Run this on a master of that cluster:",
			t.ID, op.Expiry(t.ExpiresAt))
		fmt.Fprintln(w, display.Sanitize(t.JoinCommand))
	})
}

func (a *Commands) joinParent(c *ucli.Context) error {
	master := c.Args().First()
	if err := kit.CheckMaster(master); err != nil {
		return err
	}
	if _, _, err := net.SplitHostPort(master); err != nil {
		master = net.JoinHostPort(strings.Trim(master, "[]"), strconv.Itoa(config.DefaultAPIPort))
	}
	d, err := a.board.Describe(c)
	if err != nil {
		return err
	}
	token, err := a.ReadToken(c)
	if err != nil {
		return err
	}
	if _, err := auth.ParseJoinToken(token); err != nil {
		return api.Invalidf("%w", err).WithHint("run `piccolo cluster token` on the parent to create a token")
	}
	return a.Connect(c, func(conn *client.HTTP) error {
		p, err := conn.JoinParent(c.Context, workload.ParentRequest{
			Master: master,
			Token:  token,
			Name:   d.Name,
			Labels: d.Labels,
		})
		if err != nil {
			return err
		}
		return a.PrintLine(p, "Joined parent cluster %s as %s.\n", p.Name, p.As)
	})
}
