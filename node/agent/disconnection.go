package agent

import (
	"errors"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// silenceName is the cache entry that holds the disconnectionRecord.
const silenceName = "silence"

// silenceFirst is how long a disconnection must last before it is saved. Most end sooner and cause no disk write.
const silenceFirst = 15 * time.Second

// disconnectionRecord is stored on disk while no master is reachable, so that a reboot does not reset the time spent
// disconnected.
type disconnectionRecord struct {
	// Since is when the node went offline, by its wall clock. It is for display only.
	Since time.Time `json:"since"`
	// Up is Since on the same clock as From, or 0 if Since was in an earlier boot.
	Up time.Duration `json:"up,omitempty"`
	// Boot is the boot ID when the record was written. From is the last contact with a master on the boot-time clock,
	// which includes suspend. It is exact within the same boot.
	Boot string        `json:"boot"`
	From time.Duration `json:"from"`
	// Counts is the duration to assume after a reboot: the longest that the disconnection could have lasted before the
	// next record was due.
	Counts time.Duration `json:"counts"`
}

// disconnection tracks how long the node has been without a master.
type disconnection struct {
	from time.Duration // on the boot-time clock; negative if before this boot
	// kept is true if a record exists on disk; heard is true if that disconnection has ended.
	kept, heard bool
	due         time.Duration // duration at which the next record is due, or 0 for none
	counts      time.Duration // Counts of the saved record
}

// lasted returns the duration of the disconnection at daemon startup.
func (r disconnectionRecord) lasted(boot string, now time.Duration) time.Duration {
	if r.Boot == boot && boot != "" && now >= r.From {
		return now - r.From
	}
	return r.Counts
}

// following returns the duration at which the next record is due. It grows by an eighth, so that even a long
// disconnection causes few writes.
func following(length time.Duration) time.Duration { return length + max(length/8, silenceFirst) }

// loadDisconnection restores the disconnection saved by a previous daemon and returns its duration.
func (a *Agent) loadDisconnection() time.Duration {
	now := a.opts.Clock.Now()
	a.disconnection = disconnection{from: now, due: silenceFirst}
	r, err := cache.Load[disconnectionRecord](a.opts.Cache, silenceName)
	switch {
	case errors.Is(err, cache.ErrNotFound):
		return 0
	case err != nil:
		a.opts.Logger.Warn("cannot read the time spent offline; counting from now", "error", err)
		a.disconnection.kept = true
		return 0
	}
	lasted := r.Value.lasted(a.opts.BootID, now)
	// A new record is due immediately. Otherwise the duration would never grow on a node that reboots repeatedly.
	a.disconnection = disconnection{from: now - lasted, kept: true, due: lasted, counts: r.Value.Counts}
	a.since = moment{at: r.Value.Since}
	if r.Value.Boot == a.opts.BootID && a.opts.BootID != "" {
		a.since.up = r.Value.Up
	}
	return lasted
}

// endDisconnection records that a master has acknowledged the heartbeat sent at the given time.
func (a *Agent) endDisconnection(sent time.Duration) {
	a.mu.Lock()
	s := &a.disconnection
	s.from = max(s.from, sent)
	s.heard = true
	s.due = silenceFirst
	kept := s.kept
	a.mu.Unlock()
	if kept {
		wake.Up(a.wake.silence)
	}
}

// watchDisconnection keeps the disconnectionRecord up to date until done is closed.
func (a *Agent) watchDisconnection(done <-chan struct{}) error {
	alarm, err := a.opts.Clock.Alarm()
	if err != nil {
		return err
	}
	defer alarm.Close()
	for {
		alarm.Set(a.recordDisconnection())
		select {
		case <-a.wake.silence:
		case <-alarm.C():
		case <-done:
			return nil
		}
	}
}

// recordDisconnection writes or removes the record if that is due. It returns when to call it again, or 0 to wait for a
// change.
func (a *Agent) recordDisconnection() time.Duration {
	now := a.opts.Clock.Now()
	a.mu.Lock()
	s := a.disconnection
	mode := a.status.Mode
	since := a.redated(a.since)
	longest := a.longestStopAfter()
	a.mu.Unlock()
	length := now - s.from
	switch {
	case mode.Attached():
		if s.kept && s.heard {
			a.disconnectionSaved(a.opts.Cache.Remove(silenceName), false, silenceFirst)
		}
		return 0
	case s.kept && !s.heard && s.counts > longest: // past every instance's StopAfter
		return 0
	case length < s.due:
		return s.from + s.due
	}
	if !s.kept || s.heard { // save the latest view in case of a power cut
		a.saveView()
	}
	r := disconnectionRecord{
		Since:  since.at,
		Up:     since.up,
		Boot:   a.opts.BootID,
		From:   s.from,
		Counts: following(length),
	}
	_, err := cache.Save(a.opts.Cache, silenceName, r)
	a.disconnectionSaved(err, true, r.Counts)
	return s.from + r.Counts
}

// disconnectionSaved handles the result of writing (kept) or removing the record.
func (a *Agent) disconnectionSaved(err error, kept bool, due time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.disconnection.due = due
	if err != nil {
		a.opts.Logger.Warn("cannot save the time spent offline", "error", err)
		return
	}
	a.disconnection.kept = kept
	a.disconnection.heard = false
	a.disconnection.counts = due
}

// longestStopAfter returns the largest StopAfter in the plan. The caller must hold mu.
func (a *Agent) longestStopAfter() time.Duration {
	var longest time.Duration
	for _, i := range a.plan.Instances {
		longest = max(longest, time.Duration(i.Spec.StopAfter))
	}
	return longest
}

// leaseGrant is a master's acknowledgment of a heartbeat. The lease runs for lasts, starting at sent. It is valid only
// once the node has applied the given plan revision, because an older plan may contain exclusive instances that now run
// elsewhere.
type leaseGrant struct {
	sent, lasts time.Duration
	revision    int64
}

// acknowledged handles the reply to the heartbeat sent at the given time.
func (a *Agent) acknowledged(sent time.Duration, reply workload.HeartbeatReply) {
	a.mu.Lock()
	if sent >= a.lease.sent { // replies may arrive out of order
		a.lease = leaseGrant{sent: sent, lasts: reply.Lease, revision: reply.PlanRevision}
	}
	a.mu.Unlock()
	a.work.MasterSeen(sent)
	a.endDisconnection(sent)
	a.publishLease()
}

// publishLease passes the latest lease to the runner if it is valid. A node with a contested plan accepts the lease
// only if the masters' plan contains all of its exclusive instances. The masters cannot guarantee that any others are
// not running elsewhere.
func (a *Agent) publishLease() {
	a.mu.Lock()
	applied := a.plan.Revision
	if a.agreed {
		applied = max(applied, a.status.Contested)
	}
	w := a.lease
	counts := a.lease.lasts > 0 && a.lease.revision <= applied
	a.mu.Unlock()
	if counts {
		a.work.Acknowledged(w.sent, w.lasts)
	}
}
