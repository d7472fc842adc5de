package workload

import (
	"slices"
	"time"
)

// Past is one entry in a node's history, as stored in its outbox.
type Past struct {
	// Sequence numbers the node's entries. It persists across reboots and is never reused.
	Sequence uint64 `json:"n"`
	// Boot is a random ID for each boot of the machine, and Up is the uptime at the entry.
	Boot string        `json:"b"`
	Up   time.Duration `json:"u"`
	// At is the time by the node's clock, and Trusted reports whether that clock was trusted.
	At      time.Time `json:"t"`
	Trusted bool      `json:"ok,omitempty"`
	// Kind is PastEvent, PastAlert, PastAudit or PastMissing.
	Kind     string `json:"k"`
	Severity string `json:"s,omitempty"`
	// Topic is a one-word subject.
	Topic   string            `json:"p,omitempty"`
	Message string            `json:"m,omitempty"`
	Data    map[string]string `json:"d,omitempty"`
	Gap     *PastGap          `json:"g,omitempty"`
}

// Values of Past.Kind.
const (
	PastEvent   = "event"
	PastAlert   = "alert"
	PastAudit   = "audit"
	PastMissing = "gap"
)

// PastGap is a placeholder for entries that the node dropped.
type PastGap struct {
	From uint64 `json:"f"`
	To   uint64 `json:"to"`
	// Count is the number of missing entries from From to To, or 0 if unknown.
	Count uint64 `json:"c"`
	Why   string `json:"w"`
}

// History is an ordered batch of a node's history entries.
type History struct {
	Node string
	// Log is the random ID of the node's outbox. A new outbox restarts the sequence at 1.
	Log string
	// Live allows the master to delay writing the entries in order to batch them. It is false for a backlog, which is
	// already delayed.
	Live    bool
	Entries []Past
}

// HistoryReply reports how much of a node's history a master has.
type HistoryReply struct {
	// Received is the highest sequence that need not be resent on this connection. Acknowledged is the highest one in
	// the store; later entries may have to be resent to another master.
	Received, Acknowledged uint64
	// Boots lists the boots of the received entries. It is set only when the node asks where to resume.
	Boots []PastBoot
}

// PastBoot records the first sequence number of a boot in a node's history.
type PastBoot struct {
	Boot  string `json:"b"`
	First uint64 `json:"n"`
}

// maxPastBoots is the number of boots tracked per node. More than one is needed only if a disk loses entries that were
// sent during several boots.
const maxPastBoots = 4

// AddBoots returns boots extended with the boots of the entries, oldest first.
func AddBoots(boots []PastBoot, entries []Past) []PastBoot {
	boots = slices.Clone(boots)
	for _, e := range entries {
		if n := len(boots); e.Boot != "" && (n == 0 || boots[n-1].Boot != e.Boot) {
			boots = append(boots, PastBoot{e.Boot, e.Sequence})
		}
	}
	return boots[max(0, len(boots)-maxPastBoots):]
}

// BootOf returns the boot that the entry with the given sequence belongs to, or "" if it is unknown.
func (r HistoryReply) BootOf(sequence uint64) (boot string) {
	for _, b := range r.Boots {
		if b.First <= sequence {
			boot = b.Boot
		}
	}
	return boot
}

// maxSkew is how far an entry's time may differ from the time derived from a later entry of the same boot. A larger
// difference means that the clock was set in between. A smaller one is drift or a delayed timestamp from a master.
const maxSkew = 5 * time.Minute

// CorrectTimes recomputes entry times from the latest trusted time of the same boot. It corrects untrusted entries, and
// also trusted entries that are off by more than maxSkew, because a wrong clock stays trusted until it is contradicted.
// Corrected entries are marked as trusted; entries without a reference time are unchanged.
//
// The entries must come from one node, in order. The now argument gives the current time, boot and uptime, and is the
// latest reference.
func CorrectTimes(entries []Past, now Past) {
	began := map[string]time.Time{} // start time of each boot
	for _, e := range append(slices.Clip(entries), now) {
		if e.Trusted && e.Boot != "" {
			began[e.Boot] = e.At.Add(-e.Up)
		}
	}
	for n := range entries {
		e := &entries[n]
		start, ok := began[e.Boot]
		if !ok {
			continue
		}
		at := start.Add(e.Up).Round(0).UTC()
		if !e.Trusted || at.Sub(e.At).Abs() > maxSkew {
			e.At = at
			e.Trusted = true
		}
	}
}
