package cli

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
)

// command declares a command. Its first fields are those of op.Command.
type command struct {
	path, args, usage, help string
	examples                []string
	// synopsis replaces args in the help text. A command with only a synopsis validates its own arguments.
	synopsis        string
	alias, category string
	hidden          bool
	flags           []ucli.Flag
	// project means that the command sets app.project, and that its APP argument defaults to the project's.
	project bool
	// A command has run if it needs a server, local if it does not or connects by itself, or neither if it is a group.
	run   serverFunc
	local ucli.ActionFunc
}

// serverFunc is the action of a command that needs a server. args has one entry for each of the command's arguments.
type serverFunc func(c *ucli.Context, conn *client.HTTP, args []string) error

// commands returns all commands in the order of the command reference.
func (a *app) commands() []command {
	list := slices.Concat(
		[]command{a.installCommand(), a.initCommand(), a.joinCommand(), a.cardCommand(), a.discoverCommand()}, a.daemonCommands(),
		[]command{a.leaveCommand(), a.resetCommand(), a.checkCommand(), a.statusCommand(), a.uiCommand(), a.deployCommand(), a.convertCommand()},
		a.appCommands(), a.appChangeCommands(), []command{a.appRunCommand(), a.appFetchCommand()}, a.fileCommands(), a.imageCommands(),
		a.networkCommands(), a.addressCommands(), a.nodeCommands(), a.nodeLifecycleCommands(),
		a.appUpdateCommands(), []command{a.replaceCommand()},
		[]command{a.psCommand(), a.topCommand(), a.healthCommand(), a.logsCommand(), a.execCommand(), a.eventsCommand()},
		placeOf("forecast"), a.alertCommands(), placeOf("user"), placeOf("key"), a.auditCommands(), a.tokenCommands(), a.topologyCommands(),
		a.clusterCommands(), placeOf("upgrade"), []command{a.recoverCommand()}, a.backupCommands(),
		[]command{a.loginCommand()}, a.contextCommands(), []command{a.versionCommand(), a.completionCommand()}, a.shortCommands(),
	)
	for _, c := range a.features {
		list = append(list, a.adapt(c))
	}
	return slices.Concat(list, a.upgradeCommands(), []command{a.unblockCommand()})
}

// placeOf reserves a position in the command reference for a feature's command, which would otherwise come last.
func placeOf(path string) []command { return []command{{path: path}} }

// mount adds cmd to the tree below root, and creates any missing commands on its path.
func (a *app) mount(root *ucli.Command, cmd command) {
	c := root
	for name := range strings.FieldsSeq(cmd.path) {
		if c.Command(name) == nil {
			c.Subcommands = append(c.Subcommands, &ucli.Command{Name: name})
		}
		c = c.Command(name)
	}
	if c.Usage != "" {
		panic("command " + cmd.path + " is declared twice")
	}
	if cmd.examples == nil {
		cmd.examples = []string{strings.TrimSpace("piccolo " + cmd.path + " " + cmd.args)}
	}
	c.Usage, c.ArgsUsage, c.Description = cmd.usage, cmp.Or(cmd.synopsis, cmd.args), "Examples:\n  "+strings.Join(cmd.examples, "\n  ")
	if cmd.help != "" {
		c.Description = cmd.help + "\n\n" + c.Description
	}
	c.Aliases = strings.Fields(map[string]string{"ls": "list", "rm": "remove"}[c.Name] + " " + cmd.alias)
	c.Category, c.Hidden, c.Flags, c.Action = cmd.category, cmd.hidden, cmd.flags, cmd.local
	c.CustomHelpTemplate = helpTemplate(cmd.path)
	switch names := strings.Fields(cmd.args); {
	case cmd.run != nil:
		c.Action = func(c *ucli.Context) error { return a.request(c, names, cmd.run) }
	case cmd.local != nil && (cmd.args != "" || cmd.synopsis == ""):
		c.Action = func(c *ucli.Context) error {
			if _, err := positionals(c, names...); err != nil {
				return err
			}
			return cmd.local(c)
		}
	}
	if act := c.Action; cmd.project {
		c.Flags = slices.Concat(c.Flags, projectFlags(false))
		c.Description = strings.Replace(c.Description, "\nExamples:", projectHelp+"\n\nExamples:", 1)
		c.Action = func(c *ucli.Context) error {
			if err := a.findProject(c); err != nil {
				return err
			}
			return act(c)
		}
	}
}

// query fetches the value that a command prints.
type query[T any] func(c *ucli.Context, conn *client.HTTP, args []string) (T, error)

// live returns a query that calls a method of the client.
func live[T any](get func(*client.HTTP, context.Context) (T, error)) query[T] {
	return func(c *ucli.Context, conn *client.HTTP, _ []string) (T, error) { return get(conn, c.Context) }
}

// byName is like live, and passes the command's first argument.
func byName[T any](get func(*client.HTTP, context.Context, string) (T, error)) query[T] {
	return func(c *ucli.Context, conn *client.HTTP, args []string) (T, error) {
		return get(conn, c.Context, args[0])
	}
}

// cached is like live for a command with staleFlag; see readState.
func cached[T any](a *app, get func(*client.HTTP, context.Context) (client.Answer[T], error)) query[T] {
	return func(c *ucli.Context, conn *client.HTTP, _ []string) (T, error) {
		answer, err := readState(a, c, conn, get)
		return answer.Value, err
	}
}

// cachedByName is like cached, and passes the command's first argument.
func cachedByName[T any](a *app, get func(*client.HTTP, context.Context, string) (client.Answer[T], error)) query[T] {
	return func(c *ucli.Context, conn *client.HTTP, args []string) (T, error) {
		named := func(conn *client.HTTP, ctx context.Context) (client.Answer[T], error) { return get(conn, ctx, args[0]) }
		return cached(a, named)(c, conn, args)
	}
}

// showPage returns an action that prints the result of get.
func showPage[T any](a *app, get query[T], page func(io.Writer, T)) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		value, err := get(c, conn, args)
		if err != nil {
			return err
		}
		return a.print(value, func(w io.Writer) { page(w, value) })
	}
}

// showTable is like op.Table for a query.
func showTable[T any](a *app, get query[[]T], empty string, columns []string, row func(T) []any) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		list, err := get(c, conn, args)
		if err != nil {
			return err
		}
		g := &grid{app: a, head: columns}
		for _, v := range list {
			g.addValues(row(v)...)
		}
		return a.printTable(list, g, empty)
	}
}

// change returns an action that calls do with the command's only argument. outcome is the result in JSON and YAML
// output, and line is the format of the text output.
func (a *app) change(do func(*client.HTTP, context.Context, string) error, outcome, line string) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		if err := do(conn, c.Context, arg[0]); err != nil {
			return err
		}
		return a.printLine(op.Outcome{Done: outcome}, line, arg[0])
	}
}
