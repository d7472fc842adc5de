package topology_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestVoters(t *testing.T) {
	for masters, want := range []int{0, 1, 1, 3, 3, 5, 5, 7} {
		if got := topology.Voters(masters); got != want {
			t.Errorf("of %d masters %d vote, not %d", masters, got, want)
		}
	}
}

func TestSurvival(t *testing.T) {
	for _, c := range []struct {
		// masters by what they are: v voter, s standby, j joining, a capital
		// letter where it is lost, ? where the seat is not told, ! where it is lost too.
		masters, want string
	}{
		{"", ""}, {"v", "it has one"}, {"vj", "until the other one holds all data"}, {"vs", "its standby, not of its active"}, {"vS", "its standby is lost: without the one that is left"},
		{"vvv", "one more master"}, {"vvV", "Bring m2 back"}, {"vVV", "Too few masters"}, {"vvvs", "one more"}, {"vvVs", "no more master"},
		{"vv", "becomes a standby by itself"}, {"vvj", "Another master is joining."}, {"vsj", "Another master is joining."}, {"vvvvv", "2 more masters"}, {"vvvvV", "one more"},
		{"vvvVV", "no more master"}, {"vvVVV", "Too few"}, {"?", "it has one"}, {"??", "its standby, not of"}, {"???", "one more master"}, {"?!", "its standby is lost"}, {"??!", "Bring m2 back"}, {"?!!", "Too few"},
	} {
		nodes := []topology.Node{{Role: topology.RoleSub, Status: topology.StatusReady}, {Role: topology.RoleMaster, Status: topology.StatusPending}}
		for i, what := range c.masters {
			n := topology.Node{Name: "m" + string(rune('0'+i)), Role: topology.RoleMaster, Status: topology.StatusReady}
			switch strings.ToLower(string(what)) {
			case "v":
				n.Seat = topology.SeatVoter
			case "s":
				n.Seat = topology.SeatStandby
			case "j":
				n.Seat = topology.SeatJoining
			}
			if strings.ContainsRune("VSJ!", what) {
				n.Status, n.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
			}
			nodes = append(nodes, n)
		}
		if got := topology.Survival(nodes, ""); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: %q", c.masters, got)
		}
	}
}

// TestSurvivalWithSelfRepair: what it does takes the place of what a person is
// to do, but not where nothing can be done.
func TestSurvivalWithSelfRepair(t *testing.T) {
	lost := topology.Reasons{topology.ReasonUnreachable}
	nodes := []topology.Node{
		{Name: "a", Role: topology.RoleMaster, Seat: topology.SeatVoter}, {Name: "b", Role: topology.RoleMaster, Seat: topology.SeatVoter},
		{Name: "c", Role: topology.RoleMaster, Seat: topology.SeatVoter, Reasons: lost},
	}
	if got := topology.Survival(nodes, "S takes its seat."); got != "The cluster survives the loss of no more master. S takes its seat." {
		t.Error(got)
	}
	nodes[1].Reasons = lost
	if got := topology.Survival(nodes, "S takes its seat."); strings.Contains(got, "seat") {
		t.Error(got)
	}
}
