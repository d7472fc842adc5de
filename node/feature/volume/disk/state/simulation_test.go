package state

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/topology"
)

var histories = flag.Uint64("histories", 3000, "the number of simulated histories")

// recent picks an index below n: usually the last one, sometimes any.
func (w *world) recent(n int) int {
	if w.IntN(6) == 0 {
		return max(0, n-1-w.IntN(1<<w.IntN(6)))
	}
	return n - 1
}

// work lets one random component take one step.
func (w *world) work() {
	w.now += time.Duration(1+w.IntN(100)) * time.Millisecond
	i := w.IntN(len(w.boards))
	b, m := w.boards[i], w.masters[0]
	if w.IntN(4) == 0 {
		m = w.masters[w.IntN(len(w.masters))]
	}
	switch w.IntN(8) {
	case 0:
		w.lead(m)
	case 1, 2:
		w.deliver(b, w.recent(len(w.plans)))
	case 3, 4:
		if w.report(b, w.IntN(20) == 0); !b.cut {
			m.reports[i] = b.reports[w.recent(len(b.reports))]
		}
	case 5:
		for _, writer := range w.boards {
			w.send(writer, b, w.IntN(2) == 0)
		}
	case 6:
		for _, c := range w.boards {
			if w.IntN(2) == 0 {
				w.receive(c)
			}
		}
	case 7:
		for _, writer := range w.boards {
			w.serve(writer)
		}
	}
}

// disturb causes one fault, repair or user action. It prefers the writer.
func (w *world) disturb() {
	m, i := w.masters[0], w.IntN(len(w.boards))
	if w.IntN(3) == 0 {
		i = int(m.record.Writer[0] - 'a')
	}
	b, verified := w.boards[i], m.record.Verified(m.cluster)
	switch n := w.IntN(40); {
	case n < 4:
		w.crash(b)
	case n < 8:
		w.powerCut(b)
		w.lostAt[i] = w.now * time.Duration(w.IntN(2))
	case n < 12:
		b.cut, w.lostAt[i] = true, w.now
	case n < 16: // a false alarm, or a cut between the node and the masters only
		w.lostAt[i] = w.now
	case n < 27:
		w.repair(i)
	case n < 29:
		b.disk, b.session = b.image, nil
	case n < 30: // a new leader
		m.changed = w.now
	case n < 32:
		w.now += []time.Duration{longestLoss, ReplaceAfter, KeepHistory}[w.IntN(3)]
	case n < 34:
		restored := w.backups[max(0, len(w.backups)-1-w.IntN(10))]
		if restored.cluster, restored.changed = m.cluster+1, w.now; w.bug == "restored masters trust their records" {
			restored.record.Version, restored.record.Asking = restored.cluster<<clusterShift, 0
		}
		w.masters = []*master{&restored, m}[:1+w.IntN(2)]
		w.plans = append(w.plans, restored.record)
	case n < 37 && verified && m.record.Successor == "":
		w.store(m, m.record.Edit(func(r *Record) { r.Target = b.id }))
	case n == 37 && verified && w.lossy:
		w.store(m, m.record.Edit(func(r *Record) { r.MaxLoss = topology.Duration(longestLoss) * topology.Duration(w.IntN(2)) }))
	case n == 38:
		w.takeOver(i)
	case n == 39 && w.IntN(3) == 0 && len(w.acked) > 0:
		w.crash(b)
		b.image, b.disk, b.mounted, b.pending, b.holds, b.local.Holds, w.ruined = nil, nil, false, nil, 0, 0, true
	}
}

func (w *world) repair(i int) {
	b := w.boards[i]
	if b.off {
		b.booted = w.now
	}
	b.off, b.cut, w.lostAt[i] = false, false, 0
	w.startRun(b)
}

// blackout cuts the power of all nodes, calls meanwhile, and starts them again except for dead.
func (w *world) blackout(dead *board, meanwhile func()) {
	for i, b := range w.boards {
		w.powerCut(b)
		w.lostAt[i] = w.now
	}
	meanwhile()
	for i, b := range w.boards {
		if b != dead {
			w.repair(i)
		}
	}
}

// bootClone replaces a card with a clone from an earlier boot, while another node is late.
func (w *world) bootClone(b, late *board) {
	var clone board
	w.blackout(nil, func() { clone = *b })
	w.settle()
	w.blackout(late, func() { *b = clone })
	w.settle()
	if w.repair(int(late.id[0] - 'a')); !w.settle() {
		w.failf("no progress after %s was cloned: %+v", b.id, w.masters[0].record)
	}
}

func (w *world) takeOver(i int) {
	if m, f := w.masters[0], w.facts(w.masters[0]); MayTakeOver(m.record, f, w.boards[i].id) {
		w.store(m, Takeover(m.record, f, w.boards[i].id))
		w.takeovers = append(w.takeovers, m.record.Epoch)
	}
}

