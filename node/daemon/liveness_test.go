package daemon

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestSlowIsNotHung: a part that needs most of a minute ends no sign of life, and one
// that never answers does.
func TestSlowIsNotHung(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		hung := make(chan struct{})
		var signs, takes atomic.Int64
		takes.Store(int64(50 * time.Second))
		l := liveness{alive: func() { signs.Add(1) }, status: func(string) {}, logger: slog.New(slog.DiscardHandler), ask: func(context.Context) string {
			if takes.Load() == 0 {
				<-hung
			}
			time.Sleep(time.Duration(takes.Load()))
			return ""
		}}
		go l.run(ctx)
		in := func(d time.Duration) int64 {
			before := signs.Load()
			time.Sleep(d)
			synctest.Wait()
			return signs.Load() - before
		}
		if got := in(10 * time.Minute); got != 150 {
			t.Errorf("a slow part: %d signs of life in 10 minutes, want 150", got)
		}
		takes.Store(0)
		in(2 * time.Minute)
		if got := in(10 * time.Minute); got != 0 {
			t.Errorf("a part that hangs: %d signs of life, want none", got)
		}
		takes.Store(int64(time.Second))
		close(hung)
		if got := in(time.Minute); got < 14 {
			t.Errorf("got %d heartbeats in a minute after recovery, want at least 14", got)
		}
		cancel()
		time.Sleep(time.Minute) // the last answer comes
	})
}

// TestRestartIsNoSilence: the parts restart within the process, which may take most of
// a minute on a busy machine.
func TestRestartIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		p := newParts()
		var signs atomic.Int64
		go liveness{ask: p.ask, alive: func() { signs.Add(1) }, status: func(string) {}, logger: slog.New(slog.DiscardHandler)}.run(ctx)
		for range 10 {
			p.set(func() string { return "" })
			time.Sleep(10 * time.Second)
			p.set(nil)
			time.Sleep(50 * time.Second)
		}
		synctest.Wait()
		if got := signs.Load(); got < 149 {
			t.Errorf("%d signs of life in 10 minutes, want one every 4 s", got)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		before := signs.Load()
		time.Sleep(time.Minute)
		synctest.Wait()
		if signs.Load() != before {
			t.Error("a start that hangs gives signs of life")
		}
		cancel()
		synctest.Wait()
	})
}
