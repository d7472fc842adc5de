package topology_test

import (
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/topology"
)

// A new leader goes on where the last one was, but looks for itself
// for a tenth of the time; and a clock that is set moves nothing.
func TestLossesAreTimedAcrossLeadersAndClockSteps(t *testing.T) {
	at := epoch
	lost := []topology.Node{{ID: "n-1", Reasons: topology.Reasons{topology.ReasonUnreachable}, LostSince: &at}}
	const after = 10 * time.Minute
	look := func(l *topology.Losses, wall time.Duration, steady time.Duration) time.Duration {
		return l.Look(lost, epoch.Add(wall), steady, after)["n-1"]
	}
	var first, second, late topology.Losses
	for _, c := range []struct {
		l                  *topology.Losses
		wall, steady, want time.Duration
	}{
		{&first, 0, 7 * time.Hour, 0},
		{&first, 5 * time.Minute, 7*time.Hour + 5*time.Minute, 5 * time.Minute},
		{&first, 24 * time.Hour, 7*time.Hour + 6*time.Minute, 6 * time.Minute},
		{&first, -24 * time.Hour, 7*time.Hour + 7*time.Minute, 7 * time.Minute},
		{&second, 7 * time.Minute, 0, 7 * time.Minute},
		{&second, 8 * time.Minute, time.Minute, 8 * time.Minute},
		{&late, 1000 * time.Hour, 0, 9 * time.Minute},
		{&late, 1000 * time.Hour, time.Minute, 10 * time.Minute},
	} {
		if got := look(c.l, c.wall, c.steady); got != c.want {
			t.Errorf("at %s, steady %s: lost for %s, want %s", c.wall, c.steady, got, c.want)
		}
	}
	if got := first.Look([]topology.Node{{ID: "n-1"}}, epoch, 8*time.Hour, after); len(got) != 0 {
		t.Errorf("back, and lost for %v", got)
	}
	at = epoch.Add(time.Hour)
	if got := look(&first, time.Hour, 9*time.Hour); got != 0 {
		t.Errorf("lost again, for %s at once", got)
	}
}

// standing is a node of an example: its name; M or s for its role; v, s, j or -
// for its membership; how long it is lost; whether it is eligible.
func standing(name, role, seat string, lost time.Duration, labels ...string) topology.Standing {
	n := topology.Standing{Node: topology.Node{ID: "n-" + name, Name: name, Role: topology.RoleSub, Status: topology.StatusReady, Labels: map[string]string{}}}
	if role == "M" {
		n.Role = topology.RoleMaster
	}
	n.Seat = map[string]topology.Seat{"v": topology.SeatVoter, "s": topology.SeatStandby, "j": topology.SeatJoining}[seat]
	if lost > 0 {
		n.Status, n.Reasons, n.LostFor = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}, lost
	}
	for _, l := range labels {
		n.Labels[l] = "true"
	}
	return n
}

