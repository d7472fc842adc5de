package state

import (
	"maps"
	"slices"
	"time"
)

// Local is what a node stores about a disk. Its methods never modify it. A node must store a new value durably before
// it acts on it or reports it.
type Local struct {
	Node   string `json:"node"`
	Record Record `json:"record"`
	// Promised is the highest Asking received. Asked means that no ordinary record has been applied since.
	Promised uint64 `json:"promised,omitempty"`
	Asked    bool   `json:"asked,omitempty"`
	// Tickets holds the writer's latest ticket for each copy. A ticket is the record's Version at the time when flushes
	// began to wait for the copy.
	Tickets map[string]uint64 `json:"tickets,omitempty"`
	// Holds is the copy's ticket while its synced log has every write that it has acknowledged. The copy must store 0
	// before it acknowledges from memory.
	Holds uint64 `json:"holds,omitempty"`
	// Stale means that the image may have acknowledged writes that the writer lacks. The node must keep the image as a
	// snapshot, if it is usable, and then store false, before it accepts a writer.
	Stale bool `json:"stale,omitempty"`
	// Alone means that root has told the writer to stop waiting for its copies, without the masters. It lasts until
	// they have released every ticket. If they fail over instead, the image is stale.
	Alone bool `json:"alone,omitempty"`
	// Runs counts the runs that this node has started as a writer, and Recent has the last ones. A run ends with its
	// boot at the latest.
	Runs   uint64   `json:"runs,omitempty"`
	Recent []uint64 `json:"recent,omitempty"`
	// Outdated is the epoch in which this writer was found to lack writes, because its card is an earlier clone.
	Outdated uint64 `json:"outdated,omitempty"`
}

const (
	// runShift is the position of Local.Runs in a run's ID. The bits below it are random.
	runShift   = 40
	recentRuns = 32
)

// Start returns the state in which the writer has begun a new run.
func (l Local) Start(random uint64) Local {
	l.Runs++
	run := l.Runs<<runShift | random%(1<<runShift) | 1
	dropped := max(0, len(l.Recent)+1-recentRuns)
	l.Recent = append(slices.Clone(l.Recent[dropped:]), run)
	return l
}

// Run returns the latest run, or 0.
func (l Local) Run() uint64 {
	if len(l.Recent) == 0 {
		return 0
	}
	return l.Recent[len(l.Recent)-1]
}

// Missed reports whether this node had a run of which its card knows nothing. A run that is too old for Recent counts
// as known.
func (l Local) Missed(run uint64) bool {
	return run>>runShift > l.Runs-uint64(len(l.Recent)) && !slices.Contains(l.Recent, run)
}

// Cloned reports whether the node is a writer that must not serve, because its card is an earlier clone.
func (l Local) Cloned() bool { return l.Writes() && l.Outdated == l.Record.Epoch }

// Apply returns the state after receiving r, and whether it differs from l. If the new state no longer accepts the
// connected writer, the node must stop acknowledging before it stores the state.
func (l Local) Apply(r Record) (Local, bool) {
	if r.Asking != 0 {
		alreadyAsked := r.Asking == l.Promised && l.Asked
		if r.Asking < l.Promised || alreadyAsked {
			return l, false
		}
		l.Promised = r.Asking
		l.Asked = true
		l.Record.ID = r.ID
		return l, true
	}

	// Ignore a late or repeated record, and one from masters that restored ones have replaced.
	old := l.Record
	if r.Version <= old.Version || r.Version>>clusterShift < l.Promised {
		return l, false
	}

	diverged := l.Alone || l.Cloned() && !l.waitsForCopy()
	l.Record = r
	l.Asked = false
	if r.Epoch != old.Epoch {
		// Tickets are valid for one epoch. An image with writes that the new writer may lack must be kept, because
		// catching up would overwrite them.
		l.Tickets = nil
		l.Holds = 0
		forkedSince := old.Version != 0 && r.Forked > old.Version
		mayHaveExtraWrites := l.Stale || diverged || forkedSince
		l.Stale = r.Writer != l.Node && mayHaveExtraWrites
	}

	// If the masters know of a run or a ticket that this writer has never stored, its card is an earlier clone. Serving
	// from it would undo acknowledged writes.
	unknownTicket := func(c Copy) bool { return c.Current && l.Ticket(c.Node) == 0 }
	looksCloned := l.Missed(r.Run) || slices.ContainsFunc(r.Copies, unknownTicket)
	if l.Writes() && r.Phase != Creating && looksCloned {
		l.Outdated = r.Epoch
	}
	l.Alone = l.Alone && l.waitsForCopy()
	return l, true
}

// GoAlone returns the state in which flushes wait for no copy. It needs the user's consent, because another node may
// already be the writer.
func (l Local) GoAlone() Local {
	l.Alone = l.Writes() && l.waitsForCopy()
	return l
}

