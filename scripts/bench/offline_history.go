package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/history"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/store/outbox"
	"piccolo.io/piccolo/topology"
)

const (
	// remembered is where a node keeps what happened.
	remembered = "/var/lib/piccolo/outbox"
	// absence is the time over which the history that is made up goes.
	absence = 3 * time.Hour
)

// fill adds entries to an outbox that nobody else has open, until it has that many
// bytes, and returns how many there are.
func fill(ctx context.Context, dir string, bytes int64) (entries int, err error) {
	all, err := history.Absence{Dir: dir, Lasted: absence, Every: 100 * time.Millisecond}.Fill(ctx, func(_ int, written int64) bool { return written >= bytes })
	return len(all), err
}

// costs writes to an outbox on a board's card, one entry at a time and several
// together, and counts what reaches the device.
func (o *offline) costs(ctx context.Context) error {
	b := o.c.sub(0)
	dir := b.path("/var/lib/piccolo/bench-outbox")
	defer func() { _ = os.RemoveAll(dir) }()
	box, err := outbox.New(outbox.Options{Dir: dir, Boot: "bench", Now: func() outbox.Moment { return outbox.Moment{At: time.Now(), Trusted: true} }})
	if err != nil {
		return err
	}
	end := history.Run(ctx, box)
	for _, together := range []int{1, 10} {
		f := newFigure(o.c, fmt.Sprintf("written to flash for an event, %d together", together), "KB", none)
		f.Nodes = 0
		err := o.cost(ctx, b, box, together, f)
		f.add(o.s)
		if err != nil {
			return errors.Join(err, end())
		}
	}
	return end()
}

func (o *offline) cost(ctx context.Context, b *board, box *outbox.Outbox, together int, f *figure) error {
	const writes = 100
	before, err := b.read()
	if err != nil {
		return err
	}
	for range writes {
		for range together - 1 {
			box.Add(outbox.Entry{Kind: outbox.KindEvent, Topic: "Instance", Message: history.Word})
		}
		if err := box.Append(ctx, outbox.Entry{Kind: outbox.KindEvent, Topic: "Instance", Message: history.Word}); err != nil {
			return err
		}
	}
	after, err := b.read()
	f.value(float64(after.written-before.written) / float64(writes*together) / 1000)
	return err
}

// replays give a board a long history while it is cut off, and let it return.
func (o *offline) replays(ctx context.Context) error {
	figures := replayed{
		recovery: newFigure(o.c, fmt.Sprintf("outbox of %d MB: opened after a crash", o.s.opts.history), "s", none),
		right:    newFigure(o.c, fmt.Sprintf("return with %d MB of history → Ready", o.s.opts.history), "s", atMost(1, "≤ 1 s")),
		rate:     newFigure(o.c, "replay: entries a second", "", none),
		sub:      newFigure(o.c, "replay: CPU of one core, sub", "%", none),
		master:   newFigure(o.c, "replay: CPU of one core, master", "%", none),
	}
	defer func() {
		for _, f := range []*figure{figures.recovery, figures.right, figures.rate, figures.sub, figures.master} {
			f.add(o.s)
		}
	}()
	for i := range o.share(10) {
		if err := o.replay(ctx, o.c.sub(i), figures); err != nil {
			return err
		}
	}
	return nil
}

// replayed are the figures of a replay.
type replayed struct{ recovery, right, rate, sub, master *figure }

func (o *offline) replay(ctx context.Context, b *board, f replayed) error {
	entries, err := o.remember(ctx, b, f.recovery)
	if err != nil {
		return err
	}
	ready := o.w.expect(becomes(b.Name, topology.StatusReady))
	subBefore, err1 := b.read()
	masterBefore, err2 := o.c.master().read()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	from := time.Now()
	if err := o.c.cable(ctx, b.Name, "up"); err != nil {
		return err
	}
	at, err := o.w.await(ctx, ready, b.Name+" is Ready")
	if err != nil {
		return err
	}
	f.right.sample(at.Sub(from))
	if err := o.drained(ctx, b); err != nil {
		return err
	}
	took := time.Since(from).Seconds()
	subAfter, err1 := b.read()
	masterAfter, err2 := o.c.master().read()
	f.rate.value(float64(entries) / took)
	f.rate.note("%d entries in %.1f s", entries, took)
	f.sub.value(100 * (subAfter.cpu - subBefore.cpu).Seconds() / took)
	f.master.value(100 * (masterAfter.cpu - masterBefore.cpu).Seconds() / took)
	return errors.Join(err1, err2)
}

