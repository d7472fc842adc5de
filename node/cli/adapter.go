package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"
	ucli "github.com/urfave/cli/v2"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) adapt(from op.Command) command {
	cmd := command{path: from.Path, args: from.Args, usage: from.Usage, help: from.Help, examples: from.Examples}
	cmd.synopsis, cmd.alias, cmd.project = from.Synopsis, from.Alias, from.Project
	if from.Action.Run == nil {
		return cmd
	}
	request := from.Action.New()
	value := reflect.ValueOf(request).Elem()
	arguments, flags := inputsOf(value)
	for _, f := range flags {
		cmd.flags = append(cmd.flags, flagOf(f))
	}
	if from.Stale {
		cmd.flags = append(cmd.flags, staleFlag())
	}
	cmd.run = func(c *ucli.Context, conn *client.HTTP, args []string) error {
		for i, argument := range arguments {
			if err := readArgument(args[i:], argument); err != nil {
				return err
			}
		}
		for _, f := range flags {
			if err := readFlag(c, flagName(f), value.FieldByIndex(f.Index)); err != nil {
				return err
			}
		}
		var server op.Doer = conn
		if from.Stale {
			server = staleReader{a, c, conn}
		}
		steps := &stepPrinter{a: a}
		out, err := from.Action.Run(op.WithProgress(op.WithTerminal(c.Context, a.terminalOf(c, conn)), steps.show), server, request)
		steps.show(op.Progress{})
		if err != nil || out.Quiet {
			return err
		}
		if err := a.printOutput(out); err != nil || out.Exit == 0 {
			return err
		}
		return exitCode(out.Exit)
	}
	if strings.HasPrefix(strings.TrimPrefix(from.Args, "["), "VOLUME") {
		cmd.run = withVolume(cmd.run)
	}
	return cmd
}

func (a *app) terminalOf(c *ucli.Context, conn *client.HTTP) op.Terminal {
	return op.Terminal{
		In: a.streams.In, Out: a.streams.Out, InIsTerminal: a.terminal(a.streams.In), OutIsTerminal: a.terminal(a.streams.Out),
		Note:    func(line string) { a.notef("%s", sanitize(line)) },
		Confirm: func(question string) error { return a.confirm(c, sanitize(question)) },
		Show:    func(out op.Output) { a.writeOutput(a.streams.Err, out) },
		Text:    (&grid{app: a}).cell, Password: a.readPassword, ReadFile: a.readFile,
		Service: func(name string) (string, error) {
			app, service, err := a.findService(c.Context, conn, name)
			return app + "/" + service, err
		},
		Upload: func(path, digest string, size int64) error {
			p, blob := &pusher{a: a, conn: conn, pause: sendPause}, workload.Blob{Digest: digest, Size: size}
			_, err := p.sendBlobs(c.Context, archive.Image{Blobs: []archive.Blob{{Blob: blob, Path: path}}})
			return err
		},
	}
}

// readPassword prompts twice without echo on a terminal. Otherwise it reads the first line of stdin.
func (a *app) readPassword() (string, error) {
	f, ok := a.streams.In.(*os.File)
	if !ok || !a.terminal(f) {
		text, err := a.readFile("-")
		line, _, _ := strings.Cut(strings.TrimPrefix(string(text), "\ufeff"), "\n")
		return strings.TrimSuffix(line, "\r"), err
	}
	var typed [2]string
	for i, prompt := range []string{"Password: ", "Confirm password: "} {
		fmt.Fprint(a.streams.Err, prompt)
		text, err := term.ReadPassword(int(f.Fd()))
		if a.notef(""); err != nil {
			return "", fmt.Errorf("cannot read the password: %w", err)
		}
		typed[i] = string(text)
	}
	if typed[0] != typed[1] {
		return "", api.Invalidf("passwords do not match")
	}
	return typed[0], nil
}

func (a *app) printOutput(out op.Output) error {
	if out.Page == nil && out.Columns != nil && out.Text != "" && len(out.Rows) == 0 {
		return a.printTable(out.Value, a.gridOf(out), sanitize(out.Text))
	}
	return a.print(out.Value, func(w io.Writer) { a.writeOutput(w, out) })
}

// writeOutput writes the text form of out.
func (a *app) writeOutput(w io.Writer, out op.Output) {
	lines := func(list ...string) {
		for _, line := range list {
			fmt.Fprintln(w, sanitize(line))
		}
	}
	if out.Note != "" {
		a.notef("%s", sanitize(out.Note))
	}
	switch {
	case out.YAML:
		_ = writeYAML(w, out.Value) // the value was decoded from JSON
	case out.Page != nil:
		lines(out.Page...)
		for _, table := range append([]op.Output{out}, out.Tables...) {
			if len(table.Rows) > 0 {
				lines("")
				a.gridOf(table).write(w)
			}
		}
	case out.Columns != nil:
		a.gridOf(out).write(w)
	default:
		lines(out.Text)
	}
	lines(out.Footer...)
}

func (a *app) gridOf(out op.Output) *grid {
	g := &grid{app: a, head: out.Columns}
	for _, row := range out.Rows {
		g.addValues(row...)
	}
	return g
}

