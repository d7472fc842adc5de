package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/avahi"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/topology"
)

// Streams holds the standard streams of a command. Color and progress output are enabled when Out and Err are
// terminals.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// Build describes the build of this binary.
type Build struct {
	// Version is a release version, such as "v1.2.0", or "dev".
	Version string
	// Commit is the source revision, or empty if unknown.
	Commit string
	// Time is the commit time in RFC 3339 format. It is the lower bound for every clock reading.
	Time string
	// Keys are the public keys that this binary trusts to sign releases.
	Keys []string
}

// Environment holds the inputs of a command other than its arguments.
type Environment struct {
	// Lookup reads an environment variable. If Lookup is nil, the environment is empty.
	Lookup func(name string) (string, bool)
	// All returns the environment as NAME=VALUE pairs, for interpolation in Compose files. If All is nil, the
	// environment is empty.
	All   func() []string
	Build Build
}

// app holds the state of one CLI invocation.
type app struct {
	streams  Streams
	env      Environment
	settings settings
	machine  machine
	features []op.Command
	// system is runtime.GOOS.
	system string
	// booted reports whether the machine runs systemd, newUnit creates the service, and root reports whether the user
	// is root.
	booted  func() bool
	newUnit func(unit.Options) (service, error)
	root    func() bool
	// starting is true in the daemon until it is serving.
	starting atomic.Bool
	// remote is set by dial if the server is another machine.
	remote bool
	// context is the name of the context that dial selected, if any.
	context string
	// project is set for the commands that use one, and selection by deploy, to its Services and Recreate.
	project   project
	selection api.DeployRequest
	// remarks and baseline are set during a deploy.
	remarks  *remarks
	baseline *baseline
	// kept is the cluster's project of the app that is being deployed.
	kept deploy.KeptProject
	// terminal reports whether a stream is a terminal.
	terminal func(stream any) bool
	now      func() time.Time
	began    time.Time
}

// Run executes a command line, where args[0] is the binary name. It returns the exit code: 0 success, 1 other error, 2
// invalid usage or input, 3 not found, 4 conflict, 5 unavailable, 6 denied, 130 interrupted.
func Run(ctx context.Context, args []string, s Streams, env Environment) int {
	return newApp(s, env).run(ctx, args)
}

// ResolveLocalNames makes the whole process resolve .local names, as the machine's other programs do. Call it before Run.
func ResolveLocalNames() { net.DefaultResolver.Dial = avahi.Dial(avahi.Socket) }

func newApp(s Streams, env Environment) *app {
	if env.All == nil {
		env.All = func() []string { return nil }
	}
	if env.Lookup == nil {
		env.Lookup = func(string) (string, bool) { return "", false }
	}
	return &app{
		streams: s, env: env, settings: settings{}, machine: thisMachine(), features: featureCommands(), system: runtime.GOOS,
		booted:   unit.Booted,
		newUnit:  func(o unit.Options) (service, error) { return unit.New(o) },
		root:     func() bool { return os.Geteuid() == 0 },
		terminal: isTerminal,
		now:      time.Now, began: time.Now(),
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
		return a.fail(err)
	}
	if len(arranged) == 1 {
		arranged = append(arranged, "--help")
	}
	if err := program.RunContext(ctx, arranged); err != nil {
		if a.settings["output"] == "" {
			a.guessFormat(args)
		}
		if errors.Is(ctx.Err(), context.Canceled) { // err is then a consequence of the interrupt
			return a.interrupted(err)
		}
		return a.startFailed(ctx, err, a.fail(err))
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
			a.settings["output"] = "json"
		}
	}
}

// program returns the command tree.
func (a *app) program() *ucli.App {
	p := &ucli.App{
		Name: "piccolo", HelpName: "piccolo", Version: a.env.Build.Version,
		Writer: a.streams.Out, ErrWriter: a.streams.Err, Reader: a.streams.In,
		HideHelpCommand: true, DisableSliceFlagSeparator: true,
		ExitErrHandler: func(*ucli.Context, error) {},
		OnUsageError:   usageError,
	}
	for _, s := range settingTable() {
		p.Flags = append(p.Flags, s.flag())
	}
	root := &ucli.Command{}
	for _, c := range a.commands() {
		a.mount(root, c)
	}
	p.Commands = root.Subcommands
	p.CustomAppHelpTemplate = overview(p.Commands)
	a.finish(p.Commands)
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
	a.starting.Store(daemon)
	dot := c.Command.HelpName == "piccolo topology show" && c.String("output") == formatDot // the only command with graph output
	s, err := resolve(func(name string) (string, bool) { return c.String(name), c.IsSet(name) && !(dot && name == "output") }, a.env.Lookup)
	if err != nil && tolerant(c) {
		// These commands must work even if the configuration is invalid.
		a.settings = settings{"output": c.String("output")}
		return nil
	}
	if unknown, ok := errors.AsType[unknownKeys](err); ok && daemon {
		// The file may be from a newer release, and a node that was rolled back must still start.
		a.settings = s
		log := a.daemonOptions().Logger
		for _, e := range unknown {
			log.Warn("ignoring unknown configuration key", "error", e.Message)
		}
		return nil
	}
	if err != nil {
		return err
	}
	if dot {
		s["output"] = formatDot
	}
	if c.IsSet("cluster") && c.String("cluster") == "" {
		return api.Invalidf("flag --cluster is empty").WithHint("omit the flag to use the current cluster")
	}
	if own := []string{"join", "leave", "reset", "check", "recover", "login", "backup restore", "upgrade board", "upgrade ssh"}; s["cluster"] != "" && slices.Contains(own, strings.TrimPrefix(c.Command.HelpName, "piccolo ")) {
		return api.Invalidf("%s acts on this machine and cannot be used with --cluster", c.Command.HelpName).WithHint("run it on a node of cluster %s", s["cluster"])
	}
	a.settings = s
	return nil
}

// tolerant reports whether the command needs no settings.
func tolerant(c *ucli.Context) bool {
	return slices.Contains([]string{"version", "completion", "guard", "read-upload", "upgrade-begin", "upgrade-watch"}, c.Command.Name)
}

func usageError(c *ucli.Context, err error, _ bool) error {
	return api.Invalidf("%w", err).WithHint("see: %s --help", c.Command.HelpName)
}

// positionals validates the number of positional arguments and returns them, padded with "" for omitted ones. names are their
// names in the help text. Optional names are in brackets, and the last may be variadic (…).
func positionals(c *ucli.Context, names ...string) ([]string, error) {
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
		return nil, api.Invalidf("%s: unexpected argument %q", c.Command.HelpName, topology.Shorten(got[len(names)])).WithHint("%s", hint)
	}
	return append(got, make([]string, len(names)-len(got))...), nil
}
