package runner

import (
	"context"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// TestStorageIsSyncedOnceAfterCreation: what was made is written to the disk once, when the last of it runs; a start
// alone makes nothing.
func TestStorageIsSyncedOnceAfterCreation(t *testing.T) {
	run(t, func(r *rig) {
		r.stop()
		var started []int
		r.opts.Settle = func(context.Context) error {
			started = append(started, r.count("start"))
			return nil
		}
		r.engine.lives["a"] = life{runs: 2 * time.Second, code: 1}
		r.start()
		var all []workload.Instance
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			all = append(all, instance(name))
		}
		r.applyPlan(all...)
		r.after(time.Second)
		if !slices.Equal(started, []int{6}) {
			t.Errorf("settled after so many starts: %v, want once, after all 6", started)
		}
		r.after(5 * time.Second)
		if r.count("start") < 7 || len(started) != 1 {
			t.Errorf("%d starts, settled %d times", r.count("start"), len(started))
		}
	})
}
