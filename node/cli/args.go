package cli

import (
	"flag"
	"os"
	"slices"
	"strings"
	"sync"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/containercmd"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/topology"
)

// arrange reorders args as urfave/cli requires: global flags, the command path, the command's flags, "--", positional
// arguments. A command's flag may appear anywhere after the command, and a global flag anywhere, up to "--" or the
// program name of exec.
//
// args[0] is the binary name. An unknown flag or command is an error with a suggestion. No argument is dropped or
// changed, except that "-ojson" becomes "-o json", "help" becomes "--help", "run SERVICE" becomes "app run SERVICE",
// and kit.ProjectFlags before the command become its own.
func arrange(root *ucli.App, args []string) ([]string, error) {
	if len(args) == 0 {
		return args, nil
	}
	w := newWalk(root)
	for rest := args[1:]; len(rest) > 0; {
		var err error
		if rest, err = w.readArg(rest); err != nil {
			return nil, err
		}
	}
	if len(w.leading) > 0 && len(w.help) == 0 {
		return nil, w.unknownFlag(w.leading[0], "")
	}
	for _, arg := range w.globals {
		if name := flagName(arg); !w.usesGlobal(name) {
			return nil, w.unknownFlag(arg, name)
		}
	}
	// --help applies to the innermost command, wherever it appears.
	last := len(w.flags) - 1
	w.flags[last] = append(w.flags[last], w.help...)
	out := []string{args[0]}
	for depth, flags := range w.flags {
		if depth > 0 {
			out = append(out, w.path[depth])
		}
		out = append(out, flags...)
	}
	// With --help, the parser would look up the first argument as a help topic. --help=false does not ask for help.
	helps := len(w.help) > 0 && !strings.Contains(w.help[len(w.help)-1], "=")
	if len(w.words) > 0 && !helps {
		out = append(append(out, "--"), w.words...)
	}
	return out, nil
}

func withHelp(flags []ucli.Flag) []ucli.Flag { return append(slices.Clone(flags), ucli.HelpFlag) }

func newWalk(root *ucli.App) *walk {
	w := &walk{
		commands: root.Commands,
		scopes:   [][]ucli.Flag{withHelp(root.Flags)},
		flags:    [][]string{nil},
		path:     []string{root.Name},
	}
	if root.Version != "" {
		w.scopes[0] = append(w.scopes[0], ucli.VersionFlag)
	}
	return w
}

// walk is the parser state of arrange. scopes, flags and path have one entry per command level, root first.
type walk struct {
	commands []*ucli.Command
	scopes   [][]ucli.Flag
	flags    [][]string
	path     []string
	// names is the command path with aliases resolved.
	names []string
	// hidden is true for a command that only Piccolo itself runs.
	hidden bool
	// args names the arguments of the innermost command.
	args  []string
	words []string
	help  []string
	// leading holds the kit.ProjectFlags that precede the command.
	leading []string
	// globals holds the flags of the root, without values that are separate arguments. They may precede the command,
	// so only the whole line shows whether it uses them.
	globals []string
}

// usesGlobal reports whether the command uses a flag of the root. The parser accepts all of them with every command,
// and would answer the -v of `run -v DIR:/x` with the version, or ignore its --network.
func (w *walk) usesGlobal(name string) bool {
	if len(w.names) == 0 {
		return true
	}
	if slices.Contains(ucli.VersionFlag.Names(), name) {
		return false
	}
	return !settings.OnlyForNode(name) || w.hidden || managesNode(strings.Join(w.names, " "))
}

// knownFlags returns the flags that are valid at this position, innermost command first.
func (w *walk) knownFlags() (flags []ucli.Flag) {
	for depth, scope := range slices.Backward(w.scopes) {
		for _, f := range scope {
			if depth > 0 || w.usesGlobal(f.Names()[0]) {
				flags = append(flags, f)
			}
		}
	}
	return flags
}

// flagName returns the name in -name, --name or --name=value.
func flagName(arg string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
	return name
}

