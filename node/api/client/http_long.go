package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// Stream is like Do for an operation with the op.Long flag. It has no overall timeout. If in is an io.Reader it is
// uploaded, and never repeated. If out is an io.Writer it receives the download. Progress goes to op.Report.
func (c *HTTP) Stream(ctx context.Context, method, path string, in, out any) error {
	if _, uploads := in.(io.Reader); uploads {
		return c.streamOnce(ctx, method, path, in, out)
	}
	read := reads(method, path)
	to, downloads := out.(io.Writer)
	if !downloads {
		defer c.opts.Waiting()()
		attempt := func() error { return c.streamOnce(ctx, method, path, in, out) }
		return c.failOver(ctx, read, func() error { return c.repeat(ctx, read, attempt) })
	}
	var late error
	w := &ownWriter{w: to}
	attempt := func() error {
		err := c.streamOnce(ctx, method, path, in, w)
		if w.used { // another attempt would append to the first one's bytes
			late, err = err, nil
		}
		return err
	}
	err := c.failOver(ctx, read, func() error { return c.repeat(ctx, false, attempt) })
	return cmp.Or(err, late)
}

func (c *HTTP) streamOnce(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	head := http.Header{"Accept": {"application/x-ndjson"}, "Te": {"trailers"}}
	body, uploads := in.(io.Reader)
	if uploads {
		head.Set("Content-Type", "application/octet-stream")
		body = io.NopCloser(body)
	} else if in != nil {
		text, err := json.Marshal(in)
		if err != nil {
			return api.Invalidf("encode the request: %w", err)
		}
		head.Set("Content-Type", "application/json")
		body = bytes.NewReader(text)
	}
	r, err := c.request(ctx, method, path, body, head)
	if err != nil {
		return err
	}
	res, err := c.exchange(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	silence := c.opts.Silence
	download, downloads := out.(io.Writer)
	if downloads {
		silence = api.LongStall
	}
	if downloads && uploads { // a tunnel may be idle
		silence = math.MaxInt64
	}
	timer := time.AfterFunc(silence, func() { cancel(api.Unavailablef("no data received for %s", silence)) })
	defer timer.Stop()
	from := &alive{r: res.Body, timer: timer, silence: silence}
	if !downloads {
		return c.readLongLines(ctx, from, out)
	}
	own := &ownWriter{w: download}
	if _, err := io.Copy(own, from); own.err != nil {
		return own.err
	} else if err != nil {
		return c.interrupted(ctx, err)
	}
	if text := res.Trailer.Get(api.ProblemTrailer); text != "" {
		var p api.Problem
		_ = json.Unmarshal([]byte(text), &p) // an empty problem is still an error
		return p.Err()
	}
	return nil
}

func (c *HTTP) readLongLines(ctx context.Context, from io.Reader, out any) error {
	for lines := json.NewDecoder(from); ; {
		var l api.LongLine
		switch err := lines.Decode(&l); {
		case err != nil:
			return c.interrupted(ctx, err)
		case l.Progress != nil:
			op.Report(ctx, *l.Progress)
		case l.Problem != nil:
			return l.Problem.Err()
		case l.Result != nil && out == nil:
			return nil
		case l.Result != nil:
			if err := json.Unmarshal(l.Result, out); err != nil {
				return c.notPiccolo(fmt.Errorf("cannot decode the response: %w", err))
			}
			return nil
		}
	}
}

// interrupted returns the error for a response that ended early.
func (c *HTTP) interrupted(ctx context.Context, err error) error {
	if silence, ok := errors.AsType[*api.Error](context.Cause(ctx)); ok {
		err = silence
	} else if ctx.Err() != nil {
		return ctx.Err()
	}
	return api.Interruptedf("lost the connection to %s: %s", c.name, api.Words(err.Error())).
		WithHint("the operation is canceled unless it had already finished: check its result, then try again")
}
