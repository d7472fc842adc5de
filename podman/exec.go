package podman

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/topology/doubling"
)

// Size is the size of a terminal in characters.
type Size struct{ Columns, Rows uint16 }

// ExecOptions describes a command to run in a container.
type ExecOptions struct {
	Command []string
	Env     map[string]string // added to the container's environment
	User    string            // default: the container's
	WorkDir string            // default: the container's
	TTY     bool
	// Privileged gives the command all capabilities.
	Privileged bool
	// Stdin is the command's input, or nil for none. Exec does not wait for a pending Read when the command exits, so
	// the caller should close Stdin afterward.
	Stdin io.Reader
	// Stdout and Stderr receive the output; with a TTY, all of it goes to Stdout. A nil writer discards its output. A
	// write error kills the command.
	Stdout, Stderr io.Writer
	// Size is the initial terminal size, and Resize delivers changes. Both are ignored without TTY.
	Size   Size
	Resize <-chan Size
}

// Exec runs a command in a running container and returns its exit code, which is 126 or 127 if the command cannot be
// started.
//
// If ctx is done or a writer fails, Exec returns immediately and tries to kill the command. Podman has no API for that,
// so it works only if Podman's PIDs are valid in this PID namespace.
//
// Errors match ErrNotFound, ErrNotRunning, ErrBadSpec, ErrRejected or ErrDown, or come from ctx or the writers.
func (e *Engine) Exec(ctx context.Context, id string, o ExecOptions) (int, error) {
	op := "run a command in container " + id
	if len(o.Command) == 0 {
		return 0, fmt.Errorf("%s: %w", op, bad("Command", "must not be empty"))
	}
	session, err := e.execCreate(ctx, op, id, o)
	if err != nil {
		return 0, err
	}
	// Marshaling these values cannot fail.
	body, _ := json.Marshal(map[string]any{"Detach": false, "Tty": o.TTY, "h": o.Size.Rows, "w": o.Size.Columns})
	conn, output, err := e.hijack(ctx, op, "/exec/"+url.PathEscape(session)+"/start", body)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	onResize := func(ctx context.Context, size Size) { e.resize(ctx, "/exec/%s/resize", session, size) }
	err = converse(ctx, conn, output, o, onResize)
	if errors.Is(err, unix.ECONNRESET) && e.over(ctx, session) {
		err = nil
	}
	if err != nil || ctx.Err() != nil {
		e.execKill(context.WithoutCancel(ctx), session)
		if ctx.Err() != nil {
			return 0, fmt.Errorf("%s: %w", op, ctx.Err())
		}
		return 0, fmt.Errorf("%s: %w", op, err)
	}
	return e.exitCode(ctx, session)
}

func (e *Engine) execCreate(ctx context.Context, op, id string, o ExecOptions) (string, error) {
	env := make([]string, 0, len(o.Env))
	for k, v := range o.Env {
		env = append(env, k+"="+v)
	}
	return fetch(ctx, e, request{
		op: op, method: http.MethodPost, path: "/containers/%s/exec", values: []string{id},
		body: map[string]any{
			"Cmd":          o.Command,
			"Env":          env,
			"User":         o.User,
			"WorkingDir":   o.WorkDir,
			"Tty":          o.TTY,
			"Privileged":   o.Privileged,
			"AttachStdin":  o.Stdin != nil,
			"AttachStdout": true,
			"AttachStderr": true,
		},
	}, decodeID)
}