// readArg consumes one argument, or a flag and its value, and returns the remaining arguments.
func (w *walk) readArg(rest []string) ([]string, error) {
	arg := rest[0]
	switch {
	case len(w.words) > 1 && slices.Contains([]string{"exec", "app run"}, strings.Join(w.names, " ")):
		// Everything after CONTAINER PROGRAM is passed to the program.
		w.words = append(w.words, rest...)
		return nil, nil
	case arg == "--":
		w.words = append(w.words, rest[1:]...)
		if len(w.commands) > 0 && len(w.words) > 0 {
			return nil, w.unknownCommand(w.words)
		}
		return nil, nil
	case len(arg) > 1 && arg[0] == '-':
		if flag, n := kit.LeadingFlag(rest); n > 0 && len(w.names) == 0 {
			w.leading = append(w.leading, flag)
			return rest[n:], nil
		}
		return w.readFlag(rest)
	case arg == "run" && len(w.names) == 0 && !w.onlyGlobalFlags(rest[1:]):
		// The daemon has no arguments or flags of its own.
		return append([]string{"app", "run", "--" + containercmd.ShortRunFlag}, rest[1:]...), nil
	case len(w.commands) == 0:
		w.words = append(w.words, arg)
		return rest[1:], nil
	}
	if arg == "help" {
		w.help = append(w.help, "--help")
		return rest[1:], nil
	}
	i := slices.IndexFunc(w.commands, func(c *ucli.Command) bool { return c.HasName(arg) })
	if i < 0 && w.takesPath(arg) {
		w.commands = nil
		w.words = append(w.words, arg)
		return rest[1:], nil
	}
	if i < 0 {
		return nil, w.unknownCommand(rest)
	}
	c := w.commands[i]
	rest = rest[1:]
	// A subcommand would silently ignore its parent's flags, even --dry-run, so parse them again as its own.
	if parent := len(w.scopes) - 1; parent > 0 {
		rest = append(w.flags[parent], rest...)
		w.scopes[parent] = nil
		w.flags[parent] = nil
	}
	if len(c.Subcommands) == 0 {
		rest = append(w.leading, rest...)
		w.leading = nil
	}
	w.commands = c.Subcommands
	w.hidden = c.Hidden
	w.args = strings.Fields(c.ArgsUsage)
	w.scopes = append(w.scopes, withHelp(c.Flags))
	w.flags = append(w.flags, nil)
	w.path = append(w.path, arg)
	w.names = append(w.names, c.Name)
	return rest, nil
}

// onlyGlobalFlags reports whether args consists of global flags and their values.
func (w *walk) onlyGlobalFlags(args []string) bool {
	trial := walk{scopes: w.scopes, flags: [][]string{nil}}
	for len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "--" {
		var err error
		if args, err = trial.readFlag(args); err != nil {
			return false
		}
	}
	return len(args) == 0 || slices.Equal(args, []string{"--"})
}

// takesPath reports whether word is the RELEASE argument of upgrade rather than a mistyped subcommand. No other command
// has both an argument and subcommands.
func (w *walk) takesPath(word string) bool {
	_, err := os.Stat(word)
	looksLikePath := err == nil || strings.ContainsAny(word, "./") || word == "dist"
	return slices.Equal(w.names, []string{"upgrade"}) && looksLikePath
}

func (w *walk) readFlag(rest []string) ([]string, error) {
	arg := rest[0]
	name := flagName(arg)
	depth, flag := w.lookup(name)
	if flag == nil {
		if glued := w.unglue(arg); glued != nil {
			return w.readFlag(append(glued, rest[1:]...))
		}
		return nil, w.unknownFlag(arg, name)
	}
	take := 1
	if takesValue(flag) && !strings.Contains(arg, "=") {
		if take = 2; len(rest) < take {
			return nil, api.Invalidf("flag %s needs a value", arg).WithHint("%s", w.helpHint())
		}
	}
	if slices.Contains(ucli.HelpFlag.Names(), name) {
		w.help = append(w.help, arg)
		return rest[1:], nil
	}
	if depth == 0 {
		w.globals = append(w.globals, arg)
	}
	w.flags[depth] = append(w.flags[depth], rest[:take]...)
	return rest[take:], nil
}

