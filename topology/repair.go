package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// MasterEligible is the label of a sub that self-repair may make a master; its
// value must be "true".
const MasterEligible = "piccolo.io/master-eligible"

// maxStandbys is how many the store has room for; one of them is on its way to
// become a voter.
const maxStandbys = 2

// Standing is a node as self-repair sees it. Its Seat is what the store says.
type Standing struct {
	Node
	// LostFor is how long it has been lost; only looked at where it is.
	LostFor time.Duration
	// Silent: the store's leader does not hear it.
	Silent bool
	// Degraded: not all who should reach it do.
	Degraded bool
	// Failed: it was to be a master before and did not take its seat.
	Failed bool
	// Outdated: its piccolo does not understand all that masters hold.
	Outdated bool
}

// RepairFacts is what self-repair decides on.
type RepairFacts struct {
	// Masters and After are Config's.
	Masters int
	After   time.Duration
	Nodes   []Standing
}

// KnownFacts are the facts as every node knows them, from the records; a leader
// knows better.
func KnownFacts(c Config, nodes []Node, now time.Time) RepairFacts {
	f := RepairFacts{Masters: c.Masters, After: c.ReplacesAfter()}
	for _, n := range nodes {
		s := Standing{Node: n}
		if n.Lost() {
			s.LostFor = max(now.Sub(n.LostAt()), 0)
		}
		f.Nodes = append(f.Nodes, s)
	}
	return f
}

// RepairKind is what is to be done.
type RepairKind string

const (
	// RepairNothing: all is as wanted, or self-repair is off.
	RepairNothing RepairKind = ""
	// RepairWait: something is under way, or a lost master has time left.
	RepairWait RepairKind = "wait"
	// RepairStuck: a person has to do something.
	RepairStuck RepairKind = "stuck"
	// RepairReplace takes a lost master's place in the store and makes it a sub.
	RepairReplace RepairKind = "replace"
	// RepairPromote makes a sub a master.
	RepairPromote RepairKind = "promote"
)

// RepairStep is the one next step of self-repair.
type RepairStep struct {
	Kind RepairKind
	// Node is whom it is done to; the zero Node where it is done to nobody.
	Node Node
	// Words say what is done, or why nothing can be, as a sentence. Reason is why
	// a step is done, or what a person has to do; it does not change with time.
	Words, Reason string
	// Again is when to look again although nothing else happens; 0 for never.
	Again time.Duration
}

// Repair decides what is to be done next so that there are as many masters as
// wanted and none of them is lost for longer than it may. The rules:
//
//   - one change at a time: the next one waits until the last has taken effect;
//   - a master is replaced only when it has been lost for After, and when enough
//     others can take its place: else it keeps it, and may come back to it;
//   - the lost one goes first, because the store takes nobody in while one that
//     votes is missing; if others that vote are missing too, all of them must be
//     due, and a majority must be there before and after;
//   - nobody who is there loses a seat. More masters than wanted stay.
func Repair(f RepairFacts) RepairStep {
	if f.Masters == 0 {
		return RepairStep{}
	}
	c := censusOf(f)
	if len(c.masters) == 0 {
		return RepairStep{} // nothing is known
	}
	step, ok := c.replace()
	if !ok {
		step, ok = c.grow()
	}
	if !ok {
		step = c.waitStep()
	}
	step.Again = c.again
	return step
}

// census sorts the nodes by what self-repair can do with them.
type census struct {
	f       RepairFacts
	masters []Standing
	// overdue are the masters that have been lost for long enough: those that
	// vote first, last those that cost nothing; pending those with time left.
	overdue, pending []Standing
	voters, standbys int
	missing          []Standing // voters that are lost or silent
	waiting          []Standing // masters without a vote that are there
	leaving          []Standing // in the store, and no masters any more
	heirs            []Standing // subs that may become masters, the best first
	again            time.Duration
}

