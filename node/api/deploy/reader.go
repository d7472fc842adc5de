package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime/multipart"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/compose"
)

const (
	// turnPatience is how long an upload waits for the one before it.
	turnPatience = 20 * time.Second
	// readTime bounds the process that reads one.
	readTime = time.Minute
)

// Reader reads uploads, one at a time.
type Reader struct {
	command []string
	dir     string
	turn    chan struct{}
}

// NewReader returns one that starts command, which calls Main, and keeps an upload in dir while it is read. That
// directory is the Reader's alone.
func NewReader(command []string, dir string) *Reader {
	return &Reader{command: command, dir: dir, turn: make(chan struct{}, 1)}
}

// Request says how to read an upload.
type Request struct {
	// Name of the app; empty for the one that the files give.
	Name string
	// Files are the Compose files within the upload; none for the usual ones.
	Files []string
}

// question is what the process is told first. It answers with messages, and is sent a compose.Home for each that asks.
type question struct {
	Request
	Upload upload
}

type message struct {
	// App and Service ask for a home.
	App, Service string
	Result       *compose.Result
	Error        string
}

// Read makes an app of an upload. home says where a service stays that mounts files of a board.
func (r *Reader) Read(ctx context.Context, parts *multipart.Reader, request Request, home func(app, service string) (compose.Home, error)) (compose.Result, error) {
	for _, name := range request.Files {
		if err := checkPath(name); err != nil {
			return compose.Result{}, err
		}
	}
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-time.After(turnPatience):
		return compose.Result{}, api.Unavailablef("deploy: this master reads another upload").WithHint("try again in a moment")
	case <-ctx.Done():
		return compose.Result{}, ctx.Err()
	}
	dir, err := filepath.Abs(r.dir)
	if err == nil {
		err = os.RemoveAll(dir) // what a killed daemon has left
	}
	if err != nil {
		return compose.Result{}, err
	}
	defer os.RemoveAll(dir)
	if err := upload(dir).save(parts); err != nil {
		return compose.Result{}, err
	}
	return r.ask(ctx, question{request, upload(dir)}, home)
}

func (r *Reader) ask(ctx context.Context, q question, home func(app, service string) (compose.Home, error)) (compose.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, r.command[0], r.command[1:]...)
	cmd.Dir, cmd.Env = q.Upload.files(), []string{}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return compose.Result{}, fmt.Errorf("start the reader of Compose files: %w", err)
	}
	defer func() {
		cancel()
		_ = cmd.Wait() // it has answered, or its silence is the error
	}()
	to, from := json.NewEncoder(in), json.NewDecoder(out)
	for next := any(q); ; {
		var m message
		if to.Encode(next) != nil || from.Decode(&m) != nil {
			return compose.Result{}, &api.Error{Kind: api.KindTooLarge, Message: "deploy: reading the Compose files takes more memory or time than a master spares",
				Hint: "do variables or includes grow without end? `piccolo deploy` reads the files on your machine"}
		}
		switch {
		case m.Error != "":
			return compose.Result{}, api.Invalidf("%s", m.Error).WithHint(ComposeHint)
		case m.Result != nil:
			return *m.Result, nil
		}
		var err error
		if next, err = home(m.App, m.Service); err != nil {
			return compose.Result{}, err
		}
	}
}

// ComposeHint goes with what is wrong in a Compose file.
const ComposeHint = "/usr/local/share/piccolo/docs/compose.md on every board has what a Compose file may say"
