package cli

import (
	"regexp"
	"strings"
	"testing"
)

func TestOverviewIsShortAndListsEveryCommand(t *testing.T) {
	t.Parallel()
	b, program := newBench(t), testProgram()
	b.expect("--help", 0, "Deploy apps:\n  deploy", "")
	page := b.out.String()
	if strings.Count(page, "\n") > 50 || strings.Contains(page, "--gossip-port") {
		t.Errorf("want at most 50 lines, and no daemon options:\n%s", page)
	}
	for _, c := range program.Commands {
		if !c.Hidden && !regexp.MustCompile(`(\n |[,:]) `+c.Name+`(,|  |\n)`).MatchString(page) {
			t.Errorf("%s is not listed", c.Name)
		}
	}
	for _, entry := range regexp.MustCompile(`(?m)^  (.*)\t`).FindAllStringSubmatch(tasks, -1) {
		for name := range strings.SplitSeq(entry[1], ", ") {
			if program.Command(name) == nil {
				t.Errorf("%s is not a command", name)
			}
		}
	}
	b.expect("join --help", 0, "--gossip-port", "")
}

func TestRunHelpDescribesTheServiceFormAndThenTheDaemon(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	want := regexp.MustCompile(`(?s)^USAGE:\n +piccolo run \[options\] SERVICE.*--entrypoint.*daemon.*--gossip-port`)
	for _, line := range []string{"run --help", "help run"} {
		b.expect(line, 0, "new container of a service", "")
		if !want.MatchString(b.out.String()) {
			t.Errorf("%s: got\n%s\nwant a match of %s", line, &b.out, want)
		}
	}
}
