package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// errNoTarget means that the board does not run the process that a fault would hit.
var errNoTarget = errors.New("no such process")

// fault is one way to harm a cluster. do harms it and returns how to end that;
// on is the board that is hit, and others those that it is parted from, if it is.
type fault struct {
	kind string
	// weight is how often it is chosen, against the others.
	weight int
	// board: it happens to the whole board or its daemon, of which there can be
	// one at a time.
	board bool
	do    func(ctx context.Context, h hit) (heal func(context.Context) error, err error)
}

// hit is one occurrence.
type hit struct {
	c      *cluster
	on     *board
	others []*board
	random *rand.Rand
}

// faults is what there is to fear: all of it, or only these kinds. The network's are
// ended by one command for all: their heal is nil.
func faults(o options) []fault {
	powerCuts := 3
	if o.database || o.life {
		powerCuts = 8
	}
	list := []fault{
		{"kill", 4, true, kill},
		{"orderly restart", 2, true, restart},
		{"freeze", 4, true, freeze},
		{"power cut", powerCuts, true, powerCut},
		{"clock step", 3, true, clockStep},
		{"disk full", 1, true, diskFull},
		{"unplug", 3, true, unplug},
		{"cut", 2, false, cut(false)},
		{"one-way cut", 3, false, cut(true)},
		{"partition", 3, false, partition},
		{"packet loss", 2, false, loss},
	}
	if o.database || o.life {
		list = append(list, fault{"board freeze", 4, true, freezeBoard}, fault{"disk server kill", 4, true, killDiskServer})
	}
	if o.network == "tap" && !o.life {
		list = append(list, fault{"delay", 2, false, delay})
	}
	if len(o.kinds) == 0 {
		return list
	}
	return slices.DeleteFunc(list, func(f fault) bool { return !slices.Contains(o.kinds, f.kind) })
}

// known refuses a kind of fault that there is not.
func known(o options) error {
	kinds := o.kinds
	o.kinds = nil
	var names []string
	for _, f := range faults(o) {
		names = append(names, f.kind)
	}
	for _, f := range cardFaults(o) {
		names = append(names, f.kind)
	}
	for _, k := range kinds {
		if !slices.Contains(names, k) {
			return fmt.Errorf("invalid fault %q: must be one of %s", k, strings.Join(names, ", "))
		}
	}
	return nil
}

func kill(_ context.Context, h hit) (func(context.Context) error, error) {
	return h.end(syscall.SIGKILL)
}

func restart(_ context.Context, h hit) (func(context.Context) error, error) {
	return h.end(syscall.SIGTERM)
}

// end signals the daemon, which stays down until the fault ends, unless systemd restarts it.
func (h hit) end(s syscall.Signal) (func(context.Context) error, error) {
	if h.c.lab.Systemd {
		return func(ctx context.Context) error { return h.c.run(ctx, h.on) }, h.on.Signal(s)
	}
	h.on.hold()
	return func(ctx context.Context) error {
		if err := h.on.DaemonEnded(ctx); err != nil {
			return err
		}
		return h.c.run(ctx, h.on)
	}, h.on.Signal(s)
}

func freeze(_ context.Context, h hit) (func(context.Context) error, error) {
	return func(context.Context) error { return h.on.Signal(syscall.SIGCONT) }, h.on.Signal(syscall.SIGSTOP)
}

func freezeBoard(ctx context.Context, h hit) (func(context.Context) error, error) {
	return func(ctx context.Context) error { return h.c.lab.Do(ctx, "thaw", h.on.Name, "all") }, h.c.lab.Do(ctx, "freeze", h.on.Name, "all")
}

// killDiskServer kills the process of piccolo-disk.service, which systemd restarts.
func killDiskServer(_ context.Context, h hit) (func(context.Context) error, error) {
	init, err := h.on.Init()
	if err != nil {
		return nil, err
	}
	pid, err := lab.Process(init, "piccolo", "disk")
	if err != nil {
		return nil, err
	}
	if pid == 0 {
		return nil, errNoTarget
	}
	return nil, syscall.Kill(pid, syscall.SIGKILL)
}

func powerCut(ctx context.Context, h hit) (func(context.Context) error, error) {
	h.on.hold()
	return func(ctx context.Context) error {
		if err := h.c.lab.Do(ctx, "start", h.on.Name); err != nil {
			return err
		}
		return h.c.run(ctx, h.on)
	}, h.c.lab.Do(ctx, "power-cut", h.on.Name)
}

// clockStep moves the daemon's wall clock; it is set right at the end.
func clockStep(_ context.Context, h hit) (func(context.Context) error, error) {
	pid, err := h.on.Daemon()
	if err != nil || pid == 0 {
		return func(context.Context) error { return nil }, err
	}
	const year = 365 * 24 * time.Hour
	steps := []time.Duration{time.Hour, -time.Hour, 10 * year, -10 * year}
	return func(context.Context) error { return lab.StepClock(pid, 0) }, lab.StepClock(pid, steps[h.random.IntN(len(steps))])
}

func diskFull(ctx context.Context, h hit) (func(context.Context) error, error) {
	free := func(ctx context.Context) error {
		defer h.on.freed.Add(1)
		return h.c.lab.Do(ctx, "disk-full", h.on.Name, "--undo")
	}
	h.on.filled.Add(1)
	return free, h.c.lab.Do(ctx, "disk-full", h.on.Name)
}

func unplug(ctx context.Context, h hit) (func(context.Context) error, error) {
	return func(ctx context.Context) error { return h.c.lab.Do(ctx, "plug", h.on.Name) }, h.c.lab.Do(ctx, "unplug", h.on.Name)
}

// cut parts two boards.
func cut(oneWay bool) func(context.Context, hit) (func(context.Context) error, error) {
	return func(ctx context.Context, h hit) (func(context.Context) error, error) {
		args := []string{"cut", h.on.Name, h.others[0].Name}
		if oneWay {
			args = append(args, "--one-way")
		}
		return nil, h.c.lab.Do(ctx, args...)
	}
}

// partition parts a board from most of the others, or from all.
func partition(ctx context.Context, h hit) (func(context.Context) error, error) {
	names := ""
	for _, o := range h.others[:1+h.random.IntN(len(h.others))] {
		names += "," + o.Name
	}
	args := []string{"cut", h.on.Name, names[1:]}
	if h.random.IntN(2) == 0 {
		args = append(args, "--one-way")
	}
	return nil, h.c.lab.Do(ctx, args...)
}

func loss(ctx context.Context, h hit) (func(context.Context) error, error) {
	return nil, h.c.lab.Do(ctx, "loss", h.on.Name, strconv.Itoa(5+h.random.IntN(30)))
}

func delay(ctx context.Context, h hit) (func(context.Context) error, error) {
	return nil, h.c.lab.Do(ctx, "delay", h.on.Name, strconv.Itoa(20+h.random.IntN(130)), strconv.Itoa(h.random.IntN(50)))
}

func (h hit) String() string {
	if len(h.others) == 0 {
		return h.on.Name
	}
	return fmt.Sprintf("%s (from %s…)", h.on.Name, h.others[0].Name)
}
