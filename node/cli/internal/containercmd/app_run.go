package containercmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cli/internal/display"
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
			"piccolo run --at 14:00 -u postgres db sh -c 'pg_ctl -s -l /tmp/log start && pg_dump -t orders'",
		},
		Flags: append(slices.Concat(processFlags(), earlierDataFlags()),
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
				if r.DataCopy, err = a.copyEarlierData(c, conn, i); err != nil {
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

// stopTimeout limits how long a command waits for its service to stop.
const stopTimeout = 5 * time.Minute

var errStillStopping = errors.New("the service is still stopping")

// instanceToCopy returns the instance whose container the command copies. It waits for a service that is stopping,
// because the stop would end the command too.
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
	var chosen workload.InstanceStatus
	choose := func(ctx context.Context) error {
		detail, err := conn.App(ctx, app)
		if err == nil {
			chosen, err = chooseInstance(detail.Value, service, slot)
		}
		return err
	}
	if err = choose(ctx); errors.Is(err, errStillStopping) {
		a.Notef("Waiting for %s to stop.", display.Sanitize(app+"/"+service))
		err = awaitStop(ctx, conn, choose)
	}
	hint := "run `piccolo app show " + app + "` for details"
	switch {
	case errors.Is(err, errStillStopping):
		return none, api.Conflictf("%q is still stopping", topology.Shorten(target)).WithHint("%s", hint)
	case err == nil && chosen.Container == "":
		return none, api.NotFoundf("no container of %q found on a reachable node", topology.Shorten(target)).
			WithHint("%s", hint)
	}
	return chosen, err
}

// chooseInstance returns the first running instance of a service, or else the first that has a container, or else the
// zero value. A stopped one beside a running one is usually left from a move or a rollback, and about to be removed.
// It returns errStillStopping if all containers are about to stop.
func chooseInstance(app api.AppDetail, service, slot string) (chosen workload.InstanceStatus, err error) {
	isStopped := func(s workload.ServiceStatus) bool { return s.Name == service && s.Stopped }
	mustStop := app.State == workload.AppStopped || slices.ContainsFunc(app.Services, isStopped)
	stopping := false
	for _, i := range app.Instances {
		selected := i.Service == service && (slot == "" || slot == i.Slot || slot == i.NodeName)
		if !selected || i.Container == "" || i.State == workload.StateLost {
			continue
		}
		// A service keeps running until its dependents have stopped.
		active := i.State.Runs() || i.State == workload.StateStarting
		switch {
		case i.State == workload.StateStopping, mustStop && active:
			stopping = true
		case i.State.Runs():
			return i, nil
		case chosen.Container == "":
			chosen = i
		}
	}
	if chosen.Container == "" && stopping {
		return chosen, errStillStopping
	}
	return chosen, nil
}

// awaitStop calls check after each change of an instance, and returns its first result other than errStillStopping.
// It returns errStillStopping after stopTimeout.
func awaitStop(ctx context.Context, conn *client.HTTP, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, stopTimeout, errStillStopping)
	defer cancel()
	stopped := errors.New("stopped")
	synced := false
	err := conn.Watch(ctx, []string{feed.KindInstance}, "", func(ch feed.Change) error {
		switch ch.Type {
		case feed.TypeSynced:
			synced = true
		case feed.TypeReset:
			synced = false
		}
		if !synced {
			return nil
		}
		if err := check(ctx); !errors.Is(err, errStillStopping) {
			return cmp.Or(err, stopped)
		}
		return nil
	})
	if errors.Is(err, stopped) {
		return nil
	}
	return cmp.Or(context.Cause(ctx), err)
}
