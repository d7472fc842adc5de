package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	clusterName = "cluster"

	// DefaultKeep is how long backups are kept unless their policy says otherwise.
	DefaultKeep  = 7 * 24 * time.Hour
	defaultEvery = 24 * time.Hour

	clusterEvery, clusterKeep = time.Hour, 48 * time.Hour
	// settle is the time between data appearing and its first backup, so that a database is not stopped while it
	// initializes or boots. The cluster's backup follows a deploy after the same time.
	settle = 5 * time.Minute
	// A backup is late once it is overdue by its interval, within these bounds.
	minGrace, maxGrace = 15 * time.Minute, 6 * time.Hour
	// A node that is starting has attachTimeout to connect before a backup fails. It is retried every retryDelay.
	attachTimeout, retryDelay = 2 * time.Minute, 10 * time.Second

	alertFailed, alertStale = "BackupFailed", "BackupStale"
)

// task is data that is backed up to a target.
type task struct {
	workload.BackupPolicy
	name string
	// data is zero for the cluster's backup.
	data workload.Data
	// disk is the directory on the target for protected data that has a disk.
	disk string
}

func taskOf(d workload.Data) task {
	t := task{BackupPolicy: d.Protection.Backup, name: d.App + "/" + d.Name, data: d}
	t.Stop = t.Stop && !t.protected()
	if t.Every == 0 && t.protected() {
		t.Every = topology.Duration(time.Minute)
	}
	t.Every = cmp.Or(t.Every, topology.Duration(defaultEvery))
	t.Keep = cmp.Or(t.Keep, topology.Duration(DefaultKeep))
	return t
}

// tasks returns all tasks. The cluster's come last, so that they know of the volumes that were backed up before.
func (s *Service) tasks() (list []task) {
	targets := s.targets.Values()
	if len(targets) == 0 {
		return nil
	}
	for _, app := range s.h.Apps() {
		for _, d := range app.Data() {
			if d.Protection.Backup.To != "" {
				t := taskOf(d)
				if t.protected() {
					t.disk = s.Disks.Dir(d)
				}
				list = append(list, t)
			}
		}
	}

	// Volumes on one disk share an upload, so the most demanding policy applies to all of them.
	for i := range list {
		for _, o := range list {
			if t := &list[i]; t.sharesDisk(o) {
				t.Every = min(t.Every, o.Every)
				t.Keep = max(t.Keep, o.Keep)
			}
		}
	}

	for _, r := range targets {
		policy := workload.BackupPolicy{
			To:    r.Name,
			Every: topology.Duration(clusterEvery),
			Keep:  topology.Duration(clusterKeep),
		}
		list = append(list, task{BackupPolicy: policy, name: clusterName})
	}
	return list
}

func (t task) key() [2]string       { return [2]string{t.name, t.To} }
func (t task) is(other task) bool   { return t.key() == other.key() }
func (t task) every() time.Duration { return time.Duration(t.Every) }
func (t task) keep() time.Duration  { return time.Duration(t.Keep) }

// sharesDisk reports whether one upload serves both tasks.
func (t task) sharesDisk(o task) bool { return t.disk != "" && t.disk == o.disk && t.To == o.To }

// protected reports whether the data is on a mirrored disk, whose log is uploaded instead of archives.
func (t task) protected() bool { return t.data.Protection.Copies != nil }

// group returns the tasks that run together with t. The plain volumes of a service are taken at one instant, so that
// they match each other, unless the user has given them different targets or intervals.
func (t task) group(all []task, nodeOf func(task) string) (group []task) {
	if t.disk != "" {
		return slices.DeleteFunc(slices.Clone(all), func(o task) bool { return !t.sharesDisk(o) })
	} else if t.protected() || t.name == clusterName {
		return []task{t}
	}
	node := nodeOf(t)
	var candidates []workload.Data
	for _, o := range all {
		related := o.data.App == t.data.App && !o.protected() && o.To == t.To
		sameSchedule := o.Every == t.Every || o.Stop && t.Stop
		if related && sameSchedule && node != "" && nodeOf(o) == node {
			candidates = append(candidates, o.data)
		}
	}
	for _, d := range sharingServices(t.data, candidates) {
		group = append(group, taskOf(d))
	}
	return group
}

