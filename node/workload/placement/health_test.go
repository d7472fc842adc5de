package placement_test

import (
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// slowCheck is how many steps the health check of an image takes if its name ends in "-checked".
// That exceeds every timeout that ignores the check.
const slowCheck = 30

// check is how many steps the container's health check takes, or 0 for none.
func (c *simContainer) check() int {
	h := c.Spec.Health
	switch {
	case h != nil && len(h.Test) > 0 && h.Test[0] == "NONE":
		return 0
	case h != nil && len(h.Test) > 0:
		return 1
	case strings.HasSuffix(c.Spec.Image, "-checked"):
		return slowCheck
	}
	return 0
}

// The check may come from the Compose file or the image, and may be slow.
func TestUpdateWaitsForTheEffectiveHealthCheck(t *testing.T) {
	for _, c := range []struct {
		name, image string
		health      *workload.HealthCheck
		want        workload.RolloutState
	}{
		{"the image's passes", "v2-checked", nil, workload.RolloutDone},
		{"the image's fails", "bad-health-checked", nil, workload.RolloutRolledBack},
		{"the image's is taken away", "bad-health-checked", &workload.HealthCheck{Test: []string{"NONE"}}, workload.RolloutDone},
		{"figures for a check that the image lacks", "v2", &workload.HealthCheck{Interval: topology.Duration(time.Second)}, workload.RolloutDone},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := three()
			s.deploy(app("web", service("front", "v1", 1)))
			s.turns(8)
			s.deploy(app("web", service("front", c.image, 1, func(s *workload.Service) { s.Spec.Health = c.health })))
			s.servingTurns(t, slowCheck+50, 1)
			if r := s.rollouts["web"]; r.State != c.want {
				t.Errorf("rollout = %+v, want state %v", r, c.want)
			}
		})
	}
}

func TestRolloutDoesNotTimeOutWhileTheAppIsStopped(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 1)))
	s.turns(8)
	s.deploy(app("web", service("front", "v2", 1)))
	s.turns(4)
	s.halt("web", true)
	s.turns(30)
	same(t, "stopped", string(state(s, "web")), string(workload.RolloutUpdating))
	s.halt("web", false)
	s.turns(10)
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || s.serving("web", "front")["v2"] != 1 {
		t.Errorf("rollout = %+v, want Done with one instance of v2 serving", r)
	}
}
