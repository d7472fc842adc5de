package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"
)

// OutcomeOK and OutcomeDenied are outcomes of an AuditEntry; the others are kinds of errors, too.
const (
	OutcomeOK     = "ok"
	OutcomeDenied = "denied"
)

// AuditEntry is one operation that changed something, or that was refused.
type AuditEntry struct {
	// Sequence counts from 1 without a gap; 0 for an entry that has left the chain, or is of a piccolo of format 0.
	Sequence  uint64    `json:"sequence,omitempty"`
	At        time.Time `json:"at"`
	Principal string    `json:"principal"`
	// User is Principal.User, and From the address that it asked from, or the board.
	User string `json:"user,omitempty"`
	From string `json:"from,omitempty"`
	// Action is the right that was needed, Operation what was done with it, such as "scale web=3".
	Action    string `json:"action"`
	Operation string `json:"operation,omitempty"`
	Resource  string `json:"resource"`
	App       string `json:"app,omitempty"`
	Outcome   string `json:"outcome"`
	// Previous is the Hash of the entry before. Hash is the SHA-256 of this entry's JSON without it.
	Previous string `json:"previous,omitempty"`
	Hash     string `json:"hash,omitempty"`
}

// AuditHead says which entries a chain is to have, so that a loss at either end is seen.
type AuditHead struct {
	// First is the oldest one that is kept, Last the newest, and Hash that of the newest.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Hash  string `json:"hash"`
}

// Append makes e the next entry of the chain.
func (h AuditHead) Append(e AuditEntry) (AuditEntry, AuditHead) {
	// As it will be read: JSON replaces bytes that are no UTF-8.
	text, _ := json.Marshal(e) // plain values
	_ = json.Unmarshal(text, &e)
	e.At, e.Sequence, e.Previous = e.At.UTC(), h.Last+1, h.Hash
	e.Hash = e.sum()
	return e, AuditHead{First: max(h.First, 1), Last: e.Sequence, Hash: e.Hash}
}

func (e AuditEntry) sum() string {
	e.Hash = ""
	text, _ := json.Marshal(e) // plain values
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// AuditVerdict is what a look at a whole chain has found.
type AuditVerdict struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Hash  string `json:"hash"`
	// Problems is empty if all entries from First to Last are there, unchanged.
	Problems []string `json:"problems"`
}

// maxProblems bounds a verdict.
const maxProblems = 20

// Verify checks entries, in the order of their numbers. Those outside of the chain are passed over.
func (h AuditHead) Verify(entries []AuditEntry) AuditVerdict {
	v := AuditVerdict{First: h.First, Last: h.Last, Hash: h.Hash, Problems: []string{}}
	problem := func(format string, args ...any) {
		if len(v.Problems) < maxProblems {
			v.Problems = append(v.Problems, fmt.Sprintf(format, args...))
		}
	}
	missing := func(from, to uint64) {
		if from == to {
			problem("entry %d is missing", from)
		} else {
			problem("entries %d to %d are missing", from, to)
		}
	}
	next, previous := max(h.First, 1), ""
	for _, e := range entries {
		switch {
		case e.Sequence < max(h.First, 1) || e.Sequence > h.Last:
			continue
		case e.Sequence < next:
			problem("entry %d is there twice, or out of order", e.Sequence)
			continue
		case e.Sequence > next:
			missing(next, e.Sequence-1)
		case previous != "" && e.Previous != previous:
			problem("entry %d does not follow from entry %d: one of them was replaced", e.Sequence, e.Sequence-1)
		}
		if e.sum() != e.Hash || e.Sequence == h.Last && e.Hash != h.Hash {
			problem("entry %d was changed", e.Sequence)
		}
		next, previous = e.Sequence+1, e.Hash
	}
	if next <= h.Last {
		missing(next, h.Last)
	}
	return v
}