// Each case by an example, with what a person reads.
func TestRepairExplainsEachDecision(t *testing.T) {
	const e, m = topology.MasterEligible, time.Minute
	a, b, c := standing("a", "M", "v", 0), standing("b", "M", "v", 0), standing("c", "M", "v", 0)
	cLost, cGone := standing("c", "M", "v", 3*m), standing("c", "M", "v", 12*m)
	s, big, plain := standing("s", "s", "-", 0, e), standing("big", "s", "-", 0, e), standing("p", "s", "-", 0)
	big.Resources.Memory = 4096
	notReady := standing("ill", "s", "-", 5*m, e)
	weak := big
	weak.Degraded = true
	resting := cGone
	resting.Status = topology.StatusMaintenance
	silent := b
	silent.Silent = true
	for name, x := range map[string]struct {
		masters int
		nodes   []topology.Standing
		kind    topology.RepairKind
		node    string
		words   string
	}{
		"off":                        {0, []topology.Standing{a, b, cGone, s}, topology.RepairNothing, "", ""},
		"nothing known":              {3, nil, topology.RepairNothing, "", ""},
		"all healthy":                {3, []topology.Standing{a, b, c, s}, topology.RepairNothing, "", ""},
		"more than wanted":           {1, []topology.Standing{a, b, c, s}, topology.RepairNothing, "", ""},
		"time left":                  {3, []topology.Standing{a, b, cLost, s}, topology.RepairWait, "c", "c has been lost for 3m: s will replace it in 7m unless it comes back"},
		"time left, no candidate":    {3, []topology.Standing{a, b, cLost, plain}, topology.RepairWait, "c", "no other node is eligible to replace it in 7m: run `piccolo node label NODE piccolo.io/master-eligible=true`"},
		"due":                        {3, []topology.Standing{a, b, cGone, s, big}, topology.RepairReplace, "c", "c has been lost for 12m: big is replacing it"},
		"due, no candidate":          {3, []topology.Standing{a, b, cGone, plain, notReady}, topology.RepairStuck, "", "no other node is eligible to replace it (ill is NotReady): run `piccolo node label"},
		"due, a standby is there":    {3, []topology.Standing{a, b, cGone, standing("d", "M", "s", 0)}, topology.RepairReplace, "c", "it is being demoted"},
		"due, and another is silent": {5, []topology.Standing{a, silent, cGone, standing("d", "M", "v", 0), standing("e", "M", "v", 0), s, big}, topology.RepairWait, "", "while b is also unreachable"},
		"two of five, one spare":     {5, []topology.Standing{a, b, cGone, standing("d", "M", "v", 11*m), standing("e", "M", "v", 0), s}, topology.RepairStuck, "", "too few other nodes are eligible to replace it"},
		"two of five":                {5, []topology.Standing{a, b, cGone, standing("d", "M", "v", 11*m), standing("e", "M", "v", 0), s, big}, topology.RepairReplace, "c", ""},
		"no majority":                {3, []topology.Standing{a, standing("b", "M", "v", 11*m), cGone, s, big}, topology.RepairStuck, "", "only 1 of 3 voters can be reached"},
		"in maintenance":             {3, []topology.Standing{a, b, resting, s}, topology.RepairNothing, "", ""},
		"one wants three":            {3, []topology.Standing{a, s, big}, topology.RepairPromote, "big", "3 masters are configured but there is 1: big is being promoted"},
		"a worse link":               {3, []topology.Standing{a, s, weak}, topology.RepairPromote, "s", ""},
		"the second is on its way":   {3, []topology.Standing{a, standing("b", "M", "j", 0), s}, topology.RepairWait, "", "there are 2: b is becoming a master"},
		"the second follows":         {3, []topology.Standing{a, standing("b", "M", "s", 0), s}, topology.RepairPromote, "s", ""},
		"votes are due":              {5, []topology.Standing{a, standing("b", "M", "s", 0), standing("c", "M", "s", 0), s}, topology.RepairWait, "", "b is about to become a voter"},
		"no candidate to promote":    {3, []topology.Standing{a, plain}, topology.RepairStuck, "", "there is 1, and no other node is eligible to be promoted"},
		"one that leaves":            {3, []topology.Standing{a, standing("x", "s", "v", 0), s}, topology.RepairWait, "", "x is leaving the store"},
		"the heir takes the seat":    {3, []topology.Standing{a, b, standing("d", "M", "j", 0), standing("c", "s", "-", 11*m)}, topology.RepairWait, "", "d is becoming a master"},
		"died while it joined":       {3, []topology.Standing{a, b, standing("j", "M", "j", 11*m), s}, topology.RepairReplace, "j", ""},
	} {
		got := topology.Repair(topology.RepairFacts{Masters: x.masters, After: 10 * m, Nodes: x.nodes})
		if got.Kind != x.kind || got.Node.Name != x.node || !strings.Contains(got.Words, x.words) || x.kind == topology.RepairNothing && got.Words != "" {
			t.Errorf("%s: got %s %s: %q, want %s %s: %q", name, got.Kind, got.Node.Name, got.Words, x.kind, x.node, x.words)
		}
		if name == "time left" && got.Again != 7*m {
			t.Errorf("to be looked at again after %s", got.Again)
		}
	}
}
