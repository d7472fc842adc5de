package topology

import (
	"fmt"
	"strings"
	"time"
)

// Voters is how many of so many masters vote on what is stored: the largest odd
// number, because an even one survives no more losses than the odd one below
// it. Of two masters the second follows as a standby.
func Voters(masters int) int {
	if masters < 1 {
		return 0
	}
	return masters - (masters+1)%2
}

// electorate is how those who vote stand.
type electorate struct {
	masters       int
	voters, heard int // heard: voters that are not lost
	standbys      int // masters without a vote that hold all data and are there
	joining       int // those that do not hold all yet
	// lost is one of the voters that are lost, lostStandby one of the others.
	lost, lostStandby string
}

// electorateOf counts. Where no seat is known, because nobody has told them yet,
// as many masters vote as should.
func electorateOf(nodes []Node) (e electorate) {
	known := false
	for _, n := range nodes {
		known = known || n.Seat != SeatNone
	}
	for _, n := range nodes {
		master := n.Role == RoleMaster && n.Status != StatusPending && n.Status != StatusTerminating
		if master {
			e.masters++
		}
		switch {
		case known && n.Seat == SeatVoter, !known && master:
			e.voters++
			if n.Lost() {
				e.lost = n.Name
			} else {
				e.heard++
			}
		case master && n.Lost():
			e.lostStandby = n.Name
		case master && n.Seat == SeatJoining:
			e.joining++
		case master:
			e.standbys++
		}
	}
	if !known {
		there := e.heard
		e.voters = Voters(e.masters)
		e.heard = min(there, e.voters)
		e.standbys = there - e.heard
		if e.standbys < e.masters-e.voters {
			e.lostStandby = e.lost
		}
	}
	return e
}

func (e electorate) spare() int { return e.heard - (e.voters/2 + 1) }

// Survival says in words how many more masters the cluster can lose, and what
// to do about it. repair is what self-repair does about it, in words; empty
// where a person has to.
func Survival(nodes []Node, repair string) string {
	e := electorateOf(nodes)
	if e.masters == 0 || e.voters == 0 {
		return ""
	}
	stands, todo := e.words()
	if repair != "" && e.spare() >= 0 {
		todo = repair
	}
	if e.joining > 0 && e.spare() >= 0 && strings.Contains(todo, promote) {
		todo = "Another master is joining."
	}
	return strings.TrimSpace(stands + " " + todo)
}

const promote = "`piccolo node promote NODE`"

// words are how it stands, and what a person can do about it.
func (e electorate) words() (stands, todo string) {
	instead := func(lost string) string {
		return "Bring " + lost + " back, or `piccolo node rm " + lost + "` and " + promote + "."
	}
	const alone = " containers go on running and nothing can be changed."
	switch spare := e.spare(); {
	case spare < 0:
		return "Too few masters are reached: nothing can be changed until " + e.lost + " is back.", ""
	case e.voters == 1 && e.standbys > 0:
		return "The cluster survives the loss of its standby, not of its active master.", "A third master makes it survive the loss of any one: " + promote + "."
	case e.voters == 1 && e.lostStandby != "":
		return "The cluster survives the loss of no master, its standby is lost: without the one that is left" + alone, instead(e.lostStandby)
	case e.voters == 1 && e.masters > 1:
		return "The cluster survives the loss of no master until the other one holds all data, too.", ""
	case e.voters == 1:
		return "The cluster survives the loss of no master, it has one: without it" + alone, "Two more make it survive the loss of any one: " + promote + "."
	case spare > 1:
		return fmt.Sprintf("The cluster survives the loss of %d more masters.", spare), ""
	case spare == 1:
		return "The cluster survives the loss of one more master.", ""
	case e.lost != "":
		return "The cluster survives the loss of no more master.", instead(e.lost)
	}
	if e.voters == 2 && e.masters == 2 {
		return "The cluster survives the loss of no master: 2 vote, and it needs both.", "One of them becomes a standby by itself, in some seconds; a third makes the cluster survive the loss of any one: " + promote + "."
	}
	return fmt.Sprintf("The cluster survives the loss of no master: %d vote, and it needs them all.", e.voters), "One more makes it survive the loss of any one: " + promote + "."
}

// maxInherited of replace_after, in tenths, is what a leader believes the record
// of a loss that it did not see itself: its own clock, or that of the leader who
// wrote it, may be wrong by years.
const maxInherited = 9

// Losses is a leader's own clock of how long nodes are lost. It takes from the
// records how long a node had been lost when this leader first looked, and
// counts from there by a clock that nobody sets, so that a step of the time
// moves nothing. The zero value is that of a new leader.
type Losses struct {
	seen map[string]loss
}

type loss struct {
	at        time.Time // as the record has it
	inherited time.Duration
	since     time.Duration // steady, of the first look
}

// Look takes the records as they are now and returns how long each lost node is
// lost. wall is the time by the clock that records are written with, steady the
// time by one that only runs (since any moment, always the same); after is
// replace_after.
func (l *Losses) Look(nodes []Node, wall time.Time, steady, after time.Duration) map[string]time.Duration {
	now, out := make(map[string]loss), make(map[string]time.Duration)
	for _, n := range nodes {
		if !n.Lost() {
			continue
		}
		x, ok := l.seen[n.ID]
		if at := n.LostAt(); !ok || !x.at.Equal(at) {
			x = loss{at: at, inherited: max(wall.Sub(at), 0), since: steady}
		}
		now[n.ID] = x
		out[n.ID] = min(x.inherited, after*maxInherited/10) + steady - x.since
	}
	l.seen = now
	return out
}
