package main

import (
	"embed"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/google/renameio/v2"
)

const (
	resultsFile    = "docs/benchmarks.json"
	benchmarksPage = "docs/benchmarks.md"
	readmePage     = "README.md"
	// readmeHeading begins the README's generated section, which ends at the next heading of that level.
	readmeHeading = "\n## Beside "
)

//go:embed *.md.tmpl
var pageTemplates embed.FS

// writePages is the subcommand render.
func writePages(root string) error {
	pages, err := renderPages(root)
	if err != nil {
		return err
	}
	for name, content := range pages {
		if err := renameio.WriteFile(filepath.Join(root, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// renderPages returns the pages that resultsFile yields, by their paths below root.
func renderPages(root string) (map[string]string, error) {
	var results publishedRun
	if err := readJSON(filepath.Join(root, resultsFile), &results); err != nil {
		return nil, fmt.Errorf("%w (run make figures)", err)
	}
	if err := results.check(); err != nil {
		return nil, fmt.Errorf("%s: %w (run make figures)", resultsFile, err)
	}
	page, err := results.render("benchmarks.md.tmpl")
	if err != nil {
		return nil, err
	}
	section, err := results.render("readme.md.tmpl")
	if err != nil {
		return nil, err
	}
	readme, err := os.ReadFile(filepath.Join(root, readmePage))
	if err != nil {
		return nil, err
	}
	before, rest, _ := strings.Cut(string(readme), readmeHeading)
	_, after, found := strings.Cut(rest, "\n## ")
	if !found {
		return nil, fmt.Errorf("%s needs a heading that begins with %q, and one after it", readmePage, readmeHeading[1:])
	}
	return map[string]string{
		benchmarksPage: page,
		readmePage:     before + "\n" + section + "\n## " + after,
	}, nil
}

// check returns an error unless all stages are complete, and are from one build and one machine.
func (r publishedRun) check() error {
	names := slices.Sorted(maps.Keys(r))
	for _, name := range names {
		result := r[name]
		switch {
		case result == nil || result.Binary == "":
			return fmt.Errorf("stage %s names no build", name)
		case result.Binary != r[names[0]].Binary:
			return fmt.Errorf("stages %s and %s are from different builds", names[0], name)
		case !sameProcessors(result.Machine, r[names[0]].Machine):
			return fmt.Errorf("stages %s and %s are from different machines", names[0], name)
		}
		if err := result.check(); err != nil {
			return fmt.Errorf("stage %s: %w", name, err)
		}
	}
	return nil
}

func sameProcessors(a, b machine) bool { return a.CPU == b.CPU && a.Cores == b.Cores }

func (r publishedRun) render(name string) (string, error) {
	functions := template.FuncMap{
		"figure":   r.figure,
		"compared": r.compared,
		"peers":    r.peers,
		"beside":   r.beside,
	}
	t, err := template.New(name).Option("missingkey=error").Funcs(functions).ParseFS(pageTemplates, name)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	err = t.Execute(&out, r)
	return out.String(), err
}

// figure returns the median of a row that a group has measured.
func (r publishedRun) figure(name string) (tableCell, error) {
	for _, result := range r {
		for _, f := range result.Figures {
			if f.Name == name {
				return medianCell(name, f.Unit, f.Samples)
			}
		}
	}
	return tableCell{}, fmt.Errorf("%q was not measured", name)
}

// compared returns the median of a trial's row for a system or a reference.
func (r publishedRun) compared(who, name string) (tableCell, error) {
	for _, result := range r {
		for _, row := range result.Compared {
			if row.Name == name && row.Results[who] != nil {
				return medianCell(who+": "+name, row.Unit, row.Results[who].Samples)
			}
		}
	}
	return tableCell{}, fmt.Errorf("%q was not measured for %s", name, who)
}

// peers returns the other systems that have a column.
func (r publishedRun) peers() []string {
	if r["Nomad"] == nil {
		return []string{"Swarm"}
	}
	return []string{"Swarm", "Nomad"}
}

// beside returns the peers' columns of a row, each with its multiple of Piccolo's value.
func (r publishedRun) beside(name string) (string, error) {
	own, err := r.compared("Piccolo", name)
	if err != nil {
		return "", err
	}
	var columns []string
	for _, who := range r.peers() {
		other, err := r.compared(who, name)
		if err != nil {
			return "", err
		}
		column := other.String()
		if own.Value > 0 {
			column += fmt.Sprintf(" (%.1f×)", other.Value/own.Value)
		}
		columns = append(columns, column)
	}
	return strings.Join(columns, " | "), nil
}

// tableCell is a measured value in a template. AtMost and AtLeast give it a target.
type tableCell struct {
	Value  float64
	Target string
	Missed bool

	unit    string
	highest float64
}

func medianCell(name, unit string, samples []float64) (tableCell, error) {
	if len(samples) < publishedSamples {
		return tableCell{}, fmt.Errorf("%q has %d samples, but needs %d", name, len(samples), publishedSamples)
	}
	return tableCell{Value: median(samples), unit: unit, highest: slices.Max(samples)}, nil
}

// Slowest returns the highest sample in place of the median.
func (c tableCell) Slowest() tableCell { return tableCell{Value: c.highest, unit: c.unit} }

// Minus returns the difference of two values.
func (c tableCell) Minus(other tableCell) tableCell {
	return tableCell{Value: c.Value - other.Value, unit: c.unit}
}

func (c tableCell) AtMost(limit float64) tableCell {
	c.Target = fmt.Sprintf("at most %g %s", limit, c.unit)
	c.Missed = c.Value > limit
	return c
}

func (c tableCell) AtLeast(limit float64) tableCell {
	c.Target = fmt.Sprintf("at least %g %s", limit, c.unit)
	c.Missed = c.Value < limit
	return c
}

// String returns the value with its unit, in bold if it misses its target.
func (c tableCell) String() string {
	text := (&figure{Unit: c.unit, Max: c.Value}).show(c.Value)
	if c.Missed {
		return "**" + text + "**"
	}
	return text
}
