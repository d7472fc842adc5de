package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// serfPort is beside that of piccolo's own gossip.
	serfPort = "7956"
	// serfShare of the runs is measured with serf, which takes ten times as
	// long.
	serfShare = 3
)

// measureSerf loses nodes of a serf cluster on the same boards. serf is
// memberlist as it comes, with its defaults for a LAN.
func measureSerf(ctx context.Context, s *session, c *cluster) (err error) {
	if _, err := exec.LookPath("serf"); err != nil {
		return fmt.Errorf("%w: `scripts/deps bench` installs it", err)
	}
	for _, b := range c.boards {
		if err := c.spawnSerf(ctx, b); err != nil {
			return err
		}
	}
	defer func() {
		for _, b := range c.boards {
			err = errors.Join(err, b.signalSerf(syscall.SIGKILL))
		}
	}()
	if err := poll(ctx, "serf on "+c.master().Name+" answers", 100*time.Millisecond, func() (bool, error) {
		_, err := c.lab.Run(ctx, nil, "exec", c.master().Name, "--", "serf", "info")
		return err == nil, err
	}); err != nil {
		return err
	}
	m, err := c.monitorSerf()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	for _, b := range c.subs() {
		if _, err := m.await(ctx, serfJoined, b, time.Time{}); err != nil {
			return err
		}
	}
	for _, f := range c.serfFaults() {
		s.say("  serf: %s", f.name)
		if err := s.serfDetects(ctx, c, m, f); err != nil {
			return fmt.Errorf("serf: %s: %w", f.name, err)
		}
	}
	return nil
}

func (c *cluster) spawnSerf(ctx context.Context, b *board) error {
	_, err := c.lab.Run(ctx, nil, "exec", "-d", b.Name, "--", "serf", "agent", "-profile=lan", "-node="+b.Name,
		"-bind="+net.JoinHostPort(b.Address, serfPort), "-retry-join="+net.JoinHostPort(lab.FirstAddress, serfPort), "-retry-interval=1s")
	return err
}

func (b *board) signalSerf(s syscall.Signal) error {
	pid, err := lab.Process(b.init, "serf", "agent")
	if err == nil && pid == 0 {
		err = fmt.Errorf("no serf runs on %s", b.Name)
	}
	if err != nil {
		return err
	}
	return syscall.Kill(pid, s)
}

// serfFault is a fault for serf, of the same name as one of piccolo's.
type serfFault struct {
	name          string
	lose, restore func(context.Context, *board) error
}

func (c *cluster) serfFaults() []serfFault {
	signal := func(s syscall.Signal) func(context.Context, *board) error {
		return func(_ context.Context, b *board) error { return b.signalSerf(s) }
	}
	cable := func(state string) func(context.Context, *board) error {
		return func(ctx context.Context, b *board) error { return c.cable(ctx, b.Name, state) }
	}
	return []serfFault{
		{"kill -9", signal(syscall.SIGKILL), c.spawnSerf},
		{"SIGSTOP", signal(syscall.SIGSTOP), signal(syscall.SIGCONT)},
		{"unplug", cable("down"), cable("up")},
	}
}

// serfDetects measures one fault, and sets it beside piccolo's where that was
// measured in the same run.
func (s *session) serfDetects(ctx context.Context, c *cluster, m *serfMonitor, f serfFault) error {
	lost := newFigure(c, "serf: "+f.name+" → failed", "s", none)
	for i := range (s.opts.runs + serfShare - 1) / serfShare {
		b := c.sub(i)
		if err := pause(ctx); err != nil {
			return err
		}
		from := time.Now()
		if err := f.lose(ctx, b); err != nil {
			return err
		}
		seen, err := m.await(ctx, serfFailed, b, from)
		if err != nil {
			return err
		}
		lost.sample(seen.Sub(from))
		back := time.Now()
		if err := f.restore(ctx, b); err != nil {
			return err
		}
		if _, err := m.await(ctx, serfJoined, b, back); err != nil {
			return err
		}
	}
	lost.add(s)
	for _, own := range s.report.Figures {
		if own.Name == f.name+" → NotReady" && own.Nodes == c.size && own.P50 > 0 {
			ratio := newFigure(c, f.name+": serf takes so many times as long", "times", none)
			ratio.value(lost.P50 / own.P50)
			ratio.note("p50 %s of serf, %s of piccolo, in the same run", lost.show(lost.P50), own.show(own.P50))
			ratio.add(s)
		}
	}
	return nil
}

// serfMonitor reads what serf on the first board logs.
type serfMonitor struct {
	cmd  *exec.Cmd
	out  io.ReadCloser
	done chan struct{}

	mu     sync.Mutex
	seen   map[string]time.Time // the newest of each event of each board
	change chan struct{}        // closed at the next event
}

const (
	serfFailed = "EventMemberFailed"
	serfJoined = "EventMemberJoin"
)

func (c *cluster) monitorSerf() (*serfMonitor, error) {
	m := &serfMonitor{done: make(chan struct{}), seen: map[string]time.Time{}, change: make(chan struct{})}
	m.cmd = exec.Command(c.lab.Path, "--lab", c.lab.Name, "exec", c.master().Name, "--", "serf", "monitor", "-log-level=info")
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var err error
	if m.out, err = m.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	if err := m.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start serf monitor: %w", err)
	}
	go m.read()
	return m, nil
}

func (m *serfMonitor) read() {
	defer close(m.done)
	for lines := bufio.NewScanner(m.out); lines.Scan(); {
		// 2026/11/21 16:00:00 [INFO] serf: EventMemberFailed: board3 10.77.0.13
		_, text, ok := strings.Cut(lines.Text(), "serf: ")
		if !ok {
			continue
		}
		words := strings.Fields(strings.ReplaceAll(text, ":", ""))
		if len(words) < 2 {
			continue
		}
		m.mu.Lock()
		m.seen[words[0]+" "+words[1]] = time.Now()
		close(m.change)
		m.change = make(chan struct{})
		m.mu.Unlock()
	}
}

// await waits for an event of a board later than from.
func (m *serfMonitor) await(ctx context.Context, event string, b *board, from time.Time) (time.Time, error) {
	timer := time.NewTimer(waitLimit)
	defer timer.Stop()
	for {
		m.mu.Lock()
		at, change := m.seen[event+" "+b.Name], m.change
		m.mu.Unlock()
		if at.After(from) {
			return at, nil
		}
		select {
		case <-change:
		case <-m.done:
			return at, errors.New("serf monitor has ended")
		case <-timer.C:
			return at, fmt.Errorf("serf tells no %s of %s within %s", event, b.Name, waitLimit)
		case <-ctx.Done():
			return at, ctx.Err()
		}
	}
}

func (m *serfMonitor) close() error {
	err := syscall.Kill(-m.cmd.Process.Pid, syscall.SIGTERM)
	<-m.done
	_ = m.cmd.Wait() // it was told to end
	return err
}