// sharingServices returns d, followed by the data in all that shares a service with it, directly or through other data.
func sharingServices(d workload.Data, all []workload.Data) []workload.Data {
	found := []workload.Data{d}
	for i := 0; i < len(found); i++ {
		for _, o := range all {
			sharesService := slices.ContainsFunc(o.Services, func(name string) bool {
				return slices.Contains(found[i].Services, name)
			})
			if !sharesService || o.App != d.App {
				continue
			}
			if !slices.ContainsFunc(found, func(f workload.Data) bool { return f.Key == o.Key }) {
				found = append(found, o)
			}
		}
	}
	return found
}

// state is what the leader knows about a task. Except in Status, its times are on the monotonic clock.
type state struct {
	Status
	hint string
	// interrupted means that Error is only a change of the leader, which needs no alert.
	interrupted bool
	// revision is that of the target's record, and disk that of the task.
	revision int64
	disk     string
	// listed is set once the target has been asked for the newest archive.
	listed bool
	// current is when the backup was last known to match the data.
	current time.Time
	// outline changes when the data appears or disappears, or the cluster's apps or nodes change. since is when it did.
	outline string
	since   time.Time
	// failures counts the attempts that have failed in a row, and failed is the time of the last one.
	failures int
	failed   time.Time
	// postponed is when an attempt last found that it must wait, and unavailable since when a node has been the cause.
	postponed, unavailable time.Time
	// diskWritten is the time of the last write in the backup of a disk, by its writer's clock.
	diskWritten time.Time
	// repeat means that the newest backup is unfinished or damaged.
	repeat bool
	// lacksImages means that the newest backup of the cluster's images is incomplete.
	lacksImages bool
	// claims is that of the task's packs, once an attempt has needed it.
	claims *packs.Summary
	upload func(context.Context, Job) error
}

// withState calls change with the state of a task, while holding s.mu. The state starts over if the task's target or
// disk has changed.
func (s *Service) withState(t task, change func(*state)) {
	r, _ := s.targets.Get(t.To)
	s.mu.Lock()
	defer s.mu.Unlock()
	states := s.laneOf(t).states
	st := states[t.key()]
	if st == nil || st.revision != r.Revision || st.disk != t.disk {
		now := time.Now()
		st = &state{
			Status:   Status{Name: t.name, App: t.data.App, Target: t.To},
			revision: r.Revision,
			disk:     t.disk,
			current:  now.Add(-t.every()),
			since:    now,
		}
		states[t.key()] = st
	}
	change(st)
}

// observe records the task's current outline, which is empty if its data is on no reachable node. A new outline
// shortens the backoff, and brings the cluster's backup forward.
func (st *state) observe(t task, outline string, now time.Time) {
	if outline != st.outline && outline != "" {
		st.since = now
		st.failures = min(st.failures, 1)
		if t.name == clusterName && st.outline != "" {
			st.dueBy(t, now.Add(settle))
		}
	}
	st.outline = outline
	notCreatedYet := outline == "" && st.listed && st.Archive.Name == ""
	if notCreatedYet {
		st.current = now.Add(-t.every())
		st.since = now
	}
}

// dueBy brings the next backup forward, unless it is due by then anyway.
func (st *state) dueBy(t task, at time.Time) {
	if current := at.Add(-t.every()); current.Before(st.current) {
		st.current = current
	}
}

// untilDue returns the time until the task should be attempted. The task is due if the result is not positive.
func (st *state) untilDue(t task, now time.Time) time.Duration {
	var wait time.Duration
	switch {
	case st.failures > 0:
		wait = t.backoff(st.failures) - now.Sub(st.failed)
	case st.listed:
		wait = t.every() - now.Sub(st.current)
	}
	if st.mustSettle(t) {
		untilSettled := min(settle, t.every()) - now.Sub(st.since)
		wait = max(wait, untilSettled)
	}
	untilRetry := retryDelay - now.Sub(st.postponed)
	return max(wait, untilRetry)
}

// backoff returns the delay after one or more failures in a row. It never exceeds the task's interval.
func (t task) backoff(failures int) time.Duration {
	doublings := min(failures-1, 6)
	if t.Stop { // each attempt may stop a service
		doublings = 2 * failures
	}
	return doubling.Nth(time.Minute, t.every(), doublings)
}

// mustSettle reports whether the next attempt waits after the data has appeared: see settle.
func (st *state) mustSettle(t task) bool {
	if !st.listed { // the attempt only lists the target
		return false
	}
	if t.name == clusterName || t.protected() {
		return false
	}
	// An unfinished or damaged backup is repeated without this delay, unless that would stop a service.
	return t.Stop || !st.repeat
}

