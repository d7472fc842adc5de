package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Voters returns how many of the given number of masters vote. It is the largest odd number that fits, because an even
// number of voters tolerates no more failures than one fewer. With two masters, the second is a standby.
func Voters(masters int) int {
	if masters < 1 {
		return 0
	}
	return masters - (masters+1)%2
}

// electorate counts the masters by membership and reachability.
type electorate struct {
	masters           int
	voters, reachable int // reachable counts the voters that are not lost
	standbys          int // non-voting masters that hold all data and are not lost
	joining           int // masters that do not hold all data yet
	// lost names one lost voter, lostStandby one lost standby, and lostJoining one lost master that has yet to join.
	lost, lostStandby, lostJoining string
}

// electorateOf counts the masters. If no Seat has been recorded yet, it assumes the expected number of voters.
func electorateOf(nodes []Node) (e electorate) {
	known := slices.ContainsFunc(nodes, func(n Node) bool { return n.Seat != SeatNone })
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
				e.reachable++
			}
		case master && n.Lost() && n.Seat == SeatJoining: // such as a former master after a restore
			e.lostJoining = n.Name
		case master && n.Lost():
			e.lostStandby = n.Name
		case master && n.Seat == SeatJoining:
			e.joining++
		case master:
			e.standbys++
		}
	}
	if !known {
		available := e.reachable
		e.voters = Voters(e.masters)
		e.reachable = min(available, e.voters)
		e.standbys = available - e.reachable
		if e.standbys < e.masters-e.voters {
			e.lostStandby = e.lost
		}
	}
	return e
}

func (e electorate) spare() int { return e.reachable - (e.voters/2 + 1) }

// HasQuorum reports whether a majority of the voters among nodes is not lost.
func HasQuorum(nodes []Node) bool { return electorateOf(nodes).spare() >= 0 }

// Survival describes how many more master failures the cluster can tolerate, and what the user can do about it. A
// non-empty repair, which describes what self-repair is doing, replaces the advice while there is quorum.
func Survival(nodes []Node, repair string) string {
	e := electorateOf(nodes)
	if e.masters == 0 || e.voters == 0 {
		return ""
	}
	state, advice := e.describe()
	if repair != "" && e.spare() >= 0 {
		advice = repair
	}
	addsMaster := strings.Contains(advice, promote) || strings.Contains(advice, replace)
	if e.joining > 0 && e.spare() >= 0 && addsMaster {
		advice = "Another master is joining."
	}
	return strings.TrimSpace(state + " " + advice)
}

const (
	promote = "`piccolo node promote NODE`"
	replace = "`piccolo node replace "
)

// describe returns a description of the fault tolerance, and advice for the user.
func (e electorate) describe() (state, advice string) {
	instead := func(lost string) string {
		return "Bring " + lost + " back, or flash a new board and run " + replace + lost + " USER@HOST`."
	}
	const alone = " containers keep running but no changes can be made."
	switch spare := e.spare(); {
	case spare < 0:
		return "The masters have no quorum: no changes can be made until " + e.lost + " is back.", ""
	case e.voters == 1 && e.standbys > 0:
		return "The cluster can tolerate the loss of its standby, but not of its active master.",
			"To tolerate the loss of any one master, add a third with " + promote + "."
	case e.voters == 1 && e.lostStandby != "":
		return "The standby is lost. If the remaining master fails," + alone, instead(e.lostStandby)
	case e.voters == 1 && e.lostJoining != "":
		return "This cluster has one active master and no failover. If it fails," + alone,
			e.lostJoining + " is listed as a master but is lost: bring it back, " +
				"or run `piccolo node rm " + e.lostJoining + "`."
	case e.voters == 1 && e.masters > 1:
		return "The cluster cannot tolerate the loss of a master until the new master has replicated all data.", ""
	case e.voters == 1:
		return "This cluster has one master and no failover. If the master fails," + alone,
			"To tolerate the loss of any one master, add two more with " + promote + "."
	case spare > 1:
		return fmt.Sprintf("The cluster can tolerate the loss of %d more masters.", spare), ""
	case spare == 1:
		return "The cluster can tolerate the loss of one more master.", ""
	case e.lost != "":
		return "The cluster cannot tolerate the loss of another master.", instead(e.lost)
	}
	if e.voters == 2 && e.masters == 2 {
		return "The cluster cannot tolerate the loss of a master: quorum requires both voters.",
			"One of them will become a standby in a few seconds. " +
				"To tolerate the loss of any one master, add a third with " + promote + "."
	}
	return fmt.Sprintf("The cluster cannot tolerate the loss of a master: quorum requires all %d voters.", e.voters),
		"To tolerate the loss of any one master, add another with " + promote + "."
}

// maxInherited caps the lost time that a leader accepts from a stored record, in tenths of replace_after. Its own
// clock, or that of the leader that wrote the record, may be wrong by years.
const maxInherited = 9

// Losses tracks how long nodes have been lost, as seen by one leader. It takes the initial duration from the node
// record and then counts on a monotonic clock, so that wall clock steps have no effect. The zero value is ready to use.
type Losses struct {
	seen map[string]loss
}

type loss struct {
	at        time.Time // from the node record
	inherited time.Duration
	since     time.Duration // monotonic time of the first observation
}

// Look updates l from the current records and returns how long each lost node has been lost, by node ID. wall is the
// wall clock time, steady is a monotonic time with a fixed origin, and after is replace_after.
func (l *Losses) Look(nodes []Node, wall time.Time, steady, after time.Duration) map[string]time.Duration {
	now := make(map[string]loss)
	out := make(map[string]time.Duration)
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