// waitsForCopy reports whether any copy has an unreleased ticket.
func (l Local) waitsForCopy() bool {
	return slices.ContainsFunc(l.Record.Copies, func(c Copy) bool { return l.Ticket(c.Node) != 0 })
}

// Writes reports whether the node is the writer. If not, or if the epoch has changed, requests must fail.
func (l Local) Writes() bool { return l.Record.Writer == l.Node }

// Fenced reports whether the node is the successor. It must then sync its log and store Holds before it reports.
func (l Local) Fenced() bool { return l.Record.Successor == l.Node }

// Accepts reports whether the node may take writes from peer, which claims to be the writer of epoch, and acknowledge
// them.
func (l Local) Accepts(peer string, epoch uint64) bool {
	_, isCopy := l.Record.Copy(l.Node)
	fromWriter := peer == l.Record.Writer && epoch == l.Record.Epoch
	return isCopy && fromWriter && !l.Fenced() && !l.Stale
}

// Ticket returns the writer's unreleased ticket for a copy, or 0 if flushes need not wait for that copy.
func (l Local) Ticket(node string) uint64 {
	if c, ok := l.Record.Copy(node); ok && l.Tickets[node] > c.Released {
		return l.Tickets[node]
	}
	return 0
}

// Await returns the state in which the writer has an unreleased ticket for a copy, and whether it differs from l.
// The writer calls it when the copy has nearly caught up. It stores the state, sends every write that the copy still
// lacks, and only then sends the ticket, which the copy reports as Holds.
func (l Local) Await(node string) (Local, bool) {
	if _, ok := l.Record.Copy(node); !ok || l.Ticket(node) != 0 || l.Alone {
		return l, false
	}
	tickets := map[string]uint64{}
	maps.Copy(tickets, l.Tickets)
	tickets[node] = l.Record.Version
	l.Tickets = tickets
	return l, true
}

// Answer describes the newest mark that a copy has acknowledged to this run of the writer. Acknowledging a mark means
// that the copy has every earlier write.
type Answer struct {
	// Marked is false if there is no such mark. Covers means that the mark follows every write of the
	// flush in question.
	Marked, Covers bool
	// Age is the time since the mark was sent, by a clock that also runs during suspend.
	Age time.Duration
}

// MayFlush reports whether a flush may complete, once the writer's own image is synced. MaxLoss does not apply to
// the creation of a disk, so that the copies have its file system when their history begins.
func (l Local) MayFlush(answer func(node string) Answer) bool {
	mayLag := l.Record.Phase != Creating
	withinMaxLoss := func(a Answer) bool { return a.Covers || mayLag && a.Age < time.Duration(l.Record.MaxLoss) }
	return l.Alone || l.confirmedByCopies(answer, withinMaxLoss)
}

// MayMount reports whether the writer may mount the disk. After a reboot its record may be outdated, so it first needs
// an answer from every copy that could have replaced it.
func (l Local) MayMount(answer func(node string) Answer) bool {
	if l.Record.Phase == Releasing {
		return false
	}
	anyAnswer := func(Answer) bool { return true }
	return l.Alone || l.confirmedByCopies(answer, anyAnswer)
}

// Drained reports whether every copy that the writer waits for has every write. MaxLoss does not apply.
func (l Local) Drained(answer func(node string) Answer) bool {
	return l.confirmedByCopies(answer, func(a Answer) bool { return a.Covers })
}

// confirmedByCopies reports whether the node is a valid writer, and every copy with an unreleased ticket has
// acknowledged a mark that satisfies enough.
func (l Local) confirmedByCopies(answer func(node string) Answer, enough func(Answer) bool) bool {
	for _, c := range l.Record.Copies {
		if l.Ticket(c.Node) == 0 {
			continue
		}
		if a := answer(c.Node); !a.Marked || !enough(a) {
			return false
		}
	}
	return l.Writes() && !l.Cloned()
}

// Status returns the part of the status that follows from l. The writer supplies silent, which decides [Link.Silent].
func (l Local) Status(silent func(node string) bool) Status {
	s := Status{
		ID:      l.Record.ID,
		Epoch:   l.Record.Epoch,
		Version: l.Record.Version,
		Holds:   l.Holds,
		Keeps:   l.Stale,
		Alone:   l.Alone,
	}
	if l.Writes() {
		s.Run = l.Run()
		s.Failed = l.Cloned()
	}
	if l.Asked {
		s.Promised = l.Promised
		s.Record = &l.Record
	}
	for _, c := range l.Record.Copies {
		if t := l.Ticket(c.Node); t != 0 {
			s.Links = append(s.Links, Link{Node: c.Node, Ticket: t, Silent: l.Alone || silent(c.Node)})
		}
	}
	return s
}
