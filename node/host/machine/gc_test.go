package machine

import (
	"context"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestGCPercentIsCapped(t *testing.T) {
	for mb, want := range map[uint64]int{0: 200, 8: 200, 16: 100, 32: 50, 300: 50} {
		if got := gcPercentFor(mb << 20); got != want {
			t.Errorf("with %d MB: got %d, want %d", mb, got, want)
		}
	}
}

func TestGCPercentRisesOnlyWhileBusy(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(IdleGCPercent))
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { adaptGC(ctx, 500*time.Millisecond) })
	defer running.Wait()
	defer stop()
	percent := func() int { p, _ := readGC(); return p }
	runtest.Until(t, "a higher setting while busy", func() bool { runtime.GC(); return percent() > IdleGCPercent })
	runtest.Until(t, "the idle setting", func() bool { return percent() == IdleGCPercent })

	// A backup restores the setting that it found, which may be a busy one.
	debug.SetGCPercent(busyGCPercent)
	runtime.GC()
	runtest.Until(t, "the idle setting again", func() bool { return percent() == IdleGCPercent })
}