func takesValue(f ucli.Flag) bool {
	shown, ok := f.(ucli.DocGenerationFlag)
	return !ok || shown.TakesValue()
}

// unglue splits "-ojson" into a flag and its value, or "-it" into separate boolean flags. It returns nil if arg has
// neither form.
func (w *walk) unglue(arg string) []string {
	if len(arg) < 3 || arg[0] != '-' || arg[1] == '-' {
		return nil
	}
	_, flag := w.lookup(arg[1:2])
	switch {
	case flag == nil:
		return nil
	case takesValue(flag):
		return []string{arg[:2], arg[2:]}
	}
	var out []string
	for _, letter := range arg[1:] {
		if _, flag := w.lookup(string(letter)); flag == nil || takesValue(flag) {
			return nil
		}
		out = append(out, "-"+string(letter))
	}
	return out
}

// global returns the value of a global flag.
func (w *walk) global(name string) (string, bool) {
	value := ""
	found := false
	for i := 0; i < len(w.flags[0]); i++ {
		typed, v, hasValue := strings.Cut(strings.TrimLeft(w.flags[0][i], "-"), "=")
		_, flag := w.lookup(typed)
		if flag == nil || !takesValue(flag) {
			continue
		}
		if !hasValue {
			i++
			v = w.flags[0][i]
		}
		if slices.Contains(flag.Names(), name) {
			value = v
			found = true
		}
	}
	return value, found
}

// lookup returns the innermost flag with the given name, and its depth.
func (w *walk) lookup(name string) (int, ucli.Flag) {
	for depth := len(w.scopes) - 1; depth >= 0; depth-- {
		for _, f := range w.scopes[depth] {
			if slices.Contains(f.Names(), name) {
				return depth, f
			}
		}
	}
	return 0, nil
}

func (w *walk) helpHint() string { return "see: " + strings.Join(w.path, " ") + " --help" }

func (w *walk) unknownFlag(arg, name string) error {
	known := []string{}
	for _, f := range w.knownFlags() {
		known = append(known, f.Names()...)
	}
	arg, _, _ = strings.Cut(arg, "=") // the value may be a secret
	e := api.Invalidf("unknown flag %q for %q", topology.Shorten(arg), strings.Join(w.path, " "))
	if near := display.Nearest(name, known); near != "" {
		return e.WithHint("did you mean --%s? Otherwise %s", near, w.helpHint())
	}
	return e.WithHint("%s", w.helpHint())
}

func (w *walk) unknownCommand(rest []string) error {
	word := rest[0]
	known := []string{}
	never := []string{}
	for _, c := range w.commands {
		if destructive(c) {
			never = append(never, c.Names()...)
		}
		if !c.Hidden {
			known = append(known, c.Names()...)
		}
	}
	e := api.Invalidf("unknown command %q for %q", topology.Shorten(word), strings.Join(w.path, " "))
	if hint := equivalentHint(append(slices.Clone(w.path[1:]), rest...), len(w.path)-1); hint != "" {
		return e.WithHint("%s", hint)
	}
	if near := display.Nearest(word, known); near != "" && !slices.Contains(never, near) {
		return e.WithHint("did you mean %q? Otherwise %s", near, w.helpHint())
	}
	return e.WithHint("%s", w.helpHint())
}

// sharedFlag wraps the library's global --help or --version flag, which all apps in the process share.
type sharedFlag struct{ *ucli.BoolFlag }

// Apply adds a copy of the flag to set, so that the shared flag is never modified.
func (f sharedFlag) Apply(set *flag.FlagSet) error {
	own := *f.BoolFlag
	return own.Apply(set)
}

var shareFlags = sync.OnceFunc(func() {
	for _, of := range []*ucli.Flag{&ucli.HelpFlag, &ucli.VersionFlag} {
		if f, ok := (*of).(*ucli.BoolFlag); ok {
			*of = sharedFlag{f}
		}
	}
})
