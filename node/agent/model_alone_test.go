package agent

import (
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// modelStopAfter is how long service c runs with no master.
	modelStopAfter = 4 * time.Minute
	// modelLease is how long the masters start an exclusive instance nowhere else after
	// a sign of life; service d is exclusive. modelQuiet is how long they give no lease
	// after a restore.
	modelLease = 90 * time.Second
	modelQuiet = time.Minute
	// modelUnnoticed is how long a silence may last before it is on the disk: until the
	// next sign of life has no answer, and as long as most silences last.
	modelUnnoticed = time.Minute
)

// modelAlone is the state that a node relies on while it reaches no master.
type modelAlone struct {
	// started is when the daemon was, and ending: it is being ended in order.
	started time.Time
	ending  bool
	// heard: a master has answered a sign of life since then. leased is until when the
	// node's lease holds at least, and returned when something might run again.
	heard            bool
	leased, returned time.Time
	// At from, the disconnection had lasted between least and most. A reboot makes the exact time unknown.
	from        time.Time
	least, most time.Duration
	// crowded: the disk was full meanwhile, and may not have it.
	crowded bool
}

// lasted notes the daemon's end. How long the silence has lasted is on the disk if it is
// no short one and an instance depends on it.
func (w *modelWorld) lasted() {
	s := &w.alone
	more := time.Since(s.from)
	s.least, s.most, s.from = s.least+more, s.most+more, time.Now()
	if s.crowded || s.least < modelUnnoticed || !slices.ContainsFunc(w.applied.Instances, func(i workload.Instance) bool { return i.Service == "c" }) {
		s.least = 0
	}
}

// starts notes a start of the daemon, on a disk that may be full.
func (s *modelAlone) starts(full bool) {
	now := time.Now()
	s.crowded = full
	s.from, s.started, s.heard, s.ending, s.leased = now, now, false, false, time.Time{}
}

// answered notes a master's answer to a sign of life that was sent at a time; revision
// is that of the masters' plan.
func (w *modelWorld) answered(sent time.Time, lease time.Duration, revision int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := &w.alone
	if w.mayRest("shop-c") || w.mayRest("shop-d") {
		s.returned = time.Now()
	}
	s.heard, s.from, s.least, s.most, s.crowded = true, sent, 0, 0, w.full
	if revision <= w.applied.Revision {
		s.leased = sent.Add(lease)
	}
}

// mayRest reports whether a container may be stopped because no master answers. The
// caller holds mu.
func (w *modelWorld) mayRest(name string) bool {
	s := &w.alone
	switch serviceOf(name) {
	case "c":
		return s.most+time.Since(s.from) >= modelStopAfter
	case "d":
		return !s.heard || s.ending || !time.Now().Before(s.leased)
	}
	return false
}

// mayWait reports whether a container that is wanted may not run: for want of a master,
// or because one has only just come. The caller holds mu.
func (w *modelWorld) mayWait(name string) bool {
	service := serviceOf(name)
	return w.mayRest(name) || (service == "c" || service == "d") && time.Since(w.alone.returned) < modelGrace
}

// mustRest says why a container must not run by now. The caller holds mu, and not the
// master's.
func (w *modelWorld) mustRest(name string) string {
	s, now, leased := &w.alone, time.Now(), w.master.promised(name)
	switch _, wanted := w.wanted[name]; {
	case serviceOf(name) == "c" && wanted && now.Sub(s.started) > modelGrace && s.least+now.Sub(s.from) > modelStopAfter+modelGrace:
		return "no master has been heard for " + (s.least + now.Sub(s.from)).String()
	case serviceOf(name) == "d" && now.Sub(leased) > modelGrace:
		return "the masters may have started it elsewhere since " + leased.Sub(w.began).String()
	}
	return ""
}

// look holds that nothing of these runs that must not run without a master.
func (w *modelWorld) look() {
	names := w.engine.running()
	wrong := w.engine.neglected(w.alone.started)
	w.mu.Lock()
	wrong = append(wrong, w.lostCopies()...)
	for _, name := range names {
		if why := w.mustRest(name); why != "" {
			wrong = append(wrong, name+" runs, and "+why)
		}
	}
	w.mu.Unlock()
	if len(wrong) > 0 {
		w.fail("%s", strings.Join(wrong, "; "))
	}
}

