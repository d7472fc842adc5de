package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestUpdateCompletesWithAToleratedUnschedulableSlot(t *testing.T) {
	s := newSim(board(1, 512), board(2, 512))
	s.deploy(app("web", service("front", "v1", 3, memory(400), action(workload.FailureContinue, 0))))
	s.turns(60)
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Good != 1 || !strings.Contains(r.Reason, "cannot be scheduled") {
		t.Errorf("rollout = %+v, want Done with good revision 1, reporting the unschedulable slot", r)
	}
}

func TestRolloutsSkipAReplicaThatNeverFit(t *testing.T) {
	for _, kind := range []func(*workload.Service){func(*workload.Service) {}, global} {
		s := three()
		deploy := func(image string, n int) {
			s.deploy(app("web", service("front", image, n, memory(600), kind)))
			s.turns(60)
		}
		deploy("v1", 3)
		s.add(board(4, 512))
		deploy("v1", 4)
		deploy("v2", 4)
		if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Good != 3 || s.serving("web", "front")["v2"] != 3 || len(s.last.Pending) != 1 {
			t.Errorf("%+v, pending %+v", r, s.last.Pending)
		}
		deploy("bad-pull", 4)
		if r := s.rollouts["web"]; r.State != workload.RolloutRolledBack || s.serving("web", "front")["v2"] != 3 {
			t.Errorf("rollout = %+v, want RolledBack with three instances of v2 serving", r)
		}
	}
}

func TestPlacedReplicasUpdateWithoutAGoodRevision(t *testing.T) {
	s := three()
	for _, image := range []string{"v1", "v2"} {
		s.deploy(app("web", service("front", image, 4, memory(600))))
		s.turns(60)
		if r := s.rollouts["web"]; r.State != workload.RolloutPaused || !strings.Contains(r.Reason, "front 4 cannot be scheduled") || s.serving("web", "front")[image] != 3 {
			t.Errorf("rollout = %+v, images = %s; want Paused for front 4, with three instances of %s serving", r, images(s), image)
		}
	}
}

// The update's own instances hold that capacity only until they are ready.
func TestSlowPullDoesNotFailAnUpdateForLackOfCapacity(t *testing.T) {
	parallel := func(n int) func(*workload.Service) {
		return func(s *workload.Service) { s.Update.Parallelism = n }
	}
	startFirst := order(workload.OrderStartFirst)
	for _, c := range []struct {
		what     string
		at       int // so many at once
		services func(image string) []workload.Service
	}{
		{"as many as a board may have", 2, func(image string) []workload.Service {
			return []workload.Service{service("front", image, 2, parallel(2), func(s *workload.Service) { s.Placement.MaxPerNode = 2 })}
		}},
		{"memory for one more", 1, func(image string) []workload.Service {
			return []workload.Service{service("front", image, 3, parallel(0), startFirst, memory(200))}
		}},
		{"memory for one more of two services", 1, func(image string) []workload.Service {
			return []workload.Service{service("back", image, 1, startFirst, memory(300)), service("front", image, 1, startFirst, memory(300))}
		}},
	} {
		s := newSim(board(1, 1024))
		s.deploy(app("web", c.services("v1")...))
		s.turns(8)
		s.deploy(app("web", c.services("slow-v2")...))
		s.turn()
		if n := strings.Count(images(s), "slow-v2"); n != c.at {
			t.Errorf("%s: %d at once, want %d", c.what, n, c.at)
		}
		s.turns(4 * slowPull)
		if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Good != 2 {
			t.Errorf("%s: rollout = %+v, want Done with good revision 2", c.what, r)
		}
	}
}

func TestStuckDrainDoesNotBlockARollback(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("web", service("front", "v1", 2, memory(600))))
	s.turns(8)
	s.deploy(app("web", service("front", "bad-pull", 2, memory(600))))
	s.turns(2)
	for _, b := range s.boards {
		if b.plan[0].Spec.Image == "v1" {
			b.Node.Status = topology.StatusMaintenance
		}
	}
	s.turns(20)
	if r := s.rollouts["web"]; r.State != workload.RolloutRolledBack || len(s.last.Pending) != 1 || s.serving("web", "front")["v1"] != 2 {
		t.Errorf("%+v, pending %+v", r, s.last.Pending)
	}
}
