package placement_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestSuspendedClusterReplacesNothingUntilItResumes(t *testing.T) {
	s := three()
	once := func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartOnFailure }
	s.deploy(app("shop", service("web", "v1", 1, once), service("lock", "v1", 1, exclusive)))
	s.turns(10)
	web, lock := s.on("shop", "web"), s.on("shop", "lock")

	// The nodes have stopped the containers themselves, which exited with 0. Those with a container stay away.
	s.suspended = true
	for id, b := range s.boards {
		for instance, status := range b.Statuses {
			status.State, status.Halted = workload.StateStopped, true
			b.Statuses[instance] = status
			s.lose(id)
		}
	}
	s.turns(30)
	if s.on("shop", "web") != web || s.on("shop", "lock") != lock {
		t.Fatalf("got web on %q and lock on %q, want %q and %q", s.on("shop", "web"), s.on("shop", "lock"), web, lock)
	}

	s.suspended = false
	s.turns(10)
	if s.serving("shop", "web")["v1"] != 1 || s.serving("shop", "lock")["v1"] != 1 {
		t.Errorf("got web on %q and lock on %q, want both replaced", s.on("shop", "web"), s.on("shop", "lock"))
	}
}

func TestUpdateIsNotJudgedWhileTheClusterIsSuspended(t *testing.T) {
	s := three()
	s.deploy(app("shop", service("web", "v1", 1)))
	s.turns(10)
	s.suspended = true
	s.deploy(app("shop", service("web", "bad-crash", 1)))
	s.turns(60)
	if r := s.rollouts["shop"]; r.State != workload.RolloutUpdating || r.Good != 1 {
		t.Fatalf("got %s with the good revision %d, want an update that waits", r.State, r.Good)
	}
	s.suspended = false
	s.turns(20)
	if r := s.rollouts["shop"]; r.State != workload.RolloutRolledBack {
		t.Errorf("got %s, want a rollback", r.State)
	}
}
