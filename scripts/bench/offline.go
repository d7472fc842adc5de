package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// offline measures boards that have lost their master.
type offline struct {
	apps
}

// measureOffline takes one chapter after another.
func measureOffline(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	o := &offline{apps{s, c, w}}
	for _, chapter := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"cold start", o.coldStarts},
		{"reconnect", o.reconnects},
		{"away", o.away},
	} {
		s.say("  %s", chapter.name)
		if err := chapter.do(ctx); err != nil {
			return fmt.Errorf("%s: %w", chapter.name, withConsole(c.sub(0), err))
		}
	}
	return nil
}

// coldStarts cuts the power of a board whose plan has some containers, and boots
// it without its cable.
func (o *offline) coldStarts(ctx context.Context) error {
	for _, n := range []int{10, 20} {
		if err := o.coldStart(ctx, n); err != nil {
			return fmt.Errorf("%d containers: %w", n, err)
		}
	}
	return nil
}

func (o *offline) coldStart(ctx context.Context, n int) error {
	b := o.c.sub(0)
	app, err := app(ctx, fmt.Sprintf("cold-%d", n), fmt.Sprintf(
		"    image: localhost/worker:1\n    deploy: {replicas: %d, placement: {constraints: [node.hostname==%s]}}\n", n, b.Name))
	if err != nil {
		return err
	}
	if _, err := o.deploy(ctx, app, n); err != nil {
		return err
	}
	f := newFigure(o.c, fmt.Sprintf("start of the daemon without a master → %d containers run", n), "s", atMost(5, "≤ 5 s"))
	defer f.add(o.s)
	for range o.share(10) {
		took, err := o.boot(ctx, b, n)
		if err != nil {
			return err
		}
		f.sample(took)
		if err := o.c.healthy(ctx); err != nil {
			return err
		}
		if err := o.well(ctx, app, n, 1); err != nil {
			return err
		}
	}
	return o.remove(ctx, app)
}

// boot returns the time from the start of the daemon until n containers run.
func (o *offline) boot(ctx context.Context, b *board, n int) (time.Duration, error) {
	if _, err := powerCut(ctx, o.c, b); err != nil {
		return 0, err
	}
	if err := o.c.lab.Do(ctx, "start", b.Name); err != nil {
		return 0, err
	}
	if err := errors.Join(o.c.cable(ctx, b.Name, "down"), b.find()); err != nil {
		return 0, err
	}
	if err := o.c.lab.StartDaemon(ctx, b.Host); err != nil {
		return 0, err
	}
	var began time.Time
	if err := poll(ctx, "the daemon of "+b.Name+" begins", 20*time.Millisecond, func() (yes bool, err error) {
		began, err = b.started()
		return err == nil, err
	}); err != nil {
		return 0, err
	}
	err := poll(ctx, fmt.Sprintf("%d containers run on %s", n, b.Name), 20*time.Millisecond, func() (bool, error) {
		list, err := podmanGet(ctx, b, `{"status":["running"]}`)
		run := strings.Count(list, `"StartedAt"`)
		if err == nil && run != n {
			err = fmt.Errorf("%d run", run)
		}
		return err == nil, err
	})
	return time.Since(began), err
}

// reconnects cut a board off, change what runs there, and wait until the masters
// tell of it.
func (o *offline) reconnects(ctx context.Context) error {
	f := newFigure(o.c, "reconnect → the masters' view is current", "s", atMost(1, "≤ 1 s"))
	defer f.add(o.s)
	for i := range o.share(2) {
		b := o.c.sub(i)
		if err := o.cutOff(ctx, b); err != nil {
			return err
		}
		name := fmt.Sprintf("offline-%d", i)
		if err := o.c.lab.Do(ctx, "exec", b.Name, "--", "podman", "run", "-d", "--name", name, "localhost/worker:1"); err != nil {
			return err
		}
		seen := o.w.expect(func(e event) bool {
			return e.container != nil && e.container.Name == name && e.container.State == "running"
		})
		ready := o.w.expect(becomes(b.Name, topology.StatusReady))
		from := time.Now()
		if err := o.c.cable(ctx, b.Name, "up"); err != nil {
			return err
		}
		at, err := o.w.await(ctx, seen, name+" is seen")
		if err != nil {
			return err
		}
		back, err := o.w.await(ctx, ready, b.Name+" is Ready")
		if err != nil {
			return err
		}
		f.sample(later(at, back).Sub(from))
		if err := o.c.lab.Do(ctx, "exec", b.Name, "--", "podman", "rm", "-f", "-t", "0", name); err != nil {
			return err
		}
	}
	return nil
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// cutOff pulls a board's cable and waits until everybody knows.
func (o *offline) cutOff(ctx context.Context, b *board) error {
	lost := o.w.expect(becomes(b.Name, topology.StatusNotReady))
	if err := o.c.cable(ctx, b.Name, "down"); err != nil {
		return err
	}
	_, err := o.w.await(ctx, lost, b.Name+" is NotReady")
	return err
}

// away leaves a board alone without its master.
func (o *offline) away(ctx context.Context) error {
	b := o.c.sub(0)
	if err := o.cutOff(ctx, b); err != nil {
		return err
	}
	u, err := o.s.watched(ctx, b)
	if err != nil {
		return err
	}
	written := newFigure(o.c, "sub, offline and idle: written to its disk", "MB/day", none)
	written.value(u.flash[0])
	written.add(o.s)
	cpu := newFigure(o.c, "sub, offline and idle: CPU of one core", "%", none)
	cpu.value(u.cpu[0])
	cpu.add(o.s)
	if err := o.c.cable(ctx, b.Name, "up"); err != nil {
		return err
	}
	return o.c.healthy(ctx)
}
