package board

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
)

// lostFor is how long a node reports the lost run of a job that has left it, unless the job succeeds elsewhere.
const lostFor = 24 * time.Hour

// movedName names the part of a plan that lists the jobs with a lost run. The node that has such a job now reports when
// it has succeeded. Only then does the list of its old node include it, which ends the alert.
const movedName = "moved-jobs"

// movedJobs returns those lists by node. It omits jobs on several nodes, whose success may be older than the lost run.
func movedJobs(h *feature.Host, plans map[string][]workload.Instance) map[string][]Ref {
	lists := map[string][]Ref{}
	for _, f := range Failures(h) {
		on := nodesFor(h.Cluster.Nodes(), plans, f.App, f.Service, workload.DoRun)
		if len(on) != 1 || on[0] == f.Node {
			continue
		}
		lists[on[0]] = append(lists[on[0]], f.Ref)
		there, _ := feature.Reported[[]Failure](h, on[0], partName)
		if slices.ContainsFunc(there, func(o Failure) bool { return o.Ref == f.Ref && o.Error == "" }) {
			lists[f.Node] = append(lists[f.Node], f.Ref)
		}
	}
	return lists
}

// moved reports whether the plan lists the job.
func (b *board) moved(ref Ref) bool {
	var list []Ref
	raw := b.plan.Features[movedName]
	return raw != nil && json.Unmarshal(raw, &list) == nil && slices.Contains(list, ref)
}

// findDeparted collects the jobs that have left the plan during a run, or after an interrupted one. old holds the
// entries of the previous plan.
func (b *board) findDeparted(old []*entry) {
	old = slices.Concat(old, b.departed)
	b.departed = nil
	for _, key := range slices.Sorted(maps.Keys(b.stored)) {
		named := func(e *entry) bool { return e.String() == key }
		r := b.stored[key]
		parts := strings.Split(key, "/")
		if r.Requested.IsZero() && !r.Interrupted || len(parts) != 3 || slices.ContainsFunc(b.entries, named) {
			continue
		}
		e := &entry{Ref: Ref{App: parts[0], Service: parts[1], Name: parts[2]}, record: r}
		if i := slices.IndexFunc(old, named); i >= 0 {
			e = old[i]
		}
		e.Interrupted = true
		e.Served = time.Time{} // another node serves the due times now
		if !b.moved(e.Ref) {
			b.departed = append(b.departed, e)
		}
	}
}

// lostRuns returns the failures of departed jobs, and the time until one expires. date is zero if it is unknown.
func (b *board) lostRuns(date time.Time) (failures []Failure, again time.Duration) {
	b.departed = slices.DeleteFunc(b.departed, func(e *entry) bool {
		at := e.Requested
		left := lostFor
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
			failures = append(failures, Failure{
				Ref:   e.Ref,
				Error: "its last run on " + b.plan.Name + " was interrupted, and the job has moved",
			})
			again = loop.Earlier(again, left)
		}
		return false
	})
	return failures, again
}
