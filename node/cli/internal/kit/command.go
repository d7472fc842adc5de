package kit

import (
	"context"
	"io"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

// Command declares a command. Its first fields are those of op.Command.
type Command struct {
	Path, Args, Usage, Help string
	Examples                []string
	// Synopsis replaces Args in the help text. A command with only a synopsis validates its own arguments.
	Synopsis        string
	Alias, Category string
	Hidden          bool
	Flags           []ucli.Flag
	// Project means that the command sets Session.Project, and that its APP argument defaults to the project's.
	Project bool
	// A Command has Run if it needs a server, Local if it does not or connects by itself, or neither if it is a group.
	Run   ServerFunc
	Local ucli.ActionFunc
}

// ServerFunc is the action of a command that needs a server. args has one entry for each of the command's arguments.
type ServerFunc func(c *ucli.Context, conn *client.HTTP, args []string) error

// Query fetches the value that a command prints.
type Query[T any] func(c *ucli.Context, conn *client.HTTP, args []string) (T, error)

// Live returns a query that calls a method of the client.
func Live[T any](get func(*client.HTTP, context.Context) (T, error)) Query[T] {
	return func(c *ucli.Context, conn *client.HTTP, _ []string) (T, error) { return get(conn, c.Context) }
}

// ByName is like Live, and passes the command's first argument.
func ByName[T any](get func(*client.HTTP, context.Context, string) (T, error)) Query[T] {
	return func(c *ucli.Context, conn *client.HTTP, args []string) (T, error) {
		return get(conn, c.Context, args[0])
	}
}

// Cached is like Live for a command with StaleFlag; see ReadState.
func Cached[T any](a *Session, get func(*client.HTTP, context.Context) (client.Answer[T], error)) Query[T] {
	return func(c *ucli.Context, conn *client.HTTP, _ []string) (T, error) {
		answer, err := ReadState(a, c, conn, get)
		return answer.Value, err
	}
}

// CachedByName is like Cached, and passes the command's first argument.
func CachedByName[T any](
	a *Session,
	get func(*client.HTTP, context.Context, string) (client.Answer[T], error),
) Query[T] {
	return func(c *ucli.Context, conn *client.HTTP, args []string) (T, error) {
		named := func(conn *client.HTTP, ctx context.Context) (client.Answer[T], error) {
			return get(conn, ctx, args[0])
		}
		return Cached(a, named)(c, conn, args)
	}
}

// ShowPage returns an action that prints the result of get.
func ShowPage[T any](a *Session, get Query[T], page func(io.Writer, T)) ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		value, err := get(c, conn, args)
		if err != nil {
			return err
		}
		return a.Print(value, func(w io.Writer) { page(w, value) })
	}
}

// ShowTable is like op.Table for a query.
func ShowTable[T any](a *Session, get Query[[]T], empty string, columns []string, row func(T) []any) ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		list, err := get(c, conn, args)
		if err != nil {
			return err
		}
		g := &Grid{Session: a, Head: columns}
		for _, v := range list {
			g.AddValues(row(v)...)
		}
		return a.PrintTable(list, g, empty)
	}
}

// Change returns an action that calls do with the command's only argument. outcome is the result in JSON and YAML
// output, and line is the format of the text output.
func (a *Session) Change(do func(*client.HTTP, context.Context, string) error, outcome, line string) ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		if err := do(conn, c.Context, arg[0]); err != nil {
			return err
		}
		return a.PrintLine(op.Outcome{Done: outcome}, line, arg[0])
	}
}

// Positionals validates the number of positional arguments and returns them, padded with "" for omitted ones. names are
// their names in the help text. Optional names are in brackets, and the last may be variadic (…).
func Positionals(c *ucli.Context, names ...string) ([]string, error) {
	least := 0
	for _, n := range names {
		if n[0] != '[' {
			least++
		}
	}
	got := c.Args().Slice()
	hint := "see: " + c.Command.HelpName + " --help"
	if len(got) < least {
		return nil, api.Invalidf("%s: %s is missing", c.Command.HelpName, names[len(got)]).WithHint("%s", hint)
	}
	if i := slices.Index(got, ""); i >= 0 && i < least {
		return nil, api.Invalidf("%s: %s is empty", c.Command.HelpName, names[i]).WithHint("%s", hint)
	}
	many := len(names) > 0 && strings.Contains(names[len(names)-1], "…")
	if many && len(got) >= len(names) {
		return got, nil
	}
	if many { // no variadic arguments were given
		names = names[:len(names)-1]
	}
	if len(got) > len(names) {
		return nil, api.Invalidf("%s: unexpected argument %q", c.Command.HelpName, topology.Shorten(got[len(names)])).
			WithHint("%s", hint)
	}
	return append(got, make([]string, len(names)-len(got))...), nil
}
