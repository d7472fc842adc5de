package adapter

import (
	"cmp"
	"context"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func Adapt(a *kit.Session, from op.Command) kit.Command {
	cmd := kit.Command{Path: from.Path, Args: from.Args, Usage: from.Usage, Help: from.Help, Examples: from.Examples}
	cmd.Synopsis = from.Synopsis
	cmd.Alias = from.Alias
	cmd.Project = from.Project
	if from.Action.Run == nil {
		return cmd
	}
	request := from.Action.New()
	value := reflect.ValueOf(request).Elem()
	arguments, flags := InputsOf(value)
	for _, f := range flags {
		cmd.Flags = append(cmd.Flags, FlagOf(f))
	}
	if from.Stale {
		cmd.Flags = append(cmd.Flags, kit.StaleFlag())
	}
	cmd.Run = func(c *ucli.Context, conn *client.HTTP, args []string) error {
		for i, argument := range arguments {
			if err := readArgument(args[i:], argument); err != nil {
				return err
			}
		}
		for _, f := range flags {
			if err := ReadFlag(c, FlagName(f), value.FieldByIndex(f.Index)); err != nil {
				return err
			}
		}
		var server op.Doer = conn
		if from.Stale {
			server = staleReader{a, c, conn}
		}
		steps := &kit.StepPrinter{Session: a}
		ctx := op.WithProgress(op.WithTerminal(c.Context, TerminalOf(a, c, conn)), steps.Show)
		out, err := from.Action.Run(ctx, server, request)
		steps.Show(op.Progress{})
		if err != nil || out.Quiet {
			return err
		}
		if err := a.PrintOutput(out); err != nil || out.Exit == 0 {
			return err
		}
		return kit.ExitCode(out.Exit)
	}
	if strings.HasPrefix(strings.TrimPrefix(from.Args, "["), "VOLUME") {
		cmd.Run = withVolume(cmd.Run)
	}
	return cmd
}

// TerminalOf returns the terminal through which a feature's action interacts with the user.
func TerminalOf(a *kit.Session, c *ucli.Context, conn *client.HTTP) op.Terminal {
	return op.Terminal{
		In:            a.Streams.In,
		Out:           a.Streams.Out,
		InIsTerminal:  a.IsTerminal(a.Streams.In),
		OutIsTerminal: a.IsTerminal(a.Streams.Out),
		Note:          func(line string) { a.Notef("%s", display.Sanitize(line)) },
		Confirm:       func(question string) error { return a.Confirm(c, display.Sanitize(question)) },
		Show:          func(out op.Output) { a.WriteOutput(a.Streams.Err, out) },
		Text:          (&kit.Grid{Session: a}).Cell,
		Password:      a.ReadPassword,
		ReadFile:      a.ReadText,
		ConfigDir:     a.ConfigDir(),
		NodeKeyFile:   a.NodeKeyFile(),
		Reaches:       a.Reaches,
		Service: func(name string) (string, error) {
			app, service, err := a.FindService(c.Context, conn, name)
			return app + "/" + service, err
		},
		Upload: func(path, digest string, size int64) error {
			p := &imagecmd.Pusher{Session: a, Conn: conn, Pause: imagecmd.SendPause}
			blob := workload.Blob{Digest: digest, Size: size}
			_, err := p.SendBlobs(c.Context, archive.Image{Blobs: []archive.Blob{{Blob: blob, Path: path}}})
			return err
		},
	}
}

// InputsOf returns the parts of a request that arguments and flags fill.
func InputsOf(request reflect.Value) (arguments []reflect.Value, flags []reflect.StructField) {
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
	set, remove, err := kit.ParseLabels(args, true)
	field.Set(reflect.ValueOf(kit.LabelPatch(set, remove)))
	return err
}

// FlagName returns the name of the flag for a field of a request.
func FlagName(f reflect.StructField) string {
	return cmp.Or(f.Tag.Get("flag"), strings.ToLower(f.Name))
}

// FlagOf returns the flag for a field. It panics if the field's type or default is not supported.
func FlagOf(f reflect.StructField) ucli.Flag {
	name := FlagName(f)
	value := f.Tag.Get("default")
	usage := strings.NewReplacer("{", "`", "}", "`").Replace(f.Tag.Get("help")) // struct tags cannot contain backquotes
	short := strings.Fields(f.Tag.Get("short"))
	unset := f.Tag.Get("unset")
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[topology.Duration](), t == reflect.TypeFor[time.Duration]():
		if d := new(kit.Days); value == "" || d.Set(value) == nil {
			return &ucli.GenericFlag{
				Name:        name,
				Aliases:     short,
				Usage:       usage,
				Value:       d,
				DefaultText: cmp.Or(value, unset),
			}
		}
	case kind == reflect.String:
		return &ucli.StringFlag{Name: name, Aliases: short, Usage: usage, Value: value, DefaultText: unset}
	case kind == reflect.Bool && name == "yes":
		return kit.YesFlag()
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

// ReadFlag stores the value of a flag from FlagOf in field.
func ReadFlag(c *ucli.Context, name string, field reflect.Value) (err error) {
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
		value, _, err = kit.ParseLabels(c.StringSlice(name), false)
	}
	field.Set(reflect.ValueOf(value).Convert(field.Type()))
	return err
}

// staleReader is a client that sends GET requests through kit.ReadState.
type staleReader struct {
	a    *kit.Session
	c    *ucli.Context
	conn *client.HTTP
}

func (r staleReader) Do(ctx context.Context, method, path string, in, out any) (*time.Time, error) {
	if method != http.MethodGet {
		return r.conn.Do(ctx, method, path, in, out)
	}
	request := func(conn *client.HTTP, _ context.Context) (answer client.Answer[op.None], err error) {
		answer.AsOf, err = conn.Do(ctx, method, path, in, out)
		return answer, err
	}
	answer, err := kit.ReadState(r.a, r.c, r.conn, request)
	return answer.AsOf, err
}
