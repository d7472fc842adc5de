package cli

import (
	"context"
	"errors"
	"net"
	"runtime"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/cli/internal/containercmd"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/host/avahi"
)

// Streams holds the standard streams of a command: In, Out and Err.
type Streams = kit.Streams

// Build describes the build of this binary.
type Build = kit.Build

// Environment holds the inputs of a command other than its arguments.
type Environment = kit.Environment

// Run executes a command line, where args[0] is the binary name. It returns the exit code: 0 success, 1 other error, 2
// invalid usage or input, 3 not found, 4 conflict, 5 unavailable, 6 denied, 130 interrupted.
func Run(ctx context.Context, args []string, s Streams, env Environment) int {
	return newApp(s, env).run(ctx, args)
}

// ResolveLocalNames makes the whole process resolve .local names, as the machine's other programs do. Call it before
// Run.
func ResolveLocalNames() { net.DefaultResolver.Dial = avahi.Dial(avahi.Socket) }

// app joins the groups of commands for one invocation.
type app struct {
	*kit.Session
	apps       *appcmd.Commands
	board      *boardcmd.Commands
	cluster    *clustercmd.Commands
	containers *containercmd.Commands
	images     *imagecmd.Commands
	features   []op.Command
	// system is runtime.GOOS.
	system string
}

func newApp(s Streams, env Environment) *app {
	session := kit.NewSession(s, env)
	board := boardcmd.New(session)
	return &app{
		Session:    session,
		apps:       appcmd.New(session),
		board:      board,
		cluster:    clustercmd.New(session, board),
		containers: containercmd.New(session),
		images:     imagecmd.New(session),
		features:   featureCommands(),
		system:     runtime.GOOS,
	}
}

func (a *app) run(ctx context.Context, args []string) int {
	shareFlags()
	program := a.program()
	if n := len(args); n > 1 && args[n-1] == completionFlag {
		a.complete(ctx, program, args[1:n-1])
		return 0
	}
	arranged, err := arrange(program, args)
	if err != nil {
		a.guessFormat(args)
		return a.Fail(err)
	}
	if len(arranged) == 1 {
		arranged = append(arranged, "--help")
	}
	if err := program.RunContext(ctx, arranged); err != nil {
		if a.Settings["output"] == "" {
			a.guessFormat(args)
		}
		if errors.Is(ctx.Err(), context.Canceled) { // err is then a consequence of the interrupt
			return a.Interrupted(err)
		}
		return a.board.StartFailed(ctx, err, a.Fail(err))
	}
	return 0
}

// guessFormat looks for -o json in args, so that argument errors are printed in the requested format.
func (a *app) guessFormat(args []string) {
	for i, arg := range args {
		switch {
		case arg == "--":
			return
		case arg == "-o=json", arg == "-ojson", arg == "--output=json",
			(arg == "-o" || arg == "--output") && i+1 < len(args) && args[i+1] == "json":
			a.Settings["output"] = "json"
		}
	}
}

// program returns the command tree.
func (a *app) program() *ucli.App {
	p := &ucli.App{
		Name: "piccolo", HelpName: "piccolo", Version: a.Env.Build.Version,
		Writer: a.Streams.Out, ErrWriter: a.Streams.Err, Reader: a.Streams.In,
		HideHelpCommand: true, DisableSliceFlagSeparator: true,
		ExitErrHandler: func(*ucli.Context, error) {},
		OnUsageError:   usageError,
	}
	for _, s := range settings.Table() {
		p.Flags = append(p.Flags, s.Flag())
	}
	root := &ucli.Command{}
	for _, c := range a.commands() {
		a.mount(root, c)
	}
	p.Commands = root.Subcommands
	p.CustomAppHelpTemplate = overview(p.Commands)
	a.finish(p.Commands)
	describeShortRun(root.Command("run"), root.Command("app").Command("run"))
	return p
}

// finish applies the behavior common to all commands. Settings are resolved just before an action runs, so that help
// works without them.
func (a *app) finish(commands []*ucli.Command) {
	for _, c := range commands {
		c.HideHelpCommand = true
		c.OnUsageError = usageError
		for _, f := range c.Flags {
			if b, ok := f.(*ucli.BoolFlag); ok {
				b.DisableDefaultText = true // boolean flags always default to false
			}
		}
		if act := c.Action; act != nil {
			c.Action = func(c *ucli.Context) error {
				if err := a.resolve(c); err != nil {
					return err
				}
				return act(c)
			}
		}
		a.finish(c.Subcommands)
	}
}

func (a *app) resolve(c *ucli.Context) error {
	if err := needsLinux(a.system, c.Command.HelpName); err != nil {
		return err
	}
	daemon := c.Command.HelpName == "piccolo run"
	a.board.Starting.Store(daemon)
	// The only command with graph output.
	dot := c.Command.HelpName == "piccolo topology show" && c.String("output") == kit.FormatDot
	s, err := settings.Resolve(func(name string) (string, bool) {
		return c.String(name), c.IsSet(name) && !(dot && name == "output")
	}, a.Env.Lookup)
	if err != nil && needsNoSettings(c) {
		// These commands must work even if the configuration is invalid.
		a.Settings = settings.Values{"output": c.String("output")}
		return nil
	}
	if unknown, ok := errors.AsType[settings.UnknownKeys](err); ok && daemon {
		// The file may be from a newer release, and a node that was rolled back must still start.
		a.Settings = s
		log := a.board.DaemonOptions().Logger
		for _, e := range unknown {
			log.Warn("ignoring unknown configuration key", "error", e.Message)
		}
		return nil
	}
	if err != nil {
		return err
	}
	if dot {
		s["output"] = kit.FormatDot
	}
	if c.IsSet("cluster") && c.String("cluster") == "" {
		return api.Invalidf("flag --cluster is empty").WithHint("omit the flag to use the current cluster")
	}
	localCommands := []string{
		"join", "leave", "reset", "check", "recover", "login", "restore", "backup restore", "upgrade board",
		"upgrade ssh",
	}
	if s["cluster"] != "" && slices.Contains(localCommands, strings.TrimPrefix(c.Command.HelpName, "piccolo ")) {
		return api.Invalidf("%s acts on this machine and cannot be used with --cluster", c.Command.HelpName).
			WithHint("run it on a node of cluster %s", s["cluster"])
	}
	a.Settings = s
	return nil
}

// needsNoSettings reports whether the command needs no settings.
func needsNoSettings(c *ucli.Context) bool {
	names := []string{"version", "completion", "guard", "read-upload", "upgrade-begin", "upgrade-watch"}
	return slices.Contains(names, c.Command.Name)
}

func usageError(c *ucli.Context, err error, _ bool) error {
	return api.Invalidf("%w", err).WithHint("see: %s --help", c.Command.HelpName)
}
