package board

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// lostFor is how long a node reports the lost run of a job that has left it, unless the job succeeds elsewhere.
const lostFor = 24 * time.Hour

// movedName names the part of a plan that lists the jobs with a lost run. The node that has such a job now reports when
// it has succeeded. Only then does the list of its old node include it, which ends the alert.
const movedName = "moved-jobs"

// sameRun is how far apart the replicas of a job may start for one due time.
const sameRun = 10 * time.Second

// movedJob is an entry of those lists.
type movedJob struct {
	Ref
	// LostAt is that of the Failure if the job has several replicas, whose success may be older than the lost run.
	LostAt int64 `json:"lost_at,omitempty"`
}

// movedJobs returns those lists by node. reported returns a node's part of its report.
func movedJobs(
	nodes []topology.Node, plans map[string][]workload.Instance, failures []Failure, reported func(string) []Failure,
) map[string][]movedJob {
	if len(failures) == 0 {
		return nil
	}
	lists := map[string][]movedJob{}
	for _, f := range failures {
		on := nodesFor(nodes, plans, f.App, f.Service, workload.DoRun)
		job := movedJob{Ref: f.Ref}
		switch {
		case len(on) == 0, slices.Contains(on, f.Node):
			continue
		case len(on) > 1 && f.LostAt == 0: // recorded before format 5
			continue
		case len(on) > 1:
			job.LostAt = f.LostAt
		}
		isSuccess := func(o Failure) bool { return o.Ref == job.Ref && o.LostAt == job.LostAt && o.Error == "" }
		succeeded := true
		for _, node := range slices.Compact(on) {
			lists[node] = append(lists[node], job)
			succeeded = succeeded && slices.ContainsFunc(reported(node), isSuccess)
		}
		if succeeded {
			lists[f.Node] = append(lists[f.Node], job)
		}
	}
	return lists
}

// moved returns the plan's entries for a job.
func (b *board) moved(ref Ref) []movedJob {
	var list []movedJob
	raw := b.plan.Features[movedName]
	if raw == nil || json.Unmarshal(raw, &list) != nil {
		return nil
	}
	return slices.DeleteFunc(list, func(job movedJob) bool { return job.Ref != ref })
}

// successes returns what to report for a rule without a failure: an entry for each lost run that it has made up for.
func (b *board) successes(e *entry) (list []Failure) {
	latest := slices.IndexFunc(e.runs, func(run workload.RuleRun) bool { return run.Error == "" })
	if latest < 0 { // there are none, or they were canceled
		return nil
	}
	for _, job := range b.moved(e.Ref) {
		if job.LostAt == 0 || e.runs[latest].Start.Sub(time.Unix(job.LostAt, 0)) > sameRun {
			list = append(list, Failure{Ref: e.Ref, LostAt: job.LostAt})
		}
	}
	return list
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
		if len(b.moved(e.Ref)) == 0 {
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
				Ref:    e.Ref,
				Error:  "its last run on " + b.plan.Name + " was interrupted, and the job has moved",
				LostAt: e.lastStart().Unix(),
			})
			again = loop.Earlier(again, left)
		}
		return false
	})
	return failures, again
}

// lastStart returns when the lost run of a departed job began.
func (e *entry) lastStart() time.Time {
	if e.Requested.IsZero() {
		return e.Failed.Start
	}
	return e.Requested
}
