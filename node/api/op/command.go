package op

import (
	"context"
	"io"
	"time"
)

// Command declares a command of the piccolo CLI. Package cli adds what all commands share: help, completion, argument
// errors, --cluster, -o json and yaml, exit codes, and the removal of control characters from text.
//
// The command line fills the request of the Action. Arguments fill its `path` and `arg` fields in order, or the request
// itself if it is a string. Each field with a `help` tag is a flag:
//
//	For    topology.Duration `help:"{DURATION} of the silence" default:"1h"` // --for DURATION
//	Labels map[string]string `help:"label as {KEY=VALUE}" flag:"label"`      // --label KEY=VALUE, repeatable
//	Site   *string           `help:"{SITE} of the node"`                     // nil unless --site is given
//
// A flag may also be a string, bool, int or []string. Its default name is the field's name in lower case. The tag
// `short` adds a one-letter name, and `unset` says in the help what omitting the flag means. The last argument may be a
// map[string]*string, which takes labels to set (KEY=VALUE) and to remove (KEY-).
type Command struct {
	// Path is the command without "piccolo", such as "alert unsilence". A parent must be declared before its
	// subcommands. The names ls and rm get the aliases list and remove.
	Path string
	// Args names the arguments, such as "APP [REVISION]". The shell completes NODE, APP and FILE.
	Args string
	// Synopsis replaces Args in the help, and Alias is a second name. Both are optional.
	Synopsis, Alias string
	// Usage is a phrase such as "remove a silence". Help is an optional paragraph.
	Usage, Help string
	// Examples are complete command lines. The default is "piccolo" followed by Path and Args.
	Examples []string
	// Stale adds --stale, and falls back to the queried node's cached state if the masters have no quorum.
	Stale bool
	// Project makes Terminal.Service prefer the Compose project that the working directory or the flags select.
	Project bool
	// Action is the result of Line, Done, Table or Custom. It is omitted if the command only groups subcommands.
	Action Action
}

// Action is what a command does.
type Action struct {
	// New returns a pointer to an empty request. Run receives it after it has been filled.
	New func() any
	Run func(ctx context.Context, c Doer, in any) (Output, error)
}

// Output is the result of a command.
type Output struct {
	// Value is printed with -o json and -o yaml.
	Value any
	// Text is one line, printed if there are no Columns. With Columns, it goes to stderr if there are no Rows.
	Text string
	// Page has lines of text that are printed instead of Text. The rows follow them, if there are any.
	Page []string
	// Tables follow the Page and its rows. Only their Columns and Rows are used, and empty ones are omitted.
	Tables []Output
	// Footer has lines of text that are printed last.
	Footer []string
	// Note is a line for stderr that accompanies the text, but not JSON or YAML.
	Note string
	// YAML prints Value as YAML instead of text.
	YAML bool
	// Quiet prints nothing, because the command has used the standard output for data.
	Quiet bool
	// Exit is the command's exit code.
	Exit    int
	Columns []string
	// Rows has one cell per column. A time.Time is shown relative to now ("5m ago"), an Age as "5m", labels as
	// "a=1,b=2", a []string with commas, a node status in color, and an empty value as "-".
	Rows [][]any
}

// Terminal is the user's side of a command.
type Terminal struct {
	In  io.Reader
	Out io.Writer
	// InIsTerminal and OutIsTerminal are set if the stream is neither a file nor a pipe.
	InIsTerminal, OutIsTerminal bool
	// Note prints a line to stderr.
	Note func(text string)
	// Confirm returns an error unless the user agrees or the command's --yes flag is set.
	Confirm func(question string) error
	// Show prints the text form of an intermediate result to stderr.
	Show func(Output)
	// Text formats a value like a table cell.
	Text func(cell any) string
	// Password prompts twice without echo, or reads the first line of In if that is not a terminal.
	Password func() (string, error)
	// ReadFile reads a small, nonempty text file, or In if path is "-", and returns it as UTF-8.
	ReadFile func(path string) ([]byte, error)
	// Service returns APP/SERVICE for the name of a service: that of the project, or else of the only app that has it.
	Service func(name string) (string, error)
	// Upload sends a file to the master as a blob, and resumes after connection errors.
	Upload func(path, digest string, size int64) error
	// ConfigDir is the directory of the client's own files. It is empty if the user has no home directory.
	ConfigDir string
	// NodeKeyFile is where `piccolo init` saves the recovery key. It is empty unless this machine is a node.
	NodeKeyFile string
	// Reaches reports whether requests may be trusted to go to the cluster with the given CA fingerprint.
	Reaches func(fingerprint string) bool
}

type terminalKey struct{}

// WithTerminal returns the context for an Action.
func WithTerminal(ctx context.Context, t Terminal) context.Context {
	return context.WithValue(ctx, terminalKey{}, t)
}

// TerminalOf returns the terminal of an Action's context.
func TerminalOf(ctx context.Context) Terminal {
	t, _ := ctx.Value(terminalKey{}).(Terminal)
	return t
}

// Age is a table cell that shows the time elapsed since it.
type Age time.Time

// Expiry is a table cell that shows when a credential expires. The zero time means never.
type Expiry time.Time

// String returns a phrase for use in a sentence.
func (e Expiry) String() string {
	if time.Time(e).IsZero() {
		return "never expires"
	}
	return "valid until " + time.Time(e).Local().Format(time.DateTime)
}

// Span is a table cell that shows a duration in a single unit, such as "90s" or "3d".
type Span time.Duration

// Outcome is the JSON output of a command that has no other result.
type Outcome struct {
	Done string `json:"done"`
}

// Custom returns an action that calls run, for a command that needs more than one operation or has its own flags.
func Custom[In any](run func(context.Context, Doer, In) (Output, error)) Action {
	return Action{
		New: func() any { return new(In) },
		Run: func(ctx context.Context, c Doer, in any) (Output, error) { return run(ctx, c, *in.(*In)) },
	}
}

// Line returns an action that calls o and prints one sentence.
func Line[In, Out any](o Op[In, Out], text func(In, Out) string) Action {
	return show(o, func(in In, out Out) Output { return Output{Value: out, Text: text(in, out)} })
}

// Done is like Line for an operation without a result. Its JSON output is {"done": outcome}, such as "removed".
func Done[In any](o Op[In, None], outcome string, text func(In) string) Action {
	return show(o, func(in In, _ None) Output { return Output{Value: Outcome{outcome}, Text: text(in)} })
}

// Table returns an action that calls o and prints one row per element, or the sentence empty if there is none.
func Table[In, T any](o Op[In, []T], empty string, columns []string, row func(T) []any) Action {
	return show(o, func(_ In, list []T) Output {
		out := Output{Value: list, Text: empty, Columns: columns}
		for _, v := range list {
			out.Rows = append(out.Rows, row(v))
		}
		return out
	})
}

func show[In, Out any](o Op[In, Out], output func(In, Out) Output) Action {
	return Custom(func(ctx context.Context, c Doer, in In) (Output, error) {
		out, err := o.Call(ctx, c, in)
		if err != nil {
			return Output{}, err
		}
		return output(in, out), nil
	})
}
