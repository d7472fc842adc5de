package appcmd

import (
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/kit"
)

// ShortCommands returns the top-level shortcuts for `piccolo app` subcommands, as in Docker Compose.
func (a *Commands) ShortCommands() []kit.Command {
	list := a.AppChangeCommands()
	for i := range list {
		c := &list[i]
		c.Path = strings.TrimPrefix(c.Path, "app ")
		c.Category = "Shortcuts for `piccolo app …`"
		for n, example := range c.Examples {
			c.Examples[n] = strings.Replace(example, "piccolo app ", "piccolo ", 1)
		}
		if c.Path == "rm" {
			remove := c.Run
			c.Alias = "down"
			c.Project = true
			c.Help += " `piccolo down` also waits until the containers are gone, and may omit APP on a terminal."
			c.Flags = append(c.Flags, orphansFlag(), &ucli.BoolFlag{
				Name:    "volumes",
				Aliases: []string{"v"},
				Hidden:  true,
			})
			c.Run = func(c *ucli.Context, conn *client.HTTP, args []string) error {
				if c.Bool("volumes") {
					return api.Invalidf("piccolo does not delete volumes").
						WithHint("omit --volumes; to delete a volume, " +
							"find it with `piccolo volume ls` and run `piccolo volume rm`")
				}
				args, err := a.downProject(c, args)
				if err != nil {
					return err
				}
				if err := remove(c, conn, args); err != nil || c.Lineage()[1].Args().First() != "down" {
					return err
				}
				return a.awaitRemoval(c.Context, conn, args[0])
			}
		}
	}
	return list
}

// orphansFlag exists for compatibility with Docker Compose and has no effect: orphaned services are always removed.
func orphansFlag() ucli.Flag { return &ucli.BoolFlag{Name: "remove-orphans", Hidden: true} }
