package daemonlog

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// dumpLines limits the dump that a hung daemon writes to the journal. Go's default dump of a master has thousands
	// of lines.
	dumpLines = 120
	// dumpFrames limits the stack frames shown per goroutine.
	dumpFrames = 12
	dumpBytes  = 4 << 20
)

// DumpWhenHung installs a handler for SIGABRT, which systemd's watchdog sends. The handler writes a short goroutine
// dump to w and exits.
func DumpWhenHung(ctx context.Context, w io.Writer) {
	abort := make(chan os.Signal, 1)
	signal.Notify(abort, syscall.SIGABRT)
	go func() {
		defer signal.Stop(abort)
		select {
		case <-abort:
		case <-ctx.Done():
			return
		}
		all := make([]byte, dumpBytes)
		fmt.Fprintln(w, "SIGABRT: goroutine dump of the daemon:")
		fmt.Fprint(w, shortDump(string(all[:runtime.Stack(all, true)])))
		os.Exit(2) // the exit code that the Go runtime uses
	}()
}

var (
	dumpHead      = lean.Regexp(`^goroutine \d+ .*?\[([^,\]]+)(?:, (\d+) minutes)?`)
	dumpArguments = lean.Regexp(`\([^()]*\)$`)
	dumpOffset    = lean.Regexp(` \+0x[0-9a-f]+$`)
)

// stuck is a group of goroutines with the same state and stack.
type stuck struct {
	state   string
	frames  string
	minutes int
	count   int
}

// rank orders groups by relevance, lowest first. Goroutines blocked on a lock or on I/O probably caused the hang; most
// others are idle.
func (s stuck) rank() int {
	switch {
	case strings.HasPrefix(s.state, "sync.Mutex"), strings.HasPrefix(s.state, "sync.RWMutex"), s.state == "semacquire":
		return 0
	case s.state == "syscall", s.state == "chan send", s.state == "running", s.state == "runnable":
		return 1
	}
	return 2
}

// shortDump summarizes the output of runtime.Stack for all goroutines.
func shortDump(all string) string {
	var list []*stuck
	for block := range strings.SplitSeq(strings.TrimSpace(all), "\n\n") {
		lines := strings.Split(block, "\n")
		head := dumpHead.FindStringSubmatch(lines[0])
		if head == nil || strings.Contains(block, ".dumpWhenHung.") {
			continue
		}
		one := stuck{state: head[1], frames: dumpCalls(lines[1:]), count: 1}
		_, _ = fmt.Sscan(head[2], &one.minutes) // absent during the first minute
		sameStack := func(s *stuck) bool { return s.state == one.state && s.frames == one.frames }
		if i := slices.IndexFunc(list, sameStack); i >= 0 {
			list[i].count++
			list[i].minutes = max(list[i].minutes, one.minutes)
			continue
		}
		list = append(list, &one)
	}
	lean.SortStableFunc(list, func(a, b *stuck) int { return cmp.Or(a.rank()-b.rank(), b.minutes-a.minutes) })
	var out strings.Builder
	lines := 0
	for i, s := range list {
		text := fmt.Sprintf("%d × %s, for %d min\n%s", s.count, s.state, s.minutes, s.frames)
		if lines += strings.Count(text, "\n"); lines >= dumpLines {
			fmt.Fprintf(&out, "and %d more stacks\n", len(list)-i)
			break
		}
		out.WriteString(text)
	}
	return out.String()
}

// dumpCalls formats a stack with one line per frame, innermost first.
func dumpCalls(lines []string) string {
	var out strings.Builder
	for i := 0; i+1 < len(lines) && i < 2*dumpFrames; i += 2 {
		call := dumpArguments.ReplaceAllString(lines[i], "")
		place := dumpOffset.ReplaceAllString(strings.TrimSpace(lines[i+1]), "")
		fmt.Fprintf(&out, "  %s %s\n", call, place[strings.LastIndex(place, "/")+1:])
	}
	return out.String()
}
