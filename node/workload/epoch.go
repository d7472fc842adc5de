package workload

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Epoch is a period of the cluster's history. A new epoch starts whenever the store is recreated from a copy of its
// data. Writes acknowledged after the copy was made may be missing, and masters of an earlier epoch must no longer
// lead. The first epoch has Number 1 and no other fields set.
type Epoch struct {
	Number uint64 `json:"number"`
	// ID is random. It distinguishes epochs with the same number that were started by masters that could not reach each
	// other.
	ID string `json:"id,omitempty"`
	// Since is when the epoch started, by the clock of the node that started it. By is that node's ID.
	Since time.Time `json:"since,omitzero"`
	By    string    `json:"by,omitempty"`
	// Reason explains why the epoch was started.
	Reason string `json:"reason,omitempty"`
	// Gaps holds the revisions lost in this and earlier epochs.
	Gaps Gaps `json:"gaps,omitempty"`
}

// FirstEpoch returns the epoch of a new cluster.
func FirstEpoch() Epoch { return Epoch{Number: 1} }

// Known returns e, or the first epoch if e is unset because it comes from a record or node that predates epochs.
func (e Epoch) Known() Epoch {
	if e.Number == 0 {
		return FirstEpoch()
	}
	return e
}

// Newer reports whether e started after other.
func (e Epoch) Newer(other Epoch) bool { return e.Known().Number > other.Known().Number }

// Rival reports whether e and other are diverged histories with the same number. The user must choose between them.
func (e Epoch) Rival(other Epoch) bool {
	return e.Known().Number == other.Known().Number && e.ID != other.ID
}

// Next returns the epoch that node by starts after e, in a store that has lost the revisions between from and to. Both
// are 0 if the range is unknown.
func (e Epoch) Next(by, reason string, now time.Time, from, to int64) Epoch {
	return Epoch{
		Number: e.Known().Number + 1,
		ID:     rand.Text()[:12],
		Since:  now.UTC(),
		By:     by,
		Reason: reason,
		Gaps:   e.Gaps.With(from, to),
	}
}

// String returns the epoch number.
func (e Epoch) String() string { return fmt.Sprint(e.Known().Number) }

// maxGaps limits the gaps kept; the oldest are dropped.
const maxGaps = 16

// Gaps lists the revision ranges that a cluster has lost. Recreating the store from an older copy loses the revisions
// after the copy's last one and before the new store's first. A node whose plan revision is in a gap has newer state
// than the masters.
//
// The format is "from-to,from-to", oldest first, with both ends exclusive. Gaps is a string so that Epoch is
// comparable.
type Gaps string

// With returns g with a gap added. An empty range is ignored.
func (g Gaps) With(from, to int64) Gaps {
	if from < 0 || to <= from {
		return g
	}
	all := append(g.list(), fmt.Sprintf("%d-%d", from, to))
	return Gaps(strings.Join(all[max(0, len(all)-maxGaps):], ","))
}

// Lost reports whether the revision is in a gap. Malformed gaps are ignored.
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
