package topology

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// MasterEligible is the label that allows self-repair to promote a sub. Its value must be "true".
const MasterEligible = "piccolo.io/master-eligible"

// maxStandbys is the maximum number of non-voting store members, including one that is becoming a voter.
const maxStandbys = 2

// Standing is a node with the extra state that self-repair needs. Its Seat comes from the store.
type Standing struct {
	Node
	// LostFor is how long the node has been lost. It is ignored unless the node is lost.
	LostFor time.Duration
	// Silent is set if the store's leader cannot reach the node.
	Silent bool
	// Degraded is set if the node has broken links to other nodes.
	Degraded bool
	// Failed is set if the node was promoted earlier but did not join the store.
	Failed bool
	// Outdated is set if the node's version does not support all the data that masters hold.
	Outdated bool
}

// RepairFacts is the input of Repair.
type RepairFacts struct {
	// Masters and After are Config.Masters and Config.ReplacesAfter.
	Masters int
	After   time.Duration
	Nodes   []Standing
}

// KnownFacts derives RepairFacts from the node records, which every node has. The leader has more precise facts.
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

// RepairKind is the type of a self-repair step.
type RepairKind string

const (
	// RepairNothing means that no repair is needed, or that self-repair is disabled.
	RepairNothing RepairKind = ""
	// RepairWait means that a change is in progress, or that a lost master still has time to return.
	RepairWait RepairKind = "wait"
	// RepairStuck means that the user must intervene.
	RepairStuck RepairKind = "stuck"
	// RepairReplace removes a lost master from the store and demotes it to a sub.
	RepairReplace RepairKind = "replace"
	// RepairPromote makes a sub a master.
	RepairPromote RepairKind = "promote"
)

// RepairStep is the next step of self-repair.
type RepairStep struct {
	Kind RepairKind
	// Node is the node that the step applies to, or the zero Node.
	Node Node
	// Words is a sentence that describes the step, or why no step is possible. Reason explains why the step is taken,
	// or what the user must do. The Reason of a stuck step does not change over time.
	Words, Reason string
	// Again is the delay after which to call Repair again even if nothing changes. 0 means never.
	Again time.Duration
}

