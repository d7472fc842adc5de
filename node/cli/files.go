package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) secretCommand() *ucli.Command {
	return &ucli.Command{
		Name: "secret", Usage: "manage secrets for containers",
		Description: "A secret is encrypted in the store and sent only to nodes whose containers use it, where it is mounted from memory.\n\n" +
			examples("piccolo secret create db-password < password.txt", "piccolo secret ls", "piccolo secret rm db-password"),
		Subcommands: []*ucli.Command{a.fileCreateCommand(workload.KindSecret), a.fileListCommand(workload.KindSecret), a.fileRemoveCommand(workload.KindSecret)},
	}
}

func (a *app) configCommand() *ucli.Command {
	return &ucli.Command{
		Name: "config", Usage: "manage configuration files for containers",
		Description: examples("piccolo config create nginx-conf nginx.conf", "piccolo config ls", "piccolo config show nginx-conf"),
		Subcommands: []*ucli.Command{
			a.fileCreateCommand(workload.KindConfig), a.fileListCommand(workload.KindConfig), a.configShowCommand(), a.fileRemoveCommand(workload.KindConfig),
		},
	}
}

func (a *app) fileCreateCommand(kind workload.FileKind) *ucli.Command {
	return &ucli.Command{
		Name: "create", Usage: fmt.Sprintf("create or update a %s", kind), ArgsUsage: "NAME [FILE]",
		Description: fmt.Sprintf("Reads up to %d KiB from FILE or standard input. Services that use the %s are updated with the new content.\n\n", workload.MaxFileBytes>>10, kind) +
			examples(fmt.Sprintf("piccolo %s create NAME FILE", kind), fmt.Sprintf("printf %%s hunter2 | piccolo %s create NAME", kind)),
		Action: a.serverAction([]string{"NAME", "[FILE]"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			content, err := a.readFile(arg[1])
			if err != nil {
				return err
			}
			f, err := conn.PutFile(c.Context, kind, arg[0], api.FileContent{Content: content})
			if err != nil {
				return err
			}
			return a.print(f, func(w io.Writer) {
				if f.Changed {
					fmt.Fprintf(w, "Saved %s %s (%d bytes).\n", kind, plain(f.Name), f.Bytes)
				} else {
					fmt.Fprintf(w, "The %s %s is unchanged.\n", kind, plain(f.Name))
				}
			})
		}),
	}
}

// readFile reads a file, or stdin for "" and "-". It fails if the content is empty or exceeds workload.MaxFileBytes.
func (a *app) readFile(path string) ([]byte, error) {
	in := a.streams.In
	if path != "" && path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, api.Invalidf("%w", err)
		}
		defer f.Close()
		in = f
	} else if a.terminal(a.streams.In) {
		a.say("reading from standard input; press Ctrl-D to finish")
	}
	if in == nil {
		return nil, errors.New("standard input is not available")
	}
	content, err := io.ReadAll(io.LimitReader(in, workload.MaxFileBytes+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot read %s: %w", orDash(path), err)
	case len(content) > workload.MaxFileBytes:
		return nil, api.Invalidf("%s is too large: the limit is %d bytes", orDash(path), workload.MaxFileBytes)
	case len(content) == 0:
		return nil, api.Invalidf("%s is empty", orDash(path))
	}
	return content, nil
}

func (a *app) fileListCommand(kind workload.FileKind) *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: fmt.Sprintf("list the %ss without their content", kind), Description: examples(fmt.Sprintf("piccolo %s ls", kind)),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			list, err := conn.Files(c.Context, kind)
			if err != nil {
				return err
			}
			g := &grid{app: a, head: []string{"NAME", "BYTES", "AGE", "BY", "USED BY"}}
			for _, f := range list {
				g.add(f.Name, fmt.Sprint(f.Bytes), age(f.CreatedAt, a.now()), f.By, strings.Join(f.UsedBy, ", "))
			}
			return a.printTable(list, g, fmt.Sprintf("No %[1]ss found. Run `piccolo %[1]s create` to create one.", kind))
		}),
	}
}

func (a *app) configShowCommand() *ucli.Command {
	return &ucli.Command{
		Name: "show", Usage: "print a config", ArgsUsage: "NAME", Description: examples("piccolo config show nginx-conf"),
		Action: a.serverAction([]string{"NAME"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			f, err := conn.Config(c.Context, arg[0])
			if err != nil {
				return err
			}
			return a.print(f, func(w io.Writer) { _, _ = w.Write(f.Content) }) // writing to a buffer cannot fail
		}),
	}
}

func (a *app) fileRemoveCommand(kind workload.FileKind) *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: fmt.Sprintf("remove a %s that no app uses", kind), ArgsUsage: "NAME", Description: examples(fmt.Sprintf("piccolo %s rm NAME", kind)),
		Action: a.serverAction([]string{"NAME"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			if err := conn.RemoveFile(c.Context, kind, arg[0]); err != nil {
				return err
			}
			return a.printLine(done{"removed"}, "Removed %s %s.\n", kind, plain(arg[0]))
		}),
	}
}
