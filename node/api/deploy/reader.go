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
	// queueTimeout is how long an upload waits for the previous one to finish.
	queueTimeout = 20 * time.Second
	// readTime is the timeout for the parser process.
	readTime = time.Minute
)

// Reader parses uploads, one at a time.
type Reader struct {
	command []string
	dir     string
	turn    chan struct{}
}

// NewReader returns a Reader that parses each upload by running command, which must call Main. The upload is stored in
// dir while it is parsed. Nothing else may use dir.
func NewReader(command []string, dir string) *Reader {
	return &Reader{command: command, dir: dir, turn: make(chan struct{}, 1)}
}

// Request holds the options for parsing an upload.
type Request struct {
	// Name is the app name. If empty, it is taken from the files.
	Name string
	// Files lists the Compose files in the upload. If empty, the default names are used.
	Files []string
	// Past, if set, returns what the cluster knows about an app's files; see compose.Options.
	Past func(app string) (compose.Past, error) `json:"-"`
	// Original, if set, is aligned with the uploaded app and becomes the Text of the result.
	Original *compose.Original
	// Deployed, if set, returns an app's revision and project; see compose.Options.
	Deployed func(app string) (compose.Deployed, error) `json:"-"`
	// Edit, if set, is the project that the upload changes.
	Edit *Edit `json:"-"`
}

// question is the first input to the parser process. The process replies with messages, and receives a compose.Home for
// each message that requests one.
type question struct {
	Request
	Upload upload
	// Edited means that the upload is a kept project, which selects its own env files.
	Edited bool
}

type message struct {
	// App and Service request the compose.Home of that service. App alone requests its compose.Past.
	App, Service string
	// Deployed requests the app's compose.Deployed instead.
	Deployed bool
	Result   *compose.Result
	Error    string
	Invalid  *compose.Error
}

// Read parses an upload into an app. home returns the node that a service with bind mounts is pinned to.
func (r *Reader) Read(
	ctx context.Context,
	parts *multipart.Reader,
	request Request,
	home func(app, service string) (compose.Home, error),
) (compose.Result, error) {
	for _, name := range request.Files {
		if err := checkPath(name); err != nil {
			return compose.Result{}, err
		}
	}
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-time.After(queueTimeout):
		return compose.Result{}, api.Unavailablef("deploy: this master is busy with another upload").
			WithHint("try again in a moment")
	case <-ctx.Done():
		return compose.Result{}, ctx.Err()
	}
	dir, err := filepath.Abs(r.dir)
	if err == nil {
		err = os.RemoveAll(dir) // left over if the daemon was killed
	}
	if err != nil {
		return compose.Result{}, err
	}
	defer os.RemoveAll(dir)
	q := question{Request: request, Upload: upload(dir), Edited: request.Edit != nil}
	if q.Edited {
		err = q.Edit.save(q.Upload, parts)
	} else {
		err = q.Upload.save(parts)
	}
	if err != nil {
		return compose.Result{}, err
	}
	read, err := r.ask(ctx, q, home)
	if err != nil || !q.Edited {
		return read, err
	}
	if err := q.Edit.check(read); err != nil {
		return read, err
	}
	read.Warnings = append(read.Warnings, q.Edit.dropped(*read.Project)...)
	return read, nil
}

func (r *Reader) ask(
	ctx context.Context,
	q question,
	home func(app, service string) (compose.Home, error),
) (compose.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, r.command[0], r.command[1:]...)
	cmd.Dir = q.Upload.files()
	cmd.Env = []string{}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return compose.Result{}, fmt.Errorf("start the Compose file parser: %w", err)
	}
	defer func() {
		cancel()
		_ = cmd.Wait() // a missing reply is reported below
	}()
	to := json.NewEncoder(in)
	from := json.NewDecoder(out)
	for next := any(q); ; {
		var m message
		if to.Encode(next) != nil || from.Decode(&m) != nil {
			return compose.Result{}, &api.Error{
				Kind:    api.KindTooLarge,
				Message: "deploy: parsing the Compose files exceeded the master's memory or time limit",
				Hint: "check for variables or includes that expand endlessly, " +
					"or run `piccolo deploy` to parse the files on your machine",
			}
		}
		switch {
		case m.Error != "":
			refusal := api.Invalidf("%s", m.Error).WithHint(ComposeHint)
			if m.Invalid != nil {
				refusal.Err = m.Invalid
			}
			return compose.Result{}, refusal
		case m.Result != nil:
			return *m.Result, nil
		}
		var err error
		switch {
		case m.Deployed && q.Deployed != nil:
			next, err = q.Deployed(m.App)
		case m.Deployed:
			next = compose.Deployed{}
		case m.Service != "":
			next, err = home(m.App, m.Service)
		case q.Past != nil:
			next, err = q.Past(m.App)
		default:
			next = compose.Past{}
		}
		if err != nil {
			return compose.Result{}, err
		}
	}
}

// ComposeHint is the hint for errors in a Compose file.
const ComposeHint = "see /usr/local/share/piccolo/docs/compose.md on any node for the supported Compose features"
