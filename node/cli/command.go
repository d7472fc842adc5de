package cli

import (
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
)

// command declares a command. Its first fields are those of op.Command.
type command struct {
	path, args, usage, help string
	examples                []string
	flags                   []ucli.Flag
	// run is nil if the command only groups subcommands.
	run ucli.ActionFunc
}

// serverFunc is the action of a command that talks to a server.
type serverFunc func(c *ucli.Context, conn *client.HTTP, args []string) error

// mount adds cmd to the tree below parent, and creates any missing commands on its path.
func mount(parent *ucli.Command, cmd command) {
	c := parent
	for name := range strings.FieldsSeq(cmd.path) {
		i := slices.IndexFunc(c.Subcommands, func(sub *ucli.Command) bool { return sub.Name == name })
		if i < 0 {
			i, c.Subcommands = len(c.Subcommands), append(c.Subcommands, &ucli.Command{Name: name})
		}
		c = c.Subcommands[i]
	}
	if c.Usage != "" {
		panic("command " + cmd.path + " is declared twice")
	}
	if cmd.examples == nil {
		cmd.examples = []string{strings.TrimSpace("piccolo " + cmd.path + " " + cmd.args)}
	}
	c.Usage, c.ArgsUsage, c.Flags, c.Action = cmd.usage, cmd.args, cmd.flags, cmd.run
	c.Description = strings.TrimPrefix(cmd.help+"\n\n", "\n\n") + examples(cmd.examples...)
	c.Aliases = map[string][]string{"ls": {"list"}, "rm": {"remove"}}[c.Name]
}
