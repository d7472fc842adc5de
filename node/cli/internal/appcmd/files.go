package appcmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
)

// FileCommands returns the commands for secrets and configs.
func (a *Commands) FileCommands() []kit.Command {
	secret := workload.KindSecret
	config := workload.KindConfig
	return []kit.Command{
		{
			Path:  "secret",
			Usage: "manage secrets for containers",
			Help: "A secret is encrypted in the store and sent only to nodes whose containers use it, " +
				"where it is mounted from memory.",
			Examples: []string{
				"piccolo secret create db-password < password.txt",
				"piccolo secret ls",
				"piccolo secret rm db-password",
			},
		},
		a.fileCreateCommand(secret), a.fileListCommand(secret), a.fileRemoveCommand(secret),
		{
			Path:  "config",
			Usage: "manage configuration files for containers",
			Examples: []string{
				"piccolo config create nginx-conf nginx.conf",
				"piccolo config ls",
				"piccolo config show nginx-conf",
			},
		},
		a.fileCreateCommand(config), a.fileListCommand(config),
		{
			Path:     "config show",
			Args:     "NAME",
			Usage:    "print a config",
			Examples: []string{"piccolo config show nginx-conf"},
			Run: kit.ShowPage(a.Session, kit.ByName((*client.HTTP).Config), func(w io.Writer, f workload.File) {
				_, _ = w.Write(f.Content) // writing to a buffer cannot fail
			}),
		},
		a.fileRemoveCommand(config),
	}
}

func (a *Commands) fileCreateCommand(kind workload.FileKind) kit.Command {
	return kit.Command{
		Path:  string(kind) + " create",
		Args:  "NAME [FILE]",
		Usage: "create or update a " + string(kind),
		Help: fmt.Sprintf("Reads up to %d KiB from FILE or standard input. "+
			"Services that use the %s are updated with the new content.",
			workload.MaxFileBytes>>10, kind),
		Examples: []string{
			fmt.Sprintf("piccolo %s create NAME FILE", kind),
			fmt.Sprintf("printf %%s hunter2 | piccolo %s create NAME", kind),
		},
		Run: func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			content, err := a.ReadFile(arg[1])
			if err != nil {
				return err
			}
			f, err := conn.PutFile(c.Context, kind, arg[0], api.FileContent{Content: content})
			if err != nil {
				return err
			}
			return a.Print(f, func(w io.Writer) {
				switch {
				case f.Replaced:
					fmt.Fprintf(w, "Saved %s %s (%d bytes), replacing its earlier content.\n",
						kind, display.Sanitize(f.Name), f.Bytes)
				case f.Changed:
					fmt.Fprintf(w, "Saved %s %s (%d bytes).\n", kind, display.Sanitize(f.Name), f.Bytes)
				default:
					fmt.Fprintf(w, "The %s %s is unchanged.\n", kind, display.Sanitize(f.Name))
				}
				for _, app := range f.Updated {
					fmt.Fprintf(w, "App %[1]s restarts the services that use it. "+
						"Run `piccolo app show %[1]s` to see the progress.\n", display.Sanitize(app))
				}
			})
		},
	}
}

func (a *Commands) fileListCommand(kind workload.FileKind) kit.Command {
	list := func(conn *client.HTTP, ctx context.Context) ([]workload.File, error) {
		files, err := conn.Files(ctx, kind)
		all := a.Wide() || a.Format() == "json" || a.Format() == "yaml"
		return slices.DeleteFunc(files, func(f workload.File) bool { return f.Project && !all }), err
	}
	return kit.Command{
		Path:  string(kind) + " ls",
		Usage: fmt.Sprintf("list the %ss without their content", kind),
		Run: kit.ShowTable(a.Session, kit.Live(list),
			fmt.Sprintf("No %[1]ss found. Run `piccolo %[1]s create` to create one.", kind),
			[]string{"NAME", "BYTES", "AGE", "BY", "USED BY"},
			func(f workload.File) []any { return []any{f.Name, f.Bytes, op.Age(f.CreatedAt), f.By, f.UsedBy} }),
	}
}

func (a *Commands) fileRemoveCommand(kind workload.FileKind) kit.Command {
	remove := func(conn *client.HTTP, ctx context.Context, name string) error {
		return conn.RemoveFile(ctx, kind, name)
	}
	return kit.Command{
		Path:  string(kind) + " rm",
		Args:  "NAME",
		Usage: fmt.Sprintf("remove a %s that no app uses", kind),
		Run:   a.Change(remove, "removed", "Removed "+string(kind)+" %s.\n"),
	}
}
