package main

import (
	"context"
	"syscall"
	"time"
)

// fault is a way to lose a node. Both functions return the moment from which
// the time counts.
type fault struct {
	name    string
	promise promise
	lose    func(context.Context, *cluster, *board) (time.Time, error)
	// restore undoes it; the moment is asked for once the node is back.
	restore func(context.Context, *cluster, *board) (func() (time.Time, error), error)
}

// act does one half of a fault.
type act func(context.Context, *cluster, *board) (time.Time, error)

func faults() []fault {
	second := atMost(1, "p99 ≤ 1 s")
	return []fault{
		{"kill -9", atMost(0.1, "p99 ≤ 100 ms"), send(syscall.SIGKILL), runAgain},
		{"SIGSTOP", second, send(syscall.SIGSTOP), at(send(syscall.SIGCONT))},
		{"unplug", second, cable("down"), at(cable("up"))},
		{"inbound packets dropped", second, oneWay("oifname"), at(bothWays)},
		{"outbound packets dropped", second, oneWay("iifname"), at(bothWays)},
		{"power cut", second, powerCut, boot},
	}
}

// faultNamed is one of faults.
func faultNamed(name string) fault {
	for _, f := range faults() {
		if f.name == name {
			return f
		}
	}
	panic("no fault " + name)
}

func send(s syscall.Signal) act {
	return func(_ context.Context, _ *cluster, b *board) (time.Time, error) {
		pid, err := b.mustDaemon()
		if err != nil {
			return time.Time{}, err
		}
		at := time.Now()
		return at, syscall.Kill(pid, s)
	}
}

func cable(state string) act {
	return func(ctx context.Context, c *cluster, b *board) (time.Time, error) {
		at := time.Now()
		return at, c.cable(ctx, b.Name, state)
	}
}

// oneWay drops what passes the board's port of the switch in one direction.
func oneWay(port string) act {
	return func(_ context.Context, c *cluster, b *board) (time.Time, error) {
		at := time.Now()
		return at, c.cables.drop(port, b.Name)
	}
}

func bothWays(_ context.Context, c *cluster, _ *board) (time.Time, error) {
	at := time.Now()
	return at, c.cables.pass()
}

// at is for what is undone at the moment at which it is asked for.
func at(do act) func(context.Context, *cluster, *board) (func() (time.Time, error), error) {
	return func(ctx context.Context, c *cluster, b *board) (func() (time.Time, error), error) {
		t, err := do(ctx, c, b)
		return func() (time.Time, error) { return t, nil }, err
	}
}

// powerCut takes the board's network at the moment at which its power goes:
// nothing answers for it any more.
func powerCut(ctx context.Context, c *cluster, b *board) (time.Time, error) {
	at, err := cable("down")(ctx, c, b)
	if err != nil {
		return at, err
	}
	_, err = c.lab.Run(ctx, nil, "power-cut", b.Name)
	return at, err
}

func boot(ctx context.Context, c *cluster, b *board) (func() (time.Time, error), error) {
	if err := c.lab.Do(ctx, "start", b.Name); err != nil {
		return nil, err
	}
	if err := c.cable(ctx, b.Name, "up"); err != nil {
		return nil, err
	}
	if err := b.find(); err != nil {
		return nil, err
	}
	return runAgain(ctx, c, b)
}

// runAgain starts the daemon as its service manager would.
func runAgain(ctx context.Context, c *cluster, b *board) (func() (time.Time, error), error) {
	return b.started, c.lab.StartDaemon(ctx, b.Host)
}

// find looks the board's processes and disk up: they are others after each
// boot.
func (b *board) find() (err error) {
	if b.init, err = b.Init(); err != nil {
		return err
	}
	if b.api, err = b.Client(); err != nil {
		return err
	}
	return b.findDisks()
}
