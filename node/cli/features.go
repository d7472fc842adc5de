package cli

import (
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/op"
)

// featureCommands returns the commands of the packages in node/feature. A feature adds its commands with one line,
// such as silence.Commands().
func featureCommands() []op.Command {
	return slices.Concat[[]op.Command]()
}

// mountUnmoved adds the commands that are not in a feature package yet. To move one, delete its line and its file.
func (a *app) mountUnmoved(root *ucli.Command) {
	root.Command("alert").Subcommands = append(root.Command("alert").Subcommands, a.silenceCommands()...)
	root.Command("node").Subcommands = append(root.Command("node").Subcommands, a.nodeExpectCommand())
}
