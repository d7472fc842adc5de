package board

import (
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/master/loop"
)

// lostFor is how long a node reports the lost run of a job that has left it. No later run on this node can resolve that.
const lostFor = 24 * time.Hour

// findDeparted collects the jobs that have left the plan during a run, or after an interrupted one. old holds the entries
// of the previous plan.
func (b *board) findDeparted(old []*entry) {
	old, b.departed = slices.Concat(old, b.departed), nil
	for _, key := range slices.Sorted(maps.Keys(b.stored)) {
		named := func(e *entry) bool { return e.String() == key }
		r, parts := b.stored[key], strings.Split(key, "/")
		if r.Requested.IsZero() && !r.Interrupted || len(parts) != 3 || slices.ContainsFunc(b.entries, named) {
			continue
		}
		e := &entry{Ref: Ref{parts[0], parts[1], parts[2]}, record: r}
		if i := slices.IndexFunc(old, named); i >= 0 {
			e = old[i]
		}
		e.Interrupted, e.Served = true, time.Time{} // another node serves the due times now
		b.departed = append(b.departed, e)
	}
}

// lostRuns returns the failures of departed jobs, and the time until one expires. date is zero if it is unknown.
func (b *board) lostRuns(date time.Time) (failures []Failure, again time.Duration) {
	b.departed = slices.DeleteFunc(b.departed, func(e *entry) bool {
		at, left := e.Requested, lostFor
		if at.IsZero() && e.Failed != nil {
			at = e.Failed.Start.Add(time.Duration(e.Failed.Duration))
		}
		if !date.IsZero() {
			left -= date.Sub(at).Abs()
		}
		switch {
		case e.running:
		case e.Requested.IsZero() && e.Failed == nil, left <= 0, len(failures) == maxFailures/2:
			return true
		default:
			failures = append(failures, Failure{Ref: e.Ref, Error: "its last run on " + b.plan.Name + " was interrupted, and the job has moved"})
			again = loop.Earlier(again, left)
		}
		return false
	})
	return failures, again
}
