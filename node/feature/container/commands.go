package container

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology/lean"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "cp", Args: "SOURCE DESTINATION", Project: true, Usage: "copy a file or directory to or from a container",
		Help: "One argument is a local path, and the other is SERVICE:PATH or APP/SERVICE[/SLOT]:PATH. " +
			"If DESTINATION is an existing directory, the copy is created in it. " +
			"A file is replaced only by a complete copy. " +
			"The local path - is a tar archive on standard input or output. Requires the right to exec.",
		Examples: []string{"piccolo cp dump.sql shop/db:/tmp", "piccolo cp shop/web/2:/var/log/nginx ./logs"},
		Action:   op.Custom(copyFiles),
	}, {
		Path:     "port-forward",
		Args:     "APP/SERVICE PORTS",
		Synopsis: "[APP/]SERVICE PORTS",
		Project:  true,
		Usage:    "forward a local TCP port to a container",
		Help: "PORTS is LOCAL:PORT, or one number for both. Listens on 127.0.0.1 until Ctrl-C; " +
			"LOCAL 0 selects a free port. The container need not publish the port. " +
			"APP/SERVICE/SLOT selects an instance. Requires the right to exec.",
		Examples: []string{"piccolo port-forward shop/db 5432", "piccolo port-forward shop/web/2 8080:80"},
		Action:   op.Custom(forward),
	}}
}

// arguments are the two arguments of either command.
type arguments struct {
	First  string `arg:""`
	Second string `arg:""`
}

var targetPattern = lean.Regexp(`^([a-z0-9-]+)/([a-z0-9-]+)(?:/([\w.-]+))?$`)

func parseTarget(text string) (Target, bool) {
	if m := targetPattern.FindStringSubmatch(text); m != nil {
		return Target{App: m[1], Service: m[2], Slot: m[3]}, true
	}
	return Target{}, false
}

var servicePattern = lean.Regexp(`^\w[\w.-]*$`)

// withApp adds the app to an argument that starts with a service's name alone.
func withApp(ctx context.Context, text string) (string, error) {
	service, _, _ := strings.Cut(text, ":")
	if !servicePattern.MatchString(service) {
		return text, nil
	}
	qualified, err := op.TerminalOf(ctx).Service(service)
	return qualified + text[len(service):], err
}

// qualified applies withApp to the argument that has a colon. If both have one, a bare name is a local file.
func (a arguments) qualified(ctx context.Context) (_ arguments, err error) {
	first := strings.Contains(a.First, ":")
	second := strings.Contains(a.Second, ":")
	switch {
	case first && !second:
		a.First, err = withApp(ctx, a.First)
	case second && !first:
		a.Second, err = withApp(ctx, a.Second)
	}
	return a, err
}

// parsePlace splits APP/SERVICE[/SLOT]:PATH. For a local path it returns no target, and makes the path absolute.
func parsePlace(text string) (t Target, path string) {
	before, path, found := strings.Cut(text, ":")
	if t, ok := parseTarget(before); found && ok {
		return t, path
	}
	if dir, err := os.Getwd(); err == nil && !filepath.IsAbs(text) {
		text = dir + "/" + text
	}
	return Target{}, text
}

func copyFiles(ctx context.Context, c op.Doer, arg arguments) (op.Output, error) {
	arg, err := arg.qualified(ctx)
	if err != nil {
		return op.Output{}, err
	}
	source, from := parsePlace(arg.First)
	destination, to := parsePlace(arg.Second)
	if (source.App == "") == (destination.App == "") {
		return op.Output{}, api.Invalidf("exactly one argument must be APP/SERVICE:PATH").
			WithHint("write ./ before a local path that contains a colon")
	}
	switch t := op.TerminalOf(ctx); {
	case arg.First == "-" && t.InIsTerminal, arg.Second == "-" && t.OutIsTerminal:
		return op.Output{}, api.Invalidf("- stands for a tar archive, which needs a pipe or a file").
			WithHint("to print a file, append `| tar xO`")
	case arg.First == "-":
		return op.Output{Quiet: true}, uploadArchive(ctx, c, t.In, WriteRequest{Target: destination, Path: to})
	case arg.Second == "-":
		return op.Output{Quiet: true}, downloadArchive(ctx, c, ReadRequest{Target: source, Path: from}, t.Out)
	}
	local := tree{top: "/", open: os.OpenRoot, uid: -1, gid: -1}
	step := "copying " + arg.First
	copied := op.Output{Value: op.Outcome{Done: "copied"}, Text: "Copied " + arg.First + " to " + arg.Second}
	if source.App != "" {
		return copied, local.downloadPath(ctx, c, step, ReadRequest{Target: source, Path: from}, to)
	}
	info, err := os.Stat(from)
	if err != nil {
		return op.Output{}, explain("read", arg.First, err)
	}
	return copied, local.uploadPath(ctx, c, step, from, info, WriteRequest{Target: destination, Path: to})
}

// pipe passes an archive from produce to consume, and returns the error of the one that failed first.
func pipe(ctx context.Context, produce func(context.Context, io.Writer) error, consume func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	failed := make(chan error, 1)
	go func() {
		err := produce(ctx, w)
		failed <- err
		_ = w.CloseWithError(err)
	}()
	err := consume(r)
	endedFirst := len(failed) > 0
	cancel()
	_ = r.Close()
	cause := <-failed
	if endedFirst {
		err = cmp.Or(cause, err)
	}
	return err
}

func forward(ctx context.Context, c op.Doer, arg arguments) (op.Output, error) {
	name, err := withApp(ctx, arg.First)
	if err != nil {
		return op.Output{}, err
	}
	target, ok := parseTarget(name)
	if !ok {
		return op.Output{}, api.Invalidf("invalid service %.100q: must be APP/SERVICE or APP/SERVICE/SLOT", arg.First)
	}
	local, remote, both := strings.Cut(arg.Second, ":")
	if !both {
		remote = local
	}
	_, localErr := strconv.ParseUint(local, 10, 16)
	port, err := strconv.ParseUint(remote, 10, 16)
	if localErr != nil || err != nil {
		return op.Output{}, api.Invalidf("invalid ports %.100q: must be PORT or LOCAL:PORT, such as 8080:80",
			arg.Second)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+local)
	if err != nil {
		return op.Output{}, api.Conflictf("cannot listen on 127.0.0.1:%s: %v", local, errors.Unwrap(err)).
			WithHint("choose another local port, or write 0:%d for a free one", port)
	}
	defer listener.Close()
	probe := ConnectRequest{Target: target, Port: int(port), Check: true, In: strings.NewReader(""), Out: io.Discard}
	if _, err := Connect.Call(ctx, c, probe); err != nil {
		return op.Output{}, err
	}
	note := op.TerminalOf(ctx).Note
	note("Forwarding " + listener.Addr().String() + " to port " + remote + " of " + target.String() +
		". Press Ctrl-C to stop.")
	var open sync.WaitGroup
	defer open.Wait()
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return op.Output{Quiet: true}, nil // Ctrl-C is the normal way to stop
		} else if err != nil {
			return op.Output{}, err
		}
		open.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			request := ConnectRequest{Target: target, Port: int(port), Check: false, In: conn, Out: conn}
			if _, err := Connect.Call(ctx, c, request); err != nil && ctx.Err() == nil {
				note("connection from " + conn.RemoteAddr().String() + ": " + err.Error())
			}
		})
	}
}
