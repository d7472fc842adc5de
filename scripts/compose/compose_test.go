package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func manual(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/compose.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestEverySupportedKeyIsGenerated(t *testing.T) {
	_, section, _ := strings.Cut(manual(t), "| Area | Keys |\n|---|---|\n")
	section, _, _ = strings.Cut(section, "\n\n")
	section = regexp.MustCompile(`\([^)]*\)`).ReplaceAllString(section, "") // values and remarks
	all, found := generators(), 0
	for line := range strings.Lines(section) {
		prefix, cells := "", strings.Split(line, "|")
		if strings.Contains(cells[1], "`deploy`") {
			prefix = "deploy."
		}
		for _, match := range regexp.MustCompile("`([a-z_]+)").FindAllStringSubmatch(cells[2], -1) {
			key := prefix + match[1]
			if found++; ungenerated()[key] == "" && !slices.ContainsFunc(all, func(g generator) bool { return g.key == key }) {
				t.Errorf("%s has no generator; add one, or a reason to ungenerated", key)
			}
		}
	}
	if found < 60 {
		t.Errorf("found only %d keys in the manual", found)
	}
}

func TestSeedsAreRepeatable(t *testing.T) {
	a, b, other := generate(1, 0), generate(1, 0), generate(2, 0)
	if a.compose.String() != b.compose.String() || a.compose.at("services").String() == other.compose.at("services").String() {
		t.Error("the seed does not determine the project")
	}
}

func TestTableAllowsOnlyItsDifferences(t *testing.T) {
	table, err := readTable(manual(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		step, fact, docker, piccolo string
		allowed                     bool
	}{
		{"deploy", "cgroup/pids", "max", "2048", true},
		{"deploy", "cgroup/pids", "200", "2048", false},
		{"restart", "container", "restarted", "replaced", true},
		{"deploy", "container", "kept", "replaced", false},
		{"deploy", "dockerenv", "true", "false", false},
		{"deploy", "docker-resolver/udp", "true", "false", false},
		{"deploy", "writable/dev/shm", "true", "false", false},
		{"edit-files", "content/m/project-site.conf", "edited", "first", false},
	} {
		unintended, _ := compare(table, c.step, facts{"a " + c.fact: c.docker}, facts{"a " + c.fact: c.piccolo})
		if len(unintended) == 0 != c.allowed {
			t.Errorf("%+v: got %q", c, unintended)
		}
	}
	if unintended, _ := compare(table, "deploy", facts{}, facts{"a variable/container": "podman"}); len(unintended) != 1 {
		t.Error("a fact that only Piccolo has is not reported")
	}
}
