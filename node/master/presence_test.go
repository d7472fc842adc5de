package master

import (
	"testing"
	"time"

	"piccolo.io/piccolo/topology"
)

func TestJoiningOrRestartingNodeIsExpected(t *testing.T) {
	now := time.Now()
	lost := func(role topology.Role, ago time.Duration) topology.Node {
		return topology.Node{Role: role, Status: topology.StatusNotReady, Reasons: topology.Reasons{topology.ReasonUnreachable}, StatusSince: now.Add(-ago)}
	}
	for name, tt := range map[string]struct {
		node topology.Node
		want bool
	}{
		"ready":                    {topology.Node{Role: topology.RoleMaster, Status: topology.StatusReady, APIPort: 7443}, false},
		"joining":                  {topology.Node{Role: topology.RoleSub, Status: topology.StatusInitializing}, true},
		"promoted":                 {topology.Node{Role: topology.RoleMaster, Status: topology.StatusReady}, true},
		"demoted":                  {topology.Node{Role: topology.RoleSub, Status: topology.StatusReady, APIPort: 7443}, true},
		"restarting":               {lost(topology.RoleSub, time.Second), true},
		"restarting as a master":   {lost(topology.RoleMaster, 20*time.Second), true},
		"lost":                     {lost(topology.RoleSub, 20*time.Second), false},
		"lost after its promotion": {lost(topology.RoleMaster, time.Minute), false},
	} {
		if got := Expected(tt.node, now); got != tt.want {
			t.Errorf("%s: Expected = %v, want %v", name, got, tt.want)
		}
	}
}