// remember cuts a board off and fills what it remembers, as if it had been away
// for hours. It returns how many entries wait.
func (o *offline) remember(ctx context.Context, b *board, recovery *figure) (entries int, err error) {
	if err := o.cutOff(ctx, b); err != nil {
		return 0, err
	}
	if err := b.signal(syscall.SIGKILL); err != nil {
		return 0, err
	}
	if err := b.DaemonEnded(ctx); err != nil {
		return 0, err
	}
	if entries, err = fill(ctx, b.path(remembered), int64(o.s.opts.history)<<20-512<<10); err != nil {
		return 0, err
	}
	if recovery != nil {
		began := time.Now()
		if _, err := outbox.New(outbox.Options{Dir: b.path(remembered), Boot: "bench", Now: func() outbox.Moment { return outbox.Moment{} }}); err != nil {
			return 0, err
		}
		recovery.sample(time.Since(began))
	}
	if err := o.c.spawn(ctx, b, "run"); err != nil {
		return 0, err
	}
	return entries, poll(ctx, b.Name+" answers", 50*time.Millisecond, func() (bool, error) {
		st, err := b.api.Status(ctx)
		return err == nil && st.Value.Self.Waiting > 0, err
	})
}

// drained waits until the masters have all that a board remembers.
func (o *offline) drained(ctx context.Context, b *board) error {
	ctx, cancel := context.WithTimeout(ctx, replayLimit)
	defer cancel()
	for {
		st, err := b.api.Status(ctx)
		if err == nil && st.Value.Self.Waiting == 0 {
			return nil
		}
		if err := lab.Sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("%s still has %d entries after %s: %w", b.Name, st.Value.Self.Waiting, replayLimit, err)
		}
	}
}

// replayLimit bounds the wait for a whole history.
const replayLimit = 10 * time.Minute

// allReturn cuts all subs off and lets them return in one moment, with a history
// each, while somebody uses the API.
func (o *offline) allReturn(ctx context.Context) error {
	for _, b := range o.c.subs() {
		if _, err := o.remember(ctx, b, nil); err != nil {
			return err
		}
	}
	n := len(o.c.subs())
	asked := newFigure(o.c, fmt.Sprintf("%d nodes return at once: GET /api/v1/nodes, %d a second", n, restRate), "s", none)
	right := newFigure(o.c, fmt.Sprintf("%d nodes return at once → all are Ready", n), "s", none)
	leader := newFigure(o.c, fmt.Sprintf("%d nodes return at once: CPU of one core, leader", n), "%", none)
	before, err := o.c.master().read()
	if err != nil {
		return err
	}
	from := time.Now()
	var mu sync.Mutex
	var last time.Time
	g, all := errgroup.WithContext(ctx)
	for _, b := range o.c.subs() {
		ready := o.w.expect(becomes(b.Name, topology.StatusReady))
		g.Go(func() error {
			at, err := o.w.await(all, ready, b.Name+" is Ready")
			mu.Lock()
			last = later(last, at)
			mu.Unlock()
			if err != nil {
				return err
			}
			return o.drained(all, b)
		})
		if err := o.c.cable(ctx, b.Name, "up"); err != nil {
			return err
		}
	}
	g.Go(func() error { return o.s.askNodes(all, o.c, asked) })
	if err := g.Wait(); err != nil {
		return err
	}
	took := time.Since(from).Seconds()
	after, err := o.c.master().read()
	if err != nil {
		return err
	}
	right.sample(last.Sub(from))
	right.add(o.s)
	asked.add(o.s)
	leader.value(100 * (after.cpu - before.cpu).Seconds() / took)
	leader.note("over %.0f s, until the histories of all were sent", took)
	leader.add(o.s)
	return nil
}
