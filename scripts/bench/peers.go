package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"

	"piccolo.io/piccolo/scripts/lab"
)

// comparison is one run of `bench peers`, which measures Piccolo and other systems in the same way.
type comparison struct {
	session
	systems []system
	trials  []trial
}

// metric is a row of the comparison.
type metric struct {
	Name string `json:"name"`
	Unit string `json:"unit"`
	// Higher means that a higher value is better.
	Higher bool `json:"higher_is_better,omitempty"`
}

// comparedRow holds a metric's results by system, or by the name of a reference such as nginx.
type comparedRow struct {
	metric
	Results map[string]*comparedResult `json:"results"`
}

type comparedResult struct {
	Samples []float64 `json:"samples,omitempty"`
	Median  float64   `json:"median"`
	// Ratio is above 1 if Piccolo is ahead. It is omitted if either median is 0.
	Ratio float64 `json:"ratio,omitempty"`
	// Failed means that the trial ended with an error. Samples holds those taken before it.
	Failed bool `json:"failed,omitempty"`
}

func parsePeers(args []string, talk io.Writer) (*comparison, error) {
	p := &comparison{session: session{talk: talk}}
	o := &p.opts
	var known []string
	for _, t := range trials() {
		known = append(known, t.name)
	}
	installed := "piccolo,swarm"
	nomadPath, noNomad := exec.LookPath("nomad")
	if noNomad == nil {
		installed += ",nomad"
	}
	f := flag.NewFlagSet("bench peers", flag.ContinueOnError)
	f.SetOutput(talk)
	systems := f.String("systems", installed, "comma-separated systems to measure; nomad must be on the PATH")
	only := f.String("only", "", "comma-separated trials to run: "+strings.Join(known, ", "))
	f.StringVar(&o.binary, "binary", "bin/piccolo", "the piccolo binary to measure")
	f.StringVar(&o.json, "json", "", "write the results and all samples to this file")
	f.IntVar(&o.runs, "runs", 0, "samples of each trial, up to 30 (default: 1 to 5, depending on the trial)")
	f.DurationVar(&o.settle, "settle", 11*time.Second, "wait between a deploy and a fault; the other waits are in proportion")
	f.DurationVar(&o.window, "window", time.Minute, "length of the idle window; that of the health checks is a third")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case o.runs < 0 || o.runs > 30:
		return nil, fmt.Errorf("invalid -runs %d: must be 1 to 30", o.runs)
	case o.settle < 0 || o.window < time.Second:
		return nil, errors.New("-window must be at least 1s, and -settle must not be negative")
	}
	for name := range strings.SplitSeq(*systems, ",") {
		s, ok := map[string]system{"piccolo": &piccoloSystem{}, "swarm": &swarmSystem{}, "nomad": nomadSystem{nomadPath}}[name]
		if !ok {
			return nil, fmt.Errorf("-systems: unknown system %q: use piccolo, swarm or nomad", name)
		}
		if name == "nomad" && noNomad != nil {
			return nil, fmt.Errorf("-systems: %w", noNomad)
		}
		p.systems = append(p.systems, s)
	}
	o.only = known
	if *only != "" {
		o.only = strings.Split(*only, ",")
	}
	for _, name := range o.only {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("-only: unknown trial %q: use %s", name, strings.Join(known, ", "))
		}
	}
	p.trials = slices.DeleteFunc(trials(), func(t trial) bool { return !slices.Contains(o.only, t.name) })
	return p, o.locate()
}

// all runs the trials on one system after another.
func (p *comparison) all(ctx context.Context) {
	for _, t := range p.trials {
		for _, m := range t.metrics {
			p.report.Compared = append(p.report.Compared, &comparedRow{m, map[string]*comparedResult{}})
		}
	}
	for _, s := range p.systems {
		p.measure(ctx, s)
	}
	for _, row := range p.report.Compared {
		row.compute()
	}
}

