package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
)

// transcriptTimeout limits a command on a starved machine.
const transcriptTimeout = 3 * time.Minute

// transcript types commands on a laptop, and compares their output with the files in testdata/transcripts.
type transcript struct {
	t *testing.T
	// home is the user's directory, and project the working directory.
	home, project string
	// got and want hold the entries of the current file: each a command with its output, or a comment.
	got, want []string
}

// chapter compares what steps types with one file, or rewrites the file with -update.
func (tr *transcript) chapter(name string, steps func()) {
	tr.t.Helper()
	path := filepath.Join("..", "..", "testdata", "transcripts", name+".txt")
	text, err := os.ReadFile(path)
	if !*update {
		tr.must(err)
	}
	tr.got = nil
	tr.want = strings.Split(regexp.MustCompile(`\n\n([$#] )`).ReplaceAllString(string(text), "\n\x00$1"), "\x00")
	steps()
	if *update {
		tr.must(os.WriteFile(path, []byte(strings.Join(tr.got, "\n")), 0o644))
	} else if len(tr.got) != len(tr.want) {
		tr.t.Fatalf("%s: got %d entries, want %d", path, len(tr.got), len(tr.want))
	}
}

func (tr *transcript) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

func (tr *transcript) expected() string {
	if len(tr.got) >= len(tr.want) {
		return ""
	}
	return tr.want[len(tr.got)]
}

func (tr *transcript) record(entry string) {
	tr.t.Helper()
	if !*update && entry != tr.expected() {
		tr.t.Fatalf("got:\n%s\nwant:\n%s\nIf the change is intended, run the test with -update.", entry, tr.expected())
	}
	tr.got = append(tr.got, entry)
}

func (tr *transcript) comment(text string) {
	tr.t.Helper()
	tr.record("# " + text + "\n")
}

// run records a command that is typed once.
func (tr *transcript) run(line string) {
	tr.t.Helper()
	tr.record(tr.execute(line))
}

// read records a command that changes nothing. It is repeated until its output is as recorded, because the cluster may
// still be changing. With -update, the given parts identify that output.
func (tr *transcript) read(line string, parts ...string) {
	tr.t.Helper()
	if !*update {
		parts = append(parts, tr.expected())
	}
	tr.record(tr.await(line, !*update, parts))
}

// wait repeats a command until its output has all parts, and records nothing.
func (tr *transcript) wait(line string, parts ...string) {
	tr.t.Helper()
	tr.await(line, false, parts)
}

func (tr *transcript) await(line string, exact bool, parts []string) (entry string) {
	tr.t.Helper()
	matches := func() bool {
		entry = tr.execute(line)
		for _, part := range parts {
			if !strings.Contains(entry, part) {
				return false
			}
		}
		return !exact || entry == tr.expected()
	}
	if !runtest.Poll(nodetest.Patience, 250*time.Millisecond, matches) {
		tr.t.Errorf("got:\n%s\nwant:\n%s", entry, strings.Join(parts, "\n"))
	}
	return entry
}

// execute runs the binary that TestMain provides. It finds neither the machine's daemon nor its Podman or Docker.
func (tr *transcript) execute(line string) string {
	tr.t.Helper()
	ctx, cancel := context.WithTimeout(tr.t.Context(), transcriptTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "piccolo", strings.Fields(line)...)
	cmd.Dir = tr.project
	cmd.Env = []string{
		"HOME=" + tr.home,
		"PATH=" + tr.home,
		"PICCOLO_RUN_DIR=" + tr.home,
		"PICCOLO_DATA_DIR=" + filepath.Join(tr.home, "data"),
		"PICCOLO_CONFIG=" + filepath.Join(tr.home, "piccolo.yaml"),
		"DOCKER_HOST=unix://" + filepath.Join(tr.home, "none"),
		"GOCOVERDIR=" + tr.home,
		"GORACE=atexit_sleep_ms=0",
		"TZ=UTC",
	}
	out, err := cmd.CombinedOutput()
	entry := "$ piccolo " + line + "\n" + strings.ReplaceAll(string(out), tr.home, "~")
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		entry += fmt.Sprintf("[exit code %d]\n", exit.ExitCode())
	} else {
		tr.must(err)
	}
	for _, rule := range variableOutput {
		entry = regexp.MustCompile(rule.pattern).ReplaceAllString(entry, rule.with)
	}
	return entry
}

// write writes a file of the project.
func (tr *transcript) write(name, text string) {
	tr.t.Helper()
	path := filepath.Join(tr.project, name)
	tr.must(os.MkdirAll(filepath.Dir(path), 0o755))
	tr.must(os.WriteFile(path, []byte(text), 0o644))
	tr.must(os.Chmod(path, 0o644)) // whatever the umask
}

// edit replaces a text in a file of the project, and records that.
func (tr *transcript) edit(name, from, to string) {
	tr.t.Helper()
	text, err := os.ReadFile(filepath.Join(tr.project, name))
	tr.must(err)
	tr.write(name, strings.Replace(string(text), from, to, 1))
	tr.comment(fmt.Sprintf("In %s, %s becomes %s.", name, from, to))
}

// variableOutput replaces, in this order, what differs between runs and machines.
var variableOutput = []struct{ pattern, with string }{
	// Column padding.
	{pattern: `(\S)  +`, with: "$1  "},
	// Random names come before durations, which they can resemble.
	{pattern: `\bpic[1a]\.\S+`, with: "SECRET"},
	{pattern: `(?m)(^[\w ]*(?:[Kk]ey|[Tt]oken) )[a-z2-7]{10} for `, with: "${1}ID for "},
	{pattern: `(?m)^[a-z2-7]{10}  `, with: "ID  "},
	{pattern: `admin \([a-z2-7]{10}\)`, with: "admin (ID)"},
	{pattern: `\b[0-9a-f]{8,}\b`, with: "ID"},
	{pattern: `; attempt \d+ in \S+`},
	// The progress of a rollout, which depends on the states that the command happens to see.
	{pattern: `(?m)^\w+  \d+/\d+  .*\n`},
	// The nodes' warnings about the machine that runs the test, such as its load.
	{pattern: `(?m)^  (warning|info) (main|pi2): .*\n(    .*\n)*`},
	{pattern: `\nProblems:\n\n`, with: "\n"},
	{pattern: `(?m)^(warning|info)  (main|pi2)  .*\n`},
	{pattern: `(?m)^  (flash|memory|host name)  .*\n`},
	// The age of a problem, which some get only with their alert.
	{pattern: `(?m)^(  (error|warning) .*) \((\w+ ago|now)\)$`, with: "$1"},
	{pattern: `\d{4}-\d\d-\d\d([ T]\d\d:\d\d(:\d\d)?Z?)?`, with: "DATE"},
	{pattern: `\b(\d+(\.\d+)?(ms|s|m|h|d))+\b`, with: "TIME"},
	{pattern: `\b\d+(\.\d+)? (B|[KMGT]iB)\b`, with: "SIZE"},
	{pattern: `(?m)(  |, |\()now(  |\)|$)`, with: "${1}TIME ago$2"},
	{pattern: `(127\.0\.1\.\d):\d{5}\b`, with: "$1:PORT"},
}
