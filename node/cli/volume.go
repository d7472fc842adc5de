package cli

import (
	"context"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) volumeCommand() *ucli.Command {
	return &ucli.Command{
		Name: "volume", Usage: "inspect the volumes of apps",
		Description: examples("piccolo volume ls", "piccolo volume ls --app shop"),
		Subcommands: []*ucli.Command{a.volumeListCommand()},
	}
}

func (a *app) volumeListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the named volumes of apps and the nodes that store them",
		Description: "A volume without an app is left over from a removed app. Run `podman volume rm` on its node to delete the data.\n\n" +
			examples("piccolo volume ls", "piccolo volume ls --app shop", "piccolo volume ls -o json"),
		Flags: []ucli.Flag{&ucli.StringFlag{Name: "app", Usage: "show only volumes of `APP`"}, staleFlag()},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			answer, err := look(a, c, conn, func(conn *client.HTTP, ctx context.Context) (client.Answer[[]workload.KeptVolume], error) {
				return conn.Volumes(ctx, c.String("app"))
			})
			if err != nil {
				return err
			}
			return a.printTable(answer.Value, a.volumeTable(answer.Value), "No named volumes found.")
		}),
	}
}

func (a *app) volumeTable(list []workload.KeptVolume) *grid {
	g := &grid{app: a, head: []string{"APP", "VOLUME", "NODE", "NAME", "IN USE BY"}}
	for _, v := range list {
		node := v.NodeName
		if v.AsOf != nil { // the node is lost
			node += " (as of " + ago(*v.AsOf, a.now()) + ")"
		}
		g.add(v.App, v.Volume, node, v.Name, strings.Join(v.UsedBy, ", "))
	}
	return g
}
