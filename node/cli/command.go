package cli

import (
	"cmp"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/cli/internal/kit"
)

// commands returns all commands in the order of the command reference.
func (a *app) commands() []kit.Command {
	list := slices.Concat(
		[]kit.Command{
			a.board.InstallCommand(),
			a.board.InitCommand(),
			a.board.JoinCommand(),
			a.board.CardCommand(),
			a.board.DiscoverCommand(),
		},
		a.board.DaemonCommands(),
		[]kit.Command{
			a.board.LeaveCommand(),
			a.board.ResetCommand(),
			a.board.CheckCommand(),
			a.cluster.StatusCommand(),
			a.cluster.UICommand(),
			a.apps.DeployCommand(),
			a.apps.SettleCommand(),
			a.apps.ConvertCommand(),
		},
		a.apps.AppCommands(),
		a.apps.AppChangeCommands(),
		[]kit.Command{
			a.containers.AppRunCommand(),
			a.apps.AppFetchCommand(),
		},
		a.apps.FileCommands(),
		a.images.ImageCommands(),
		a.cluster.NetworkCommands(),
		a.cluster.AddressCommands(),
		a.cluster.NodeCommands(),
		a.cluster.NodeLifecycleCommands(),
		a.apps.AppUpdateCommands(),
		[]kit.Command{a.board.ReplaceCommand()},
		[]kit.Command{
			a.containers.PsCommand(),
			a.containers.TopCommand(),
			a.containers.HealthCommand(),
			a.containers.LogsCommand(),
			a.containers.ExecCommand(),
			a.cluster.EventsCommand(),
		},
		placeOf("operation"),
		placeOf("forecast"),
		a.cluster.AlertCommands(),
		placeOf("user"),
		placeOf("key"),
		a.cluster.AuditCommands(),
		a.cluster.TokenCommands(),
		a.cluster.CACommands(),
		a.cluster.TopologyCommands(),
		a.cluster.ClusterCommands(),
		placeOf("upgrade"),
		[]kit.Command{a.board.RecoverCommand(), a.board.RestoreCommand()},
		a.board.BackupCommands(),
		[]kit.Command{a.LoginCommand()},
		a.ContextCommands(),
		[]kit.Command{
			a.board.VersionCommand(),
			a.completionCommand(),
		},
		a.apps.ShortCommands(),
	)
	for _, c := range a.features {
		list = append(list, adapter.Adapt(a.Session, c))
	}
	return slices.Concat(list, a.board.UpgradeCommands(), []kit.Command{a.cluster.UnblockCommand()})
}

// placeOf reserves a position in the command reference for a feature's command, which would otherwise come last.
func placeOf(path string) []kit.Command { return []kit.Command{{Path: path}} }

// mount adds cmd to the tree below root, and creates any missing commands on its path.
func (a *app) mount(root *ucli.Command, cmd kit.Command) {
	c := root
	for name := range strings.FieldsSeq(cmd.Path) {
		if c.Command(name) == nil {
			c.Subcommands = append(c.Subcommands, &ucli.Command{Name: name})
		}
		c = c.Command(name)
	}
	if c.Usage != "" {
		panic("command " + cmd.Path + " is declared twice")
	}
	if cmd.Examples == nil {
		cmd.Examples = []string{strings.TrimSpace("piccolo " + cmd.Path + " " + cmd.Args)}
	}
	c.Usage = cmd.Usage
	c.ArgsUsage = cmp.Or(cmd.Synopsis, cmd.Args)
	c.Description = "Examples:\n  " + strings.Join(cmd.Examples, "\n  ")
	if cmd.Help != "" {
		c.Description = cmd.Help + "\n\n" + c.Description
	}
	c.Aliases = strings.Fields(map[string]string{"ls": "list", "rm": "remove"}[c.Name] + " " + cmd.Alias)
	c.Category = cmd.Category
	c.Hidden = cmd.Hidden
	c.Flags = cmd.Flags
	c.Action = cmd.Local
	c.CustomHelpTemplate = helpTemplate(cmd.Path)
	switch names := strings.Fields(cmd.Args); {
	case cmd.Run != nil:
		c.Action = func(c *ucli.Context) error { return a.Request(c, names, cmd.Run) }
	case cmd.Local != nil && (cmd.Args != "" || cmd.Synopsis == ""):
		c.Action = func(c *ucli.Context) error {
			if _, err := kit.Positionals(c, names...); err != nil {
				return err
			}
			return cmd.Local(c)
		}
	}
	if cmd.Project {
		act := c.Action
		c.Flags = slices.Concat(c.Flags, kit.ProjectFlags(false))
		c.Description = strings.Replace(c.Description, "\nExamples:", kit.ProjectHelp+"\n\nExamples:", 1)
		c.Action = func(c *ucli.Context) error {
			if err := a.FindProject(c); err != nil {
				return err
			}
			return act(c)
		}
	}
}