// settle runs without faults until the disk is protected and a new write is acknowledged.
func (w *world) settle() bool {
	m := w.masters[0]
	w.masters = w.masters[:1]
	w.plans = append(w.plans, m.record)
	before, calm := len(w.acked), 0
	for range 60 {
		w.now += time.Second
		version := m.record.Version
		for i, b := range w.boards {
			w.deliver(b, len(w.plans)-1)
			for _, writer := range w.boards {
				w.send(writer, b, true)
			}
			for b.session != nil && !b.cut && len(b.session.marks)+len(b.session.acks) > 0 {
				w.receive(b)
			}
			w.serve(b)
			w.report(b, false)
			m.reports[i] = b.reports[len(b.reports)-1]
		}
		w.lead(m)
		current := 0
		for _, c := range m.record.Copies {
			if c.Current && !w.board(c.Node).off {
				current++
			}
		}
		if calm++; version != m.record.Version {
			calm, before = 0, len(w.acked)
		}
		if calm > 1 && len(w.acked) > before && current >= w.copies && m.record.Target == "" {
			return true
		}
	}
	return false
}

// simulate runs one history and returns the first violation, if any.
func simulate(seed uint64, b bug) *world {
	w := newWorld(seed, b)
	if w.IntN(4) > 0 {
		w.settle()
	}
	for range 12 {
		w.disturb()
		for range w.IntN(1 << (3 + w.IntN(6))) {
			w.work()
		}
	}
	for i := range w.boards {
		w.repair(i)
	}
	if !w.settle() {
		if !w.ruined { // only then may a takeover be necessary
			w.failf("no progress after the faults ended: %+v", w.masters[0].record)
		}
		return w
	}
	for _, b := range w.boards {
		if b.local.Outdated != 0 {
			w.failf("%s was mistaken for a clone", b.id)
		}
	}
	writer := w.board(w.masters[0].record.Writer)
	for _, a := range w.acked {
		kept := func(b *board) bool {
			return slices.ContainsFunc(b.kept, func(image *write) bool { return image.has(a) })
		}
		if !w.ruined && !writer.image.has(a) && !slices.ContainsFunc(w.boards[:], kept) {
			w.failf("discarded write: no image or stale snapshot has the write acknowledged at %s", a.acked)
		}
	}
	anyNode := func() *board {
		nodes := w.masters[0].record.Nodes()
		return w.board(nodes[w.IntN(len(nodes))])
	}
	if !w.lossy && w.IntN(4) == 0 {
		w.bootClone(anyNode(), anyNode())
	}
	// The loss of any one node of a protected disk must need no user. Without max_loss, all may lose power with it.
	victim := anyNode()
	if !w.lossy && w.IntN(2) == 0 {
		w.blackout(victim, func() {})
	}
	w.powerCut(victim)
	w.lostAt[victim.id[0]-'a'] = w.now
	w.now += ReplaceAfter
	if !w.settle() {
		w.failf("no progress after the loss of %s: %+v", victim.id, w.masters[0].record)
	}
	return w
}

func TestSimulation(t *testing.T) {
	n, writes, epochs := *histories, 0, 0
	if testing.Short() {
		n /= 10
	}
	for seed := range n {
		w := simulate(seed, "")
		if w.failure != "" {
			t.Fatalf("seed %d: %s", seed, w.failure)
		}
		writes, epochs = writes+len(w.acked), epochs+len(w.mounts)
	}
	t.Logf("%d histories, %d acknowledged writes, %d epochs", n, writes, epochs)
	if epochs < 3*int(n)/2 {
		t.Errorf("only %d epochs: the histories hardly fail over", epochs)
	}
}

func TestSimulationFindsBrokenRules(t *testing.T) {
	for b, want := range map[bug]string{
		"a successor keeps acknowledging":       "two writers",
		"the leader does not wait out max_loss": "two writers",
		"a copy keeps its ticket after a crash": "lost write",
		"the writer forgets its tickets":        "lost write",
		"restored masters trust their records":  "lost write",
		"a copy acknowledges before it syncs":   "lost write",
		"a run survives a reboot":               "lost write",
		"a move does not drain":                 "lost write",
		"a rebooted writer mounts at once":      "after a reboot",
		"no stale snapshot is kept":             "discarded write",
	} {
		seed := uint64(0)
		for ; seed < 20000 && !strings.Contains(simulate(seed, b).failure, want); seed++ {
		}
		t.Logf("%s: seed %d", b, seed)
		if seed == 20000 {
			t.Errorf("%s: no history reports %q", b, want)
		}
	}
}
