//go:build lab && long

package install

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/scripts/lab"
)

var update = flag.Bool("update", false, "record the output of the guides' commands in their pages")

func TestGuideInREADME(t *testing.T)   { followGuide(t, "README.md", 6) }
func TestGuideToApps(t *testing.T)     { followGuide(t, "docs/apps.md", 6) }
func TestGuideToProjects(t *testing.T) { followGuide(t, "docs/projects.md", 6) }
func TestGuideToData(t *testing.T)     { followGuide(t, "docs/data.md", 6) }
func TestGuideToBackups(t *testing.T)  { followGuide(t, "docs/backup.md", 7) }
func TestGuideToNodes(t *testing.T)    { followGuide(t, "docs/nodes.md", 6) }
func TestGuideToNetwork(t *testing.T)  { followGuide(t, "docs/network.md", 6) }

// followGuide runs a page's commands on a new cluster, and compares their whole output with the page.
func followGuide(t *testing.T, name string, boards int) {
	r := newHomeCluster(t, boards)
	page := r.source(name)
	if !strings.Contains(page, "```console\n$ ") {
		t.Fatalf("got no commands in %s, want some", name)
	}
	r.compare = r.wholeOutputComparison()
	if *update {
		r.compare = func(_, _ string) error { return nil }
	}
	recorded, copied := "", 0
	for _, b := range parseBlocks(page) {
		recorded += page[copied:b.offset] + r.follow(b)
		copied = b.offset + len(b.body)
	}
	if *update {
		r.check(os.WriteFile("../../"+name, []byte(recorded+page[copied:]), 0o644))
	}
}

// newHomeCluster creates the masters pi1 to pi3 beside at least three spare boards. The shell starts in a directory with the
// files that docs/apps.md shows.
func newHomeCluster(t *testing.T, boards int) *reader {
	l := newLaptopWith(t, 16384, slices.Repeat([]string{"trixie"}, boards)...)
	l.serveImages()
	for _, b := range l.Boards() {
		l.presetNodeKey(b)
	}
	r := &reader{laptop: l, settleTime: 30 * time.Second}
	r.prepare("create_cluster")
	if t.Failed() {
		t.FailNow()
	}
	for _, b := range parseBlocks(l.source("docs/apps.md")) {
		if b.kind == "console" {
			break
		}
		r.follow(b)
	}
	return r
}

// presetNodeKey gives a board the same node ID in every run. The scheduler breaks ties by that ID, so a page can say
// on which node a service runs. This seed keeps the database off pi1, to which the laptop is logged in.
func (l *laptop) presetNodeKey(b *lab.Board) {
	seed := sha256.Sum256([]byte("guides 50 " + b.Name))
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed[:])
	l.check(err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	l.check(err)
	encoded := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	b.Exec("sh", "-ec", `umask 077; printf %s "$1" >/var/lib/piccolo/node.key`, "sh", string(encoded))
}

// wholeOutputComparison returns a comparison that ignores only the build's version and what testdata/varying.txt lists.
func (l *laptop) wholeOutputComparison() func(shown, output string) error {
	rules := l.source("scripts/install/testdata/varying.txt")
	normalize := func(text string) []string {
		text = strings.TrimSpace(text) + "\n"
		for rule := range strings.Lines(rules) {
			pattern, replacement, isRule := strings.Cut(rule, " =>")
			if isRule && !strings.HasPrefix(rule, "#") {
				text = regexp.MustCompile("(?m)"+pattern).ReplaceAllString(text, strings.TrimSpace(replacement))
			}
		}
		return groupByBoard(strings.Split(text, "\n"))
	}
	return func(shown, output string) error {
		output = strings.ReplaceAll(output, l.release.Version, "1.0.0")
		if diff := cmp.Diff(normalize(shown), normalize(output)); diff != "" {
			return fmt.Errorf("the output differs; if it is right, record it with -update (-page +got):\n%s", diff)
		}
		return nil
	}
}

// boardStep matches a step of a board that is set up over SSH.
var boardStep = regexp.MustCompile(`^(pi@[\d.]+) +(copy and install|check the board)`)

// groupByBoard sorts the steps that boards take in parallel by board, and keeps each board's order.
func groupByBoard(lines []string) []string {
	boardOf := func(line string) string { return boardStep.FindStringSubmatch(line)[1] }
	for start := 0; start < len(lines); start++ {
		end := start
		for end < len(lines) && boardStep.MatchString(lines[end]) {
			end++
		}
		slices.SortStableFunc(lines[start:end], func(a, b string) int { return strings.Compare(boardOf(a), boardOf(b)) })
		start = end
	}
	return lines
}

// source reads a file of the repository.
func (l *laptop) source(name string) string {
	l.t.Helper()
	text, err := os.ReadFile("../../" + name)
	l.check(err)
	return string(text)
}
