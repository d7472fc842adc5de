package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) fileCommands() []command {
	secret, config := workload.KindSecret, workload.KindConfig
	return []command{
		{
			path: "secret", usage: "manage secrets for containers",
			help:     "A secret is encrypted in the store and sent only to nodes whose containers use it, where it is mounted from memory.",
			examples: []string{"piccolo secret create db-password < password.txt", "piccolo secret ls", "piccolo secret rm db-password"},
		},
		a.fileCreateCommand(secret), a.fileListCommand(secret), a.fileRemoveCommand(secret),
		{
			path: "config", usage: "manage configuration files for containers",
			examples: []string{"piccolo config create nginx-conf nginx.conf", "piccolo config ls", "piccolo config show nginx-conf"},
		},
		a.fileCreateCommand(config), a.fileListCommand(config),
		{
			path: "config show", args: "NAME", usage: "print a config",
			examples: []string{"piccolo config show nginx-conf"},
			run: showPage(a, byName((*client.HTTP).Config), func(w io.Writer, f workload.File) {
				_, _ = w.Write(f.Content) // writing to a buffer cannot fail
			}),
		},
		a.fileRemoveCommand(config),
	}
}

func (a *app) fileCreateCommand(kind workload.FileKind) command {
	return command{
		path: string(kind) + " create", args: "NAME [FILE]", usage: "create or update a " + string(kind),
		help: fmt.Sprintf("Reads up to %d KiB from FILE or standard input. Services that use the %s are updated with the new content.",
			workload.MaxFileBytes>>10, kind),
		examples: []string{fmt.Sprintf("piccolo %s create NAME FILE", kind), fmt.Sprintf("printf %%s hunter2 | piccolo %s create NAME", kind)},
		run: func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			content, err := a.readFile(arg[1])
			if err != nil {
				return err
			}
			f, err := conn.PutFile(c.Context, kind, arg[0], api.FileContent{Content: content})
			if err != nil {
				return err
			}
			return a.print(f, func(w io.Writer) {
				switch {
				case f.Replaced:
					fmt.Fprintf(w, "Saved %s %s (%d bytes), replacing its earlier content.\n", kind, sanitize(f.Name), f.Bytes)
				case f.Changed:
					fmt.Fprintf(w, "Saved %s %s (%d bytes).\n", kind, sanitize(f.Name), f.Bytes)
				default:
					fmt.Fprintf(w, "The %s %s is unchanged.\n", kind, sanitize(f.Name))
				}
				for _, app := range f.Updated {
					fmt.Fprintf(w, "App %[1]s restarts the services that use it. Run `piccolo app show %[1]s` to see the progress.\n", sanitize(app))
				}
			})
		},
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
		a.notef("reading from standard input; press Ctrl-D to finish")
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

func (a *app) fileListCommand(kind workload.FileKind) command {
	list := func(conn *client.HTTP, ctx context.Context) ([]workload.File, error) {
		files, err := conn.Files(ctx, kind)
		all := a.wide() || a.format() == "json" || a.format() == "yaml"
		return slices.DeleteFunc(files, func(f workload.File) bool { return f.Project && !all }), err
	}
	return command{
		path: string(kind) + " ls", usage: fmt.Sprintf("list the %ss without their content", kind),
		run: showTable(a, live(list), fmt.Sprintf("No %[1]ss found. Run `piccolo %[1]s create` to create one.", kind),
			[]string{"NAME", "BYTES", "AGE", "BY", "USED BY"},
			func(f workload.File) []any { return []any{f.Name, f.Bytes, op.Age(f.CreatedAt), f.By, f.UsedBy} }),
	}
}

func (a *app) fileRemoveCommand(kind workload.FileKind) command {
	remove := func(conn *client.HTTP, ctx context.Context, name string) error {
		return conn.RemoveFile(ctx, kind, name)
	}
	return command{
		path: string(kind) + " rm", args: "NAME", usage: fmt.Sprintf("remove a %s that no app uses", kind),
		run: a.change(remove, "removed", "Removed "+string(kind)+" %s.\n"),
	}
}
