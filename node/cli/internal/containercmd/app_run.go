package containercmd

import (
	"context"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// AppRunCommand returns `piccolo app run`.
func (a *Commands) AppRunCommand() kit.Command {
	return kit.Command{
		Path:     "app run",
		Synopsis: "SERVICE|APP/SERVICE[/SLOT] [-- COMMAND [ARGUMENT…]]",
		Project:  true,
		Usage:    "run a command in a new container of a service",
		Help: "The container has the service's image, variables, secrets and volumes, and is removed afterward. " +
			"The service may be stopped. COMMAND defaults to the service's own.\nExits with the command's exit code. " +
			"Requires the right to exec. The command gets input only with -i. " +
			"For `piccolo run`, -i is the default for piped input, and -it on a terminal.",
		Examples: []string{
			"piccolo app run shop/web -- ./manage.py migrate",
			"piccolo app run -it --entrypoint sh shop/db",
			"piccolo run --rm db psql -h db < dump.sql",
		},
		Flags: append(processFlags(),
			&ucli.StringFlag{Name: "entrypoint", Usage: "run `PROGRAM` instead of the entrypoint, " +
				"with COMMAND as its arguments"},
			&ucli.BoolFlag{Name: "no-deps", Usage: "has no effect: dependencies are never started"},
			&ucli.BoolFlag{Name: ShortRunFlag, Hidden: true},
			&ucli.BoolFlag{Name: "rm", Usage: "has no effect: the container is always removed"}),
		Local: func(c *ucli.Context) error {
			r := streamproto.ExecRequest{Command: c.Args().Tail(), OneOff: true, NoEntrypoint: c.IsSet("entrypoint")}
			if program := c.String("entrypoint"); program != "" {
				r.Command = append([]string{program}, r.Command...)
			}
			if !c.Args().Present() || r.NoEntrypoint && len(r.Command) == 0 {
				return api.Invalidf("%s: SERVICE or COMMAND is missing", c.Command.HelpName).
					WithHint("see: %s --help", c.Command.HelpName)
			}
			if c.Bool("tty") && !a.IsTerminal(a.Streams.In) {
				return api.Invalidf("flag --tty: standard input is not a terminal").WithHint("omit -t")
			}
			return a.Connect(c, func(conn *client.HTTP) error {
				i, err := a.instanceToCopy(c.Context, conn, c.Args().First())
				if err != nil {
					return err
				}
				original := workload.Container{
					ID:       i.Container,
					Name:     i.App + "/" + i.Service,
					Node:     i.Node,
					NodeName: i.NodeName,
				}
				return a.runProcess(c, conn, original, r)
			})
		},
	}
}

// instanceToCopy returns the first running instance of a service, or else the first that has a container. A stopped
// one beside a running one is usually left from a move or a rollback, and about to be removed.
func (a *Commands) instanceToCopy(
	ctx context.Context,
	conn *client.HTTP,
	target string,
) (none workload.InstanceStatus, err error) {
	app, service, ok := strings.Cut(target, "/")
	if !ok {
		if app, service, err = a.FindService(ctx, conn, target); err != nil {
			return none, err
		}
	}
	service, slot, _ := strings.Cut(service, "/")
	detail, err := conn.App(ctx, app)
	if err != nil {
		return none, err
	}
	var stopped []workload.InstanceStatus
	for _, i := range detail.Value.Instances {
		selected := i.Service == service && (slot == "" || slot == i.Slot || slot == i.NodeName)
		usable := i.Container != "" && i.State != workload.StateLost && i.State != workload.StateStopping
		if !selected || !usable {
			continue
		}
		if i.State.Runs() {
			return i, nil
		}
		stopped = append(stopped, i)
	}
	if len(stopped) > 0 {
		return stopped[0], nil
	}
	return none, api.NotFoundf("no container of %q found on a reachable node", topology.Shorten(target)).
		WithHint("run `piccolo app show %s` for details", app)
}
