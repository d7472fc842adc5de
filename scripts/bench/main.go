package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// options are what the flags say.
type options struct {
	binary, json string
	// lab is the script that makes boards.
	lab lab.Script
	// only holds the groups to run, nodes the sizes of the clusters.
	only  []string
	nodes []int
	// instances are the instance counts of the deployed apps.
	instances []int
	// simulated and apps are the numbers of subs and apps in the scale group.
	simulated, apps []int
	// children are the clusters under a parent, and cut is how long one of them is cut off.
	children int
	cut      time.Duration
	// runs of each join, fault and change; the restarts are half as many.
	runs int
	// settle is the time from the last join to the idle window.
	settle, window time.Duration
	// rest is how long the API is asked, at restRate.
	rest time.Duration
	// disturb is how long each disturbance lasts.
	disturb time.Duration
	// restic is the program that the backups group compares with, on photosMB of photos and on smallFiles.
	restic               string
	photosMB, smallFiles int
}

// errNotMeasured ends the program with 1 after the table was written.
var errNotMeasured = errors.New("not everything could be measured")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	measure, err := subcommand(os.Args[1:])
	if err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return
		}
		fmt.Fprintf(os.Stderr, "bench: %v\n", err)
		os.Exit(2)
	}
	if err := measure(ctx); err != nil {
		fmt.Fprintf(os.Stderr, "bench: %v\n", err)
		os.Exit(1)
	}
}

// subcommand parses the arguments and returns the measurement that they select.
func subcommand(args []string) (func(context.Context) error, error) {
	if len(args) > 0 && args[0] == "peers" {
		p, err := parsePeers(args[1:], os.Stderr)
		return func(ctx context.Context) error { return runPeers(ctx, p, os.Stdout) }, err
	}
	if len(args) > 0 && args[0] == "boards" {
		p, err := parseBoards(args[1:], os.Stderr)
		return func(ctx context.Context) error { return p.run(ctx, os.Stdin, os.Stdout) }, err
	}
	if len(args) > 0 && args[0] == "publish" {
		o, err := parsePublish(args[1:], os.Stderr)
		return func(ctx context.Context) error { return runPublish(ctx, o, os.Stderr) }, err
	}
	if len(args) == 1 && args[0] == "render" {
		script, err := lab.Find()
		return func(context.Context) error { return writePages(projectRoot(script)) }, err
	}
	o, err := parse(args, os.Stderr)
	return func(ctx context.Context) error { return run(ctx, o, os.Stdout, os.Stderr) }, err
}

func parse(args []string, talk io.Writer) (options, error) {
	var o options
	var only, nodes, instances, simulated, apps string
	var quick bool
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(talk)
	f.StringVar(&o.binary, "binary", "bin/piccolo", "the piccolo binary to measure")
	f.StringVar(&o.json, "json", "", "write the results and all samples to this file")
	f.StringVar(&only, "only", "", "comma-separated groups to measure: "+strings.Join(groupNames(), ", "))
	f.StringVar(&nodes, "nodes", "3,2,5,10", "cluster sizes, 2 to 50; only idle, rest, plan and detect use more than the first")
	f.StringVar(&instances, "instances", "1,10,50", "instance counts of the deployed apps, 1 to 200")
	f.StringVar(&simulated, "simulated", "10,30,63,200", "numbers of simulated subs in the scale group, 2 to 200; above 63 builds a binary")
	f.StringVar(&apps, "apps", "25,250", "numbers of apps in the scale group, 1 to 900; the listings group uses the largest")
	f.IntVar(&o.children, "children", 20, "number of child clusters, 2 to 40")
	f.DurationVar(&o.cut, "cut", 2*time.Minute, "how long a cluster is cut off from its parent")
	f.IntVar(&o.runs, "runs", 30, "samples of each join, fault and change, 1 to 1000")
	f.DurationVar(&o.settle, "settle", 75*time.Second, "wait after the last join before the idle window")
	f.DurationVar(&o.window, "window", time.Minute, "length of the idle window")
	f.DurationVar(&o.rest, "rest", 20*time.Second, "duration of the REST API load")
	f.DurationVar(&o.disturb, "disturb", 2*time.Minute, "how long each disturbance lasts")
	f.StringVar(&o.restic, "restic", "bin/restic/bin/restic", "the restic binary that the backups group compares with")
	f.IntVar(&o.photosMB, "photos-mb", 2000, "MB of large files in the backups and transfers groups, at least 8; the image of push has a fifth")
	f.IntVar(&o.smallFiles, "small-files", 100_000, "number of small files in the backups and transfers groups; backups also uses ten times as many, and projects a fifth")
	f.BoolVar(&quick, "quick", false, "use fewer runs and nodes and shorter times, to finish in about ten minutes")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	given := map[string]bool{}
	f.Visit(func(g *flag.Flag) { given[g.Name] = true })
	if quick {
		for name, value := range map[string]string{"runs": "3", "nodes": "3", "instances": "1", "simulated": "10", "apps": "25", "children": "2", "cut": "10s", "settle": "5s", "window": "10s", "rest": "4s", "disturb": "10s", "photos-mb": "200", "small-files": "5000"} {
			if given[name] {
				continue
			}
			if err := f.Set(name, value); err != nil {
				return o, err
			}
		}
	}
	var err error
	if o.simulated, err = numbers("simulated", simulated, 2, 200); err != nil {
		return o, err
	}
	if o.apps, err = numbers("apps", apps, 1, 900); err != nil {
		return o, err
	}
	slices.Sort(o.apps)
	return o, o.finish(only, nodes, instances)
}

