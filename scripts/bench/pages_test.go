package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const fixtureReadme = "# Title\n\n## Beside others\n\nold table\n\n## Manual\n\nlinks\n"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixtureSamples returns made-up samples with this median, and three times as much as the highest.
func fixtureSamples(middle float64) []float64 {
	return []float64{3 * middle, middle, middle / 2, 2 * middle, middle / 4}
}

func fixtureSystem(name string, middle float64) *stageResult {
	result := &stageResult{Binary: "one", report: report{Versions: map[string]string{name: name + " 1.2"}}}
	for _, published := range publishedTrials() {
		for _, m := range published.metrics {
			cells := map[string]*comparedResult{name: {Samples: fixtureSamples(middle)}}
			result.Compared = append(result.Compared, &comparedRow{metric: m, Results: cells})
		}
	}
	return result
}

// fixtureRun returns a run in which all of Piccolo's times have one median, and all its shares another.
func fixtureRun(seconds, percent float64) publishedRun {
	own := fixtureSystem("Piccolo", seconds)
	own.Compared[0].Results["podman run"] = &comparedResult{Samples: fixtureSamples(seconds / 4)}
	others := &stageResult{Binary: "one"}
	add := func(unit string, middle float64, names ...string) {
		for _, name := range names {
			others.Figures = append(others.Figures, &figure{Name: name, Unit: unit, Samples: fixtureSamples(middle)})
		}
	}
	add("s", seconds,
		"kill -9 → NotReady",
		"unplug → NotReady",
		"leader lost by unplug → write accepted",
		"protected volume: power cut → PostgreSQL starts elsewhere",
		"protected volume: the same just after Piccolo has restarted",
		"protected volume: PostgreSQL's own recovery",
		"protected volume: stall when the copy dies",
		"protected volume: stall when Piccolo restarts",
	)
	add("%", percent,
		"protected volume on cards: pgbench, against a plain volume",
		"protected volume on cards: pgbench, against synchronous replication",
		bulkRow+", against a plain volume",
	)
	add("MB/s", 50, bulkRow)
	return publishedRun{"Piccolo": own, "Swarm": fixtureSystem("Swarm", 2), "groups": others}
}

func fixtureProject(t *testing.T, results publishedRun) (root string) {
	t.Helper()
	root = t.TempDir()
	must(t, os.Mkdir(filepath.Join(root, "docs"), 0o755))
	must(t, os.WriteFile(filepath.Join(root, readmePage), []byte(fixtureReadme), 0o644))
	must(t, writeJSON(filepath.Join(root, resultsFile), results))
	return root
}

// stalePages returns the pages that differ from what the results yield.
func stalePages(t *testing.T, root string) (stale []string) {
	t.Helper()
	pages, err := renderPages(root)
	must(t, err)
	for name, want := range pages {
		got, err := os.ReadFile(filepath.Join(root, name))
		must(t, err)
		if string(got) != want {
			stale = append(stale, name)
		}
	}
	return stale
}

func expectPassages(t *testing.T, page string, passages ...string) {
	t.Helper()
	for _, want := range passages {
		if !strings.Contains(page, want) {
			t.Errorf("got this page, want it to contain %q:\n%s", want, page)
		}
	}
}

func TestPublishedPagesMatchTheirResults(t *testing.T) {
	if got := stalePages(t, "../.."); len(got) != 0 {
		t.Errorf("pages that differ from %s = %v, want none: run go run ./scripts/bench render", resultsFile, got)
	}
}

func TestMissedRowsAreBoldAndNameTheirBound(t *testing.T) {
	pages, err := renderPages(fixtureProject(t, fixtureRun(4, 20)))
	must(t, err)
	expectPassages(t, pages[benchmarksPage],
		"answers elsewhere | **4.00 s** | 2.00 s (0.5×) | at most 1.9 s |\n",
		"which takes 1.00 s | **3.00 s** | | at most 0.2 s |\n",
		"the node is NotReady | 4.00 s | **12.0 s** | at most 1 s |\n",
		"| **20.0 %** | at least 70 % |\n",
		"\n\n**A bulk write** is",
	)
}

func TestRowsOnTargetAreNotBoldAndHaveNoBound(t *testing.T) {
	pages, err := renderPages(fixtureProject(t, fixtureRun(0.02, 100)))
	must(t, err)
	_, tables, found := strings.Cut(pages[benchmarksPage], "\n## ")
	if !found || strings.Contains(tables, "**") {
		t.Errorf("got these sections, want some without bold text:\n%s", tables)
	}
}

func TestNomadHasAColumnIfItWasMeasured(t *testing.T) {
	results := fixtureRun(1, 100)
	results["Nomad"] = fixtureSystem("Nomad", 3)
	pages, err := renderPages(fixtureProject(t, results))
	must(t, err)
	expectPassages(t, pages[benchmarksPage], "- **Nomad:** Nomad 1.2\n", "| Nomad | Target |\n|---|---|---|---|---|\n")
	expectPassages(t, pages[readmePage],
		"# Title\n\n## Beside other systems\n\n| | Piccolo | Swarm | Nomad |\n|---|---|---|---|\n",
		"| Deploy → the app answers | 1.00 s | 2.00 s (2.0×) | 3.00 s (3.0×) |\n",
		"one build.\n\n## Manual\n\nlinks\n",
	)
}

func TestPagesAreStaleOnlyAfterTheResultsChange(t *testing.T) {
	root := fixtureProject(t, fixtureRun(1, 100))
	must(t, writePages(root))
	if got := stalePages(t, root); len(got) != 0 {
		t.Errorf("stale pages after rendering = %v, want none", got)
	}
	must(t, writeJSON(filepath.Join(root, resultsFile), fixtureRun(2, 100)))
	if got := stalePages(t, root); len(got) != 2 {
		t.Errorf("stale pages after another run = %v, want both", got)
	}
}

func TestUnsoundResultsAreRefused(t *testing.T) {
	four := []float64{1, 2, 3, 4}
	for want, spoil := range map[string]func(publishedRun){
		`NotReady" has 4 samples`: func(r publishedRun) { r["groups"].Figures[0].Samples = four },
		`answers" has 4 samples`:  func(r publishedRun) { r["Swarm"].Compared[0].Results["Swarm"].Samples = four },
		"different builds":        func(r publishedRun) { r["groups"].Binary = "another" },
		"different machines":      func(r publishedRun) { r["groups"].Machine.Cores = 64 },
		"names no build":          func(r publishedRun) { r["Piccolo"] = nil },
		"not measured for Swarm":  func(r publishedRun) { delete(r, "Swarm") },
		"never happened":          func(r publishedRun) { r["groups"].Figures[0].Missed = 1 },
		"commits lost: 1":         func(r publishedRun) { r["groups"].Figures[0] = &figure{Name: lostCommitsRow, Max: 1} },
	} {
		results := fixtureRun(1, 100)
		spoil(results)
		err := writePages(fixtureProject(t, results))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}
