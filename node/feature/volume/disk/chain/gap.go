package chain

import "slices"

// maxGaps is the limit of gaps in one log. Beyond it, the two closest become one.
const maxGaps = 100

// Gap is a period in which the disk had states that the log lacks.
type Gap struct {
	// Position is the last state before the gap.
	Position Position `json:"position"`
	// From and To are the times that can be restored on either side, in Unix milliseconds.
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// AddGap records a gap after End. Call it before appending the Whole frame that ends the gap.
func (l *Log) AddGap(from, to int64) error {
	return l.withRoom(func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		next := l.index
		chains := l.chains()
		next.Gaps = nil
		for _, g := range append(slices.Clone(l.index.Gaps), Gap{Position: l.end.Position, From: from, To: to}) {
			if g.From < g.To && slices.ContainsFunc(chains, func(c Chain) bool { return c.Contains(g.Position) }) {
				next.Gaps = append(next.Gaps, g)
			}
		}
		if len(next.Gaps) > maxGaps {
			next.Gaps = mergeClosest(next.Gaps, chains)
		}
		return l.save(next)
	})
}

// mergeClosest joins the two neighboring gaps of one chain that have the least time between them.
func mergeClosest(gaps []Gap, chains []Chain) []Gap {
	best := 0
	least := int64(Forever)
	for i := 1; i < len(gaps); i++ {
		a, b := gaps[i-1], gaps[i]
		containsBoth := func(c Chain) bool { return c.Contains(a.Position) && c.Contains(b.Position) }
		if b.From-a.To < least && slices.ContainsFunc(chains, containsBoth) {
			best = i
			least = b.From - a.To
		}
	}
	if best == 0 { // each chain has only one
		return gaps
	}
	gaps[best].From = min(gaps[best-1].From, gaps[best].From)
	gaps[best].To = max(gaps[best-1].To, gaps[best].To)
	return slices.Delete(gaps, best-1, best)
}