// hijack posts a request and returns the connection for its streams. It bypasses the HTTP client, because the
// connection carries raw data after the headers and must support half-close.
func (e *Engine) hijack(ctx context.Context, op, path string, body []byte) (*net.UnixConn, *bufio.Reader, error) {
	op += " on " + e.socket
	bounded, cancel := context.WithTimeout(ctx, e.limits.Call)
	defer cancel()
	raw, err := new(net.Dialer).DialContext(bounded, "unix", e.socket)
	if err != nil {
		return nil, nil, classify(ctx, op, err)
	}
	conn := raw.(*net.UnixConn)
	defer context.AfterFunc(bounded, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	fail := func(err error) (*net.UnixConn, *bufio.Reader, error) {
		conn.Close()
		if bounded.Err() != nil && ctx.Err() == nil {
			err = context.DeadlineExceeded
		}
		return nil, nil, classify(ctx, op, err)
	}
	endpoint := "http://d/v4.0.0/libpod" + path
	req, err := http.NewRequestWithContext(bounded, http.MethodPost, endpoint, strings.NewReader(string(body)))
	if err != nil {
		return fail(err)
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	if err := req.Write(conn); err != nil {
		return fail(err)
	}
	answer := bufio.NewReader(conn)
	resp, err := http.ReadResponse(answer, req)
	if err != nil {
		return fail(err)
	}
	if resp.StatusCode != http.StatusSwitchingProtocols && resp.StatusCode != http.StatusOK {
		defer conn.Close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
		return nil, nil, fmt.Errorf("%s: %w", op, request{}.rejection(resp.StatusCode, text))
	}
	return conn, answer, nil
}

// converse copies the command's streams until its output ends.
func converse(
	ctx context.Context, conn *net.UnixConn, output *bufio.Reader, o ExecOptions, resize func(context.Context, Size),
) error {
	if o.Stdin != nil {
		go func() {
			// A broken connection also fails the output reader, which reports the error.
			if _, err := io.Copy(conn, o.Stdin); err == nil {
				_ = conn.CloseWrite()
			}
		}()
	}
	var resizing sync.WaitGroup
	defer resizing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if o.TTY && o.Resize != nil {
		resizing.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case size, more := <-o.Resize:
					if !more {
						return
					}
					resize(ctx, size)
				}
			}
		})
	}
	to := map[Stream]io.Writer{StreamOut: cmp.Or(o.Stdout, io.Discard), StreamErr: cmp.Or(o.Stderr, io.Discard)}
	forward := func(s Stream, content io.Reader) error {
		_, err := io.Copy(to[s], content)
		return err
	}
	if o.TTY {
		return forward(StreamOut, output)
	}
	return readFrames(output, forward)
}

// resize sets a terminal's size. Errors are ignored: a failed resize should not abort the command.
func (e *Engine) resize(ctx context.Context, path, id string, size Size) {
	_ = e.ask(ctx, request{
		op: "resize a terminal", method: http.MethodPost, path: path, values: []string{id},
		query: url.Values{
			"w":       {strconv.Itoa(int(size.Columns))},
			"h":       {strconv.Itoa(int(size.Rows))},
			"running": {"true"},
		},
	})
}

// over reports whether the command has exited. If a command leaves input unread, Podman resets the connection after the
// last output, which would otherwise look like a failure.
func (e *Engine) over(ctx context.Context, session string) bool {
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	_, err := e.exitCode(ctx, session)
	return err == nil
}

// endTimeout is how long Podman may still report a command as running after its connection closes.
const endTimeout = 2 * time.Second

type execState struct {
	Running     bool   `json:"Running"`
	ExitCode    int    `json:"ExitCode"`
	PID         int    `json:"Pid"`
	ContainerID string `json:"ContainerID"`
}

func (e *Engine) execState(ctx context.Context, session string) (execState, error) {
	r := request{op: "inspect exec session", path: "/exec/%s/json", values: []string{session}}
	return fetch(ctx, e, r, decodeJSON[execState])
}

// exitCode polls until the command exits. Its output may end a few milliseconds before Podman records the exit code, or
// much earlier if the command closes its streams and keeps running.
func (e *Engine) exitCode(ctx context.Context, session string) (int, error) {
	pause := doubling.New(5*time.Millisecond, time.Second)
	for {
		state, err := e.execState(ctx, session)
		if err != nil || !state.Running {
			return state.ExitCode, err
		}
		select {
		case <-time.After(pause.NextBackOff()):
		case <-ctx.Done():
			e.execKill(context.WithoutCancel(ctx), session)
			return 0, fmt.Errorf("wait for a command in a container: %w", ctx.Err())
		}
	}
}

// execKill kills a command whose caller has disconnected. SignalProcess verifies the process's cgroup, because Podman's
// PID may belong to another namespace.
func (e *Engine) execKill(ctx context.Context, session string) {
	state, err := e.execState(ctx, session)
	if err != nil || !state.Running {
		return
	}
	if err := SignalProcess("/proc", state.PID, state.ContainerID, unix.SIGKILL); err != nil {
		e.log.Warn("cannot kill abandoned exec command", "container", state.ContainerID, "error", err)
	}
}
