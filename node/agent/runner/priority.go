package runner

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// byPriority returns the units with the highest priority first.
func (w *Runner) byPriority() []*unit {
	return lean.SortedStableFunc(slices.Values(w.order), func(a, b *unit) int { return b.rank() - a.rank() })
}

func (u *unit) rank() int {
	if u.want == nil {
		return 0
	}
	return u.want.Priority.Rank()
}

// priorityWait returns why u must wait for a unit of another priority, or "". It waits for displaced containers to free
// their memory and, before its first start, for containers of a higher priority that are being started.
func (w *Runner) priorityWait(u *unit) string {
	for _, o := range w.order {
		firstStart := !o.seenRunning && (o.busy == opInspect || o.busy == opStart)
		switch {
		case o.was != nil && o.was.Displaced && o.state == workload.StateStopping && o.rank() < u.rank():
			return "waiting for an instance with a lower priority to stop"
		case o.want != nil && o.rank() > u.rank() && !u.seenRunning && firstStart:
			return "waiting for an instance with a higher priority to start"
		}
	}
	return ""
}
