package containercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	ucli "github.com/urfave/cli/v2"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// ExecCommand returns `piccolo exec`.
func (a *Commands) ExecCommand() kit.Command {
	return kit.Command{
		Path:     "exec",
		Synopsis: "CONTAINER|SERVICE|APP/SERVICE[/SLOT] -- COMMAND [ARGUMENT…]",
		Project:  true,
		Usage:    "run a command in a container on any node",
		Help: "Exits with the command's exit code. " +
			"APP is required only if several apps have a service with that name. " +
			"SLOT defaults to the lowest running slot; for a global service, it is the node name.\n" +
			"The audit log records the user, program and container, but never the arguments.\n" +
			"The command gets input only with -i. " +
			"After `piccolo -p NAME` or `piccolo -f FILE`, -i is the default for piped input, and -it on a terminal.",
		Examples: []string{
			"piccolo exec -it shop/web -- sh",
			"piccolo exec shop/db/1 -- pg_dump shop > shop.sql",
			"piccolo exec -i shop/db -- psql shop < shop.sql",
			"piccolo exec --node board-2 mosquitto -- cat /etc/hosts",
		},
		Flags: append(processFlags(), &ucli.StringFlag{Name: "node", Usage: "`NODE` that runs the container"}),
		Local: func(c *ucli.Context) error {
			words := c.Args().Slice()
			hint := "see: " + c.Command.HelpName + " --help"
			switch {
			case len(words) == 0:
				return api.Invalidf("%s: CONTAINER is missing", c.Command.HelpName).WithHint("%s", hint)
			case len(words) == 1:
				return api.Invalidf("%s: COMMAND is missing", c.Command.HelpName).WithHint("%s", hint)
			case c.Bool("tty") && !a.IsTerminal(a.Streams.In):
				return api.Invalidf("flag --tty: standard input is not a terminal").WithHint("omit -t")
			}
			return a.Connect(c, func(conn *client.HTTP) error { return a.exec(c, conn, words[0], words[1:]) })
		},
	}
}

// processFlags returns the flags that runProcess reads.
func processFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.BoolFlag{Name: "interactive", Aliases: []string{"i"}, Usage: "pass standard input to the command"},
		&ucli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "allocate a terminal for the command"},
		&ucli.BoolFlag{
			Name:    "no-TTY",
			Aliases: []string{"T", "no-tty"},
			Usage:   "do not allocate a terminal by default",
		},
		&ucli.StringSliceFlag{
			Name:    "env",
			Aliases: []string{"e"},
			Usage:   "set the environment variable `NAME=VALUE`; may be repeated",
		},
		&ucli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `NAME[:GROUP]`"},
		&ucli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "run in `DIRECTORY`"},
	}
}

// exec runs a command in a running container.
func (a *Commands) exec(c *ucli.Context, conn *client.HTTP, target string, command []string) error {
	in, err := a.target(c.Context, conn, c.String("node"), target)
	if err != nil {
		return err
	}
	return a.runProcess(c, conn, in, streamproto.ExecRequest{Command: command})
}

// runProcess completes r from the flags and runs it. It returns a nonzero exit status as a kit.ExitCode error.
func (a *Commands) runProcess(
	c *ucli.Context, conn *client.HTTP, in workload.Container, r streamproto.ExecRequest,
) error {
	r.Container = in.ID
	r.Env = c.StringSlice("env")
	r.User = c.String("user")
	r.WorkDir = c.String("workdir")
	r.Stdin, r.TTY = a.attachment(c)
	t := client.Terminal{Stdin: a.Streams.In, Stdout: a.Streams.Out, Stderr: a.Streams.Err}
	if r.TTY {
		restore, err := a.rawTerminal(c.Context, &r, &t)
		if err != nil {
			return err
		}
		defer restore()
	}
	code, err := conn.Exec(c.Context, in.Node, r, t)
	// The user does not know the IDs.
	if known, ok := errors.AsType[*api.Error](err); ok && in.Name != "" && in.NodeName != "" {
		e := *known
		e.Message = strings.ReplaceAll(strings.ReplaceAll(e.Message, in.ID, in.Name), in.Node, in.NodeName)
		return &e
	} else if err == nil && code != 0 {
		err = kit.ExitCode(code)
	}
	return err
}

