package placement_test

import (
	"maps"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// restart is `piccolo app restart` of one service.
func (s *sim) restart(app, service string) {
	r := s.records[app]
	r.Turns = maps.Clone(r.Turns)
	if r.Turns == nil {
		r.Turns = map[string]int{}
	}
	r.Turns[service]++
	s.records[app] = r
}

// A node that has returned gets its share only then.
func TestRestartRebalancesInstancesWithoutData(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	s.lose("n-2")
	s.deploy(app("shop", service("worker", "v1", 4), service("db", "v1", 1, data("db"))))
	s.turns(6)
	s.back("n-2", true)
	s.turns(6)
	if on := s.on("shop", "worker"); strings.Contains(on, "board2") {
		t.Fatalf("what runs has moved: %s", on)
	}
	for _, service := range []string{"worker", "db"} {
		s.restart("shop", service)
		for range 40 {
			if s.served("shop", "worker") < 4 {
				t.Errorf("in the midst of it only %d workers serve", s.served("shop", "worker"))
			}
			s.turn()
		}
	}
	if on := s.on("shop", "worker"); strings.Count(on, "board1") != 2 || strings.Count(on, "board2") != 2 {
		t.Errorf("after the restart: %s", on)
	}
	same(t, "data", s.on("shop", "db"), "1@board1")
	before := s.on("shop", "worker")
	s.restart("shop", "worker")
	s.turns(40)
	same(t, "after another restart", s.on("shop", "worker"), before)
	if state := s.rollouts["shop"].State; state != workload.RolloutDone {
		t.Errorf("the rollout is %s, want RolloutDone", state)
	}
}

// This holds even for a service that may start on another node without them.
func TestRestartStaysWithFiles(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	s.lose("n-2")
	files := func(s *workload.Service) {
		s.Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: "/srv/files", Target: "/files"}}
	}
	s.deploy(app("shop", service("files", "v1", 4, files, order(workload.OrderStartFirst))))
	s.turns(6)
	s.back("n-2", true)
	s.turns(6)
	s.restart("shop", "files")
	s.turns(40)
	if on := s.on("shop", "files"); strings.Contains(on, "board2") {
		t.Errorf("after the restart: %s", on)
	}
}
