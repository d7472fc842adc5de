package op

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptrace"
	"sync/atomic"
)

// Progress is the state of a Long operation.
type Progress struct {
	// Text describes the current step, such as "copying shop/db".
	Text string `json:"text"`
	// Done and Total are the step's bytes. Total is an estimate, and 0 if it is unknown.
	Done  int64 `json:"done,omitempty"`
	Total int64 `json:"total,omitempty"`
}

type progressKey struct{}

// WithProgress returns a context in which Report calls show, which must be safe for concurrent use.
func WithProgress(ctx context.Context, show func(Progress)) context.Context {
	return context.WithValue(ctx, progressKey{}, show)
}

// Report passes progress to the caller of an operation, if the caller wants it.
func Report(ctx context.Context, p Progress) {
	if show, ok := ctx.Value(progressKey{}).(func(Progress)); ok {
		show(p)
	}
}

// Counting starts a step, and returns a writer that writes to w and reports the bytes written.
func Counting(ctx context.Context, text string, total int64, w io.Writer) io.Writer {
	c := &counter{ctx, Progress{Text: text, Total: total}, w}
	Report(ctx, c.progress)
	return c
}

type counter struct {
	ctx      context.Context
	progress Progress
	w        io.Writer
}

func (c *counter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.progress.Done += int64(n)
	Report(c.ctx, c.progress)
	return n, err
}

// Streamer is a Doer that supports Long operations. in may be an io.Reader, and out an io.Writer.
type Streamer interface {
	Stream(ctx context.Context, method, path string, in, out any) error
}

// ErrInterrupted is the cause of an error that should end within seconds, because the leader has changed, a daemon
// restarts, or a connection was lost.
var ErrInterrupted = errors.New("interrupted")

type repeatableKey struct{}

// IsRepeatable reports whether ctx is that of a request whose operation declares it Repeatable.
func IsRepeatable(ctx context.Context) bool { return ctx.Value(repeatableKey{}) != nil }

// TraceDial returns a context for an HTTP request, and a function that reports after a failure whether the request was
// still waiting for a connection, and so was not sent.
func TraceDial(ctx context.Context) (_ context.Context, unsent func() bool) {
	var dialing atomic.Bool
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { dialing.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { dialing.Store(false) },
	}), dialing.Load
}

// Bytes is a size that is printed in binary units, like sizes in the console and in Compose files.
type Bytes int64

func (n Bytes) String() string {
	if n < 1024 {
		return fmt.Sprintf("%d bytes", n)
	}
	value := float64(n) / 1024
	prefixes := "KMGTPE"
	for value >= 1023.95 { // would be rounded to 1024.0
		value /= 1024
		prefixes = prefixes[1:]
	}
	return fmt.Sprintf("%.1f %ciB", value, prefixes[0])
}