// rawTerminal puts the terminal in raw mode and forwards size changes to the command. restore undoes both.
func (a *Commands) rawTerminal(
	ctx context.Context,
	r *streamproto.ExecRequest,
	t *client.Terminal,
) (restore func(), err error) {
	in, ok := a.Streams.In.(*os.File)
	if !ok {
		return nil, api.Invalidf("flag --tty: standard input is not a terminal")
	}
	fd := int(in.Fd())
	size := func() [2]uint16 {
		cols, rows, err := term.GetSize(fd)
		if err != nil {
			return [2]uint16{24, 80}
		}
		return [2]uint16{uint16(min(rows, 1<<16-1)), uint16(min(cols, 1<<16-1))}
	}
	now := size()
	r.Rows, r.Cols = now[0], now[1]
	before, err := term.MakeRaw(fd)
	if err != nil {
		return nil, fmt.Errorf("cannot put the terminal in raw mode: %w", err)
	}
	changed := make(chan os.Signal, 1)
	sizes := make(chan [2]uint16)
	signal.Notify(changed, syscall.SIGWINCH)
	ctx, cancel := context.WithCancel(ctx)
	var resizing sync.WaitGroup
	resizing.Go(func() {
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
			select {
			case sizes <- size():
			case <-ctx.Done():
				return
			}
		}
	})
	t.Resize = sizes
	return func() {
		signal.Stop(changed)
		cancel()
		resizing.Wait()
		_ = term.Restore(fd, before) // best effort
	}, nil
}

// target resolves the user's argument to a container.
func (a *Commands) target(
	ctx context.Context,
	conn *client.HTTP,
	node, target string,
) (none workload.Container, err error) {
	if a.Project.Explicit && !strings.Contains(target, "/") {
		target = a.Project.App + "/" + cmp.Or(a.Project.Services[target], target)
	}
	instance := strings.Contains(target, "/")
	if node != "" && !instance {
		return workload.Container{Node: node, ID: target}, nil
	}
	list, err := conn.Containers(ctx, node, false)
	if err != nil {
		return none, err
	}
	found := kit.Named(list.Value, target)
	if err := kit.RequireOne(found, target); err != nil && !instance {
		return none, err
	}
	if len(found) == 0 && !instance {
		app, service, err := a.FindService(ctx, conn, target)
		if err != nil && !kit.NotFound(err) {
			return none, err
		}
		target = app + "/" + service
		instance = err == nil
	}
	if instance {
		if found, err = Instances(list.Value, target); err != nil {
			return none, err
		}
		if len(found) > 1 {
			// Without the states, any instance will do.
			states, _ := api.ListInstances.Call(ctx, conn, api.AppQuery{App: found[0].Labels[workload.LabelApp]})
			found = WithoutOutgoing(found, states)
		}
	}
	switch {
	case len(found) == 0:
		name := strings.TrimPrefix(target, "/")
		for _, c := range list.Value {
			app := c.Labels[workload.LabelApp]
			service := c.Labels[workload.LabelService]
			if app == name && service != "" {
				return none, api.Invalidf("%s is an app", topology.Shorten(name)).
					WithHint("specify one of its services, such as %s/%s", app, service)
			}
		}
		return none, api.NotFoundf("no running container %q found", topology.Shorten(name)).
			WithHint("run `piccolo ps` to list the running containers")
	case len(found) > 1:
		a.Notef("piccolo: %d instances are running; using %s on %s",
			len(found), display.Sanitize(found[0].Name), display.Sanitize(found[0].NodeName))
	}
	return found[0], nil
}

// WithoutOutgoing omits the containers that an update or rollback is removing, unless there are no others.
func WithoutOutgoing(found []workload.Container, states []workload.InstanceStatus) []workload.Container {
	kept := slices.DeleteFunc(slices.Clone(found), func(c workload.Container) bool {
		return !slices.ContainsFunc(states, func(i workload.InstanceStatus) bool {
			same := i.Node == c.Node && i.ID == c.Labels[workload.LabelInstance]
			return same && i.State.Runs() && i.State != workload.StateStopping
		})
	})
	if len(kept) == 0 {
		return found
	}
	return kept
}

// slotIs reports whether c is in the given slot. The slot of a global service is a node ID, so the node name matches
// too.
func slotIs(c workload.Container, slot string) bool {
	l := c.Labels[workload.LabelSlot]
	return l == slot || l == c.Node && c.NodeName == slot
}

// Instances returns the running containers that match APP/SERVICE[/SLOT], sorted by slot. Those on lost nodes,
// which may have been replaced, are returned only if there are no others.
func Instances(list []workload.Container, target string) ([]workload.Container, error) {
	parts := strings.Split(target, "/")
	if len(parts) > 3 || slices.Contains(parts, "") {
		return nil, api.Invalidf("invalid instance %q", topology.Shorten(target)).
			WithHint("use APP/SERVICE or APP/SERVICE/SLOT")
	}
	var out []workload.Container
	for _, c := range list {
		l := c.Labels
		runsService := c.State == "running" && l[workload.LabelApp] == parts[0] && l[workload.LabelService] == parts[1]
		if runsService && (len(parts) == 2 || slotIs(c, parts[2])) {
			out = append(out, c)
		}
	}
	reachable := slices.DeleteFunc(slices.Clone(out), func(c workload.Container) bool { return c.AsOf != nil })
	if len(reachable) > 0 {
		out = reachable
	}
	slot := func(c workload.Container) int {
		n, _ := strconv.Atoi(c.Labels[workload.LabelSlot]) // 0 for a global service
		return n
	}
	lean.SortStableFunc(out, func(a, b workload.Container) int { return slot(a) - slot(b) })
	return out, nil
}
