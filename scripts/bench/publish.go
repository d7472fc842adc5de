package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// publishedSamples is the number of samples that a row of the manual needs.
const publishedSamples = 5

// publishedRun is the content of resultsFile: each stage's result, by the stage's name.
type publishedRun map[string]*stageResult

type stageResult struct {
	// Binary is the SHA-256 of the measured binary.
	Binary string `json:"binary_sha256"`
	report
}

// stage is the part of the published run that one cluster measures. An interrupted stage is repeated as a whole.
type stage struct {
	name    string
	measure func(context.Context, *session)
}

func publishedStages() []stage {
	onDisks := shape{nodes: 3, masters: 1, images: true, systemd: true, dataMB: 6144}
	onCards := shape{nodes: 3, masters: 1, images: true, systemd: true, cards: true}
	stages := []stage{systemStage(&swarmSystem{}), systemStage(&piccoloSystem{})}
	if program, err := exec.LookPath("nomad"); err == nil {
		stages = append(stages, systemStage(nomadSystem{program: program}))
	}
	return append(stages,
		groupStage("detect", shape{nodes: 5, masters: 1}, measureLostSub),
		groupStage("leader", shape{nodes: 5, masters: 3}, measureLostLeader),
		groupStage("failover", onDisks, measureFailovers),
		groupStage("commits", onCards, measureCommits),
		groupStage("bulk", onCards, measureBulk),
	)
}

func publishedTrials() []trial {
	names := []string{"deploy", "kill", "idle", "cable", "join"}
	return slices.DeleteFunc(trials(0), func(t trial) bool { return !slices.Contains(names, t.name) })
}

func systemStage(measured system) stage {
	measure := func(ctx context.Context, s *session) {
		p := &comparison{session: *s, systems: []system{measured}, trials: publishedTrials(), rounds: 1}
		p.all(ctx)
	}
	return stage{name: measured.String(), measure: measure}
}

func groupStage(name string, is shape, do func(context.Context, *session, *cluster) error) stage {
	measure := func(ctx context.Context, s *session) {
		if err := s.inCluster(ctx, is, []group{{name: name, do: do}}); err != nil {
			s.fail(name, err)
		}
	}
	return stage{name: name, measure: measure}
}

func measureLostSub(ctx context.Context, s *session, c *cluster) error {
	if err := detect(ctx, s, c, faultNamed("kill -9"), s.opts.runs); err != nil {
		return err
	}
	return detect(ctx, s, c, faultNamed("unplug"), s.opts.runs)
}

func measureLostLeader(ctx context.Context, s *session, c *cluster) error {
	return s.loseLeaders(ctx, c, faultNamed("unplug"))
}

func measureFailovers(ctx context.Context, _ *session, c *cluster) error {
	v := volumes{cluster: c}
	db, err := v.deployProtected(ctx)
	if err != nil {
		return err
	}
	return v.faults(ctx, db)
}

func parsePublish(args []string, talk io.Writer) (options, error) {
	o := options{runs: publishedSamples, settle: peerSettle, window: 12 * time.Second}
	f := flag.NewFlagSet("bench publish", flag.ContinueOnError)
	f.SetOutput(talk)
	f.StringVar(&o.binary, "binary", "bin/piccolo", "the piccolo binary to measure")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	err := o.locate()
	return o, err
}

// runPublish is the subcommand publish.
func runPublish(ctx context.Context, o options, talk io.Writer) error {
	if os.Geteuid() != 0 {
		return errors.New("needs root (try sudo)")
	}
	root := projectRoot(o.lab)
	s := session{opts: o, talk: talk}
	if err := s.measureStages(ctx, root, machineFacts(ctx, o), publishedStages()); err != nil {
		return err
	}
	return writePages(root)
}

func projectRoot(script lab.Script) string {
	return filepath.Join(filepath.Dir(script.Path), "..", "..")
}

// measureStages runs the stages that this binary has not finished, and writes resultsFile once all have.
// Until then it writes only below bin/, because a changed source tree would give the next build another version.
func (s *session) measureStages(ctx context.Context, root string, m machine, stages []stage) error {
	sum, err := fileSum(s.opts.binary)
	if err != nil {
		return err
	}
	dir := filepath.Join(root, "bin", "figures", sum[:12])
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	results := publishedRun{}
	var failures []error
	for i, next := range stages {
		file := filepath.Join(dir, next.name+".json")
		s.say("stage %d of %d: %s", i+1, len(stages), file)
		result := &stageResult{Binary: sum, report: report{Machine: m}}
		err := readJSON(file, result)
		if errors.Is(err, fs.ErrNotExist) {
			err = s.measureStage(ctx, next, result, file)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("stage %s: %w", next.name, err))
		}
		results[next.name] = result
	}
	if len(failures) > 0 {
		return fmt.Errorf("%w; run the command again to resume:\n%w", errNotMeasured, errors.Join(failures...))
	}
	return writeJSON(filepath.Join(root, resultsFile), results)
}

// measureStage fills in result, and saves it if the stage is complete.
func (s *session) measureStage(ctx context.Context, next stage, result *stageResult, file string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	result.Versions = map[string]string{}
	result.Began = time.Now()
	result.LoadBegin = lab.LoadAverage()
	s.report = &result.report
	next.measure(ctx, s)
	result.Seconds = time.Since(result.Began).Seconds()
	result.LoadEnd = lab.LoadAverage()

	// An interrupted group reports no failure.
	if err := errors.Join(ctx.Err(), result.check()); err != nil {
		return err
	}
	sum, err := fileSum(s.opts.binary)
	if err != nil {
		return err
	}
	if sum != result.Binary {
		return fmt.Errorf("%s was replaced during the run", s.opts.binary)
	}
	return writeJSON(file, result)
}

// check returns an error if something went wrong that the stage's samples would not show.
func (r *stageResult) check() error {
	if len(r.Failures) > 0 {
		return errors.New(strings.Join(r.Failures, "; "))
	}
	for _, f := range r.Figures {
		if f.Missed > 0 {
			return fmt.Errorf("%s: %d events never happened", f.Name, f.Missed)
		}
		countsDamage := f.Name == lostCommitsRow || f.Name == secondWriterRow
		if countsDamage && f.Max > 0 {
			return fmt.Errorf("%s: %.0f, which is a fault in Piccolo", f.Name, f.Max)
		}
	}
	return nil
}

func fileSum(path string) (string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%x", sha256.Sum256(content)), nil
}

func readJSON(path string, into any) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(content, into); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}