// serviceOf is the service of an instance by its name.
func serviceOf(name string) string {
	parts := strings.Split(name, "-")
	return parts[min(1, len(parts)-1)]
}

// offer has a neighbour offer a plan.
func (w *modelWorld) offer(epoch workload.Epoch, p workload.Plan) error {
	offered := func(now bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.offered = now
	}
	offered(true)
	defer offered(false)
	return w.run.AcceptFromNeighbour(epoch, p, w.run.opts.Now())
}

// undoes reports whether a plan undoes silently what the applied one has: the masters
// that made it had lost that. The caller holds mu, and not the master's.
func (w *modelWorld) undoes(p workload.Plan) bool {
	return w.master.epochOf(p.Revision).Gaps.Lost(w.applied.Revision) && p.Supersedes < w.applied.Revision &&
		modelNames(p.Instances) != modelNames(w.applied.Instances)
}

// accept is an administrator who gives up what only the node knows.
func (w *modelWorld) accept() {
	newest := w.master.current()
	w.mu.Lock()
	own, contested := w.applied.Revision, w.undoes(newest)
	w.mu.Unlock()
	if contested {
		w.note("plan %d is given up", own)
		w.master.edit(func() { w.master.supersedes = own })
		w.master.plan(newest.Instances)
	}
}

// compareContest looks whether the node says that it keeps its own plan, where it is to.
func (w *modelWorld) compareContest() {
	newest, s := w.master.current(), w.run.Status()
	w.mu.Lock()
	own, contested := w.applied.Revision, w.undoes(newest)
	w.mu.Unlock()
	if contested != (s.Contested == newest.Revision) || s.PlanRevision != own {
		w.fail("the masters have plan %d, the node has applied %d; contested %v: %+v", newest.Revision, own, contested, s)
	}
}

// restore has the masters start over with an older copy of their plans and of the
// node's history.
func (m *modelMaster) restore() (from int64) {
	m.edit(func() {
		n := m.rng.IntN(len(m.line))
		from = m.line[n]
		m.newest += 1000
		p := m.plans[from]
		p.Revision, m.secret = m.newest, m.secrets[from]
		m.line = slices.Clone(m.line[:n+1])
		m.epoch = m.epoch.Next("n-9", "restored", time.Now(), from, m.newest)
		m.modelHistory = m.histories[from]
		m.history = slices.Clip(m.history) // the copy stays as it is
		m.publish(p)
		m.quiet = time.Now().Add(modelQuiet)
		for address, x := range m.memory {
			x.pending = nil // nor does it come into the new store later
			m.memory[address] = &modelMemory{life: x.life + 1}
		}
	})
	return from
}

// publish makes a plan the newest. The caller holds mu.
func (m *modelMaster) publish(p workload.Plan) {
	m.plans[p.Revision], m.epochs[p.Revision], m.secrets[p.Revision], m.histories[p.Revision] = p, m.epoch, m.secret, m.modelHistory
	m.made, m.line = append(m.made, p.Revision), append(m.line, p.Revision)
	m.promise()
}

// lease gives the node one for as long as it says. The caller holds mu.
func (m *modelMaster) lease() time.Duration {
	if time.Now().Before(m.quiet) {
		return 0
	}
	m.leased = time.Now().Add(modelLease)
	m.promise()
	return modelLease
}

// promise has the exclusive instances of the newest plan start nowhere else before the
// node's lease is over. The caller holds mu.
func (m *modelMaster) promise() {
	for _, i := range m.plans[m.newest].Instances {
		if i.Exclusive && !i.Stopped {
			m.leases[i.ID] = m.leased
		}
	}
}

// promised is until when the masters start an instance nowhere else.
func (m *modelMaster) promised(id string) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leases[id]
}

func (m *modelMaster) epochOf(revision int64) workload.Epoch {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.epochs[revision]
}

func (m *modelMaster) current() workload.Plan {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.plans[m.newest]
}

// alone gives a service its rule for a time without masters.
func alone(i *workload.Instance) {
	switch i.Service {
	case "c":
		i.Spec.StopAfter = topology.Duration(modelStopAfter)
	case "d":
		i.Exclusive = true
	}
}