// late reports whether the backup is overdue by more than its grace period.
func (st *state) late(t task, now time.Time) bool {
	grace := min(max(t.every(), minGrace), maxGrace)
	return now.Sub(st.current) > t.every()+grace
}

// step attempts the task that has been due for the longest time, and returns the delay until the next step.
func (s *Service) step(ctx context.Context, l *lane) (again time.Duration) {
	if s.h.Suspension().Active() {
		s.suspendedAt.Store(new(time.Now()))
		return 0
	}
	all := slices.DeleteFunc(s.tasks(), func(t task) bool { return s.laneOf(t) != l })

	// Forget the tasks that are gone, and all of them in a new term, because another leader may have made backups.
	s.mu.Lock()
	for key := range l.states {
		newTerm := l.term != nil && l.term != ctx
		if newTerm || !slices.ContainsFunc(all, func(t task) bool { return t.key() == key }) {
			delete(l.states, key)
		}
	}
	l.term = ctx
	s.mu.Unlock()

	var due *task
	var overdue time.Duration
	var listed bool
	for _, t := range all {
		if t.dir() == "" {
			continue
		}
		outline := s.outline(t)
		s.withState(t, func(st *state) {
			now := time.Now()
			appeared := st.outline == "" && outline != ""
			if appeared && st.Archive.Name != "" && st.Error == "" {
				st.listed = false // the data that has returned may be another volume of this name
			}
			st.observe(t, outline, now)
			if wait := st.untilDue(t, now); wait > 0 {
				again = loop.Earlier(again, wait)
			} else if due == nil || -wait > overdue {
				due = &t
				overdue = -wait
				listed = st.listed
			}
		})
	}

	switch {
	case due == nil:
		return again
	case listed:
		_ = s.run(ctx, due.group(all, s.outline), false) // recorded in the state
	default:
		s.loadSchedule(ctx, *due)
	}
	return time.Millisecond
}

// outline returns the node or disk of a task's data, or a summary of the cluster's apps, nodes and data.
func (s *Service) outline(t task) string {
	if t.protected() {
		return t.disk
	} else if t.name != clusterName {
		node, err := s.places.Where(t.data)
		// A conflict means that several nodes have the data. An attempt then raises the alert.
		if err != nil && api.Classify(err).Kind != api.KindConflict {
			return ""
		}
		return cmp.Or(node.ID, "several")
	}
	var parts []string
	for _, app := range s.h.Apps() {
		parts = append(parts, fmt.Sprint(app.Name, "@", app.Revision))
	}
	for _, n := range s.h.Cluster.Nodes() {
		parts = append(parts, n.ID)
	}
	for _, l := range s.places.Locations() {
		parts = append(parts, l.Key+"@"+l.Node)
	}
	slices.Sort(parts)
	return strings.Join(parts, " ")
}

// loadSchedule learns from the target when a task is due. It is due now if the clock has gone back or stood still since
// the newest archive, as it does on a board that starts in 1970.
func (s *Service) loadSchedule(ctx context.Context, t task) {
	ctx, leave, err := s.awaitTurn(ctx, t)
	if err != nil {
		return
	}
	defer leave()

	st, err := s.Open(ctx, t.To)
	var series *Series
	var l Listing
	var meta map[string]string
	if err == nil {
		series, l, err = s.listSeries(ctx, st, t)
		if list := parseArchives(l.Complete); err == nil && len(list) > 0 && t.name != clusterName {
			meta, err = st.Meta(ctx, list[len(list)-1].Name)
		}
		st.Close()
	}
	if err != nil {
		s.recordOutcome(t, err, true)
		return
	}

	deleted := s.recreatedSince(ctx, t.data, meta)
	s.withState(t, func(st *state) {
		if st.listed { // by a manual backup
			return
		}
		st.listed = true
		st.failures = 0
		st.Error = ""
		st.Waiting = ""
		st.unavailable = time.Time{}
		if t.protected() {
			st.Last, st.diskWritten = s.Disks.Uploaded(l)
		} else if list := parseArchives(l.Complete); len(list) > 0 {
			st.Archive = list[len(list)-1]
			st.Archive.describe(meta)
			st.Last = st.Archive.Time
			st.Changed = st.Archive.Inconsistent != ""
			st.Archive.Deleted = deleted
			if deleted {
				st.Last = time.Time{}
				st.Changed = false
			}
		}
		age := s.h.Now().Sub(st.Last)
		if series.unfinished {
			st.markUnusable(errInterrupted)
		} else if age > time.Second {
			st.current = time.Now().Add(-min(age, t.every()))
		}
	})
	if series.unfinished {
		s.h.Event(workload.Event{
			Kind: "BackupInterrupted", App: t.data.App, Severity: workload.SeverityWarning,
			Message: fmt.Sprintf("app %s: the last backup of volume %s to %s was not finished, and is repeated",
				t.data.App, t.data.Name, t.To),
		})
	}
	s.h.Changed()
}

