package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/scripts/chaos/life"
	"piccolo.io/piccolo/scripts/lab"
)

// options are what the flags say.
type options struct {
	binary, older            string
	evidence, network        string
	lab                      lab.Script
	boards, masters, clients int
	time, within             time.Duration
	seed                     uint64
	keep, traffic, database  bool
	life                     bool
	faults, operations       int      // end the run instead of time, unless 0
	losses                   int      // replace the operations, unless 0
	edits                    []string // replace the operations, unless empty
	kinds                    []string // empty for all
}

var (
	// errViolated ends the program with 1 after the verdict.
	errViolated = errors.New("a guarantee was violated")
	// errStuck ends the rounds: the cluster does not come back.
	errStuck = errors.New("the cluster did not recover")
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	o, err := parse(os.Args[1:], os.Stderr)
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "chaos: %v\n", err)
		os.Exit(2)
	}
	if err := run(ctx, o, os.Stdout); err != nil {
		fmt.Fprintf(os.Stderr, "chaos: %v\n", err)
		os.Exit(1)
	}
}

func parse(args []string, talk io.Writer) (o options, err error) {
	f := flag.NewFlagSet("chaos", flag.ContinueOnError)
	f.SetOutput(talk)
	f.StringVar(&o.binary, "binary", "bin/piccolo", "the piccolo binary to test")
	f.StringVar(&o.older, "older", "", "a different binary for every second board; with -life, the release to upgrade from")
	f.DurationVar(&o.time, "for", 3*time.Minute, "duration of the run, excluding startup")
	f.Uint64Var(&o.seed, "seed", 0, "seed for faults and calls; 0 picks a random one")
	f.IntVar(&o.boards, "boards", 5, "number of boards, 3 to 10")
	f.IntVar(&o.masters, "masters", 3, "number of masters: 1, 3 or 5")
	f.IntVar(&o.clients, "clients", 2, "clients per master, 1 to 20")
	f.StringVar(&o.network, "switch", "tap", "the lab's switch: tap, which can delay packets, or bridge")
	f.DurationVar(&o.within, "within", 3*time.Second, "time in which every node must be Ready after the faults end")
	f.BoolVar(&o.keep, "keep", false, "keep the logs even if all checks pass")
	f.BoolVar(&o.traffic, "traffic", true, "run an app and send requests to it")
	f.BoolVar(&o.database, "database", false, "run PostgreSQL on a protected volume, on boards with systemd")
	f.IntVar(&o.faults, "faults", 0, "inject this many faults in quick succession, instead of running for a time")
	f.BoolVar(&o.life, "life", false, "run users' operations on generated apps, on four boards with systemd")
	f.IntVar(&o.operations, "operations", 0, "with -life, run at least this many operations, instead of running for a time")
	f.IntVar(&o.losses, "losses", 0, "with -life, only compare this many power cuts with their forecasts")
	edits := f.String("edits", "", "with -life, run only these comma-separated edits, or all")
	only := f.String("kinds", "", "comma-separated kinds of fault (default all)")
	f.StringVar(&o.evidence, "evidence", "", "directory for the logs of a failed run (default a new temporary directory)")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	switch {
	case f.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case o.boards < maxFaults || o.boards > 10:
		return o, fmt.Errorf("invalid -boards %d: must be %d to 10", o.boards, maxFaults)
	case o.masters != 1 && o.masters != 3 && o.masters != 5 || o.masters > o.boards:
		return o, fmt.Errorf("-masters: %d of %d boards: use 1, 3 or 5", o.masters, o.boards)
	case o.clients < 1 || o.clients > 20:
		return o, fmt.Errorf("invalid -clients %d: must be 1 to 20", o.clients)
	case o.time <= 0 || o.within <= 0:
		return o, errors.New("-for and -within must be positive")
	case o.faults < 0:
		return o, fmt.Errorf("invalid -faults %d: must not be negative", o.faults)
	case o.operations < 0 || o.operations > 0 && !o.life:
		return o, errors.New("-operations needs -life and must not be negative")
	case o.losses < 0 || o.losses > 0 && !o.life:
		return o, errors.New("-losses needs -life and must not be negative")
	case *edits != "" && (!o.life || o.losses > 0):
		return o, errors.New("-edits needs -life, and cannot be used with -losses")
	case o.database && o.older != "":
		return o, errors.New("-database cannot be used with -older")
	case o.network != "tap" && o.network != "bridge":
		return o, fmt.Errorf("-switch: %q is neither tap nor bridge", o.network)
	}
	if o.edits, err = life.ParseEdits(*edits); err != nil {
		return o, fmt.Errorf("-edits: %w", err)
	}
	if *only != "" {
		o.kinds = strings.Split(*only, ",")
	}
	if err := known(o); err != nil {
		return o, fmt.Errorf("-kinds: %w", err)
	}
	for o.seed == 0 {
		o.seed = rand.Uint64N(1e9)
	}
	if o.evidence == "" {
		o.evidence = filepath.Join(os.TempDir(), fmt.Sprintf("piccolo-chaos-%d-%s", o.seed, time.Now().Format("20060102-150405")))
	}
	if o.binary, err = filepath.Abs(o.binary); err != nil {
		return o, fmt.Errorf("-binary: %w", err)
	}
	if _, err := os.Stat(o.binary); err != nil {
		return o, fmt.Errorf("-binary: %w (run make build)", err)
	}
	o.lab, err = lab.Find()
	return o, err
}

