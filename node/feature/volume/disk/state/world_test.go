package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// This file models the nodes, the masters and the network. Every decision is taken by the product's rules.

const longestLoss = 5 * time.Second

// write is one write, and also the image that results from it and its ancestors.
type write struct {
	parent *write
	depth  int
	epoch  uint64
	acked  time.Duration // 0 if it was never acknowledged
}

func (image *write) has(w *write) bool {
	for image != nil && image.depth > w.depth {
		image = image.parent
	}
	return image == w
}

// mark carries the writer's whole image, because catching up counts only as a whole.
type mark struct {
	image       *write
	ticket, run uint64
	sent        time.Duration
}

type session struct {
	writer, copy *board
	epoch        uint64
	marks, acks  []mark
}

type board struct {
	id string
	// These fields survive a power cut.
	local Local
	disk  *write
	run   uint64 // of a copy's last mark
	kept  []*write
	floor int // plans before this one are no longer delivered, because the disk was deleted
	// These fields do not.
	off, cut, mounted bool
	confirmed         bool
	running           uint64 // the epoch of the writer's run
	booted            time.Duration
	image, pending    *write
	holds             uint64
	answers           map[string]mark
	session           *session // of a copy

	reports []Status
}

type master struct {
	cluster uint64
	record  Record
	changed time.Duration
	reports [4]Status
}

// bug is a deliberate violation of the rules.
type bug string

type world struct {
	*rand.Rand
	bug    bug
	now    time.Duration
	boards [4]*board
	lostAt [4]time.Duration // 0 if the masters consider the node alive
	copies int
	// masters[0] leads the newest cluster epoch. The others were replaced but may still be running.
	masters []*master
	backups []master
	plans   []Record

	acked     []*write
	mounts    map[uint64]*mount
	takeovers []uint64
	lossy     bool // max_loss has been set
	ruined    bool // an image has been destroyed
	failure   string
}

// mount is the first mount of an epoch.
type mount struct {
	image *write
	at    time.Duration
}

func newWorld(seed uint64, b bug) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), bug: b, now: time.Second, mounts: map[uint64]*mount{}}
	for i := range w.boards {
		id := string(rune('a' + i))
		w.boards[i] = &board{id: id, local: Local{Node: id}, answers: map[string]mark{}, reports: []Status{{}}}
	}
	w.copies = 1 + w.IntN(2)
	r := Record{ID: "disk", Writer: "a"}
	if w.lossy = w.IntN(3) == 0; w.lossy {
		r.MaxLoss = topology.Duration(longestLoss)
	}
	w.masters = []*master{{cluster: 1}}
	w.store(w.masters[0], New(r, 1))
	return w
}

func (w *world) failf(format string, args ...any) {
	if w.failure == "" {
		w.failure = fmt.Sprintf(format, args...)
	}
}

func (w *world) board(id string) *board { return w.boards[id[0]-'a'] }

func (w *world) store(m *master, r Record) {
	if r.Version != m.record.Version || r.Asking != m.record.Asking {
		m.record, m.changed = r, w.now
		w.plans, w.backups = append(w.plans, r), append(w.backups, *m)
	}
}

func (w *world) facts(m *master) Facts {
	f := Facts{Cluster: m.cluster, Nodes: map[string]Node{}, Unchanged: w.now - m.changed, MoveAfter: time.Second, Copies: w.copies, Filled: true}
	f.Now = time.Unix(0, 0).Add(w.now)
	for i, b := range w.boards {
		f.Nodes[b.id] = Node{Lost: w.lostAt[i] != 0, LostFor: w.now - w.lostAt[i], Status: m.reports[i]}
		if w.lostAt[i] == 0 {
			f.Spare = append(f.Spare, b.id)
		}
	}
	if w.bug == "the leader does not wait out max_loss" {
		f.Unchanged = time.Hour
	}
	return f
}

func (w *world) lead(m *master) {
	next, _ := Step(m.record, w.facts(m))
	w.store(m, next)
}

