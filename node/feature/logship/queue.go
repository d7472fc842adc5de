package logship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// queueBytes limits the queue of one target, and batchBytes limits one batch. Each line counts as lineCost plus the
	// length of its text.
	queueBytes, batchBytes, lineCost = 1 << 20, 128 << 10, 256
	// linger is how long to collect lines before sending a batch.
	linger = time.Second
	// sendTime is the timeout of one attempt. retryMin and retryMax bound the backoff between attempts.
	sendTime           = 20 * time.Second
	retryMin, retryMax = time.Second, time.Minute
	// failingDelay is how long a target may fail before an alert is raised.
	failingDelay = 5 * time.Minute
	// abandonAfter is how long to retry a target that no container uses anymore. Its URL may have been wrong.
	abandonAfter = 24 * time.Hour
)

// record is a log line as it is sent to a target.
type record struct {
	Time         time.Time
	Stream, Text string
}

func gapRecord(text string) *record {
	return &record{Time: time.Now(), Stream: streamproto.FromPiccolo, Text: "gap: " + text}
}

// line is a queue entry. An entry without a record only advances the cursor.
type line struct {
	record *record
	at     cursor
	// last marks the container's final entry.
	last bool
}

func (l line) cost() int64 {
	if l.record == nil {
		return lineCost
	}
	return int64(lineCost + len(l.record.Text))
}

// sink is a connection to a target. Every line passed to it has a record.
type sink interface {
	// send returns nil if the target accepted all lines, and errRejected if it rejected them permanently.
	send(ctx context.Context, cluster, node string, lines []line) error
	close()
}

var errRejected = errors.New("rejected by the server")

// queue sends the lines of one target in order, and retries as long as any container uses the target.
type queue struct {
	*Shipper
	target topology.LogTarget
	stop   context.CancelFunc
	room   *semaphore.Weighted
	filled chan struct{}
	sink   sink // nil before first use and after a failure
	// failingSince is zero while the target accepts lines. orphaned is set when no container uses the target.
	failingSince time.Time
	orphaned     atomic.Bool

	linesMu sync.Mutex
	lines   []line
}

func newQueue(s *Shipper, t topology.LogTarget, stop context.CancelFunc) *queue {
	return &queue{
		Shipper: s,
		target:  t,
		stop:    stop,
		room:    semaphore.NewWeighted(queueBytes),
		filled:  make(chan struct{}, 1),
	}
}

func (q *queue) tryPut(l line) bool {
	ok := q.room.TryAcquire(l.cost())
	if ok {
		q.add(l)
	}
	return ok
}

func (q *queue) put(ctx context.Context, l line) error {
	err := q.room.Acquire(ctx, l.cost())
	if err == nil {
		q.add(l)
	}
	return err
}

func (q *queue) add(l line) {
	q.linesMu.Lock()
	defer q.linesMu.Unlock()
	q.lines = append(q.lines, l)
	wake.Up(q.filled)
}

// awaitRoom blocks until the queue has room for a batch or ctx is done.
func (q *queue) awaitRoom(ctx context.Context) {
	if q.room.Acquire(ctx, batchBytes) == nil {
		q.room.Release(batchBytes)
	}
}

// popBatch removes the next batch. The caller releases its cost after delivery.
func (q *queue) popBatch() (batch []line, cost int64) {
	q.linesMu.Lock()
	defer q.linesMu.Unlock()
	for len(q.lines) > 0 && cost < batchBytes {
		batch = append(batch, q.lines[0])
		cost += q.lines[0].cost()
		q.lines = q.lines[1:]
	}
	if len(q.lines) == 0 {
		q.lines = nil
	}
	return batch, cost
}

func (q *queue) run(ctx context.Context) {
	defer q.setFailing(q.target, "")
	defer q.disconnect()
	for {
		select {
		case <-q.filled:
		case <-ctx.Done():
			return
		}
		wake.Sleep(ctx, linger)
		for batch, cost := q.popBatch(); len(batch) > 0; batch, cost = q.popBatch() {
			if !q.deliver(ctx, slices.DeleteFunc(slices.Clone(batch), func(l line) bool { return l.record == nil })) {
				return
			}
			q.arrived(batch)
			q.room.Release(cost)
		}
	}
}

// deliver sends lines, with retries. It returns false if ctx is done first.
func (q *queue) deliver(ctx context.Context, lines []line) bool {
	pauses := doubling.New(retryMin, retryMax)
	for len(lines) > 0 {
		pause := pauses.NextBackOff()
		q.failingSince = cmp.Or(q.failingSince, time.Now())
		err := q.attempt(ctx, lines)
		switch {
		case err == nil:
			q.failingSince = time.Time{}
			q.setFailing(q.target, "")
			return true
		case ctx.Err() != nil:
			return false
		case errors.Is(err, errRejected):
			q.opts.Logger.Warn("dropping log lines", "target", q.target.String(), "lines", len(lines), "error", err)
			if lines = rejected(lines, err); len(lines) == 0 {
				q.setFailing(q.target, "cannot send logs to "+q.target.String()+": the server rejects them")
			}
			continue
		case q.orphaned.Load() && time.Since(q.failingSince) >= q.abandon:
			q.opts.Logger.Warn("dropping log lines of removed containers",
				"target", q.target.String(), "lines", len(lines), "error", err)
			return true
		case pause == retryMin:
			q.opts.Logger.Warn("cannot send logs, retrying", "target", q.target.String(), "error", err)
		case time.Since(q.failingSince) >= failingDelay:
			q.setFailing(q.target, "cannot send logs to "+q.target.String()+": still retrying")
		}
		q.disconnect()
		if !wake.Sleep(ctx, pause) {
			return false
		}
	}
	return true
}

// rejected returns one gap record per container to replace the rejected lines. Gap records are not replaced.
func rejected(lines []line, why error) (gaps []line) {
	counts := map[string]int{}
	for _, l := range lines {
		if l.record.Stream == streamproto.FromPiccolo {
			continue
		}
		if counts[l.at.Source.Container]++; counts[l.at.Source.Container] == 1 {
			gaps = append(gaps, l)
		}
	}
	for i, l := range gaps {
		gaps[i].record = gapRecord(fmt.Sprintf("up to %d lines starting at %s are missing: %v",
			counts[l.at.Source.Container], l.record.Time.UTC().Format(time.RFC3339), why))
	}
	return gaps
}

func (q *queue) attempt(ctx context.Context, lines []line) error {
	ctx, cancel := context.WithTimeout(ctx, sendTime)
	defer cancel()
	if q.sink == nil {
		sink, err := q.connect(ctx)
		if err != nil {
			return err
		}
		q.sink = sink
	}
	cluster, node := q.opts.Names()
	return q.sink.send(ctx, cluster, node, lines)
}

func (q *queue) disconnect() {
	if q.sink != nil {
		q.sink.close()
		q.sink = nil
	}
}
