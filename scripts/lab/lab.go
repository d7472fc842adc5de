//go:build lab

package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

// Options selects the kind of boards. The zero value uses this machine's system and a bridge.
type Options struct {
	Base   string // "host" (default), "bookworm", "trixie", "docker", "firewalls", "updates", "bookworm-ssh", "trixie-ssh", "pios", "dietpi", "arm64", "arm64-16k" or "armhf"
	Switch string // "bridge" (default), or "tap", which can delay
	DataMB int    // size of the data disk, at least 16; default 2048
}

func (o Options) args() []string {
	var args []string
	if o.Base != "" {
		args = append(args, "--base", o.Base)
	}
	if o.Switch != "" {
		args = append(args, "--switch", o.Switch)
	}
	if o.DataMB != 0 {
		args = append(args, "--data-mb", strconv.Itoa(o.DataMB))
	}
	return args
}

// Lab belongs to one test. Unless documented otherwise, a method that fails stops the test.
type Lab struct {
	Script
	t      testing.TB
	boards []*Board
}

// Board is one host of a lab, called board1, board2, and so on.
type Board struct {
	Name string
	lab  *Lab
}

// owner is whose labs those of tests are.
const owner = "test"

var labs atomic.Int64

// Up starts a lab and removes it when the test ends. The boards get the binary in $PICCOLO_BIN, or else bin/piccolo.
func Up(t testing.TB, boards int, o Options) *Lab {
	t.Helper()
	l := New(t)
	l.mustRun(append([]string{"up", strconv.Itoa(boards)}, o.args()...)...)
	for i := range boards {
		l.boards = append(l.boards, &Board{Name: fmt.Sprintf("board%d", i+1), lab: l})
	}
	t.Cleanup(l.logConsoleErrors)
	return l
}

// logConsoleErrors shows why spawned commands have exited, if the test has failed. Their errors reach only the console.
func (l *Lab) logConsoleErrors() {
	if !l.t.Failed() {
		return
	}
	for _, b := range l.boards {
		console, err := os.ReadFile(filepath.Join(l.Dir(), "boards", b.Name, "console.log"))
		if err != nil {
			continue // the test has removed the lab
		}
		for line := range strings.Lines(string(console)) {
			if strings.HasPrefix(line, "Error: ") || strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
				l.t.Logf("console of %s: %s", b.Name, strings.TrimSpace(line))
			}
		}
	}
}

// New returns a lab that has not been started. It is removed when the test ends.
func New(t testing.TB) *Lab {
	t.Helper()
	script, err := Find()
	if err != nil {
		t.Fatal(err)
	}
	if err := script.EndOrphans(t.Context(), owner); err != nil {
		t.Error(err)
	}
	l := &Lab{t: t, Script: script.Own(owner, labs.Add(1))}
	t.Cleanup(l.Down)
	return l
}

func (l *Lab) mustRun(args ...string) string {
	l.t.Helper()
	out, err := l.Run(l.t.Context(), nil, args...)
	if err != nil {
		l.t.Fatal(err)
	}
	return out
}

// Down removes the lab. It is idempotent and may be called from a cleanup function.
func (l *Lab) Down() {
	l.t.Helper()
	if _, err := l.Run(context.Background(), nil, "down"); err != nil {
		l.t.Error(err)
	}
}

// Board returns board number n, counting from 1.
func (l *Lab) Board(n int) *Board { return l.boards[n-1] }

// Switch returns the host at 10.77.0.1, which shares this machine's files. It supports only the methods that run commands.
func (l *Lab) Switch() *Board { return &Board{Name: "switch", lab: l} }

// With returns the same lab, but reports failures to the subtest t.
func (l *Lab) With(t testing.TB) *Lab {
	sub := &Lab{t: t, Script: l.Script}
	for _, b := range l.boards {
		sub.boards = append(sub.boards, &Board{Name: b.Name, lab: sub})
	}
	return sub
}

// Boards returns all boards in order.
func (l *Lab) Boards() []*Board { return l.boards }

// Add starts one more board.
func (l *Lab) Add(o Options) *Board {
	l.t.Helper()
	b := &Board{Name: strings.TrimSpace(l.mustRun(append([]string{"add"}, o.args()...)...)), lab: l}
	l.boards = append(l.boards, b)
	return b
}

// Cut drops all packets between two boards.
func (l *Lab) Cut(a, b *Board) {
	l.t.Helper()
	l.mustRun("cut", a.Name, b.Name)
}

// CutOneWay drops the packets from one board to the other.
func (l *Lab) CutOneWay(from, to *Board) {
	l.t.Helper()
	l.mustRun("cut", from.Name, to.Name, "--one-way")
}

// Behind puts boards behind their own NAT router, so that they are unreachable from outside.
func (l *Lab) Behind(boards ...*Board) {
	l.t.Helper()
	l.mustRun("behind", names(boards))
}

// names of boards, as one argument.
func names(boards []*Board) string {
	var out []string
	for _, b := range boards {
		out = append(out, b.Name)
	}
	return strings.Join(out, ",")
}

// BehindMobile is like Behind, but the router also changes ports and drops packets.
func (l *Lab) BehindMobile(boards ...*Board) {
	l.t.Helper()
	l.mustRun("behind", names(boards), "--mobile")
}

// Heal removes every cut, packet loss and delay.
func (l *Lab) Heal() {
	l.t.Helper()
	l.mustRun("heal")
}
