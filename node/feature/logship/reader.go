package logship

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

const (
	// blockTimeout is how long a reader keeps its log open while the queue is full. Truncation of a log is detected
	// only when the log is reopened.
	blockTimeout = 30 * time.Second
	// readAgain is the retry interval after a Podman error.
	readAgain = 5 * time.Second
)

var errBlocked = errors.New("the queue is full")

// reader copies the log lines of one container to its target's queue.
type reader struct {
	*Shipper
	queue *queue
	stop  context.CancelFunc
	// at is the cursor of the last queued line.
	at cursor
	// news signals that the container was restarted or removed. seen is the last run passed to see.
	news chan struct{}
	seen Run
	gone atomic.Bool
	// unread is set if the container was started after the last read began.
	unread atomic.Bool
	// again is set once the log has been opened.
	again bool
}

func (r *reader) see(run Run) {
	if run != r.seen {
		if !run.removed && r.seen != (Run{}) && run.Start != r.seen.Start {
			r.unread.Store(true)
		}
		r.seen = run
		r.gone.Store(run.removed)
		wake.Up(r.news)
	}
}

func (r *reader) run(ctx context.Context) {
	for ctx.Err() == nil {
		gone := r.gone.Load()
		var again <-chan time.Time
		var err error
		if !gone {
			r.unread.Store(false)
			err = r.read(ctx)
		}
		switch {
		case gone:
			end := line{at: r.at, last: true}
			if !r.at.Complete || r.unread.Load() {
				end.record = r.gap("the container was removed before all its lines were read")
			}
			_ = r.queue.put(ctx, end) // on failure the cursor remains for the next daemon start
			return
		case errors.Is(err, errBlocked):
			r.queue.awaitRoom(ctx)
			continue
		case err == nil, errors.Is(err, podman.ErrNoLogs):
			r.at.Complete = true
			_ = r.queue.put(ctx, line{at: r.at}) // fails only if ctx is done
		case ctx.Err() == nil:
			r.opts.Logger.Debug("cannot read container log, retrying", "container", r.at.Source.Container, "error", err)
			again = time.After(readAgain)
		}
		select {
		case <-r.news:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// read queues the lines after the cursor until the container exits.
func (r *reader) read(ctx context.Context) error {
	o := podman.LogOptions{Follow: true, Background: true}
	from := r.at
	skip := r.at.Lines
	// After a power cut the clock may have jumped back, which makes new lines older than the cursor.
	if skip > 0 && r.again && time.Now().Unix() >= from.Second {
		o.Since = time.Unix(from.Second-1, 0)
	}
	r.again = true
	caughtUp := skip == 0
	return r.opts.Logs(ctx, from.Source.Container, o, func(l podman.LogLine) error {
		if l.Stream == podman.StreamGap { // not in the log, so the cursor must not count it
			return r.put(ctx, line{at: r.at, record: r.gap("the container wrote faster than its log was read")})
		}
		second := l.Time.Unix()
		nano := l.Time.Nanosecond()
		cut := skip == from.Lines && from.First != 0 && nano != 0 && nano != from.First
		switch {
		case caughtUp:
		case second < from.Second:
			return nil
		case second == from.Second && !cut:
			skip--
			caughtUp = skip == 0
			return nil
		default:
			// A cursor with zero lines prevents reporting the gap twice.
			at := cursor{Source: from.Source, Second: second}
			gap := r.gap("the container's log was truncated before they could be sent")
			if err := r.put(ctx, line{at: at, record: gap}); err != nil {
				return err
			}
		}
		caughtUp = true
		next := cursor{Source: from.Source, Second: second, Lines: 1, First: nano}
		if second == r.at.Second && r.at.Lines > 0 {
			next.Lines = r.at.Lines + 1
			next.First = r.at.First
		}
		if nano == 0 { // Loki would deduplicate identical lines with the same timestamp
			l.Time = l.Time.Add(time.Duration(next.Lines))
		}
		text := strings.ToValidUTF8(l.Text[:min(len(l.Text), streamproto.MaxLogText)], "\uFFFD")
		return r.put(ctx, line{at: next, record: &record{Time: l.Time, Stream: string(l.Stream), Text: text}})
	})
}

func (r *reader) put(ctx context.Context, l line) error {
	if !r.queue.tryPut(l) {
		limited, cancel := context.WithTimeout(ctx, r.block)
		defer cancel()
		if r.queue.put(limited, l) != nil {
			r.at.Complete = false
			return errBlocked
		}
	}
	r.at = l.at
	return nil
}

func (r *reader) gap(why string) *record {
	since := ""
	if r.at.Lines > 0 {
		since = " after " + time.Unix(r.at.Second, 0).UTC().Format(time.RFC3339)
	}
	return gapRecord("lines" + since + " may be missing: " + why)
}
