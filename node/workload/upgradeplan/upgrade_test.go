package upgradeplan

import (
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestUpgradeOrderIsTrialMastersLeaderSubs(t *testing.T) {
	for name, c := range map[string]struct {
		role          topology.Role
		trial, leader bool
		want          int
	}{
		"the trial":               {topology.RoleSub, true, false, 0},
		"a master":                {topology.RoleMaster, false, false, 1},
		"a master is no trial":    {topology.RoleMaster, true, false, 1},
		"the leader":              {topology.RoleMaster, false, true, 2},
		"the leader is no trial":  {topology.RoleMaster, true, true, 2},
		"a sub that is not trial": {topology.RoleSub, false, false, 3},
	} {
		if got := UpgradeRank(c.role, c.trial, c.leader); got != c.want {
			t.Errorf("rank of %s = %d, want %d", name, got, c.want)
		}
	}
}