func censusOf(f RepairFacts) census {
	c := census{f: f}
	for _, n := range f.Nodes {
		master := n.Role == RoleMaster && n.Status != StatusPending && n.Status != StatusTerminating
		votes := n.Seat == SeatVoter
		switch n.Seat {
		case SeatVoter:
			c.voters++
		case SeatStandby:
			c.standbys++
		}
		if votes && (n.Lost() || n.Silent) {
			c.missing = append(c.missing, n)
		}
		switch {
		case !master && n.Seat != SeatNone:
			c.leaving = append(c.leaving, n)
		case !master && n.mayRise():
			c.heirs = append(c.heirs, n)
		}
		if !master {
			continue
		}
		c.masters = append(c.masters, n)
		switch {
		case n.Lost() && n.Status == StatusMaintenance: // its administrator knows
		case n.Lost() && n.LostFor >= f.After:
			c.overdue = append(c.overdue, n)
		case n.Lost():
			c.pending = append(c.pending, n)
		case !votes:
			c.waiting = append(c.waiting, n)
		}
	}
	sites := map[string]bool{}
	for _, n := range c.masters {
		sites[n.Site()] = true
	}
	slices.SortFunc(c.heirs, func(a, b Standing) int { // masters at one site need no slow link for each change
		return cmp.Or(rank(a.Failed)-rank(b.Failed), rank(!sites[a.Site()])-rank(!sites[b.Site()]), better(a, b))
	})
	slices.SortFunc(c.pending, longest)
	slices.SortFunc(c.overdue, func(a, b Standing) int {
		turn := map[Seat]int{SeatVoter: 0, SeatJoining: 1, SeatStandby: 2}
		return cmp.Or(turn[a.Seat]-turn[b.Seat], longest(a, b))
	})
	if len(c.pending) > 0 {
		c.again = f.After - c.pending[0].LostFor
	}
	return c
}

func rank(b bool) int {
	if b {
		return 1
	}
	return 0
}

func longest(a, b Standing) int {
	return cmp.Or(cmp.Compare(b.LostFor, a.LostFor), cmp.Compare(a.ID, b.ID))
}

// mayRise: an administrator allows it, it is in order, and all boards reach it.
func (n Standing) mayRise() bool {
	return n.Labels[MasterEligible] == "true" && n.Status == StatusReady && !n.Lost() && n.Seat == SeatNone && !n.Outdated && n.TunnelIP == ""
}

