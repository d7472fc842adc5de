package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/xrash/smetrics"
	"go.yaml.in/yaml/v3"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// color is an ANSI color code.
type color string

const (
	noColor color = ""
	red     color = "31"
	green   color = "32"
	yellow  color = "33"
	faint   color = "2"
	bold    color = "1"
)

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// paint colors s if stdout is a color terminal and NO_COLOR (no-color.org) is not set.
func (a *app) paint(c color, s string) string {
	disabled, _ := a.env.Lookup("NO_COLOR")
	terminal, _ := a.env.Lookup("TERM")
	if c == noColor || disabled != "" || terminal == "dumb" || !a.terminal(a.streams.Out) {
		return s
	}
	return "\x1b[" + string(c) + "m" + s + "\x1b[0m"
}

// notef prints a line to stderr.
func (a *app) notef(format string, args ...any) {
	fmt.Fprintf(a.streams.Err, format+"\n", args...)
}

// step prints a progress line if stderr is a terminal.
func (a *app) step(text string) {
	if a.terminal(a.streams.Err) {
		a.notef("· %s", sanitize(text))
	}
}

// formatDot is the Graphviz output format.
const formatDot = "dot"

func (a *app) wide() bool { return a.format() == "wide" }

// format returns the output format, or "table" until the settings are resolved.
func (a *app) format() string { return cmp.Or(a.settings["output"], "table") }

// print writes a result to stdout: value for JSON and YAML output, otherwise the text that page writes.
func (a *app) print(value any, page func(io.Writer)) error {
	var text bytes.Buffer
	switch a.format() {
	case "json":
		if err := writeJSON(&text, value); err != nil {
			return err
		}
	case "yaml":
		if err := writeYAML(&text, value); err != nil {
			return err
		}
	default:
		page(&text)
	}
	if _, err := a.streams.Out.Write(text.Bytes()); err != nil {
		return fmt.Errorf("cannot write output: %w", err)
	}
	return nil
}

// printLine is like print for a result whose text form is a single message. It sanitizes the strings in args.
func (a *app) printLine(value any, format string, args ...any) error {
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = sanitize(text)
		}
	}
	return a.print(value, func(w io.Writer) { fmt.Fprintf(w, format, args...) })
}

// printNext writes one item of a stream if the output format is JSON or YAML, and reports whether it is.
func (a *app) printNext(value any) (structured bool, err error) {
	switch a.format() {
	case "json":
		return true, encodeJSON(a.streams.Out, value, "")
	case "yaml":
		if _, err := fmt.Fprintln(a.streams.Out, "---"); err != nil {
			return true, err
		}
		return true, writeYAML(a.streams.Out, value)
	}
	return false, nil
}

func writeJSON(w io.Writer, value any) error {
	return encodeJSON(w, value, "  ")
}

// encodeJSON writes value as JSON, escaping terminal control characters. The decoded strings are unchanged.
func encodeJSON(w io.Writer, value any, indent string) error {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", indent)
	if err := e.Encode(value); err != nil {
		return err
	}
	_, err := w.Write(escape(terminalControls, text.Bytes()))
	return err
}

// escape replaces each match with a \uXXXX escape, which is valid in JSON strings and double-quoted YAML strings.
func escape(what *lean.Pattern, text []byte) []byte {
	return what.Compiled().ReplaceAllFunc(text, func(b []byte) []byte {
		r, _ := utf8.DecodeRune(b)
		return fmt.Appendf(nil, `\u%04x`, r)
	})
}

var (
	// terminalControls matches characters that can control a terminal: DEL, C1 controls and bidirectional marks.
	terminalControls = lean.Regexp(`[\x{7f}-\x{9f}\x{61c}\x{200e}\x{200f}\x{202a}-\x{202e}\x{2066}-\x{2069}]`)
	// unreadable matches characters that JSON allows but YAML rejects or treats as line breaks: DEL, C1 controls and
	// noncharacters.
	unreadable = lean.Regexp(`[\x{7f}-\x{9f}\x{feff}\x{fffe}\x{ffff}]`)
	// yaml11Scalar matches strings that YAML 1.1 parses as a boolean or as a base-60 number, such as 12:30.
	yaml11Scalar = lean.Regexp(`^(?:(?i:y|n|yes|no|on|off)|[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?)$`)
)

