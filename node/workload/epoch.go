package workload

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Epoch is a part of the cluster's history. A new one begins whenever somebody
// makes a new store from a copy of the data: what was acknowledged after the
// copy was made may be missing in it, and masters of an earlier epoch must not
// lead any more. The first epoch has number 1 and nothing else.
type Epoch struct {
	Number uint64 `json:"number"`
	// ID is random: two epochs of one number were begun by two masters that did
	// not hear each other.
	ID string `json:"id,omitempty"`
	// Since is when it began, by the clock of the node (its id) that began it.
	Since time.Time `json:"since,omitzero"`
	By    string    `json:"by,omitempty"`
	// Reason says in words why it was begun.
	Reason string `json:"reason,omitempty"`
	// Gaps are the revisions that this and the epochs before it have lost.
	Gaps Gaps `json:"gaps,omitempty"`
}

// FirstEpoch is the one that a cluster is made with.
func FirstEpoch() Epoch { return Epoch{Number: 1} }

// Known is e, and the first epoch where nothing was said of it: by a record or
// a node that is older than epochs.
func (e Epoch) Known() Epoch {
	if e.Number == 0 {
		return FirstEpoch()
	}
	return e
}

// Newer reports whether e has begun after other.
func (e Epoch) Newer(other Epoch) bool { return e.Known().Number > other.Known().Number }

// Rival reports whether e and other are two histories, of which neither is the
// newer one: a person must say which one counts.
func (e Epoch) Rival(other Epoch) bool {
	return e.Known().Number == other.Known().Number && e.ID != other.ID
}

// Next is the epoch that the node by begins after e, in a store that has lost
// every revision between from and to; both 0 where that is not known.
func (e Epoch) Next(by, reason string, now time.Time, from, to int64) Epoch {
	return Epoch{Number: e.Known().Number + 1, ID: rand.Text()[:12], Since: now.UTC(), By: by, Reason: reason, Gaps: e.Gaps.With(from, to)}
}

// String is the number.
func (e Epoch) String() string { return fmt.Sprint(e.Known().Number) }

// maxGaps bounds those that are remembered: of more, the oldest are forgotten.
const maxGaps = 16

// Gaps are the revisions that a cluster's history has lost: each time its store
// was recreated from an older copy, those after the copy's newest revision and
// before the new store's first one. Who obeys a plan of a revision in a gap knows
// more than the masters do. It is written as "from-to,from-to", both ends not
// being lost themselves, the oldest first; a string, so that epochs can be
// compared.
type Gaps string

// With adds a gap; one that has nothing in it changes nothing.
func (g Gaps) With(from, to int64) Gaps {
	if from < 0 || to <= from {
		return g
	}
	all := append(g.list(), fmt.Sprintf("%d-%d", from, to))
	return Gaps(strings.Join(all[max(0, len(all)-maxGaps):], ","))
}

// Lost reports whether the revision is in a gap. What cannot be read is none.
func (g Gaps) Lost(revision int64) bool {
	for _, s := range g.list() {
		a, b, _ := strings.Cut(s, "-")
		from, err := strconv.ParseInt(a, 10, 64)
		to, err2 := strconv.ParseInt(b, 10, 64)
		if err == nil && err2 == nil && from < revision && revision < to {
			return true
		}
	}
	return false
}

func (g Gaps) list() []string {
	if g == "" {
		return nil
	}
	all := strings.Split(string(g), ",")
	return all[max(0, len(all)-maxGaps):]
}
