package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
)

// disturbance is what a cluster must bear without calling a node lost.
type disturbance struct {
	name string
	// during disturbs until ctx ends and then undoes it.
	during func(ctx context.Context, c *cluster) error
}

func losses() []disturbance {
	// Each board loses its share twice, once for each end: 1-(1-p)² in all.
	return []disturbance{
		{"10% packet loss", lossOf("5.13")},
		{"20% packet loss", lossOf("10.56")},
	}
}

func disturbances() []disturbance {
	return append(losses(), []disturbance{
		{"all CPUs busy", busy},
		{"a node stalls for 300 ms", stalls(300*time.Millisecond, func(c *cluster, turn int) []*board { return []*board{c.sub(turn)} })},
		{"all nodes stall for 300 ms", stalls(300*time.Millisecond, func(c *cluster, _ int) []*board { return c.boards })},
		{"the master stalls for 5 s", stalls(5*time.Second, func(c *cluster, _ int) []*board { return []*board{c.master()} })},
		{"clocks jump by an hour and by ten years", clocks},
	}...)
}

// stallPause is between two stalls, and between two jumps of a clock.
const stallPause = 2 * time.Second

// measureDisturbed counts the nodes that are called lost though they are not.
func measureDisturbed(ctx context.Context, s *session, c *cluster) error {
	for _, d := range disturbances() {
		if err := s.disturbed(ctx, c, d); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	return nil
}

func (s *session) disturbed(ctx context.Context, c *cluster, d disturbance) error {
	s.say("  %s", d.name)
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	began := time.Now()
	during, cancel := context.WithTimeout(ctx, s.opts.disturb)
	defer cancel()
	if err := d.during(during, c); err != nil {
		return err
	}
	took := time.Since(began)
	// What began under the disturbance may be told a little later.
	if err := lab.Sleep(ctx, stallPause); err != nil {
		return err
	}
	f := newFigure(c, "false alarms, "+d.name, "", atMost(0, "none"))
	f.value(float64(w.falseAlarms("")))
	f.note("observed for %s", took.Round(time.Second))
	f.add(s)
	return c.healthy(ctx)
}

// lossOf loses this share, in percent, of every board's packets, each way.
func lossOf(percent string) func(context.Context, *cluster) error {
	return func(ctx context.Context, c *cluster) (err error) {
		defer func() { err = errors.Join(err, c.heal(ctx)) }()
		for _, b := range c.boards {
			if err := c.lab.Do(ctx, "loss", b.Name, percent); err != nil {
				return err
			}
		}
		<-ctx.Done()
		return nil
	}
}

// heal ends what the lab's script did to the network, also when ctx has ended.
func (c *cluster) heal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), waitLimit)
	defer cancel()
	return c.lab.Do(ctx, "heal")
}

// busy keeps every processor of this machine, which is every board's, busy
// twice over.
func busy(ctx context.Context, _ *cluster) error {
	g, ctx := errgroup.WithContext(ctx)
	for range 2 * runtime.NumCPU() {
		g.Go(func() error {
			if err := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done").Run(); ctx.Err() == nil {
				return fmt.Errorf("a busy loop ended: %w", err)
			}
			return nil
		})
	}
	return g.Wait()
}

// stalls stops the daemons of some boards again and again.
func stalls(length time.Duration, whom func(c *cluster, turn int) []*board) func(context.Context, *cluster) error {
	return func(ctx context.Context, c *cluster) error {
		for turn := 0; ctx.Err() == nil; turn++ {
			if err := stall(ctx, whom(c, turn), length); err != nil {
				return err
			}
			if lab.Sleep(ctx, stallPause) != nil {
				return nil
			}
		}
		return nil
	}
}

func stall(ctx context.Context, boards []*board, length time.Duration) (err error) {
	var pids []int
	for _, b := range boards {
		pid, err := b.mustDaemon()
		if err != nil {
			return err
		}
		pids = append(pids, pid)
	}
	defer func() {
		for _, pid := range pids {
			err = errors.Join(err, syscall.Kill(pid, syscall.SIGCONT))
		}
	}()
	for _, pid := range pids {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			return err
		}
	}
	_ = lab.Sleep(ctx, length) // ended early, it is a shorter stall
	return nil
}

// clocks moves the clock of one board after the other, the master's too.
func clocks(ctx context.Context, c *cluster) (err error) {
	move := func(ctx context.Context, b *board, offset string) error {
		return c.lab.Do(ctx, "clock", b.Name, offset)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), waitLimit)
		defer cancel()
		for _, b := range c.boards {
			err = errors.Join(err, move(ctx, b, "0s"))
		}
	}()
	offsets := []string{"1h", "-1h", "87600h", "-87600h", "0s"}
	for turn := 0; ctx.Err() == nil; turn++ {
		if err := move(ctx, c.boards[turn%c.size], offsets[turn/c.size%len(offsets)]); err != nil && ctx.Err() == nil {
			return err
		}
		if lab.Sleep(ctx, stallPause) != nil {
			return nil
		}
	}
	return nil
}
