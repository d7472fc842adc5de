package placement_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// TestUnhealthyInstanceHasUntilItsTimeout: a new instance may only be slow, or lack its database, but the update must
// still end.
func TestUnhealthyInstanceHasUntilItsTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		lost bool
		// turns is how long the new instance is unhealthy.
		turns int
		want  workload.RolloutState
	}{
		"slow start":   {false, 20, workload.RolloutDone},
		"never ready":  {false, 200, workload.RolloutRolledBack},
		"short outage": {true, 3, workload.RolloutDone},
		"long outage":  {true, 200, workload.RolloutRolledBack},
	} {
		t.Run(name, func(t *testing.T) {
			pin := func(node string) func(*workload.Service) {
				return func(s *workload.Service) { s.Placement.Node = node }
			}
			shop := func(image string) workload.App {
				web := service("web", image, 1, health, pin("board2"), dependsOn("db", workload.ConditionStarted))
				return app("shop", service("db", "v1", 1, pin("board1")), web)
			}
			s := newSim(board(1, 2048), board(2, 2048))
			s.deploy(shop("v1"))
			s.turns(20)
			s.deploy(shop("v2"))
			s.turn()

			b := s.boards["n-2"]
			b.mute = c.turns
			for _, i := range b.plan {
				if i.Spec.Image == "v2" {
					b.Statuses[i.ID] = workload.InstanceStatus{ID: i.ID, Container: "new", State: workload.StateUnhealthy}
				}
			}
			if c.lost {
				s.lose("n-1")
			}
			s.turns(c.turns + 5)
			if c.lost {
				s.back("n-1", true)
			}
			if s.turns(30); state(s, "shop") != c.want {
				t.Errorf("the rollout is %s, want %s", state(s, "shop"), c.want)
			}
		})
	}
}