// deliver gives plan i to a node, if the plan names it.
func (w *world) deliver(b *board, i int) {
	r := w.plans[i]
	switch {
	case b.off || b.cut || i < b.floor:
		return
	case r.Asking == 0 && r.Deleting(b.id):
		if _, newer := b.local.Apply(r); newer {
			w.crash(b)
			b.local, b.disk, b.image, b.mounted, b.pending, b.floor = Local{Node: b.id}, nil, nil, false, nil, i
		}
		return
	case r.Asking == 0 && !slices.Contains(r.Nodes(), b.id) && b.local.Record.ID == "":
		return
	}
	next, changed := b.local.Apply(r)
	if !changed {
		return
	}
	if next.Record.Epoch != b.local.Record.Epoch {
		w.crash(b)
		b.mounted, b.pending, b.disk, b.run = false, nil, b.image, 0
	}
	if next.Record.Retired(b.id) {
		b.image, b.disk, b.holds, next.Holds = nil, nil, 0, 0
	}
	if next.Fenced() {
		b.disk, next.Holds = b.image, b.holds
	}
	b.local = next
	w.startRun(b)
	if s := b.session; s != nil && !w.accepts(b, s.writer.id, s.epoch) {
		b.session = nil
	}
	if next.Writes() && next.Record.Phase == Creating && b.image == nil && !w.ruined {
		b.image = &write{}
		b.disk = b.image
	}
}

func (w *world) startRun(b *board) {
	if epoch := b.local.Record.Epoch; b.local.Writes() && b.running != epoch {
		b.local, b.running = b.local.Start(w.Uint64()), epoch
	}
}

func (w *world) accepts(b *board, peer string, epoch uint64) bool {
	l := b.local
	if w.bug == "a successor keeps acknowledging" {
		l.Record.Successor = ""
	}
	return l.Accepts(peer, epoch)
}

// crash ends the disk process. A copy loses the writes that it has not synced; the writer's are in the kernel.
func (w *world) crash(b *board) {
	if !b.local.Writes() {
		b.image = b.disk
	}
	if w.bug != "a copy keeps its ticket after a crash" {
		b.holds = b.local.Holds
	}
	b.session, b.answers = nil, map[string]mark{}
	for _, other := range w.boards {
		if other.session != nil && other.session.writer == b {
			other.session.writer = &board{id: b.id, answers: map[string]mark{}} // marks in flight may still arrive
		}
	}
}

func (w *world) powerCut(b *board) {
	w.crash(b)
	b.off, b.mounted, b.pending, b.image, b.confirmed = true, false, nil, b.disk, false
	if w.bug != "a run survives a reboot" {
		b.running = 0
	}
}

func (b *board) answer(now time.Duration, flush *write) func(string) Answer {
	return func(node string) Answer {
		m, ok := b.answers[node]
		return Answer{Marked: ok, Covers: ok && m.image.has(flush), Age: now - m.sent}
	}
}

// report adds the node's status to those that the masters may receive.
func (w *world) report(b *board, impatient bool) {
	if b.off {
		return
	}
	s := b.local.Status(func(node string) bool {
		c := w.board(node)
		return impatient || c.off || c.cut || b.cut || c.session == nil
	})
	s.Holds, s.Usable, s.Mounted, s.Keeps = b.holds, b.disk != nil, b.mounted, s.Keeps || len(b.kept) > 0
	if s.Failed = s.Failed || b.local.Writes() && b.image == nil; !b.local.Writes() {
		s.Run, s.Unconfirmed = b.run, !b.confirmed
	}
	s.Drained = b.local.Record.Phase == Releasing && !b.mounted && b.image != nil &&
		(b.local.Drained(b.answer(w.now, b.image)) || w.bug == "a move does not drain")
	b.reports = append(b.reports, s)
}

