package main

import (
	"context"
	"fmt"

	"piccolo.io/piccolo/scripts/lab"
)

// measureSites has three subs join at far places with links that are paid by volume, and counts what passes these.
func measureSites(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	far, names := c.boards[c.size-c.is.late:], []string{"a board on a wan link", "a board on a wan link behind a router", "a board on a mobile link that loses 10 %"}
	for i, router := range [][]string{nil, {"behind", far[1].Name}, {"behind", far[2].Name, "--mobile"}} {
		if err := c.joinFar(ctx, w, far[i], router); err != nil {
			return err
		}
	}
	if err := lab.Sleep(ctx, s.opts.settle); err != nil {
		return err
	}
	window := 3 * s.opts.window // probes are rare there
	idle, err := trafficDuring(far, func() error { return lab.Sleep(ctx, window) })
	if err != nil {
		return err
	}
	busy, err := trafficDuring(far, func() error {
		a := &apps{s, c, w}
		if err := a.place(ctx, "name: everywhere\nservices: {worker: {image: \"localhost/worker:1\", deploy: {mode: global}}}"); err != nil {
			return err
		}
		return lab.Sleep(ctx, s.opts.window)
	})
	if err != nil {
		return err
	}
	for i, name := range names {
		f := newFigure(c, name+", idle, both ways", "KB/s", atMost(0.3, "≤ 0.3 KB/s"))
		f.value(idle[i] / window.Seconds())
		f.add(s)
		f = newFigure(c, fmt.Sprintf("%s, a deploy and the %.0f s after it", name, s.opts.window.Seconds()), "KB", none)
		f.value(busy[i])
		f.add(s)
	}
	return nil
}

// joinFar has a sub join over a wan link. router is the command of the lab that gives it one, if any.
func (c *cluster) joinFar(ctx context.Context, w *watcher, b *board, router []string) error {
	if router != nil {
		if err := c.lab.Do(ctx, router...); err != nil {
			return err
		}
	}
	b.Link = "wan"
	_, err := c.join(ctx, w, b)
	return err
}

// trafficDuring is how many KB pass the cable of each board, both ways, while something is done.
func trafficDuring(boards []*board, do func() error) ([]float64, error) {
	before, err := readAll(boards)
	if err != nil {
		return nil, err
	}
	if err := do(); err != nil {
		return nil, err
	}
	after, err := readAll(boards)
	var out []float64
	for i, r := range after {
		out = append(out, float64(r.sent+r.received-before[i].sent-before[i].received)/1000)
	}
	return out, err
}
