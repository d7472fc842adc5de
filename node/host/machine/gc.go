package machine

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// IdleGCPercent is half of Go's default. That saves 3 MB on a master, and costs an idle node one short collection
	// per minute.
	IdleGCPercent = 50
	// busyGCPercent applies while collections are less than busyWithin apart, as far as it allows no more than
	// maxGarbage bytes. It ends after calmAfter without such a collection.
	busyGCPercent = 200
	maxGarbage    = 16 << 20
	busyWithin    = 2 * time.Second
	calmAfter     = 10 * time.Second
)

// AdaptGC makes the garbage collector run less often while the process is busy, and returns the memory afterwards. It
// runs until ctx is done, and wakes only after a collection. It leaves a setting below IdleGCPercent alone.
func AdaptGC(ctx context.Context) error {
	adaptGC(ctx, calmAfter)
	return nil
}

func adaptGC(ctx context.Context, calmAfter time.Duration) {
	defer lowerGC()
	collected := make(chan struct{}, 1)
	watch := func() { runtime.AddCleanup(new([64]byte), func(c chan struct{}) { wake.Up(c) }, collected) }
	var last time.Time
	var calm <-chan time.Time
	for watch(); ; {
		select {
		case <-collected:
			watch()
			percent, scanned := readGC()
			busy := time.Since(last) < busyWithin
			last = time.Now()
			if percent > IdleGCPercent || busy && percent == IdleGCPercent {
				percent = gcPercentFor(scanned)
				debug.SetGCPercent(percent)
			}
			if percent > IdleGCPercent && (busy || calm == nil) {
				calm = time.After(calmAfter)
			}
		case <-calm:
			calm = nil
			if lowerGC() {
				last = time.Time{}
				debug.FreeOSMemory()
			}
		case <-ctx.Done():
			return
		}
	}
}

// gcPercentFor returns the busy setting for the given amount of live memory.
func gcPercentFor(live uint64) int {
	return int(min(max(100*maxGarbage/max(live, 1), IdleGCPercent), busyGCPercent))
}

// lowerGC returns to IdleGCPercent, and reports whether the setting was higher.
func lowerGC() bool {
	percent, _ := readGC()
	if percent > IdleGCPercent {
		debug.SetGCPercent(IdleGCPercent)
	}
	return percent > IdleGCPercent
}

// readGC returns the current setting, and the bytes that it is a percentage of.
func readGC() (percent int, live uint64) {
	samples := []metrics.Sample{
		{Name: "/gc/gogc:percent"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/stack:bytes"},
		{Name: "/gc/scan/globals:bytes"},
	}
	metrics.Read(samples)
	for _, s := range samples[1:] {
		live += s.Value.Uint64()
	}
	return int(samples[0].Value.Uint64()), live
}