// better orders the subs of a site that may become masters: one that all reach, then the
// one with the most memory, then the one that has been here longest.
func better(a, b Standing) int {
	return cmp.Or(rank(a.Degraded)-rank(b.Degraded), cmp.Compare(b.Resources.Memory, a.Resources.Memory),
		a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
}

// replace is the step towards the replacement of masters that are lost for long
// enough.
func (c census) replace() (RepairStep, bool) {
	if len(c.overdue) == 0 {
		return RepairStep{}, false
	}
	lost := c.overdue[0]
	since := fmt.Sprintf("Master %s has been lost for %s", lost.Name, Roughly(lost.LostFor))
	if n, ok := c.departing(); ok {
		return RepairStep{Kind: RepairWait, Words: since + ": it is replaced when " + n.Name + " has left the store."}, true
	}
	if n, ok := c.last(); ok {
		few := "no master that stays votes: `piccolo node promote " + n.Name + "` makes one that has the data still a master again"
		return RepairStep{Kind: RepairStuck, Words: since + ", and " + few, Reason: "master " + lost.Name + " is lost, and " + few}, true
	}
	if step, refused := c.endangered(lost, since); refused {
		return step, true
	}
	need := c.heirsFor(lost)
	if need > len(c.heirs) {
		if lost.Seat == SeatStandby && len(c.masters) < c.f.Masters {
			return RepairStep{}, false // one master more is worth more than another one
		}
		nobody := c.nobody("take its seat")
		return RepairStep{Kind: RepairStuck, Words: since + ", and " + nobody, Reason: "master " + lost.Name + " is lost, and " + nobody}, true
	}
	step := RepairStep{Kind: RepairReplace, Node: lost.Node, Words: since + ": it loses its seat now.", Reason: "it was lost for " + Roughly(lost.LostFor)}
	if need > 0 {
		step.Words = since + ": " + c.heirs[0].Name + " takes its seat now."
		step.Reason += ", and " + c.heirs[0].Name + " takes its seat"
	}
	return step, true
}

// departing is one who leaves the store soon. Who is there cannot while another that
// votes is missing and its own vote is needed: those go the other way round.
func (c census) departing() (Standing, bool) {
	held := len(c.missing) > 0 && c.voters%2 == 1
	i := slices.IndexFunc(c.leaving, func(n Standing) bool { return !held || n.Seat != SeatVoter || n.Lost() || n.Silent })
	if i < 0 {
		return Standing{}, false
	}
	return c.leaving[i], true
}

// last is one of those who leave the store where no master who stays has a vote and is
// there: without them the data would have nobody.
func (c census) last() (Standing, bool) {
	stays := func(n Standing) bool { return n.Seat == SeatVoter && !n.Lost() && !n.Silent }
	if len(c.leaving) == 0 || slices.ContainsFunc(c.masters, stays) {
		return Standing{}, false
	}
	return c.leaving[0], true
}

func (c census) overdueVoters() []Standing {
	return slices.DeleteFunc(slices.Clone(c.overdue), func(n Standing) bool { return n.Seat != SeatVoter })
}

// endangered: no place can be given away yet, because of voters that are missing.
func (c census) endangered(lost Standing, since string) (RepairStep, bool) {
	there := c.voters - len(c.missing)
	if 2*there <= c.voters {
		few := fmt.Sprintf("it keeps its seat, because of %d masters that vote only %d are reached.", c.voters, there)
		return RepairStep{Kind: RepairStuck, Words: since + ": " + few, Reason: "master " + lost.Name + " is lost: " + few}, true
	}
	for _, n := range c.missing {
		if lost.Seat != SeatJoining && !slices.ContainsFunc(c.overdue, func(o Standing) bool { return o.ID == n.ID }) {
			return RepairStep{Kind: RepairWait, Words: since + ": it keeps its seat while " + n.Name + " is missing too. Bring one of them back, or `piccolo node rm` it."}, true
		}
	}
	return RepairStep{}, false
}

// heirsFor is how many subs are needed when a lost master goes. All voters that
// are missing go together.
func (c census) heirsFor(lost Standing) int {
	goes, keep := 1, min(c.f.Masters, len(c.masters))
	switch lost.Seat {
	case SeatJoining:
		return 0 // it holds nothing, and others may wait for its place
	case SeatVoter:
		goes = max(goes, len(c.overdueVoters()))
	case SeatStandby:
		if c.standbys < maxStandbys { // it is in nobody's way, and may come back
			keep = c.f.Masters
		}
	}
	need := keep - (len(c.masters) - goes)
	if lost.Seat == SeatVoter {
		need = max(need, goes-len(c.waiting)) // for each that voted another that can
	}
	return max(need, 0)
}

// grow is the step towards as many masters as wanted.
func (c census) grow() (RepairStep, bool) {
	if len(c.masters) >= c.f.Masters {
		return RepairStep{}, false
	}
	wanted := fmt.Sprintf("%d masters are wanted, there %s", c.f.Masters, isAre(len(c.masters)))
	if n, ok := c.underWay(); ok {
		return RepairStep{Kind: RepairWait, Words: wanted + ": " + n}, true
	}
	if len(c.heirs) == 0 {
		words := wanted + ", and " + c.nobody("become one")
		return RepairStep{Kind: RepairStuck, Words: words, Reason: words}, true
	}
	if len(c.missing) > 0 {
		n := c.missing[0]
		return RepairStep{Kind: RepairWait, Words: fmt.Sprintf("%s: %s becomes one when %s is back or replaced.", wanted, c.heirs[0].Name, n.Name)}, true
	}
	heir := c.heirs[0]
	why := fmt.Sprintf("the eligible node with the most memory, %d MB", heir.Resources.Memory)
	return RepairStep{
		Kind: RepairPromote, Node: heir.Node, Words: wanted + ": " + heir.Name + " becomes one.",
		Reason: wanted + ", and it is " + why,
	}, true
}

func isAre(n int) string {
	if n == 1 {
		return "is 1"
	}
	return fmt.Sprintf("are %d", n)
}

// underWay is a change that has not taken effect yet.
func (c census) underWay() (string, bool) {
	due := c.voters < Voters(c.voters+len(c.waiting))
	for _, n := range c.waiting {
		switch {
		case n.Seat == SeatJoining:
			return n.Name + " is becoming a master.", true
		case due:
			return n.Name + " is about to get its vote.", true
		}
	}
	if len(c.leaving) > 0 {
		return c.leaving[0].Name + " is leaving the store.", true
	}
	return "", false
}

// waitStep is said where nothing is to be done yet: a lost master has time left, or
// the last change has not taken effect.
func (c census) waitStep() RepairStep {
	if len(c.pending) == 0 {
		if n, ok := c.underWay(); ok {
			return RepairStep{Kind: RepairWait, Words: "The masters are being changed: " + n}
		}
		return RepairStep{}
	}
	n := c.pending[0]
	words := fmt.Sprintf("Master %s has been lost for %s", n.Name, Roughly(n.LostFor))
	need, left := c.heirsFor(n), Roughly(c.again)
	switch {
	case need > len(c.heirs):
		words += ", and " + c.nobody("take its seat in "+left)
	case need > 0:
		words += ": " + c.heirs[0].Name + " takes its seat in " + left + " unless it comes back."
	default:
		words += ": it loses its seat in " + left + " unless it comes back."
	}
	return RepairStep{Kind: RepairWait, Node: n.Node, Words: words}
}

// nobody says that no sub may do it, why, and what to do.
func (c census) nobody(what string) string {
	var not []string
	for _, n := range c.f.Nodes {
		if n.Role == RoleSub && n.Labels[MasterEligible] == "true" && !n.mayRise() {
			why := " is " + n.Status.Word()
			switch {
			case n.Outdated:
				why = " has an older piccolo"
			case n.TunnelIP != "":
				why = " is behind a router"
			}
			not = append(not, n.Name+why)
		}
	}
	words := "no other node may " + what
	if len(c.heirs) > 0 {
		words = "too few other nodes may " + what
	}
	if len(not) > 0 {
		slices.Sort(not)
		words += " (" + strings.Join(not, ", ") + ")"
	}
	return words + ": `piccolo node label NODE " + MasterEligible + "=true` allows it to one that is Ready."
}

// Joiners is how long masters have been waited for that have not taken their
// seat, by a leader that sees them. The zero value has seen none.
type Joiners struct {
	// since is when each was seen first, on the leader's own timer.
	since map[string]time.Duration
	// failed are those that were waited for in vain.
	failed map[string]bool
}

// Look is called at each look at the nodes, running being how long this leader
// leads. It returns a master that is not waited for any longer because it
// has been joining for limit, if there is one, and when to look again; 0 for never.
// Time counts only while no master that votes is missing: the store takes nobody in
// meanwhile, which is not the fault of who waits. A master that is joining has no
// vote, so that the quorum does not depend on it.
func (j *Joiners) Look(nodes []Standing, running, limit time.Duration) (late Node, again time.Duration) {
	joining, missing := map[string]Standing{}, false
	for _, n := range nodes {
		switch {
		case n.Role == RoleMaster && n.Seat == SeatJoining:
			joining[n.ID] = n
		case n.Seat == SeatVoter:
			missing = missing || n.Lost() || n.Silent
			delete(j.failed, n.ID)
		}
	}
	if j.since == nil {
		j.since, j.failed = map[string]time.Duration{}, map[string]bool{}
	}
	for id := range j.since {
		if _, ok := joining[id]; !ok {
			delete(j.since, id)
		}
	}
	for id, n := range joining {
		since, ok := j.since[id]
		if !ok || missing {
			since = running
			j.since[id] = since
		}
		left := since + limit - running
		switch {
		case left <= 0 && (late.ID == "" || id < late.ID):
			late = n.Node
		case left > 0 && (again == 0 || left < again):
			again = left
		}
	}
	return late, again
}

// Failed notes that a master was waited for in vain.
func (j *Joiners) Failed(id string) { j.failed[id] = true }

// HasFailed reports whether a node was waited for in vain since it last had a
// vote, by this leader.
func (j *Joiners) HasFailed(id string) bool { return j.failed[id] }
