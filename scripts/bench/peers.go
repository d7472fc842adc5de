package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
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
	// rounds is how often each system gets a new cluster. imageMB is the size of the image in the image trials.
	rounds, imageMB int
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
	for _, t := range trials(0) {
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
	previous := f.String("previous", "", "the binary of an earlier release, to measure as another system")
	f.IntVar(&p.rounds, "rounds", 5, "rounds, in each of which every system gets a new cluster")
	f.IntVar(&o.runs, "runs", 0, "samples of each trial in a round, up to 30 (default: 1 to 4, depending on the trial)")
	f.IntVar(&p.imageMB, "image-mb", 150, "size of the large image")
	f.DurationVar(&o.settle, "settle", peerSettle, "wait between a deploy and a fault; the other waits are in proportion")
	f.DurationVar(&o.window, "window", 10*time.Minute, "length of the idle and logging windows; that of the health checks is a tenth")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case o.runs < 0 || o.runs > 30:
		return nil, fmt.Errorf("invalid -runs %d: must be 1 to 30", o.runs)
	case p.rounds < 1 || p.imageMB < 1:
		return nil, errors.New("-rounds and -image-mb must be at least 1")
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
	if *previous != "" {
		binary, err := filepath.Abs(*previous)
		if err == nil {
			_, err = os.Stat(binary)
		}
		if err != nil {
			return nil, fmt.Errorf("-previous: %w", err)
		}
		p.systems = append(p.systems, &piccoloSystem{previous: binary})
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
	p.trials = slices.DeleteFunc(trials(p.imageMB), func(t trial) bool { return !slices.Contains(o.only, t.name) })
	return p, o.locate()
}

// all runs the rounds. The systems take turns, and each round begins with the next one, so that a change in the machine's
// speed affects all of them.
func (p *comparison) all(ctx context.Context) {
	for _, t := range p.trials {
		for _, m := range t.metrics {
			p.report.Compared = append(p.report.Compared, &comparedRow{m, map[string]*comparedResult{}})
		}
	}
	for round := range p.rounds {
		for i := range p.systems {
			p.measure(ctx, p.systems[(round+i)%len(p.systems)], round)
		}
	}
	for _, row := range p.report.Compared {
		row.compute()
	}
}

// measure runs the trials in one cluster. After a failure, the next trial gets a new cluster.
func (p *comparison) measure(ctx context.Context, s system, round int) {
	binary := p.opts.binary
	if own, ok := s.(*piccoloSystem); ok && own.previous != "" {
		binary = own.previous
	}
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
		if slices.Contains(t.except, s.String()) || t.runs == once && round > 0 || ctx.Err() != nil {
			continue
		}
		p.say("round %d, %s: %s (load %.1f)", round+1, s, t.name, lab.LoadAverage()[0])
		if c == nil && startErr == nil {
			c = &testbed{comparison: p, system: s, lab: p.opts.lab.NewCluster(labOwner, binary)}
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

// comparedTable has a column for each system and one for the references.
func comparedTable(rows []*comparedRow) table.Writer {
	systems := []string{"Piccolo", previousName, "Swarm", "Nomad"}
	t := table.NewWriter()
	t.AppendHeader(table.Row{"measurement", "n", systems[0], systems[1], systems[2], systems[3], "references"})
	for _, r := range rows {
		samples := 0
		var references []string
		for _, who := range slices.Sorted(maps.Keys(r.Results)) {
			samples = max(samples, len(r.Results[who].Samples))
			if !slices.Contains(systems, who) {
				references = append(references, who+": "+r.cell(who))
			}
		}
		row := table.Row{r.Name, samples}
		for _, who := range systems {
			row = append(row, r.cell(who))
		}
		t.AppendRow(append(row, strings.Join(references, "; ")))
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
