package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	// labOwner is whose labs those of this program are.
	labOwner = "chaos"
	// startTime bounds each step of making the cluster.
	startTime = 2 * time.Minute
	// restartPause is the unit's RestartSec.
	restartPause = 500 * time.Millisecond
)

// cluster is a lab whose boards are nodes of one cluster; the first ones are
// masters.
type cluster struct {
	lab    lab.Script
	boards []*board
}

// newCluster boots the boards and makes a cluster of them.
func newCluster(ctx context.Context, o options) (*cluster, error) {
	c := &cluster{lab: o.lab.Own(labOwner, 1)}
	c.lab.Binary = o.binary
	if err := c.lab.EndOrphans(ctx, labOwner); err != nil {
		return nil, err
	}
	if _, err := c.lab.Run(ctx, nil, "up", strconv.Itoa(o.boards), "--switch", o.network); err != nil {
		return c, err
	}
	for i, h := range c.lab.Hosts(o.boards, callTime) {
		c.boards = append(c.boards, &board{Host: h, master: i < o.masters})
		if i%2 == 1 && o.older != "" {
			if err := c.replaceProgram(ctx, h.Name, o.older); err != nil {
				return c, fmt.Errorf("-older: %w", err)
			}
		}
	}
	return c, c.found(ctx)
}

// replaceProgram gives a board another piccolo, which outlasts its power cuts.
func (c *cluster) replaceProgram(ctx context.Context, board, path string) error {
	program, err := os.Open(path)
	if err != nil {
		return err
	}
	defer program.Close()
	_, err = c.lab.Run(ctx, program, "exec", board, "--", "sh", "-c", "cat >/usr/local/bin/piccolo && sync")
	return err
}

// found makes the first board a master, and lets the others join.
func (c *cluster) found(ctx context.Context) error {
	first := c.boards[0]
	if err := c.spawn(ctx, first, "init", "--name", first.Name, "--advertise", lab.FirstAddress, "--foreground"); err != nil {
		return err
	}
	if err := first.NodeReady(ctx, startTime, first.Name); err != nil {
		return err
	}
	tokens, err := first.JoinTokens(ctx)
	if err != nil {
		return err
	}
	g, all := errgroup.WithContext(ctx)
	for _, b := range c.boards[1:] {
		join := func(ctx context.Context) error {
			role := topology.RoleSub
			if b.master {
				role = topology.RoleMaster
			}
			if err := c.spawn(ctx, b, "join", lab.FirstAddress, "--token", tokens[role], "--role", string(role), "--name", b.Name, "--foreground"); err != nil {
				return err
			}
			return first.NodeReady(ctx, startTime, b.Name)
		}
		if !b.master {
			g.Go(func() error { return join(all) })
		} else if err := join(ctx); err != nil { // masters one after the other
			return err
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if masters := len(c.masters()); masters > 2 {
		return first.MastersVote(ctx, startTime, masters)
	}
	return nil
}

func (c *cluster) masters() []*board {
	var out []*board
	for _, b := range c.boards {
		if b.master {
			out = append(out, b)
		}
	}
	return out
}

// spawn starts a piccolo command as a daemon on the board.
func (c *cluster) spawn(ctx context.Context, b *board, args ...string) error {
	return c.do(ctx, append([]string{"exec", "-d", b.Name, "--", "piccolo"}, args...)...)
}

// run starts the daemon of a member.
func (c *cluster) run(ctx context.Context, b *board) error {
	b.starting.Lock()
	defer b.starting.Unlock()
	b.held = false
	return c.spawn(ctx, b, "run")
}

// supervise starts every daemon that has ended by itself again, as the unit has
// its service manager do.
func (c *cluster) supervise(ctx context.Context, r *report) {
	missed := map[*board]int{} // looks in vain
	for lab.Sleep(ctx, restartPause) == nil {
		for _, b := range c.boards {
			if !b.ended() {
				missed[b] = 0
				continue
			}
			// One that is being started shows itself by the next look.
			if missed[b]++; missed[b] < 3 {
				continue
			}
			missed[b] = 0
			if err := c.again(ctx, b, r); err != nil && ctx.Err() == nil {
				r.say("start the daemon of %s again: %v", b.Name, err)
			}
		}
	}
}

func (c *cluster) again(ctx context.Context, b *board, r *report) error {
	b.starting.Lock()
	defer b.starting.Unlock()
	if b.held {
		return nil
	}
	r.ended(b)
	return c.spawn(ctx, b, "run")
}

func (c *cluster) do(ctx context.Context, args ...string) error {
	_, err := c.lab.Run(ctx, nil, args...)
	return err
}

// dumpStacks says how the console of each board ends, and lets each daemon end by
// writing there what all its goroutines are doing.
func (c *cluster) dumpStacks(ctx context.Context, r *report) {
	for _, b := range c.boards {
		b.hold()
		r.say("%s said last:\n%s", b.Name, b.LastWords(lastLines))
		_ = b.Signal(syscall.SIGCONT)
		err := b.Signal(syscall.SIGQUIT)
		if err == nil {
			err = b.DaemonEnded(ctx)
		}
		if err != nil {
			r.say("dump the stacks of %s: %v", b.Name, err)
		}
	}
}

// lastLines of a board's console show what kept it from coming back.
const lastLines = 25

// keep copies what the boards have written, join tokens left out.
func (c *cluster) keep(dir string) error {
	for _, b := range c.boards {
		text, err := b.Console()
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, b.Name+".log"), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) down(ctx context.Context, talk io.Writer) {
	for _, b := range c.boards {
		b.Close()
	}
	if err := c.do(ctx, "down"); err != nil {
		fmt.Fprintf(talk, "chaos: end the lab: %v\n", err)
	}
}
