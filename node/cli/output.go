package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/xrash/smetrics"
	"go.yaml.in/yaml/v3"
	"golang.org/x/term"
)

// colour is an ANSI colour.
type colour string

const (
	noColour colour = ""
	red      colour = "31"
	green    colour = "32"
	yellow   colour = "33"
	faint    colour = "2"
	bold     colour = "1"
)

// isTerminal reports whether a stream is one.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// paint colours s for stdout: on a terminal that knows colours only, and where
// NO_COLOR (no-color.org) is not set.
func (a *app) paint(c colour, s string) string {
	noColor, _ := a.env.Lookup("NO_COLOR")
	terminal, _ := a.env.Lookup("TERM")
	if c == noColour || noColor != "" || terminal == "dumb" || !a.terminal(a.streams.Out) {
		return s
	}
	return "\x1b[" + string(c) + "m" + s + "\x1b[0m"
}

// say writes one line of talk to stderr.
func (a *app) say(format string, args ...any) {
	fmt.Fprintf(a.streams.Err, format+"\n", args...)
}

// step tells what is being done, to a person who waits.
func (a *app) step(text string) {
	if a.terminal(a.streams.Err) {
		a.say("· %s", plain(text))
	}
}

// formatDot is Graphviz's, for what is a graph.
const formatDot = "dot"

func (a *app) wide() bool { return a.format() == "wide" }

// format of the answer; table before the settings are known.
func (a *app) format() string {
	if f := a.settings["output"]; f != "" {
		return f
	}
	return "table"
}

// print writes an answer: value as JSON or YAML, or what page draws.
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
		return fmt.Errorf("write the answer: %w", err)
	}
	return nil
}

// printLine is print for an answer that people are told in one sentence.
func (a *app) printLine(value any, format string, args ...any) error {
	return a.print(value, func(w io.Writer) { fmt.Fprintf(w, format, args...) })
}

// printNext writes one of an endless row of answers if a program reads them, and
// reports whether one does.
func (a *app) printNext(value any) (program bool, err error) {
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

// encodeJSON escapes in texts what could steer a terminal; whoever reads the JSON gets the same text.
func encodeJSON(w io.Writer, value any, indent string) error {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", indent)
	if err := e.Encode(value); err != nil {
		return err
	}
	_, err := w.Write(escape(steering, text.Bytes()))
	return err
}

// escape writes what matches, in strings of JSON or quoted ones of YAML, by its number.
func escape(what *regexp.Regexp, text []byte) []byte {
	return what.ReplaceAllFunc(text, func(b []byte) []byte {
		r, _ := utf8.DecodeRune(b)
		return fmt.Appendf(nil, `\u%04x`, r)
	})
}

var (
	// steering is what could steer a terminal: DEL, the control characters of C1, and marks of direction.
	steering = regexp.MustCompile(`[\x{7f}-\x{9f}\x{61c}\x{200e}\x{200f}\x{202a}-\x{202e}\x{2066}-\x{2069}]`)
	// unreadable is what YAML does not take as it is, or takes for the end of a line, and
	// JSON does: DEL, the control characters of C1 and what is no character.
	unreadable = regexp.MustCompile(`[\x{7f}-\x{9f}\x{feff}\x{fffe}\x{ffff}]`)
	// oldWord is a string that readers of YAML 1.1 take for a truth value or, as 12:30, for
	// a number to the base of 60.
	oldWord = regexp.MustCompile(`^(?:(?i:y|n|yes|no|on|off)|[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?)$`)
)

// writeYAML writes the JSON shape as YAML, the fields in the same order.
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
	_, err = w.Write(escape(steering, out.Bytes()))
	return err
}

// blockStyle drops JSON's braces and the quotes that YAML does not need.
func blockStyle(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && !oldWord.MatchString(n.Value) || len(n.Content) > 0 {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode && steering.MatchString(n.Value) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, c := range n.Content {
		blockStyle(c)
	}
}

// printTable is print for a list, which says so to a person where it is empty.
func (a *app) printTable(value any, g *grid, none string) error {
	err := a.print(value, g.write)
	if f := a.format(); err == nil && len(g.rows) == 0 && f != "json" && f != "yaml" {
		a.say("%s", none)
	}
	return err
}

// grid is a table for a person.
type grid struct {
	app  *app
	head []string
	rows [][]string
	// tint gives the colour of a cell, by its column; others have none.
	tint map[int]func(value string) colour
}

func (g *grid) add(cells ...string) {
	for i := range cells {
		cells[i] = orDash(plain(cells[i]))
	}
	g.rows = append(g.rows, cells)
}

// write draws the table without borders, as kubectl and docker do.
func (g *grid) write(w io.Writer) {
	t := table.NewWriter()
	style := table.StyleDefault
	style.Options = table.OptionsNoBordersAndSeparators
	style.Box.PaddingLeft, style.Box.PaddingRight = "", "   "
	t.SetStyle(style)
	row := func(cells []string, tint map[int]func(string) colour) table.Row {
		out := make(table.Row, len(cells))
		for i, c := range cells {
			if colourOf := tint[i]; colourOf != nil {
				c = g.app.paint(colourOf(c), c)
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

// nearest returns the known word that a person most likely meant by word, or
// "" where none is like it.
func nearest(word string, known []string) string {
	best, score := "", 0.75
	for _, k := range known {
		if len(k) < 2 {
			continue
		}
		// The parameters are urfave/cli's own.
		if s := smetrics.JaroWinkler(strings.ToLower(word), k, 0.7, 4); s > score {
			best, score = k, s
		}
	}
	return best
}

// plain takes out of s what could steer a terminal: names and messages come
// from other machines.
func plain(s string) string {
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

// span writes a duration as a person says it, in its largest unit.
func span(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + span(-d)
	case d < time.Second:
		return "0s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// ago writes how long t is past at now, and "-" for no time.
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

// age is ago without the word, for a column named AGE.
func age(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return span(max(now.Sub(t), 0))
}

// orDash is s, or "-" where it is empty.
func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
