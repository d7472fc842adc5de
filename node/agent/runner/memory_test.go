package runner

import (
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

func TestKillForLackOfMemoryIsShownDuringTheNextRun(t *testing.T) {
	run(t, func(r *rig) {
		var kills atomic.Uint64
		kills.Store(7) // before any container ran
		r.stop()
		r.opts.OOMKills = kills.Load
		r.start()
		r.behave("web", life{runs: time.Minute, code: 137})
		r.behave("crash", life{runs: time.Minute, code: 1})
		r.applyPlan(instance("web"), instance("crash"))
		r.after(90 * time.Second)
		r.want("web", workload.StateRunning, "") // someone else sent the SIGKILL

		kills.Add(1)
		r.after(time.Minute)
		const reason = "the previous run was killed (exit code 137) after 1m0s, probably for lack of memory"
		if s := r.want("web", workload.StateRunning, reason); s.ReasonCode != workload.ReasonOutOfMemory {
			t.Errorf("the code is %q, want %q", s.ReasonCode, workload.ReasonOutOfMemory)
		}
		r.want("crash", workload.StateRunning, "")

		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
	})
}
