package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// recoveryTime is how long after a node's return the masters allow it a longer silence.
const recoveryTime = 5 * time.Second

// measureDetect loses nodes in every way and waits until the watchers of the
// master know, and until they know that the node is back.
func measureDetect(ctx context.Context, s *session, c *cluster) error {
	for _, f := range faults() {
		s.say("  %s", f.name)
		if err := detect(ctx, s, c, f, s.opts.runs); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	return nil
}

func detect(ctx context.Context, s *session, c *cluster, f fault, runs int) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	lost, back, others := newFigure(c, f.name+" → NotReady", "s", f.promise), newFigure(c, f.name+": return → Ready", "s", atMost(1, "≤ 1 s")), 0
	for i := range runs {
		b := c.sub(i)
		if err := errors.Join(lab.Sleep(ctx, recoveryTime-time.Since(b.returned)), pause(ctx)); err != nil {
			return err
		}
		before := w.falseAlarms(b.Name)
		if err := loseOnce(ctx, c, w, f, b, lost, back); err != nil {
			return err
		}
		b.returned = time.Now()
		others += w.falseAlarms(b.Name) - before
	}
	if others > 0 {
		lost.note("%d times another node was NotReady too", others)
	}
	lost.add(s)
	back.add(s)
	return nil
}

func loseOnce(ctx context.Context, c *cluster, w *watcher, f fault, b *board, lost, back *figure) error {
	gone := w.expect(becomes(b.Name, topology.StatusNotReady))
	from, err := f.lose(ctx, c, b)
	if err != nil {
		return err
	}
	seen, err := w.await(ctx, gone, b.Name+" is lost")
	switch {
	case errors.Is(err, errMissed):
		lost.Missed++
	case err != nil:
		return err
	default:
		lost.sample(seen.Sub(from))
	}
	// The board stays away for a while, as it would.
	if err := pause(ctx); err != nil {
		return err
	}
	ready := w.expect(becomes(b.Name, topology.StatusReady))
	since, err := f.restore(ctx, c, b)
	if err != nil {
		return err
	}
	seen, err = w.await(ctx, ready, b.Name+" returns")
	if errors.Is(err, errMissed) {
		back.Missed++
		return c.healthy(ctx)
	}
	if err != nil {
		return err
	}
	from, err = since()
	back.sample(seen.Sub(from))
	return err
}
