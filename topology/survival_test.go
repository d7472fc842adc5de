package topology_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestNumberOfVotersIsOdd(t *testing.T) {
	for masters, want := range []int{0, 1, 1, 3, 3, 5, 5, 7} {
		if got := topology.Voters(masters); got != want {
			t.Errorf("of %d masters %d vote, not %d", masters, got, want)
		}
	}
}

func TestSurvivalDescribesTolerableMasterLosses(t *testing.T) {
	for _, c := range []struct {
		// masters by what they are: v voter, s standby, j joining, a capital
		// letter where it is lost, ? where its membership is unknown, ! where it is lost too.
		masters, want string
	}{
		{"", ""}, {"v", "has one master"}, {"vj", "until the new master has replicated all data"}, {"vs", "its standby, but not of its active"}, {"vS", "The standby is lost. If the remaining master fails"},
		{"vJ", "m1 is listed as a master but is lost"},
		{"vvV", "`piccolo node replace m2 USER@HOST`"}, {"vvVj", "Another master is joining."},
		{"vvv", "one more master"}, {"vvV", "Bring m2 back"}, {"vVV", "no quorum"}, {"vvvs", "one more"}, {"vvVs", "cannot tolerate the loss of another master"},
		{"vv", "will become a standby"}, {"vvj", "Another master is joining."}, {"vsj", "Another master is joining."}, {"vvvvv", "2 more masters"}, {"vvvvV", "one more"},
		{"vvvVV", "cannot tolerate the loss of another master"}, {"vvVVV", "no quorum"}, {"?", "has one master"}, {"??", "its standby, but not of"}, {"???", "one more master"}, {"?!", "The standby is lost"}, {"??!", "Bring m2 back"}, {"?!!", "no quorum"},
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
			t.Errorf("Survival(%s) = %q, want %q", c.masters, got, c.want)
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
	if got := topology.Survival(nodes, "S is replacing it."); got != "The cluster cannot tolerate the loss of another master. S is replacing it." {
		t.Error(got)
	}
	nodes[1].Reasons = lost
	if got := topology.Survival(nodes, "S is replacing it."); strings.Contains(got, "seat") {
		t.Error(got)
	}
}