// stepPrinter shows the progress of an operation on stderr: a line for each step, and on a terminal also its bytes.
type stepPrinter struct {
	a     *app
	mu    sync.Mutex
	step  string
	shown time.Time
}

// show prints p. The zero Progress ends the last line.
func (s *stepPrinter) show(p op.Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	terminal, next := s.a.terminal(s.a.streams.Err), p.Text != s.step
	if next && terminal && s.step != "" {
		s.a.notef("")
	}
	s.step = p.Text
	switch line := "· " + sanitize(p.Text); {
	case p.Text == "":
	case !terminal && next:
		s.a.notef("%s", line)
	case terminal && (next || time.Since(s.shown) > 200*time.Millisecond):
		if p.Done > 0 {
			line += ": " + size(p.Done)
		}
		if p.Done > 0 && p.Total > p.Done {
			line += " of about " + size(p.Total)
		}
		s.shown = time.Now()
		fmt.Fprint(s.a.streams.Err, "\r"+line+text.EraseLine.Sprint())
	}
}

// inputsOf returns the parts of a request that arguments and flags fill.
func inputsOf(request reflect.Value) (arguments []reflect.Value, flags []reflect.StructField) {
	if request.Kind() == reflect.String {
		return []reflect.Value{request}, nil
	}
	for _, f := range reflect.VisibleFields(request.Type()) {
		if _, arg := f.Tag.Lookup("arg"); arg || f.Tag.Get(op.InPath) != "" {
			arguments = append(arguments, request.FieldByIndex(f.Index))
		} else if f.Tag.Get("help") != "" {
			flags = append(flags, f)
		}
	}
	return arguments, flags
}

// readArgument stores the first of args in a string, or all of them in a patch for labels.
func readArgument(args []string, field reflect.Value) error {
	if field.Kind() == reflect.String {
		field.SetString(args[0])
		return nil
	}
	set, remove, err := parseLabels(args, true)
	field.Set(reflect.ValueOf(labelPatch(set, remove)))
	return err
}

func flagName(f reflect.StructField) string {
	return cmp.Or(f.Tag.Get("flag"), strings.ToLower(f.Name))
}

// flagOf returns the flag for a field. It panics if the field's type or default is not supported.
func flagOf(f reflect.StructField) ucli.Flag {
	name, value := flagName(f), f.Tag.Get("default")
	usage := strings.NewReplacer("{", "`", "}", "`").Replace(f.Tag.Get("help")) // struct tags cannot contain backquotes
	short, unset := strings.Fields(f.Tag.Get("short")), f.Tag.Get("unset")
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[topology.Duration](), t == reflect.TypeFor[time.Duration]():
		if d := new(days); value == "" || d.Set(value) == nil {
			return &ucli.GenericFlag{Name: name, Aliases: short, Usage: usage, Value: d, DefaultText: cmp.Or(value, unset)}
		}
	case kind == reflect.String:
		return &ucli.StringFlag{Name: name, Aliases: short, Usage: usage, Value: value, DefaultText: unset}
	case kind == reflect.Bool && name == "yes":
		return yesFlag()
	case kind == reflect.Bool:
		return &ucli.BoolFlag{Name: name, Aliases: short, Usage: usage, DefaultText: unset}
	case kind == reflect.Int:
		if n, err := strconv.Atoi(cmp.Or(value, "0")); err == nil {
			return &ucli.IntFlag{Name: name, Aliases: short, Usage: usage, Value: n, DefaultText: unset}
		}
	case t == reflect.TypeFor[[]string](), t == reflect.TypeFor[map[string]string]():
		return &ucli.StringSliceFlag{Name: name, Aliases: short, Usage: usage, DefaultText: unset}
	}
	panic("flag --" + name + " has an unsupported type or default")
}

// readFlag stores the value of a flag from flagOf in field.
func readFlag(c *ucli.Context, name string, field reflect.Value) (err error) {
	if field.Kind() == reflect.Pointer {
		if !c.IsSet(name) {
			return nil
		}
		field.Set(reflect.New(field.Type().Elem()))
		field = field.Elem()
	}
	value := c.Value(name)
	switch field.Kind() {
	case reflect.Slice:
		value = c.StringSlice(name)
	case reflect.Map:
		value, _, err = parseLabels(c.StringSlice(name), false)
	}
	field.Set(reflect.ValueOf(value).Convert(field.Type()))
	return err
}

// staleReader is a client that sends GET requests through readState.
type staleReader struct {
	a    *app
	c    *ucli.Context
	conn *client.HTTP
}

func (r staleReader) Do(ctx context.Context, method, path string, in, out any) (*time.Time, error) {
	if method != http.MethodGet {
		return r.conn.Do(ctx, method, path, in, out)
	}
	answer, err := readState(r.a, r.c, r.conn, func(conn *client.HTTP, _ context.Context) (answer client.Answer[op.None], err error) {
		answer.AsOf, err = conn.Do(ctx, method, path, in, out)
		return answer, err
	})
	return answer.AsOf, err
}
