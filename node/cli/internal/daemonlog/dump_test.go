package daemonlog

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// Goroutines blocked on a lock come first, equal stacks are merged, and the length is limited.
func TestShortDumpMergesStacksAndPutsLocksFirst(t *testing.T) {
	var lock sync.Mutex
	var waiting sync.WaitGroup
	end := make(chan struct{})
	for range 300 {
		waiting.Go(func() { <-end })
	}
	lock.Lock()
	for range 3 {
		waiting.Go(func() { lock.Lock(); defer lock.Unlock() })
	}
	all := make([]byte, dumpBytes)
	got := ""
	for !strings.HasPrefix(got, "3 × sync.Mutex.Lock") { // until all three are blocked
		got = shortDump(string(all[:runtime.Stack(all, true)]))
	}
	lock.Unlock()
	close(end)
	waiting.Wait()
	if first, _, _ := strings.Cut(got, "\n300 × chan receive"); !strings.Contains(first, "TestShortDumpMergesStacksAndPutsLocksFirst") || strings.Count(got, "\n") > dumpLines {
		t.Errorf("it says\n%s", got)
	}

	var many strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&many, "goroutine %d [select, %d minutes]:\nmain.f%d(0x1, {0x2, 0x3})\n\t/src/main.go:%d +0x1f\n\n", i, i, i, i)
	}
	got = shortDump(many.String())
	if !strings.HasPrefix(got, "1 × select, for 1999 min\n  main.f1999 main.go:1999\n") || strings.Count(got, "\n") > dumpLines || !strings.HasSuffix(got, "more stacks\n") {
		t.Errorf("it says\n%s", got)
	}
}
