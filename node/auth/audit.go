package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"
)

// OutcomeOK and OutcomeDenied are values of AuditEntry.Outcome. The other values are API error kinds.
const (
	OutcomeOK     = "ok"
	OutcomeDenied = "denied"
)

// AuditEntry records a change or a rejected operation.
type AuditEntry struct {
	// Sequence counts from 1 without gaps. It is 0 for an entry that is no longer in the chain or was written by a node
	// of format 0.
	Sequence  uint64    `json:"sequence,omitempty"`
	At        time.Time `json:"at"`
	Principal string    `json:"principal"`
	// User is Principal.User. From is the caller's address, or the node name for a local call.
	User string `json:"user,omitempty"`
	From string `json:"from,omitempty"`
	// Action is the required permission, and Operation describes the request, such as "scale web=3".
	Action    string `json:"action"`
	Operation string `json:"operation,omitempty"`
	Resource  string `json:"resource"`
	App       string `json:"app,omitempty"`
	Outcome   string `json:"outcome"`
	// Previous is the Hash of the preceding entry. Hash is the SHA-256 of this entry's JSON without the Hash field.
	Previous string `json:"previous,omitempty"`
	Hash     string `json:"hash,omitempty"`
}

// AuditHead records the bounds of the chain, so that truncation at either end is detected.
type AuditHead struct {
	// First and Last are the oldest and newest retained sequence numbers. Hash is the hash of the newest entry.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Hash  string `json:"hash"`
}

// Append links e to the chain and returns the entry and the new head.
func (h AuditHead) Append(e AuditEntry) (AuditEntry, AuditHead) {
	// Hash the entry as it will be read back: JSON replaces invalid UTF-8.
	text, _ := json.Marshal(e) // cannot fail
	_ = json.Unmarshal(text, &e)
	e.At = e.At.UTC()
	e.Sequence = h.Last + 1
	e.Previous = h.Hash
	e.Hash = e.sum()
	return e, AuditHead{First: max(h.First, 1), Last: e.Sequence, Hash: e.Hash}
}

func (e AuditEntry) sum() string {
	e.Hash = ""
	text, _ := json.Marshal(e) // cannot fail
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// AuditVerdict is the result of verifying the chain.
type AuditVerdict struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	Hash  string `json:"hash"`
	// Problems is empty if all entries from First to Last are present and unmodified.
	Problems []string `json:"problems"`
}

// maxProblems is the maximum length of AuditVerdict.Problems.
const maxProblems = 20

// Verify checks entries, which must be sorted by sequence number. It skips entries outside the chain.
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
	next := max(h.First, 1)
	previous := ""
	for _, e := range entries {
		switch {
		case e.Sequence < max(h.First, 1) || e.Sequence > h.Last:
			continue
		case e.Sequence < next:
			problem("entry %d is duplicated or out of order", e.Sequence)
			continue
		case e.Sequence > next:
			missing(next, e.Sequence-1)
		case previous != "" && e.Previous != previous:
			problem("entry %d does not link to entry %d: one of them was replaced", e.Sequence, e.Sequence-1)
		}
		if e.sum() != e.Hash || e.Sequence == h.Last && e.Hash != h.Hash {
			problem("entry %d was changed", e.Sequence)
		}
		next = e.Sequence + 1
		previous = e.Hash
	}
	if next <= h.Last {
		missing(next, h.Last)
	}
	return v
}