// finish reads the lists and checks everything.
func (o *options) finish(only, nodes, instances string) error {
	o.only = groupNames()
	if only != "" {
		o.only = strings.Split(only, ",")
	}
	for _, g := range o.only {
		if !slices.Contains(groupNames(), g) {
			return fmt.Errorf("-only: unknown group %q: use %s", g, strings.Join(groupNames(), ", "))
		}
	}
	var err error
	if o.nodes, err = numbers("nodes", nodes, 2, 50); err != nil {
		return err
	}
	if o.instances, err = numbers("instances", instances, 1, 200); err != nil {
		return err
	}
	switch {
	case o.children < 2 || o.children > 40:
		return fmt.Errorf("invalid -children %d: must be 2 to 40", o.children)
	case o.photosMB < 8 || o.smallFiles < 1:
		return errors.New("-photos-mb must be at least 8, and -small-files at least 1")
	case o.runs < 1 || o.runs > 1000:
		return fmt.Errorf("invalid -runs %d: must be 1 to 1000", o.runs)
	case o.settle < 0, o.window < time.Second, o.rest < time.Second, o.disturb < time.Second:
		return errors.New("-window, -rest and -disturb must be at least 1s, and -settle must not be negative")
	}
	return o.locate()
}

// locate finds the binary and the lab's script.
func (o *options) locate() (err error) {
	if o.binary, err = filepath.Abs(o.binary); err != nil {
		return fmt.Errorf("-binary: %w", err)
	}
	if _, err := os.Stat(o.binary); err != nil {
		return fmt.Errorf("-binary: %w (run make build)", err)
	}
	o.lab, err = lab.Find()
	return err
}

// numbers reads a flag's list, joined by commas.
func numbers(flag, list string, least, most int) (out []int, err error) {
	for word := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < least || n > most {
			return nil, fmt.Errorf("-%s: %q is not a number from %d to %d", flag, word, least, most)
		}
		out = append(out, n)
	}
	return out, nil
}

// run measures and writes. What was measured is written also when the rest
// failed or ctx ended.
func run(ctx context.Context, o options, answer, talk io.Writer) error {
	if os.Geteuid() != 0 {
		return errors.New("needs root (try sudo)")
	}
	r := &report{Machine: machineFacts(ctx, o), Began: time.Now(), LoadBegin: lab.LoadAverage()}
	s := &session{opts: o, report: r, talk: talk}
	s.all(ctx)
	return r.finish(ctx, o.json, answer)
}

// finish prints the report and saves it as JSON, unless path is empty.
func (r *report) finish(ctx context.Context, path string, answer io.Writer) error {
	r.LoadEnd, r.Seconds = lab.LoadAverage(), time.Since(r.Began).Seconds()
	fmt.Fprintln(answer, r.text())
	if err := r.write(path); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: interrupted", errNotMeasured)
	}
	if len(r.Failures) > 0 {
		return fmt.Errorf("%w: %d failures, see above", errNotMeasured, len(r.Failures))
	}
	return nil
}