// run breaks a cluster for as long as it is told, and says what came of it.
func run(ctx context.Context, o options, out io.Writer) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("needs root (try sudo)")
	}
	r := newReport(out, o.evidence)
	length := o.time.String()
	if o.faults > 0 {
		length = fmt.Sprintf("%d faults", o.faults)
	}
	if o.operations > 0 {
		length = fmt.Sprintf("%d operations", o.operations)
	}
	if o.losses > 0 {
		length = fmt.Sprintf("%d losses", o.losses)
	}
	r.say("seed %d, %s, load %.1f", o.seed, length, load())
	c := &cluster{lab: o.lab.NewCluster(labOwner, o.binary)}
	defer func() {
		if err := c.lab.Down(ctx); err != nil {
			r.say("cannot remove the lab: %v", err)
		}
	}()
	if o.life {
		live(ctx, o, c, r)
		return conclude(ctx, o, c, newHistory(), r)
	}
	if err := c.start(ctx, o); err != nil {
		if len(c.boards) > 0 && ctx.Err() == nil {
			err = errors.Join(err, r.keep(ctx, newHistory(), c, err.Error()), fmt.Errorf("the boards' logs are in %s", o.evidence))
		}
		return fmt.Errorf("create the cluster: %w", err)
	}
	h := newHistory()
	switch failed := harm(ctx, o, c, h, r); {
	case ctx.Err() != nil:
		r.add("interrupted")
	case errors.Is(failed, errStuck):
		c.dumpStacks(ctx, r)
	case failed != nil:
		r.violation("run", "%v", failed)
	}
	r.judge(h)
	return conclude(ctx, o, c, h, r)
}

// conclude prints the verdict, and saves the logs after a violation.
func conclude(ctx context.Context, o options, c *cluster, h *history, r *report) error {
	r.add("load at the end %.1f; seed %d", load(), o.seed)
	text, ok := r.verdict()
	fmt.Fprint(r.talk, text)
	if !ok || o.keep {
		if err := r.keep(ctx, h, c, text); err != nil {
			return fmt.Errorf("save the logs: %w", err)
		}
	}
	if ok {
		return ctx.Err()
	}
	return fmt.Errorf("%w: the logs are in %s", errViolated, o.evidence)
}

// harm lets clients, watchers and faults loose on the cluster. Its error is what
// kept it from going on.
func harm(ctx context.Context, o options, c *cluster, h *history, r *report) error {
	load := newLoad(c, h)
	if err := load.first(ctx); err != nil {
		return fmt.Errorf("read the cluster: %w", err)
	}
	w := newWatchers(c, r)
	n := &nemesis{c: c, w: w, r: r, random: rand.New(rand.NewPCG(o.seed, o.seed)), list: faults(o), within: o.within, fast: o.faults > 0}
	n.cards, n.turn = cardFaults(o), o.seed
	if err := n.deploy(ctx, o); err != nil {
		return err
	}
	working, stop := context.WithCancel(ctx)
	calling, hangUp := context.WithCancel(working)
	var all, callers sync.WaitGroup
	defer all.Wait()
	defer stop()
	all.Go(func() { w.run(working) })
	if !c.lab.Systemd {
		all.Go(func() { c.supervise(working, r) })
	}
	callers.Go(func() { load.run(calling, o.seed, o.clients) })
	defer callers.Wait()
	defer hangUp()

	r.say("the cluster is up; injecting faults")
	if _, err := w.allReady(ctx, time.Now(), startTime); err != nil {
		return fmt.Errorf("before the first fault: %w", err)
	}
	if n.traffic != nil {
		callers.Go(func() { n.traffic.ask(calling) })
	}
	if n.database != nil {
		all.Go(func() { n.database.Run(working) })
		if err := n.failover(ctx); err != nil {
			return err
		}
	}
	l := newLeaks()
	rounds := 0
	for end := time.Now().Add(o.time); n.injected < o.faults || !n.fast && time.Now().Before(end); rounds++ {
		if rounds == 0 || !n.fast && rounds%quietEvery == 0 {
			if err := l.look(ctx, c, load, r); err != nil {
				return err
			}
		}
		if err := n.next(ctx, rounds); err != nil {
			return err
		}
		if n.fast && rounds%progressEvery == 0 {
			r.say("%d of %d faults", n.injected, o.faults)
		}
	}
	hangUp()
	callers.Wait()
	if err := l.look(ctx, c, load, r); err != nil {
		return err
	}
	l.judge(r)
	if n.traffic != nil {
		n.traffic.judge(ctx)
	}
	if n.database != nil {
		if err := n.database.judge(ctx); err != nil {
			return err
		}
	}
	r.add("%d rounds, %d terms, %d false alarms (NotReady without a fault), %d join tokens", rounds, w.terms(), w.falseAlarms(), len(load.tokens))
	if err := load.last(ctx); errors.Is(err, errLost) {
		r.violation("durability", "%v", err)
	} else if err != nil {
		return fmt.Errorf("final read: %w", err)
	}
	return nil
}

const (
	// quietEvery is how many rounds lie between two quiet points.
	quietEvery = 5
	// progressEvery is the number of rounds between two progress lines.
	progressEvery = 20
)