// measure runs the trials in one cluster. After a failure, the next trial gets a new cluster.
func (p *comparison) measure(ctx context.Context, s system) {
	var c *testbed
	down := func() {
		if c == nil {
			return
		}
		if err := c.down(ctx); err != nil {
			p.report.Failures = append(p.report.Failures, fmt.Sprintf("remove the lab of %s: %v", s, err))
		}
		c = nil
	}
	defer down()
	var startErr error
	for _, t := range p.trials {
		if slices.Contains(t.except, s.String()) || ctx.Err() != nil {
			continue
		}
		p.say("%s: %s (load %.1f)", s, t.name, lab.LoadAverage()[0])
		if c == nil && startErr == nil {
			c = &testbed{comparison: p, system: s, lab: p.opts.lab.NewCluster(labOwner, p.opts.binary)}
			startErr = c.start(ctx)
		}
		err := startErr
		if err == nil {
			err = c.try(ctx, t)
		}
		if err == nil {
			continue
		}
		p.say("%s: %s: %v", s, t.name, err)
		p.report.Failures = append(p.report.Failures, fmt.Sprintf("%s: %s: %v", s, t.name, err))
		for _, m := range t.metrics {
			p.result(m, s.String()).Failed = true
		}
		down()
	}
}

// result returns the cell of a metric and a system or reference, and creates it if necessary.
func (p *comparison) result(m metric, who string) *comparedResult {
	row := p.report.Compared[slices.IndexFunc(p.report.Compared, func(r *comparedRow) bool { return r.metric == m })]
	if row.Results[who] == nil {
		row.Results[who] = &comparedResult{}
	}
	return row.Results[who]
}

func (r *comparedRow) compute() {
	for _, result := range r.Results {
		if sorted := slices.Sorted(slices.Values(result.Samples)); len(sorted) > 0 {
			result.Median = (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
		}
	}
	own := r.Results["Piccolo"]
	for _, result := range r.Results {
		if own == nil || result == own || own.Median == 0 || result.Median == 0 {
			continue
		}
		result.Ratio = result.Median / own.Median
		if r.Higher {
			result.Ratio = 1 / result.Ratio
		}
	}
}

func (r *comparedRow) cell(who string) string {
	result := r.Results[who]
	switch {
	case result == nil:
		return "–"
	case len(result.Samples) == 0:
		return "not measured"
	}
	cell := (&figure{Unit: r.Unit, Max: result.Median}).show(result.Median)
	if result.Ratio != 0 {
		cell += fmt.Sprintf(" (%.2f×)", result.Ratio)
	}
	if result.Failed {
		cell += ", incomplete"
	}
	return cell
}

// comparedTable has a column for each system and one for the reference.
func comparedTable(rows []*comparedRow) table.Writer {
	systems := []string{"Piccolo", "Swarm", "Nomad"}
	t := table.NewWriter()
	t.AppendHeader(table.Row{"measurement", "n", systems[0], systems[1], systems[2], "reference"})
	for _, r := range rows {
		samples, reference := 0, ""
		for who, result := range r.Results {
			samples = max(samples, len(result.Samples))
			if !slices.Contains(systems, who) {
				reference = who + ": " + r.cell(who)
			}
		}
		t.AppendRow(table.Row{r.Name, samples, r.cell(systems[0]), r.cell(systems[1]), r.cell(systems[2]), reference})
	}
	t.SetCaption("Values are medians. A ratio above 1 means that Piccolo is ahead.")
	return t
}

// runPeers is the subcommand peers.
func runPeers(ctx context.Context, p *comparison, answer io.Writer) error {
	if os.Geteuid() != 0 {
		return errors.New("needs root (try sudo)")
	}
	r := &report{Machine: machineFacts(ctx, p.opts), Began: time.Now(), LoadBegin: lab.LoadAverage(), Versions: map[string]string{}}
	p.report = r
	p.all(ctx)
	return r.finish(ctx, p.opts.json, answer)
}
