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
		Name: "secret", Usage: "keep what containers may read and nobody else",
		Description: "A secret is sealed in the store, goes only to nodes that run a container which names it, and lies there in memory.\n\n" +
			examples("piccolo secret create db-password < password.txt", "piccolo secret ls", "piccolo secret rm db-password"),
		Subcommands: []*ucli.Command{a.fileCreateCommand(workload.KindSecret), a.fileListCommand(workload.KindSecret), a.fileRemoveCommand(workload.KindSecret)},
	}
}

func (a *app) configCommand() *ucli.Command {
	return &ucli.Command{
		Name: "config", Usage: "keep files that containers read",
		Description: examples("piccolo config create nginx-conf nginx.conf", "piccolo config ls", "piccolo config show nginx-conf"),
		Subcommands: []*ucli.Command{
			a.fileCreateCommand(workload.KindConfig), a.fileListCommand(workload.KindConfig), a.configShowCommand(), a.fileRemoveCommand(workload.KindConfig),
		},
	}
}

func (a *app) fileCreateCommand(kind workload.FileKind) *ucli.Command {
	return &ucli.Command{
		Name: "create", Usage: fmt.Sprintf("keep a %s, or give it another content", kind), ArgsUsage: "NAME [FILE]",
		Description: fmt.Sprintf("Reads FILE, or the standard input, at most %d KiB. Services that use the %s are given the new content, as an update.\n\n", workload.MaxFileBytes>>10, kind) +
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
					fmt.Fprintf(w, "The %s %s is kept (%d bytes).\n", kind, plain(f.Name), f.Bytes)
				} else {
					fmt.Fprintf(w, "The %s %s has this content already.\n", kind, plain(f.Name))
				}
			})
		}),
	}
}

// readFile reads a file, or the standard input for "" and "-", up to the bound of
// what the cluster keeps.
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
		a.say("reading the standard input: end it with Ctrl-D")
	}
	if in == nil {
		return nil, errors.New("there is no standard input")
	}
	content, err := io.ReadAll(io.LimitReader(in, workload.MaxFileBytes+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", orDash(path), err)
	case len(content) > workload.MaxFileBytes:
		return nil, api.Invalidf("%s has more than %d bytes, which is the most that the cluster keeps in a file", orDash(path), workload.MaxFileBytes)
	case len(content) == 0:
		return nil, api.Invalidf("%s is empty", orDash(path))
	}
	return content, nil
}

func (a *app) fileListCommand(kind workload.FileKind) *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: fmt.Sprintf("list the %ss, without what is in them", kind), Description: examples(fmt.Sprintf("piccolo %s ls", kind)),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			list, err := conn.Files(c.Context, kind)
			if err != nil {
				return err
			}
			g := &grid{app: a, head: []string{"NAME", "BYTES", "AGE", "BY", "USED BY"}}
			for _, f := range list {
				g.add(f.Name, fmt.Sprint(f.Bytes), age(f.CreatedAt, a.now()), f.By, strings.Join(f.UsedBy, ", "))
			}
			return a.printTable(list, g, fmt.Sprintf("There is no %[1]s yet: `piccolo %[1]s create` makes one.", kind))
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
			return a.print(f, func(w io.Writer) { _, _ = w.Write(f.Content) }) // a buffer
		}),
	}
}

func (a *app) fileRemoveCommand(kind workload.FileKind) *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: fmt.Sprintf("forget a %s that no app uses", kind), ArgsUsage: "NAME", Description: examples(fmt.Sprintf("piccolo %s rm NAME", kind)),
		Action: a.serverAction([]string{"NAME"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			if err := conn.RemoveFile(c.Context, kind, arg[0]); err != nil {
				return err
			}
			return a.printLine(done{"removed"}, "The %s %s is removed.\n", kind, plain(arg[0]))
		}),
	}
}
