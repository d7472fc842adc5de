package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"golang.org/x/sys/unix"
)

// report is what bench.json holds.
type report struct {
	Machine   machine    `json:"machine"`
	Began     time.Time  `json:"began"`
	Seconds   float64    `json:"seconds"`
	LoadBegin [3]float64 `json:"load_begin"`
	LoadEnd   [3]float64 `json:"load_end"`
	Figures   []*figure  `json:"figures,omitempty"`
	// Compared and Versions, which is keyed by system, are the results of `bench peers`.
	Compared []*comparedRow    `json:"compared,omitempty"`
	Versions map[string]string `json:"versions,omitempty"`
	Failures []string          `json:"failures,omitempty"`
	// Boards describes the hardware of `bench boards`, which replaces that of this machine.
	Boards []string `json:"boards,omitempty"`
}

// machine is where and what was measured.
type machine struct {
	CPU     string `json:"cpu"`
	Cores   int    `json:"cores"`
	Memory  int    `json:"memory_mb"`
	Arch    string `json:"arch"`
	Kernel  string `json:"kernel"`
	Podman  string `json:"podman"`
	Piccolo string `json:"piccolo"`
	Commit  string `json:"commit"`
}

func machineFacts(ctx context.Context, o options) machine {
	m := machine{CPU: "unknown", Cores: runtime.NumCPU(), Arch: runtime.GOARCH}
	var name unix.Utsname
	if unix.Uname(&name) == nil {
		m.Kernel = unix.ByteSliceToString(name.Release[:])
	}
	if kb, err := field("/proc/meminfo", "MemTotal:", 1); err == nil {
		m.Memory = int(kb / 1024)
	}
	cpu, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(cpu)) {
		if key, value, ok := strings.Cut(line, ":"); ok && (strings.TrimSpace(key) == "model name" || strings.TrimSpace(key) == "Model") {
			m.CPU = strings.TrimSpace(value)
			break
		}
	}
	m.Podman = said(ctx, "podman", "--version")
	m.Piccolo = said(ctx, o.binary, "version")
	var build struct{ Commit string }
	if json.Unmarshal([]byte(said(ctx, o.binary, "version", "-o", "json")), &build) == nil {
		m.Commit = build.Commit
	}
	return m
}

// said is what a command printed, empty where it failed.
func said(ctx context.Context, name string, args ...string) string {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

func (r *report) table() table.Writer {
	t := table.NewWriter()
	t.AppendHeader(table.Row{"measurement", "nodes", "p50", "p99", "max", "n", "limit", "", "notes"})
	for _, f := range r.Figures {
		row := table.Row{f.Name, "", f.show(f.P50), "", "", "", f.Promise, f.Verdict, strings.Join(f.Notes, "; ")}
		if f.Nodes > 0 {
			row[1] = f.Nodes
		}
		if len(f.Samples) > 1 {
			row[4], row[5] = f.show(f.Max), len(f.Samples)
			if !f.boards {
				row[3] = f.show(f.P99)
			}
		}
		t.AppendRow(row)
	}
	return t
}

// facts describe the run in lines of a list.
func (r *report) facts() []string {
	m := r.Machine
	lines := []string{
		fmt.Sprintf("%s, %d cores, %d MB of memory, kernel %s, %s", m.CPU, m.Cores, m.Memory, m.Kernel, m.Podman),
		fmt.Sprintf("%s, commit %s", m.Piccolo, cmp.Or(m.Commit, "unknown")),
		fmt.Sprintf("%s, for %.0f minutes; load %.1f at the start, %.1f at the end",
			r.Began.UTC().Format("2006-01-02 15:04 UTC"), r.Seconds/60, r.LoadBegin[0], r.LoadEnd[0]),
	}
	if r.Boards != nil {
		when, _, _ := strings.Cut(lines[2], ";")
		lines = append(slices.Clone(r.Boards), lines[1], when)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Versions)) {
		lines = append(lines, name+" boards: "+r.Versions[name])
	}
	for _, f := range r.Failures {
		first, _, _ := strings.Cut(f, "\n")
		lines = append(lines, "not measured: "+first)
	}
	return lines
}

// text is the page for a terminal.
func (r *report) text() string {
	t := r.table()
	if r.Compared != nil {
		t = comparedTable(r.Compared)
	}
	t.SetStyle(table.StyleLight)
	t.Style().Format.Header = text.FormatDefault
	return t.Render() + "\n" + strings.Join(r.facts(), "\n")
}

// write saves the report as JSON, unless path is empty.
func (r *report) write(path string) error {
	if path == "" {
		return nil
	}
	return writeJSON(path, r)
}

func writeJSON(path string, value any) error {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return renameio.WriteFile(path, append(text, '\n'), 0o644)
}
