package cli

import (
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) volumeCommands() []command {
	return []command{{
		path: "volume", usage: "inspect the volumes of apps",
		examples: []string{"piccolo volume ls", "piccolo volume ls --app shop"},
	}, {
		path: "volume ls", usage: "list the named volumes of apps and the nodes that store them",
		help:     "A volume without an app is left over from a removed app. Run `podman volume rm` on its node to delete the data.",
		examples: []string{"piccolo volume ls", "piccolo volume ls --app shop", "piccolo volume ls -o json"},
		flags:    []ucli.Flag{&ucli.StringFlag{Name: "app", Usage: "show only volumes of `APP`"}, staleFlag()},
		run:      showTable(a, a.volumes, "No named volumes found.", []string{"APP", "VOLUME", "NODE", "NAME", "IN USE BY"}, a.volumeRow),
	}}
}

func (a *app) volumes(c *ucli.Context, conn *client.HTTP, _ []string) ([]workload.KeptVolume, error) {
	return cachedByName(a, (*client.HTTP).Volumes)(c, conn, []string{c.String("app")})
}

func (a *app) volumeRow(v workload.KeptVolume) []any {
	if v.AsOf != nil { // the node is lost
		v.NodeName += " (as of " + ago(*v.AsOf, a.now()) + ")"
	}
	return []any{v.App, v.Volume, v.NodeName, v.Name, v.UsedBy}
}
