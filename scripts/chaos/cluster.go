package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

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
	lab    *lab.Cluster
	boards []*board
}

// start boots the boards and creates the cluster.
func (c *cluster) start(ctx context.Context, o options) error {
	if o.database {
		c.lab.Systemd, c.lab.DataMB = true, 3072
	}
	if err := c.lab.Boot(ctx, o.boards, o.network, callTime); err != nil {
		return err
	}
	for i, h := range c.lab.Hosts {
		c.boards = append(c.boards, &board{Host: h, master: i < o.masters})
		if i%2 == 1 && o.older != "" {
			if err := c.replaceProgram(ctx, h.Name, o.older); err != nil {
				return fmt.Errorf("-older: %w", err)
			}
		}
	}
	if err := c.lab.Init(ctx); err != nil {
		return err
	}
	first := c.boards[0]
	for _, b := range c.boards[1:] {
		role := topology.RoleSub
		if b.master {
			role = topology.RoleMaster
		}
		if err := c.lab.Join(ctx, b.Host, role); err != nil {
			return err
		}
		if err := first.NodeReady(ctx, startTime, b.Name); err != nil {
			return err
		}
	}
	if o.masters > 1 {
		return first.MastersVote(ctx, startTime, o.masters)
	}
	return nil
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

// board returns the board with this name, or nil.
func (c *cluster) board(name string) *board {
	for _, b := range c.boards {
		if b.Name == name {
			return b
		}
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

// run starts the daemon of a member.
func (c *cluster) run(ctx context.Context, b *board) error {
	b.starting.Lock()
	defer b.starting.Unlock()
	b.held = false
	// Right after a boot, systemd does not accept commands yet.
	return lab.Poll(ctx, returnLimit, "the daemon of "+b.Name+" starts", func() error { return c.lab.StartDaemon(ctx, b.Host) })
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
				r.say("cannot restart the daemon on %s: %v", b.Name, err)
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
	return c.lab.StartDaemon(ctx, b.Host)
}

// dumpStacks says how the console of each board ends, and lets each daemon end by
// writing there what all its goroutines are doing.
func (c *cluster) dumpStacks(ctx context.Context, r *report) {
	if c.lab.Systemd {
		for _, b := range c.boards {
			r.say("%s:\n%s", b.Name, c.shell(ctx, b, stateScript))
		}
		return
	}
	for _, b := range c.boards {
		b.hold()
		r.say("last output of %s:\n%s", b.Name, b.LastWords(lastLines))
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

// stateScript shows a board's view of the cluster and its volumes.
const stateScript = `piccolo status; piccolo volume show chaos/data; podman ps -a; findmnt -t ext4,fuse; df -m /.lab/data
podman logs --tail 20 $(podman ps -aq --filter label=io.piccolo.service=db)`

// shell returns the output of a script that collects evidence, whether or not it succeeds.
func (c *cluster) shell(ctx context.Context, b *board, script string) string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	out, _ := c.lab.Output(ctx, nil, "exec", b.Name, "--", "sh", "-c", script)
	return out.Out + out.Err
}

// lastLines of a board's console show what kept it from coming back.
const lastLines = 25

// keep copies what the boards have written, join tokens left out.
func (c *cluster) keep(ctx context.Context, dir string) error {
	for _, b := range c.boards {
		text, err := b.Console()
		if err != nil {
			return err
		}
		if c.lab.Systemd {
			text += c.shell(ctx, b, `journalctl --namespace '*' --no-pager --utc -o short-precise | grep -vE 'pic[1a]\.'`)
		}
		if err := os.WriteFile(filepath.Join(dir, b.Name+".log"), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
