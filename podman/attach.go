package podman

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/topology/doubling"
)

// Attach connects to the streams of a new container, calls start to start it, and returns its exit code. It uses only
// the streams and terminal settings of o, which must match the container's. If ctx is done or a writer fails, the
// container keeps running.
func (e *Engine) Attach(ctx context.Context, id string, o ExecOptions, start func() error) (int, error) {
	op := "attach to container " + id
	if err := e.Init(ctx, id); err != nil {
		return 0, err
	}
	query := "?stream=true&stdout=true&stderr=true&detachKeys=&stdin=" + strconv.FormatBool(o.Stdin != nil)
	conn, output, err := e.hijack(ctx, op, "/containers/"+url.PathEscape(id)+"/attach"+query, nil)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := start(); err != nil {
		return 0, err
	}
	resize := func(ctx context.Context, size Size) { e.resize(ctx, "/containers/%s/resize", id, size) }
	if o.TTY {
		resize(ctx, o.Size)
	}
	if err := converse(ctx, conn, output, o, resize); err != nil && !errors.Is(err, unix.ECONNRESET) { // see over
		return 0, fmt.Errorf("%s: %w", op, cmp.Or(ctx.Err(), err))
	}
	pause := doubling.New(5*time.Millisecond, time.Second) // see exitCode
	for {
		c, err := e.Inspect(ctx, id)
		if err != nil || c.State != StateRunning {
			return c.ExitCode, err
		}
		select {
		case <-time.After(pause.NextBackOff()):
		case <-ctx.Done():
			return 0, fmt.Errorf("%s: %w", op, ctx.Err())
		}
	}
}
