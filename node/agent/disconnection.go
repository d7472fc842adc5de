package agent

import (
	"errors"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// silenceName is what the node keeps while it hears no master.
const silenceName = "silence"

// silenceFirst is how long a silence lasts at least before it is kept: most are
// over by then, and cost the flash nothing.
const silenceFirst = 15 * time.Second

// disconnectionRecord is on the disk while no master is heard, so that a reboot does not
// start the silence over.
type disconnectionRecord struct {
	// Since when the node is offline, by its own clock, for people.
	Since time.Time `json:"since"`
	// Up is Since by the same clock as From; 0 where it was before that run.
	Up time.Duration `json:"up,omitempty"`
	// Boot is the machine's run in which the record was written, and From the
	// clock that counts suspend when a master was heard last: in the same run that
	// is exact.
	Boot string        `json:"boot"`
	From time.Duration `json:"from"`
	// Counts is how long the silence has lasted where that run is over: as long as
	// it could have lasted before the next record.
	Counts time.Duration `json:"counts"`
}

// disconnection is since when the node hears no master.
type disconnection struct {
	from time.Duration // by the clock that counts suspend; negative is before the boot
	// kept: there is a record; heard: it is of a silence that is over.
	kept, heard bool
	due         time.Duration // the length of the silence at the next record, 0 for none
	counts      time.Duration // the record's
}

// lasted is the length of the silence by a record when the daemon starts.
func (r disconnectionRecord) lasted(boot string, now time.Duration) time.Duration {
	if r.Boot == boot && boot != "" && now >= r.From {
		return now - r.From
	}
	return r.Counts
}

// following is the length of the silence at the record after one at length, an
// eighth later: few writes, however long it lasts.
func following(length time.Duration) time.Duration { return length + max(length/8, silenceFirst) }

// loadDisconnection takes up a silence that an earlier daemon has kept, and tells for
// how long it has lasted.
func (a *Agent) loadDisconnection() time.Duration {
	now := a.opts.Clock.Now()
	a.disconnection = disconnection{from: now, due: silenceFirst}
	r, err := cache.Load[disconnectionRecord](a.opts.Cache, silenceName)
	switch {
	case errors.Is(err, cache.ErrNotFound):
		return 0
	case err != nil:
		a.opts.Logger.Warn("for how long no master has been heard is not known any more; it counts from now on", "error", err)
		a.disconnection.kept = true
		return 0
	}
	lasted := r.Value.lasted(a.opts.BootID, now)
	// A new record is due at once: without it a board that is rebooted again and
	// again would be silent for as long as it was at the first time.
	a.disconnection = disconnection{from: now - lasted, kept: true, due: lasted, counts: r.Value.Counts}
	a.since = moment{at: r.Value.Since}
	if r.Value.Boot == a.opts.BootID && a.opts.BootID != "" {
		a.since.up = r.Value.Up
	}
	return lasted
}

// endDisconnection ends the silence: a master has acknowledged a sign of life that was sent
// at a time.
func (a *Agent) endDisconnection(sent time.Duration) {
	a.mu.Lock()
	s := &a.disconnection
	s.from, s.heard, s.due = max(s.from, sent), true, silenceFirst
	kept := s.kept
	a.mu.Unlock()
	if kept {
		wake.Up(a.wake.silence)
	}
}

// watchDisconnection keeps on the disk for how long no master has been heard, until done
// ends.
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

// recordDisconnection writes or removes the record if that is due, and tells when it is to
// be called again, 0 for not before something changes.
func (a *Agent) recordDisconnection() time.Duration {
	now := a.opts.Clock.Now()
	a.mu.Lock()
	s, mode, since, longest := a.disconnection, a.status.Mode, a.redated(a.since), a.longestStopAfter()
	a.mu.Unlock()
	length := now - s.from
	switch {
	case mode.Attached():
		if s.kept && s.heard {
			a.saveDisconnection(func() error { return a.opts.Cache.Remove(silenceName) }, false, silenceFirst)
		}
		return 0
	case s.kept && !s.heard && s.counts > longest: // nothing depends on more
		return 0
	case length < s.due:
		return s.from + s.due
	}
	if !s.kept || s.heard { // the masters' last word, for a power cut from now on
		a.keepView()
	}
	r := disconnectionRecord{Since: since.at, Up: since.up, Boot: a.opts.BootID, From: s.from, Counts: following(length)}
	a.saveDisconnection(func() error { _, err := cache.Save(a.opts.Cache, silenceName, r); return err }, true, r.Counts)
	return s.from + r.Counts
}

func (a *Agent) saveDisconnection(save func() error, kept bool, due time.Duration) {
	err := save()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.disconnection.due = due
	if err != nil {
		a.opts.Logger.Warn("for how long no master has been heard is not kept", "error", err)
		return
	}
	a.disconnection.kept, a.disconnection.heard, a.disconnection.counts = kept, false, due
}

// longestStopAfter of the plan's instances. The caller holds mu.
func (a *Agent) longestStopAfter() time.Duration {
	var longest time.Duration
	for _, i := range a.plan.Instances {
		longest = max(longest, time.Duration(i.Spec.StopAfter))
	}
	return longest
}

// leaseGrant is a master's acknowledgement of a sign of life that was sent at sent, and
// how long the node's lease lasts from then on. It counts for a node that obeys
// the plan of that revision: an earlier one may have exclusive instances that run
// elsewhere by now.
type leaseGrant struct {
	sent, lasts time.Duration
	revision    int64
}

// acknowledged takes a master's answer to a sign of life that was sent at sent.
func (a *Agent) acknowledged(sent time.Duration, reply workload.HeartbeatReply) {
	a.mu.Lock()
	if sent >= a.lease.sent { // answers may overtake each other
		a.lease = leaseGrant{sent: sent, lasts: reply.Lease, revision: reply.PlanRevision}
	}
	a.mu.Unlock()
	a.work.Heard(sent)
	a.endDisconnection(sent)
	a.publishLease()
}

// publishLease tells of the newest word if it counts. A node that keeps a plan which the
// masters have lost goes by their word as far as theirs has the same exclusive
// instances: of others they cannot know that nobody else runs them.
func (a *Agent) publishLease() {
	a.mu.Lock()
	obeyed := a.plan.Revision
	if a.agreed {
		obeyed = max(obeyed, a.status.Contested)
	}
	w, counts := a.lease, a.lease.lasts > 0 && a.lease.revision <= obeyed
	a.mu.Unlock()
	if counts {
		a.work.Acknowledged(w.sent, w.lasts)
	}
}