// Repair returns the next step toward the configured number of masters, with none lost for longer than f.After. It
// follows these rules:
//
//   - Only one change is in progress at a time.
//   - A master is replaced only after it has been lost for After, and only if enough other nodes can take its
//     place. Otherwise it remains a member and can return.
//   - The lost master is removed first, because the store accepts no new members while a voter is missing. If
//     several voters are missing, all must be overdue, and quorum must hold both before and after the change.
//   - A reachable master is never removed, even if there are more masters than configured.
func Repair(f RepairFacts) RepairStep {
	if f.Masters == 0 {
		return RepairStep{}
	}
	c := censusOf(f)
	if len(c.masters) == 0 {
		return RepairStep{} // no node records yet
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

// census groups the nodes by their part in self-repair.
type census struct {
	f       RepairFacts
	masters []Standing
	// overdue are the masters lost for at least After, voters first and standbys last. pending are the lost masters
	// that still have time to return.
	overdue, pending []Standing
	voters, standbys int
	missing          []Standing // voters that are lost or silent
	waiting          []Standing // non-voting masters that are not lost
	leaving          []Standing // store members that are no longer masters
	candidates       []Standing // subs that can be promoted, best first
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
		case !master && n.promotable():
			c.candidates = append(c.candidates, n)
		}
		if !master {
			continue
		}
		c.masters = append(c.masters, n)
		switch {
		case n.Lost() && n.Status == StatusMaintenance: // expected during maintenance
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
	slices.SortFunc(c.candidates, func(a, b Standing) int { // prefer the masters' site, so that writes avoid slow links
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

// promotable reports whether n can be promoted: it is labeled as eligible, healthy, up to date and directly reachable.
func (n Standing) promotable() bool {
	eligible := n.Labels[MasterEligible] == "true" && n.Seat == SeatNone
	healthy := n.Status == StatusReady && !n.Lost()
	directlyReachable := n.TunnelIP == ""
	return eligible && healthy && !n.Outdated && directlyReachable
}

// better orders candidates for promotion: those without broken links first, then by most memory, then oldest first.
func better(a, b Standing) int {
	return cmp.Or(rank(a.Degraded)-rank(b.Degraded), cmp.Compare(b.Resources.Memory, a.Resources.Memory),
		a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
}

// replace returns the next step toward replacing the overdue masters, if any.
func (c census) replace() (RepairStep, bool) {
	if len(c.overdue) == 0 {
		return RepairStep{}, false
	}
	lost := c.overdue[0]
	since := fmt.Sprintf("Master %s has been lost for %s", lost.Name, Roughly(lost.LostFor))
	if n, ok := c.departing(); ok {
		return RepairStep{
			Kind:  RepairWait,
			Words: since + ": it will be replaced after " + n.Name + " has left the store.",
		}, true
	}
	if n, ok := c.last(); ok {
		few := "no remaining master is a voter: " +
			"run `piccolo node promote " + n.Name + "` to restore a master that still has the data"
		return RepairStep{
			Kind:   RepairStuck,
			Words:  since + ", and " + few,
			Reason: "master " + lost.Name + " is lost, and " + few,
		}, true
	}
	if step, refused := c.endangered(lost, since); refused {
		return step, true
	}
	need := c.promotionsFor(lost)
	if need > len(c.candidates) {
		if lost.Seat == SeatStandby && len(c.masters) < c.f.Masters {
			return RepairStep{}, false // adding a master takes priority over replacing a standby
		}
		why := c.tooFewEligible("replace it")
		return RepairStep{
			Kind:   RepairStuck,
			Words:  since + ", and " + why,
			Reason: "master " + lost.Name + " is lost, and " + why,
		}, true
	}
	step := RepairStep{
		Kind:   RepairReplace,
		Node:   lost.Node,
		Words:  since + ": it is being demoted.",
		Reason: "it was lost for " + Roughly(lost.LostFor),
	}
	if need > 0 {
		step.Words = since + ": " + c.candidates[0].Name + " is replacing it."
		step.Reason += ", and " + c.candidates[0].Name + " replaces it"
	}
	return step, true
}

// departing returns a node that is about to leave the store. It skips a reachable voter whose vote is needed because
// another voter is missing. In that case the missing voter must be removed first.
func (c census) departing() (Standing, bool) {
	held := len(c.missing) > 0 && c.voters%2 == 1
	i := slices.IndexFunc(c.leaving, func(n Standing) bool {
		return !held || n.Seat != SeatVoter || n.Lost() || n.Silent
	})
	if i < 0 {
		return Standing{}, false
	}
	return c.leaving[i], true
}

// last returns one of the leaving members if no remaining master is a reachable voter, in which case only the leaving
// members can be relied on to hold the data.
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

// endangered reports whether missing voters currently prevent the replacement, and returns a step that explains why.
func (c census) endangered(lost Standing, since string) (RepairStep, bool) {
	reachable := c.voters - len(c.missing)
	if 2*reachable <= c.voters {
		few := fmt.Sprintf("it cannot be replaced because only %d of %d voters can be reached.", reachable, c.voters)
		return RepairStep{
			Kind:   RepairStuck,
			Words:  since + ": " + few,
			Reason: "master " + lost.Name + " is lost: " + few,
		}, true
	}
	for _, n := range c.missing {
		if lost.Seat != SeatJoining && !slices.ContainsFunc(c.overdue, func(o Standing) bool { return o.ID == n.ID }) {
			return RepairStep{
				Kind: RepairWait,
				Words: since + ": it cannot be replaced while " + n.Name + " is also unreachable. " +
					"Bring one of them back, or remove it with `piccolo node rm`.",
			}, true
		}
	}
	return RepairStep{}, false
}

// promotionsFor returns the number of subs to promote when lost is removed. All overdue voters are removed together.
func (c census) promotionsFor(lost Standing) int {
	removed := 1
	keep := min(c.f.Masters, len(c.masters))
	switch lost.Seat {
	case SeatJoining:
		return 0 // it holds no data and may be blocking other nodes from joining
	case SeatVoter:
		removed = max(removed, len(c.overdueVoters()))
	case SeatStandby:
		if c.standbys < maxStandbys { // it blocks no other node and may come back
			keep = c.f.Masters
		}
	}
	need := keep - (len(c.masters) - removed)
	if lost.Seat == SeatVoter {
		need = max(need, removed-len(c.waiting)) // each removed voter needs a successor
	}
	return max(need, 0)
}

// grow returns the next step toward the configured number of masters, if there are too few.
func (c census) grow() (RepairStep, bool) {
	if len(c.masters) >= c.f.Masters {
		return RepairStep{}, false
	}
	wanted := fmt.Sprintf("%d masters are configured but there %s", c.f.Masters, isAre(len(c.masters)))
	if n, ok := c.inProgress(); ok {
		return RepairStep{Kind: RepairWait, Words: wanted + ": " + n}, true
	}
	if len(c.candidates) == 0 {
		words := wanted + ", and " + c.tooFewEligible("be promoted")
		return RepairStep{Kind: RepairStuck, Words: words, Reason: words}, true
	}
	if len(c.missing) > 0 {
		n := c.missing[0]
		return RepairStep{
			Kind:  RepairWait,
			Words: fmt.Sprintf("%s: %s will be promoted when %s is back or replaced.", wanted, c.candidates[0].Name, n.Name),
		}, true
	}
	candidate := c.candidates[0]
	why := fmt.Sprintf("the eligible node with the most memory, %d MiB", candidate.Resources.Memory)
	return RepairStep{
		Kind: RepairPromote, Node: candidate.Node, Words: wanted + ": " + candidate.Name + " is being promoted.",
		Reason: wanted + ", and this is " + why,
	}, true
}

func isAre(n int) string {
	if n == 1 {
		return "is 1"
	}
	return fmt.Sprintf("are %d", n)
}

// inProgress describes a membership change that is still in progress, if any.
func (c census) inProgress() (string, bool) {
	due := c.voters < Voters(c.voters+len(c.waiting))
	for _, n := range c.waiting {
		switch {
		case n.Seat == SeatJoining:
			return n.Name + " is becoming a master.", true
		case due:
			return n.Name + " is about to become a voter.", true
		}
	}
	if len(c.leaving) > 0 {
		return c.leaving[0].Name + " is leaving the store.", true
	}
	return "", false
}

// waitStep returns the step for when no action is due: a lost master still has time to return, or a change is in
// progress.
func (c census) waitStep() RepairStep {
	if len(c.pending) == 0 {
		if n, ok := c.inProgress(); ok {
			return RepairStep{Kind: RepairWait, Words: "A membership change is in progress: " + n}
		}
		return RepairStep{}
	}
	n := c.pending[0]
	words := fmt.Sprintf("Master %s has been lost for %s", n.Name, Roughly(n.LostFor))
	need := c.promotionsFor(n)
	left := Roughly(c.again)
	switch {
	case need > len(c.candidates):
		words += ", and " + c.tooFewEligible("replace it in "+left)
	case need > 0:
		words += ": " + c.candidates[0].Name + " will replace it in " + left + " unless it comes back."
	default:
		words += ": it will be demoted in " + left + " unless it comes back."
	}
	return RepairStep{Kind: RepairWait, Node: n.Node, Words: words}
}

// tooFewEligible returns a message that explains why too few subs are eligible for the action what, and how
// to fix that.
func (c census) tooFewEligible(what string) string {
	var not []string
	for _, n := range c.f.Nodes {
		if n.Role == RoleSub && n.Labels[MasterEligible] == "true" && !n.promotable() {
			why := " is " + n.Status.Word()
			switch {
			case n.Outdated:
				why = " runs an older version of piccolo"
			case n.TunnelIP != "":
				why = " is behind a router"
			}
			not = append(not, n.Name+why)
		}
	}
	words := "no other node is eligible to " + what
	if len(c.candidates) > 0 {
		words = "too few other nodes are eligible to " + what
	}
	if len(not) > 0 {
		slices.Sort(not)
		words += " (" + strings.Join(not, ", ") + ")"
	}
	return words + ": run `piccolo node label NODE " + MasterEligible + "=true` to make a Ready node eligible."
}

// Joiners tracks how long the leader has waited for new masters to join the store. The zero value is ready to use.
type Joiners struct {
	// since is when each joining master was first seen, on the leader's monotonic clock.
	since map[string]time.Duration
	// failed holds the nodes that did not join in time.
	failed map[string]bool
}

// Look updates j from the current nodes. running is how long this leader has been leading. Look returns a master that
// has been joining for at least limit, if any, and the delay until the next call, or 0 if none is needed.
//
// The timers restart while a voter is missing, because the store accepts no new members then. A joining master has no
// vote, so giving up on it does not affect quorum.
func (j *Joiners) Look(nodes []Standing, running, limit time.Duration) (late Node, again time.Duration) {
	joining := map[string]Standing{}
	missing := false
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
		j.since = map[string]time.Duration{}
		j.failed = map[string]bool{}
	}
	maps.DeleteFunc(j.since, func(id string, _ time.Duration) bool { _, ok := joining[id]; return !ok })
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

// Failed records that a master did not join in time. Look must have been called first.
func (j *Joiners) Failed(id string) { j.failed[id] = true }

// HasFailed reports whether this leader has seen the node fail to join since the node was last a voter.
func (j *Joiners) HasFailed(id string) bool { return j.failed[id] }
