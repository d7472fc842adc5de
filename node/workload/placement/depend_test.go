package placement_test

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func dependsOn(name string, c workload.Condition) func(*workload.Service) {
	return func(s *workload.Service) {
		s.DependsOn = append(s.DependsOn, workload.Dependency{Service: name, Condition: c})
	}
}

// planned returns a service's instance in a board's plan.
func planned(t *testing.T, b *simBoard, service string) workload.Instance {
	t.Helper()
	for _, i := range b.plan {
		if i.Service == service {
			return i
		}
	}
	t.Fatalf("%s has no %s", b.Node.Name, service)
	return workload.Instance{}
}

// chain runs front -> api -> db on board1, and then adds an empty board2.
func chain(change ...func(*workload.Service)) *sim {
	s := newSim(board(1, 1024))
	s.deploy(app("web", service("db", "v1", 1, health, data("pg")),
		service("api", "v1", 1, append(change, health, dependsOn("db", workload.ConditionHealthy))...),
		service("front", "v1", 1, append(change, dependsOn("api", workload.ConditionHealthy))...)))
	s.turns(12)
	s.add(board(2, 1024))
	return s
}

func TestReplacementDoesNotWait(t *testing.T) {
	lose := func(s *sim) { s.lose("n-1") }
	for name, c := range map[string]struct {
		s     *sim
		fault func(*sim)
	}{
		"lost":      {chain(), lose},
		"exclusive": {chain(exclusive), lose},
		"no good revision": {chain(), func(s *sim) {
			s.rollouts["web"] = workload.Rollout{App: "web", Revision: 1, State: workload.RolloutPaused}
			lose(s)
		}},
		"drained": {chain(), func(s *sim) { s.boards["n-1"].Node.Status = topology.StatusMaintenance }},
		"removed": {chain(), func(s *sim) {
			delete(s.boards, "n-1")
			s.left = []workload.LeftData{{Node: "n-1", Name: "board1", Volumes: map[string]workload.LeftVolume{workload.VolumeName("web", "pg", workload.Volume{}): {}}}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s, b := c.s, c.s.boards["n-2"]
			c.fault(s)
			for n := 0; n < 20 && len(b.plan) == 0; n++ {
				s.turn()
			}
			s.turn()
			same(t, "skips the local api", planned(t, b, "front").NoWait, true)
			s.turns(10)
			same(t, "db", len(s.serving("web", "db")), 0)
			same(t, "api", s.serving("web", "api")["v1"], 1)
			same(t, "front", s.serving("web", "front")["v1"], 1)
			same(t, "a cold start skips it too", planned(t, b, "front").NoWait, false)
		})
	}
}

func TestDeployWaitsForLostDependency(t *testing.T) {
	s := chain()
	s.lose("n-1")
	s.turns(12)
	next := s.revisions["web"][0].Clone()
	next.Service("api").Spec.Image = "v2"
	s.deploy(next)
	s.turns(12)
	same(t, "api", fmt.Sprint(s.serving("web", "api")), "map[v1:1]")
}

func TestOneReplicaMeetsDependency(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("web", service("api", "v1", 2, health),
		service("front", "v1", 1, constraint("node.hostname", "board1"), dependsOn("api", workload.ConditionHealthy))))
	s.turns(16)
	b, other := s.boards["n-1"], s.boards["n-2"]
	set := func(b *simBoard, service string, state workload.InstanceState) {
		st := b.Statuses[planned(t, b, service).ID]
		st.State = state
		b.Statuses[st.ID] = st
	}
	noWait := func() bool { return planned(t, &simBoard{plan: s.situation().Schedule().Plans["n-1"]}, "front").NoWait }
	set(b, "front", workload.StatePending) // board1 has rebooted
	set(b, "api", workload.StateRunning)
	same(t, "with a healthy replica", noWait(), true)
	set(other, "api", workload.StateUnhealthy)
	same(t, "without one", noWait(), false)
}

func TestDependencyWithoutHealthCheckFailsTheDeploy(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("web", service("api", "v1", 1, constraint("node.hostname", "board2")),
		service("front", "v1", 1, constraint("node.hostname", "board1"), dependsOn("api", workload.ConditionHealthy))))
	s.turns(10)
	same(t, "state", state(s, "web"), workload.RolloutPaused)
	same(t, "reason", s.rollouts["web"].Reason, "front 1 on board1: its dependency api has no health check: add one, or use the condition service_started")
}

func TestHealthyDependencyHasExited(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	job := service("seed", "v1", 1, constraint("node.hostname", "board2"), func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartNo })
	s.deploy(app("web", job))
	s.turns(10)
	s.deploy(app("web", job, service("front", "v1", 1, constraint("node.hostname", "board1"), dependsOn("seed", workload.ConditionHealthy))))
	s.turns(10)
	same(t, "reason", s.rollouts["web"].Reason, "front 1 on board1: its dependency seed has exited: for a job, use the condition service_completed_successfully")
}

func TestOnlyAFailingInstanceListsMissingDependencies(t *testing.T) {
	s := chain()
	b := s.boards["n-2"]
	s.lose("n-1")
	s.turns(12)
	missing := func() string { return fmt.Sprint(planned(t, b, "front").Missing) }
	same(t, "while it works", missing(), "[]")
	b.runs[planned(t, b, "front").ID].crashing = true
	s.turns(2)
	same(t, "while it fails", missing(), "[db]")
	s.boards["n-1"].runs[planned(t, b, "front").ID].crashing = true
	s.back("n-1", false)
	s.turn()
	same(t, "after the return", planned(t, where(t, s, "web", "front"), "front").Missing == nil, true)
}
