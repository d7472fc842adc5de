package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestRunRepeatsOnlyTheStagesThatItsBinaryHasNotFinished(t *testing.T) {
	for _, c := range []struct {
		// trouble happens during stage b of the first run.
		trouble       string
		first, second string
	}{
		{trouble: "interruption", first: "ab", second: "bc"},
		{trouble: "failure", first: "abc", second: "b"},
		{trouble: "new binary", first: "abc", second: "abc"},
	} {
		t.Run(c.trouble, func(t *testing.T) {
			root := fixtureProject(t, publishedRun{})
			must(t, os.WriteFile(filepath.Join(root, "piccolo"), []byte("one"), 0o644))

			measured, results, err := runFakeStages(t, root, c.trouble)
			if measured != c.first || len(results) != 0 || !errors.Is(err, errNotMeasured) {
				t.Fatalf("the first run measured %q, published %d stages and returned %v; want %q, 0 and an error",
					measured, len(results), err, c.first)
			}
			measured, results, err = runFakeStages(t, root, "")
			must(t, errors.Join(err, results.check()))
			if measured != c.second {
				t.Errorf("the second run measured %q, want %q", measured, c.second)
			}
			for _, name := range []string{"a", "b", "c"} {
				_, err := results.figure(name)
				must(t, err)
			}
		})
	}
}

// runFakeStages runs the stages a, b and c. It returns those that were measured, and what is then published.
func runFakeStages(t *testing.T, root, trouble string) (measured string, results publishedRun, err error) {
	t.Helper()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stages []stage
	for _, name := range []string{"a", "b", "c"} {
		measure := func(_ context.Context, s *session) {
			measured += name
			(&figure{Name: name, Samples: fixtureSamples(1)}).add(s)
			if name != "b" {
				return
			}
			switch trouble {
			case "interruption":
				interrupt()
			case "failure":
				s.fail(name, errors.New("a board did not boot"))
			case "new binary":
				must(t, os.WriteFile(s.opts.binary, []byte("another"), 0o644))
			}
		}
		stages = append(stages, stage{name: name, measure: measure})
	}
	s := session{opts: options{binary: filepath.Join(root, "piccolo")}, talk: io.Discard}
	err = s.measureStages(ctx, root, machine{}, stages)
	must(t, readJSON(filepath.Join(root, resultsFile), &results))
	return measured, results, err
}