// ReadFailed records an error in reading the newest backup of d. If the backup is damaged, it is no longer
// reported as ok, and the next one replaces it even if the data is unchanged.
func (s *Service) ReadFailed(d workload.Data, err error) {
	for _, t := range s.tasks() {
		if t.is(taskOf(d)) && errors.Is(err, ErrDamaged) {
			e := api.Conflictf("%s", api.Classify(err).Message).WithHint("run `piccolo backup now %s`", t.name)
			s.withState(t, func(st *state) { st.markUnusable(e) })
			s.h.Changed()
		}
	}
}

// markUnusable reports why the newest backup is unusable, and makes the next attempt upload even unchanged data.
func (st *state) markUnusable(e *api.Error) {
	st.repeat = true
	st.setError(e)
}

func (st *state) setError(e *api.Error) {
	st.Error = fmt.Sprintf("%.500s", api.Words(e.Message))
	st.hint = e.Hint
	st.interrupted = e == errInterrupted
}

// recordOutcome stores the outcome of an attempt. An interruption does not count as a failure until attachTimeout has
// passed. With mayWait, the same holds for an unavailable node.
func (s *Service) recordOutcome(t task, err error, mayWait bool) {
	s.withState(t, func(st *state) {
		if err != nil {
			st.fail(err, mayWait, time.Now())
			return
		}
		st.Last = s.h.Now().UTC()
		st.current = time.Now()
		st.failures = 0
		st.Error = ""
		st.Waiting = ""
		st.listed = true
		st.repeat = false
		st.unavailable = time.Time{}
	})
	s.h.Changed()
}

// fail counts a failed attempt, or only postpones the task if the cause should pass: see Service.recordOutcome.
func (st *state) fail(err error, mayWait bool, now time.Time) {
	e := api.Classify(err)
	awaitsNode := mayWait && e.Kind == api.KindUnavailable
	temporary := awaitsNode || errors.Is(e, op.ErrInterrupted)
	if temporary && st.unavailable.IsZero() {
		st.unavailable = now
	}
	withinTimeout := temporary && now.Sub(st.unavailable) < attachTimeout
	if errors.Is(err, ErrNotReady) || withinTimeout {
		st.postponed = now
		st.Waiting = fmt.Sprintf("%.500s", api.Words(e.Message))
		return
	}
	st.Waiting = ""
	st.failures++
	st.failed = now
	st.setError(e)
}

func (s *Service) statuses(tasks []task) []Status {
	out := []Status{}
	for _, t := range tasks {
		var lacksImages bool
		s.withState(t, func(st *state) {
			st.Late = st.late(t, time.Now())
			lacksImages = st.lacksImages
			out = append(out, st.Status)
		})
		if t.name == clusterName {
			out[len(out)-1].Lacks = s.lacking(lacksImages)
		}
	}
	return out
}

func (s *Service) alerts() (out []workload.Alert) {
	suspendedAt := s.suspendedAt.Load()
	catchingUp := suspendedAt != nil && time.Since(*suspendedAt) < minGrace
	for _, t := range s.tasks() {
		raise := func(kind string, severity workload.Severity, text, hint string) {
			out = append(out, workload.Alert{
				ID: t.name + "/" + t.To, Kind: kind, App: t.data.App, Severity: severity,
				Message: fmt.Sprintf("the backup of %s to %s %s", t.label(), t.To, text), Hint: hint,
			})
		}
		s.withState(t, func(st *state) {
			if st.Error != "" && !st.interrupted {
				hint := cmp.Or(st.hint, "it is retried automatically")
				raise(alertFailed, workload.SeverityWarning, "failed: "+st.Error, hint)
			}
			if st.late(t, time.Now()) && !catchingUp {
				raise(alertStale, workload.SeverityError, "is overdue", "run `piccolo backup status` to see the cause")
			}
		})
	}
	return out
}

// label names the task's data in messages.
func (t task) label() string {
	if t.name == clusterName {
		return "the cluster"
	} else if t.name == imagesName {
		return "the cluster's images"
	}
	return t.name
}