// send connects a writer to a copy if necessary, and sends a mark.
func (w *world) send(b, c *board, await bool) {
	if _, ok := b.local.Record.Copy(c.id); !ok || !b.local.Writes() || b.image == nil || b.off || b.cut || c.off || c.cut {
		return
	}
	if c.local.Record.Epoch == b.local.Record.Epoch && b.local.Missed(c.run) {
		b.local.Outdated = b.local.Record.Epoch
	}
	if b.local.Cloned() {
		return
	}
	if c.session == nil || c.session.writer != b {
		if c.local.Stale && w.bug != "no stale snapshot is kept" {
			c.kept = append(c.kept, c.image)
		}
		c.local.Stale = false
		if !w.accepts(c, b.id, b.local.Record.Epoch) {
			return
		}
		c.session = &session{writer: b, copy: c, epoch: b.local.Record.Epoch}
	}
	m := mark{image: b.image, sent: w.now, run: b.local.Run()}
	if await {
		next, _ := b.local.Await(c.id)
		if m.ticket = next.Ticket(c.id); w.bug != "the writer forgets its tickets" || w.IntN(2) == 0 {
			b.local = next
		}
	}
	c.session.marks = append(c.session.marks, m)
}

// receive lets a copy process one mark, and the writer one acknowledgement.
func (w *world) receive(c *board) {
	s := c.session
	if s == nil || c.cut {
		return
	}
	if len(s.acks) > 0 && !s.writer.cut {
		s.writer.answers[c.id], s.acks = s.acks[0], s.acks[1:]
	}
	if len(s.marks) > 0 {
		m := s.marks[0]
		c.image, s.marks, s.acks = m.image, s.marks[1:], append(s.acks, m)
		if m.ticket > c.holds {
			c.holds, c.disk = m.ticket, m.image
		}
		if c.run, c.confirmed, c.local.Holds = m.run, true, 0; c.local.Record.MaxLoss == 0 {
			if c.local.Holds = c.holds; w.bug != "a copy acknowledges before it syncs" {
				c.disk = m.image
			}
		}
	}
}

// serve takes the writer's next step: it mounts, writes, completes a flush or unmounts.
func (w *world) serve(b *board) {
	r := b.local.Record
	switch {
	case b.off || b.image == nil || !b.local.Writes():
	case !b.mounted:
		if b.local.MayMount(b.answer(w.now, b.image)) || w.bug == "a rebooted writer mounts at once" && r.Phase != Releasing {
			b.mounted = true
			w.checkMount(b)
		}
	case b.pending != nil:
		if b.disk = b.image; b.local.MayFlush(b.answer(w.now, b.pending)) {
			b.pending.acked = w.now
			w.acked = append(w.acked, b.pending)
			for epoch, m := range w.mounts {
				// An acknowledgement that was sent before the fence may arrive late. The successor has that write.
				if epoch > r.Epoch && !w.consented(r.Epoch, epoch) && !m.image.has(b.pending) {
					w.failf("two writers: %s acknowledged in epoch %x after epoch %x was mounted at %s", b.id, r.Epoch, epoch, m.at)
				}
			}
			b.pending = nil
		}
	case r.Phase == Releasing:
		b.mounted = false
	case r.Phase == Serving:
		b.image = &write{parent: b.image, depth: b.image.depth + 1, epoch: r.Epoch}
		b.pending = b.image
	}
}

// consented reports whether a user accepted a loss between two epochs.
func (w *world) consented(from, to uint64) bool {
	return slices.ContainsFunc(w.takeovers, func(t uint64) bool { return from < t && t <= to })
}

// checkMount checks that an image has every write that it must have.
func (w *world) checkMount(b *board) {
	epoch := b.local.Record.Epoch
	for later, m := range w.mounts {
		if later > epoch && m.at < b.booted && !w.consented(epoch, later) {
			w.failf("%s mounted epoch %x after a reboot, although epoch %x was mounted before", b.id, epoch, later)
		}
	}
	if w.mounts[epoch] == nil {
		w.mounts[epoch] = &mount{b.image, w.now}
	}
	last := map[uint64]time.Duration{}
	for _, a := range slices.Backward(w.acked) {
		last[a.epoch] = max(last[a.epoch], a.acked)
		if a.epoch > epoch || w.consented(a.epoch, epoch) || b.image.has(a) {
			continue
		}
		if !w.lossy || a.epoch == epoch || last[a.epoch]-a.acked >= longestLoss || b.local.Record.Forked <= a.epoch {
			w.failf("lost write: %s mounted epoch %x without a write acknowledged at %s in epoch %x", b.id, epoch, a.acked, a.epoch)
		}
	}
}
