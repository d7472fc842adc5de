package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
)

// maxSeeds keeps a project's number within one byte of an address.
const maxSeeds = 250

type options struct {
	binary, probe, compose string
	seed                   uint64
	seeds, parallel        int
	verbose                bool
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "bin/piccolo", "the Piccolo `binary` to test")
	flag.StringVar(&o.probe, "probe", "bin/probe", "the `binary` of scripts/compose/probe")
	flag.StringVar(&o.compose, "compose", "bin/conda/bin/docker-compose", "the Docker Compose `binary` to compare with")
	flag.Uint64Var(&o.seed, "seed", 0, "the first seed; 0 picks one")
	flag.IntVar(&o.seeds, "seeds", 1, "the number of projects")
	flag.IntVar(&o.parallel, "parallel", 3, "the number of projects that run at once")
	flag.BoolVar(&o.verbose, "v", false, "print each step")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compose:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) (err error) {
	if o.seeds < 1 || o.seeds > maxSeeds || o.parallel < 1 {
		return fmt.Errorf("-seeds must be from 1 to %d, and -parallel at least 1", maxSeeds)
	}
	script, err := lab.Find()
	if err != nil {
		return err
	}
	manual, readErr := os.ReadFile(filepath.Join(script.Path, "../../../docs/compose.md"))
	table, tableErr := readTable(string(manual))
	binary, binaryErr := filepath.Abs(o.binary)
	probe, probeErr := filepath.Abs(o.probe)
	if err := cmp.Or(readErr, tableErr, binaryErr, probeErr); err != nil {
		return err
	}
	t := &testbed{Cluster: script.NewCluster("compose", binary)}
	if t.home, err = os.MkdirTemp("", "compose-"); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, t.Down(ctx)) }()
	if err := t.start(ctx, probe, o.compose); err != nil {
		return cmp.Or(err, os.RemoveAll(t.home))
	}
	if err := t.compareAll(ctx, o, table); err != nil {
		return fmt.Errorf("%w\nthe projects are in %s", err, t.home)
	}
	return os.RemoveAll(t.home)
}

// compareAll runs the order project beside the seeds, and its cold boot after them.
func (t *testbed) compareAll(ctx context.Context, o options, table []row) error {
	began := time.Now()
	order := newOrderTrial(t, func(step string) {
		if o.verbose {
			fmt.Printf("order: %3.0f s: %s\n", time.Since(began).Seconds(), step)
		}
	})
	var beside errgroup.Group
	beside.Go(func() error { return order.run(ctx) })
	var err error
	if failed := t.trials(ctx, o, table); failed > 0 {
		err = fmt.Errorf("%d of %d seeds failed", failed, o.seeds)
	}
	if err := errors.Join(err, beside.Wait()); err != nil {
		return err
	}
	if err := order.coldBoot(ctx); err != nil {
		return err
	}
	fmt.Printf("order: ok, %.0f s\n", time.Since(began).Seconds())
	return nil
}

// trials runs the seeds, and returns how many failed.
func (t *testbed) trials(ctx context.Context, o options, table []row) int32 {
	var group errgroup.Group
	var failed atomic.Int32
	var used sync.Map
	group.SetLimit(o.parallel)
	first := cmp.Or(o.seed, 1+rand.Uint64N(1e6))
	for n := range o.seeds {
		group.Go(func() error {
			seed, began := first+uint64(n), time.Now()
			p := generate(seed, n)
			trial := &trial{project: p, sides: sides(t, p.name), table: table, used: func(text string) { used.Store(text, true) }, log: func(step string) {
				if o.verbose {
					fmt.Printf("seed %d: %3.0f s: %s\n", seed, time.Since(began).Seconds(), step)
				}
			}}
			err := trial.run(ctx)
			if n+o.parallel < o.seeds && ctx.Err() == nil { // later projects need the room
				err = cmp.Or(err, trial.both(func(d *side) error { return d.do(ctx, "remove", p.services[0]) }))
			}
			if err != nil {
				failed.Add(1)
				fmt.Printf("seed %d: FAILED: %v\n", seed, err)
			} else {
				fmt.Printf("seed %d: ok, %.0f s\n", seed, time.Since(began).Seconds())
			}
			return nil
		})
	}
	_ = group.Wait() // failures are counted
	for _, r := range table {
		if _, ok := used.Load(r.text); !ok && r.allows != nil && failed.Load() == 0 {
			fmt.Println("not seen in this run:", r.text)
		}
	}
	return failed.Load()
}
