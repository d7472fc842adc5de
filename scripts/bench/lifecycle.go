package main

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// measureJoin lets boards leave and join again.
func measureJoin(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	f := newFigure(c, "piccolo join → Ready", "s", atMost(2, "≤ 2 s"))
	defer f.add(s)
	for i := range s.opts.runs {
		b := c.sub(i)
		if err := c.leave(ctx, w, b); err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
		took, err := c.join(ctx, w, b)
		if err != nil {
			return err
		}
		f.sample(took)
	}
	return nil
}

// leave ends a board's membership and what it leaves behind.
func (c *cluster) leave(ctx context.Context, w *watcher, b *board) error {
	n, err := c.master().api.Node(ctx, b.Name)
	if err != nil {
		return err
	}
	gone := w.expect(func(e event) bool { return e.node == nil && e.container == nil && e.app == nil && e.key == n.Value.ID })
	if err := c.lab.Do(ctx, "exec", b.Name, "--", "piccolo", "leave", "--yes"); err != nil {
		return err
	}
	if _, err := w.await(ctx, gone, b.Name+" leaves"); err != nil {
		return err
	}
	if err := b.DaemonEnded(ctx); err != nil {
		return err
	}
	if _, err := os.Stat(b.path("/var/lib/piccolo/node.json")); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return c.lab.Do(ctx, "exec", b.Name, "--", "piccolo", "reset", "--yes")
}

// measureRestart stops the daemons in order and starts them again.
func measureRestart(ctx context.Context, s *session, c *cluster) error {
	web, err := c.tls(time.Second)
	if err != nil {
		return err
	}
	defer web.CloseIdleConnections()
	healthz := "https://" + lab.FirstAddress + ":7443/healthz"
	master, sub := newFigure(c, "master: start → API ready", "s", none), newFigure(c, "sub: start → attached", "s", none)
	defer sub.add(s)
	defer master.add(s)
	for i := range (s.opts.runs + 1) / 2 {
		took, err := c.restart(ctx, c.master(), "/healthz answers", func() (bool, error) { return answers(ctx, web, healthz) })
		if err != nil {
			return err
		}
		master.sample(took)
		web.CloseIdleConnections()
		if err := c.healthy(ctx); err != nil {
			return err
		}
		b := c.sub(i)
		took, err = c.restart(ctx, b, b.Name+" is attached", func() (bool, error) {
			err := attached(ctx, b)
			return err == nil, err
		})
		if err != nil {
			return err
		}
		sub.sample(took)
		if err := c.healthy(ctx); err != nil {
			return err
		}
	}
	return nil
}

// restart returns the time from the start of the new process until ready.
func (c *cluster) restart(ctx context.Context, b *board, what string, ready func() (bool, error)) (time.Duration, error) {
	if err := pause(ctx); err != nil {
		return 0, err
	}
	if err := b.signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	if err := b.DaemonEnded(ctx); err != nil {
		return 0, err
	}
	if err := c.lab.StartDaemon(ctx, b.Host); err != nil {
		return 0, err
	}
	if err := poll(ctx, what, 2*time.Millisecond, ready); err != nil {
		return 0, withConsole(b, err)
	}
	at := time.Now()
	began, err := b.started()
	return at.Sub(began), err
}

// measureSize tells how large the binary is.
func measureSize(_ context.Context, s *session, c *cluster) error {
	info, err := os.Stat(s.opts.binary)
	if err != nil {
		return err
	}
	f := newFigure(c, "binary, linux/"+s.report.Machine.Arch, "MB", none)
	f.value(float64(info.Size()) / 1e6)
	f.Nodes = 0
	f.add(s)
	return nil
}
