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
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// queueBytes bounds what waits for one target, and batchBytes what is sent at once; each line costs lineCost beside
	// its text.
	queueBytes, batchBytes, lineCost = 1 << 20, 128 << 10, 256
	// linger is how long a line waits for others to share its request.
	linger = time.Second
	// sendTime bounds one attempt; retryMin and retryMax lie between two.
	sendTime           = 20 * time.Second
	retryMin, retryMax = time.Second, time.Minute
	// failingPatience is how long a target may fail before that is an alert.
	failingPatience = 5 * time.Minute
	// abandonAfter is how long a target may fail that no container has any more: its URL may have been wrong.
	abandonAfter = 24 * time.Hour
)

// record is one line as a target gets it.
type record struct {
	Time         time.Time
	Stream, Text string
}

func gapRecord(text string) *record {
	return &record{Time: time.Now(), Stream: workload.FromPiccolo, Text: "gap: " + text}
}

// line is a place in a queue. One without a record only moves the cursor.
type line struct {
	record *record
	at     cursor
	// last: nothing of this container follows.
	last bool
}

func (l line) cost() int64 {
	if l.record == nil {
		return lineCost
	}
	return int64(lineCost + len(l.record.Text))
}

// sink is the way to a target. All lines that it is given have a record.
type sink interface {
	// send returns nil if the target has all lines, and errRejected if it will never take them.
	send(ctx context.Context, cluster, node string, lines []line) error
	close()
}

var errRejected = errors.New("the server refuses them")

// queue sends the lines of one target in order, and tries for as long as a container has that.
type queue struct {
	*Shipper
	target topology.LogTarget
	stop   context.CancelFunc
	room   *semaphore.Weighted
	filled chan struct{}
	sink   sink // nil until it is needed, and after it has failed
	// failingSince is zero while the target takes lines. orphaned: no container has it any more.
	failingSince time.Time
	orphaned     atomic.Bool

	linesMu sync.Mutex
	lines   []line
}

func newQueue(s *Shipper, t topology.LogTarget, stop context.CancelFunc) *queue {
	return &queue{Shipper: s, target: t, stop: stop, room: semaphore.NewWeighted(queueBytes), filled: make(chan struct{}, 1)}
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

// awaitRoom returns when a batch has gone, or ctx has ended.
func (q *queue) awaitRoom(ctx context.Context) {
	if q.room.Acquire(ctx, batchBytes) == nil {
		q.room.Release(batchBytes)
	}
}

// popBatch removes the next batch; its room is given back when it has arrived.
func (q *queue) popBatch() (batch []line, cost int64) {
	q.linesMu.Lock()
	defer q.linesMu.Unlock()
	for len(q.lines) > 0 && cost < batchBytes {
		batch, cost, q.lines = append(batch, q.lines[0]), cost+q.lines[0].cost(), q.lines[1:]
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

// deliver is false if ctx has ended first.
func (q *queue) deliver(ctx context.Context, lines []line) bool {
	for pause := retryMin; len(lines) > 0; pause = min(2*pause, retryMax) {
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
			q.opts.Logger.Warn("log lines are dropped", "target", q.target.String(), "lines", len(lines), "error", err)
			if lines = rejected(lines, err); len(lines) == 0 {
				q.setFailing(q.target, "logs are not sent to "+q.target.String()+": it refuses them")
			}
			continue
		case q.orphaned.Load() && time.Since(q.failingSince) >= q.abandon:
			q.opts.Logger.Warn("log lines of removed containers are dropped", "target", q.target.String(), "lines", len(lines), "error", err)
			return true
		case pause == retryMin:
			q.opts.Logger.Warn("logs are not sent yet, trying again", "target", q.target.String(), "error", err)
		case time.Since(q.failingSince) >= failingPatience:
			q.setFailing(q.target, "logs are not sent to "+q.target.String()+": they wait")
		}
		if q.disconnect(); !wake.Sleep(ctx, pause) {
			return false
		}
	}
	return true
}

// rejected are the gap records that take the place of lines, one for each container; none for gap records.
func rejected(lines []line, why error) (gaps []line) {
	counts := map[string]int{}
	for _, l := range lines {
		if l.record.Stream == workload.FromPiccolo {
			continue
		}
		if counts[l.at.Source.Container]++; counts[l.at.Source.Container] == 1 {
			gaps = append(gaps, l)
		}
	}
	for i, l := range gaps {
		gaps[i].record = gapRecord(fmt.Sprintf("up to %d lines from %s on are missing: %v", counts[l.at.Source.Container], l.record.Time.UTC().Format(time.RFC3339), why))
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
