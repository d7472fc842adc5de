package kit

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/topology"
)

// Paint colors s if stdout is a color terminal and NO_COLOR (no-color.org) is not set.
func (a *Session) Paint(c display.Color, s string) string {
	disabled, _ := a.Env.Lookup("NO_COLOR")
	terminal, _ := a.Env.Lookup("TERM")
	if c == display.NoColor || disabled != "" || terminal == "dumb" || !a.IsTerminal(a.Streams.Out) {
		return s
	}
	return "\x1b[" + string(c) + "m" + s + "\x1b[0m"
}

// Notef prints a line to stderr.
func (a *Session) Notef(format string, args ...any) {
	a.waiting.erase()
	fmt.Fprintf(a.Streams.Err, format+"\n", args...)
}

// Step prints a progress line if stderr is a terminal.
func (a *Session) Step(text string) {
	if a.IsTerminal(a.Streams.Err) {
		a.Notef("· %s", display.Sanitize(text))
	}
}

// FormatDot is the Graphviz output format.
const FormatDot = "dot"

// Wide reports whether the output format is wide.
func (a *Session) Wide() bool { return a.Format() == "wide" }

// Format returns the output format, or "table" until the settings are resolved.
func (a *Session) Format() string { return cmp.Or(a.Settings["output"], "table") }

// Print writes a result to stdout: value for JSON and YAML output, otherwise the text that page writes.
func (a *Session) Print(value any, page func(io.Writer)) error {
	var text bytes.Buffer
	switch a.Format() {
	case "json":
		if err := display.WriteJSON(&text, value); err != nil {
			return err
		}
	case "yaml":
		if err := display.WriteYAML(&text, value); err != nil {
			return err
		}
	default:
		page(&text)
	}
	if _, err := a.Streams.Out.Write(text.Bytes()); err != nil {
		return fmt.Errorf("cannot write output: %w", err)
	}
	return nil
}

// PrintLine is like Print for a result whose text form is a single message. It sanitizes the strings in args.
func (a *Session) PrintLine(value any, format string, args ...any) error {
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = display.Sanitize(text)
		}
	}
	return a.Print(value, func(w io.Writer) { fmt.Fprintf(w, format, args...) })
}

// PrintNext writes one item of a stream if the output format is JSON or YAML, and reports whether it is.
func (a *Session) PrintNext(value any) (structured bool, err error) {
	switch a.Format() {
	case "json":
		return true, display.EncodeJSON(a.Streams.Out, value, "")
	case "yaml":
		if _, err := fmt.Fprintln(a.Streams.Out, "---"); err != nil {
			return true, err
		}
		return true, display.WriteYAML(a.Streams.Out, value)
	}
	return false, nil
}

// PrintTable is like Print for a list. If the table is empty, it also prints none to stderr.
func (a *Session) PrintTable(value any, g *Grid, none string) error {
	err := a.Print(value, g.Write)
	if f := a.Format(); err == nil && len(g.Rows) == 0 && f != "json" && f != "yaml" {
		a.Notef("%s", none)
	}
	return err
}

// Grid is a table for text output.
type Grid struct {
	Session *Session
	Head    []string
	Rows    [][]string
	// Tint maps a column index to the function that colors its cells.
	Tint map[int]func(value string) display.Color
}

// Add appends a row.
func (g *Grid) Add(cells ...string) {
	for i := range cells {
		cells[i] = display.OrDash(display.Sanitize(cells[i]))
	}
	g.Rows = append(g.Rows, cells)
}

// AddValues is like Add for the cells of op.Output.
func (g *Grid) AddValues(values ...any) {
	cells := make([]string, len(values))
	for i, value := range values {
		cells[i] = g.Cell(value)
		if _, status := value.(topology.NodeStatus); status && g.Tint == nil {
			g.Tint = map[int]func(string) display.Color{i: display.StatusColor}
		}
	}
	g.Add(cells...)
}

// Cell formats a value of op.Output as text.
func (g *Grid) Cell(value any) (joined string) {
	switch v := value.(type) {
	case time.Time:
		return display.Ago(v, g.Session.Now())
	case op.Age:
		return display.Age(time.Time(v), g.Session.Now())
	case op.Expiry:
		return g.Session.expiry(time.Time(v))
	case op.Span:
		return display.Span(time.Duration(v))
	case topology.NodeStatus:
		return v.Word()
	case map[string]string:
		return display.LabelText(v)
	case []string:
		return strings.Join(v, ", ")
	case []any:
		for _, part := range v {
			joined += g.Cell(part)
		}
		return joined
	}
	return fmt.Sprint(value)
}

// Write renders the table without borders, like kubectl and docker.
func (g *Grid) Write(w io.Writer) {
	t := table.NewWriter()
	style := table.StyleDefault
	style.Options = table.OptionsNoBordersAndSeparators
	style.Box.PaddingLeft = ""
	style.Box.PaddingRight = "   "
	t.SetStyle(style)
	row := func(cells []string, tint map[int]func(string) display.Color) table.Row {
		out := make(table.Row, len(cells))
		for i, c := range cells {
			if colorOf := tint[i]; colorOf != nil {
				c = g.Session.Paint(colorOf(c), c)
			}
			out[i] = c
		}
		return out
	}
	t.AppendHeader(row(g.Head, nil))
	for _, cells := range g.Rows {
		t.AppendRow(row(cells, g.Tint))
	}
	for line := range strings.Lines(t.Render()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
}

// PrintOutput prints the result of a feature's command in the selected format.
func (a *Session) PrintOutput(out op.Output) error {
	if out.Page == nil && out.Columns != nil && out.Text != "" && len(out.Rows) == 0 {
		return a.PrintTable(out.Value, a.gridOf(out), display.Sanitize(out.Text))
	}
	return a.Print(out.Value, func(w io.Writer) { a.WriteOutput(w, out) })
}

// WriteOutput writes the text form of out.
func (a *Session) WriteOutput(w io.Writer, out op.Output) {
	lines := func(list ...string) {
		for _, line := range list {
			fmt.Fprintln(w, display.Sanitize(line))
		}
	}
	if out.Note != "" {
		a.Notef("%s", display.Sanitize(out.Note))
	}
	switch {
	case out.YAML:
		_ = display.WriteYAML(w, out.Value) // the value was decoded from JSON
	case out.Page != nil:
		lines(out.Page...)
		for _, table := range append([]op.Output{out}, out.Tables...) {
			if len(table.Rows) > 0 {
				lines("")
				a.gridOf(table).Write(w)
			}
		}
	case out.Columns != nil:
		a.gridOf(out).Write(w)
	default:
		lines(out.Text)
	}
	lines(out.Footer...)
}

func (a *Session) gridOf(out op.Output) *Grid {
	g := &Grid{Session: a, Head: out.Columns}
	for _, row := range out.Rows {
		g.AddValues(row...)
	}
	return g
}

// expiry formats the expiry time of a token or key for a table.
func (a *Session) expiry(t time.Time) string {
	switch {
	case t.IsZero():
		return "never"
	case !t.After(a.Now()):
		return "expired"
	}
	return display.Ago(t, a.Now())
}

// PrintWarnings prints each text to stderr as a warning.
func (a *Session) PrintWarnings(texts []string) {
	for _, text := range texts {
		a.Notef("Warning: %s", display.SanitizeLines(text))
	}
}
