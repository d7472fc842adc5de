package masterconn

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/api"
)

// A link is not suspected while pings arrive. It is suspected once they have stopped for the limit, and again for
// as long as there is no answer.
func TestWatchSilenceFiresOnlyWithoutPings(t *testing.T) {
	t.Parallel()
	for link, late := range map[string]time.Duration{"": 200 * time.Millisecond, "wan": 3 * time.Second} {
		testWatchSilence(t, silenceLimitOf(link), late)
	}
}

// testWatchSilence has each ping of the master come so late.
func testWatchSilence(t *testing.T, limit, late time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var last atomic.Pointer[time.Time]
		var doubts atomic.Int32
		ping := func() {
			now := time.Now()
			last.Store(&now)
		}
		ping()
		go watchSilence(ctx, limit, func() time.Duration { return time.Since(*last.Load()) }, func() { doubts.Add(1) })
		expect := func(want int32, when string) {
			t.Helper()
			synctest.Wait()
			if got := doubts.Load(); got != want {
				t.Errorf("%d doubts %s, want %d", got, when, want)
			}
		}
		for range 100 {
			time.Sleep(api.SignOfLife + late)
			ping()
		}
		expect(0, "while the master pings")
		time.Sleep(limit - time.Millisecond)
		expect(0, "just before the limit")
		time.Sleep(2 * time.Millisecond)
		expect(1, "at the limit")
		time.Sleep(2 * limit)
		expect(3, "while there is no answer")
	})
}