// writeYAML writes the JSON representation of value as YAML, preserving the field order.
func writeYAML(w io.Writer, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	text = escape(unreadable, text)
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return err
	}
	blockStyle(&doc)
	var out bytes.Buffer
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	if err := errors.Join(e.Encode(&doc), e.Close()); err != nil {
		return err
	}
	_, err = w.Write(escape(terminalControls, out.Bytes()))
	return err
}

// blockStyle converts n to block style and removes unnecessary quotes.
func blockStyle(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && !yaml11Scalar.MatchString(n.Value) || len(n.Content) > 0 {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode && terminalControls.MatchString(n.Value) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, c := range n.Content {
		blockStyle(c)
	}
}

// printTable is like print for a list. If the table is empty, it also prints none to stderr.
func (a *app) printTable(value any, g *grid, none string) error {
	err := a.print(value, g.write)
	if f := a.format(); err == nil && len(g.rows) == 0 && f != "json" && f != "yaml" {
		a.notef("%s", none)
	}
	return err
}

type grid struct {
	app  *app
	head []string
	rows [][]string
	// tint maps a column index to the function that colors its cells.
	tint map[int]func(value string) color
}

func (g *grid) add(cells ...string) {
	for i := range cells {
		cells[i] = orDash(sanitize(cells[i]))
	}
	g.rows = append(g.rows, cells)
}

// addValues is like add for the cells of op.Output.
func (g *grid) addValues(values ...any) {
	cells := make([]string, len(values))
	for i, value := range values {
		cells[i] = g.cell(value)
		if _, status := value.(topology.NodeStatus); status && g.tint == nil {
			g.tint = map[int]func(string) color{i: statusColor}
		}
	}
	g.add(cells...)
}

func (g *grid) cell(value any) (joined string) {
	switch v := value.(type) {
	case time.Time:
		return ago(v, g.app.now())
	case op.Age:
		return age(time.Time(v), g.app.now())
	case op.Expiry:
		return g.app.expiry(time.Time(v))
	case op.Span:
		return span(time.Duration(v))
	case topology.NodeStatus:
		return v.Word()
	case map[string]string:
		return labelText(v)
	case []string:
		return strings.Join(v, ", ")
	case []any:
		for _, part := range v {
			joined += g.cell(part)
		}
		return joined
	}
	return fmt.Sprint(value)
}

// write renders the table without borders, like kubectl and docker.
func (g *grid) write(w io.Writer) {
	t := table.NewWriter()
	style := table.StyleDefault
	style.Options = table.OptionsNoBordersAndSeparators
	style.Box.PaddingLeft, style.Box.PaddingRight = "", "   "
	t.SetStyle(style)
	row := func(cells []string, tint map[int]func(string) color) table.Row {
		out := make(table.Row, len(cells))
		for i, c := range cells {
			if colorOf := tint[i]; colorOf != nil {
				c = g.app.paint(colorOf(c), c)
			}
			out[i] = c
		}
		return out
	}
	t.AppendHeader(row(g.head, nil))
	for _, cells := range g.rows {
		t.AppendRow(row(cells, g.tint))
	}
	for line := range strings.Lines(t.Render()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
}

// nearest returns the entry of known that is most similar to word, or "" if none is close.
func nearest(word string, known []string) string {
	best, score := "", 0.75
	for _, k := range known {
		if len(k) < 2 {
			continue
		}
		// These are the parameters that urfave/cli uses.
		if s := smetrics.JaroWinkler(strings.ToLower(word), k, 0.7, 4); s > score {
			best, score = k, s
		}
	}
	return best
}

// sanitize strips terminal control characters from s. Names and messages from other machines are untrusted.
func sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case unicode.IsControl(r), unicode.Is(unicode.Cf, r):
			return -1
		}
		return r
	}, s)
}

// span formats d in a single unit, such as "90s" or "3d".
func span(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + span(-d)
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// ago formats t relative to now, such as "5m ago". It returns "-" for the zero time.
func ago(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	switch d := now.Sub(t); {
	case d < -time.Second:
		return "in " + span(-d)
	case d < time.Second:
		return "now"
	default:
		return span(d) + " ago"
	}
}

// age is like ago without the suffix, for AGE columns.
func age(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return span(max(now.Sub(t), 0))
}

func orDash(s string) string { return cmp.Or(s, "-") }
