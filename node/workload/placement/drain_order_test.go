package placement_test

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// draining deploys a database and another service on one node, and puts that node into Maintenance.
func draining(other workload.Service) (*sim, *simBoard) {
	s := newSim(board(1, 2048))
	s.deploy(app("shop", service("db", "v1", 1, data("d")), other))
	s.turns(slowPull + 10)
	s.add(board(2, 2048))
	b := s.boards[board(1, 0).ID]
	b.Node.Status = topology.StatusMaintenance
	return s, b
}

func wantDrained(t *testing.T, s *sim, b *simBoard) {
	t.Helper()
	if s.turns(20); len(b.plan) != 1 || !b.plan[0].Stopped {
		t.Errorf("the node keeps %+v", b.plan)
	}
}

func TestDrainStopsBoundServicesLast(t *testing.T) {
	s, b := draining(service("web", "slow-v1", 1))
	if s.turns(slowPull); s.served("shop", "db") != 1 {
		t.Error("the database stopped before its client had moved")
	}
	wantDrained(t, s, b)
}

func TestDrainKeepsADependencyUntilItsClientsRun(t *testing.T) {
	web := func(replicas int, order workload.Order) workload.Service {
		return service("web", "slow-v1", replicas, dependsOn("db", workload.ConditionStarted), func(s *workload.Service) { s.Update.Order = order })
	}
	t.Run("behind a new replica", func(t *testing.T) {
		s, b := draining(web(1, workload.OrderStartFirst))
		b.Node.Status = topology.StatusReady
		s.deploy(app("shop", service("db", "v1", 1, data("d")), web(2, workload.OrderStartFirst)))
		s.turns(1)
		b.Node.Status = topology.StatusMaintenance
		if s.turns(slowPull); s.served("shop", "db") != 1 {
			t.Error("the database stopped before its client had moved")
		}
		s.turns(slowPull)
		wantDrained(t, s, b)
	})
	t.Run("with a delay between the moves", func(t *testing.T) {
		client := web(2, workload.OrderStartFirst)
		client.Update.Delay = topology.Duration(6 * step)
		s, b := draining(client)
		for range 2*slowPull + 30 {
			if s.turns(1); len(b.plan) > 2 || len(b.plan) == 2 && s.served("shop", "web") < 3 {
				if s.served("shop", "db") != 1 {
					t.Fatal("the database stopped before all its clients had moved")
				}
			}
		}
		wantDrained(t, s, b)
	})
	t.Run("stop first", func(t *testing.T) {
		s, b := draining(web(1, workload.OrderStopFirst))
		if s.turns(slowPull); s.served("shop", "db") != 1 {
			t.Error("the database stopped before its client had moved")
		}
		wantDrained(t, s, b)
	})
}

func TestDrainWaitsForAJob(t *testing.T) {
	s, b := draining(service("dump", "v1", 1, func(s *workload.Service) {
		s.Rules = []workload.Rule{{Name: "run", Do: workload.DoRun}}
	}))
	s.revisions["shop"][0].Service("dump").DependsOn = []workload.Dependency{{Service: "db"}}
	for id, st := range b.Statuses {
		st.State = workload.StateRunning
		b.Statuses[id] = st
	}
	b.mute = 200
	if s.turns(195); len(b.plan) != 2 || b.plan[0].Stopped || b.plan[1].Stopped {
		t.Errorf("during the run: db %s, dump %s", s.on("shop", "db"), s.on("shop", "dump"))
	}
	if steps := s.situation().Drain(b.Node.ID); len(steps) != 2 || steps[0].Action != placement.DrainStops || steps[1].Action == placement.DrainStays {
		t.Errorf("the rest of the drain: %+v", steps)
	}
	wantDrained(t, s, b)
}

func TestDrainDuringAnUpdateOfTheDependency(t *testing.T) {
	for _, order := range []workload.Order{workload.OrderStartFirst, workload.OrderStopFirst} {
		for turns := range 5 {
			web := service("web", "slow-v1", 1, dependsOn("db", workload.ConditionStarted), func(s *workload.Service) { s.Update.Order = order })
			s, b := draining(web)
			b.Node.Status = topology.StatusReady
			s.deploy(app("shop", service("db", "v2", 1, data("d")), web))
			s.turns(turns)
			b.Node.Status = topology.StatusMaintenance
			if s.turns(slowPull); s.served("shop", "db") != 1 {
				t.Errorf("%s, %d turns after the deploy: the database does not run while its client moves", order, turns)
			}
			wantDrained(t, s, b)
		}
	}
}

func TestDrainedNodeStartsNothingForANewClient(t *testing.T) {
	web := func(replicas int) workload.Service {
		return service("web", "slow-v1", replicas, dependsOn("db", workload.ConditionStarted))
	}
	s, b := draining(web(1))
	s.turns(slowPull)
	wantDrained(t, s, b)
	s.deploy(app("shop", service("db", "v1", 1, data("d")), web(2)))
	for range slowPull {
		if s.turns(1); !b.plan[0].Stopped {
			t.Fatal("the database was started on a drained node")
		}
	}
}

// TestDrainedServiceIsJudgedLater: another service that works does not vouch for one that a drain has stopped.
func TestDrainedServiceIsJudgedLater(t *testing.T) {
	for image, good := range map[string]int{"v2": 2, "bad-crash": 1} {
		s, b := draining(service("web", "v1", 1))
		wantDrained(t, s, b)
		s.deploy(app("shop", service("db", image, 1, data("d")), service("web", "v2", 1)))
		s.turns(20)
		during := s.rollouts["shop"]
		if s.turns(5); during.State != workload.RolloutDone || during.Good != 1 || !s.rollouts["shop"].Since.Equal(during.Since) {
			t.Errorf("%s, during the maintenance: %+v, then %+v", image, during, s.rollouts["shop"])
		}
		b.Node.Status = topology.StatusReady
		if s.turns(60); s.rollouts["shop"].Good != good || s.served("shop", "db") != 1 {
			t.Errorf("%s, afterwards: %+v", image, s.rollouts["shop"])
		}
	}
}

// TestUpdateIsProvenDuringADrain: a later rollback must not go past a revision that has run on the drained node.
func TestUpdateIsProvenDuringADrain(t *testing.T) {
	web := service("web", "slow-v1", 1, dependsOn("db", workload.ConditionStarted))
	s, b := draining(web)
	b.Node.Status = topology.StatusReady
	s.deploy(app("shop", service("db", "v2", 1, data("d")), web))
	s.turns(2)
	b.Node.Status = topology.StatusMaintenance
	s.turns(slowPull)
	if wantDrained(t, s, b); s.rollouts["shop"].Good != 2 {
		t.Errorf("got %+v, want the good revision 2", s.rollouts["shop"])
	}
}

// TestDrainDuringABadUpdate: the client waits for its crashing database, which the drain spares for that client.
func TestDrainDuringABadUpdate(t *testing.T) {
	web := service("web", "v1", 1, dependsOn("db", workload.ConditionStarted), func(s *workload.Service) { s.Spec.Image = "slow-v1" })
	s, b := draining(web)
	b.Node.Status = topology.StatusReady
	s.deploy(app("shop", service("db", "bad-crash", 1, data("d")), web))
	s.turns(2)
	b.Node.Status = topology.StatusMaintenance
	s.turn()
	for _, step := range s.situation().Drain(b.Node.ID) {
		if step.Service == "db" && step.Action != placement.DrainStops {
			t.Errorf("the database %s: %s", step.Action, step.Why)
		}
	}
	if s.turns(slowPull + 10); state(s, "shop") != workload.RolloutRolledBack {
		t.Errorf("the rollout is %s", state(s, "shop"))
	}
	wantDrained(t, s, b)
}

func TestStartAwaitsTheStop(t *testing.T) {
	s := newSim(board(1, 2048))
	s.deploy(app("shop", service("db", "v1", 1)))
	s.turns(10)
	now := s.situation()
	now.Boards[0].Assigned = slices.Clone(now.Boards[0].Assigned)
	now.Boards[0].Assigned[0].Stopped = true
	id, node := now.Boards[0].Assigned[0].ID, now.Boards[0].Node.ID
	if !now.Schedule().Plans[node][0].Stopped {
		t.Error("the stop was withdrawn while the container was reported as running")
	}
	now.Boards[0].Statuses = map[string]workload.InstanceStatus{id: {ID: id, State: workload.StateStopped, Halted: true}}
	if now.Schedule().Plans[node][0].Stopped {
		t.Error("the stopped container does not start")
	}
}

// TestDrainWaitsForAnUpdateThatScalesDown: a surplus instance does not move, because the update will remove it. If the
// update fails instead, the instance moves after the rollback. In neither case is the drain stuck.
func TestDrainWaitsForAnUpdateThatScalesDown(t *testing.T) {
	for name, clients := range map[string][]workload.Service{
		"fewer replicas":  {service("web", "v1", 1)},
		"removed service": nil,
	} {
		for _, image := range []string{"v2", "slow-v2", "bad-crash"} {
			for _, node := range []string{"n-1", "n-2"} {
				t.Run(name+"/"+image+"/"+node, func(t *testing.T) {
					s := newSim(board(1, 2048), board(2, 2048))
					s.deploy(app("shop", service("db", "v1", 1, data("d")), service("web", "v1", 3)))
					s.turns(10)
					s.deploy(app("shop", append(clients, service("db", image, 1, data("d")))...))
					s.turn()
					s.boards[node].Node.Status = topology.StatusMaintenance
					for turn := range slowPull + 20 {
						for _, step := range s.situation().Drain(node) {
							if step.Action == placement.DrainStays {
								t.Fatalf("turn %d: %s stays: %s", turn, step.Instance, step.Why)
							}
						}
						s.turn()
					}
					for _, i := range s.boards[node].plan {
						if !i.Stopped {
							t.Errorf("%s still runs on the drained node", i.ID)
						}
					}
				})
			}
		}
	}
}

func TestDrainDoesNotWaitForAPausedUpdate(t *testing.T) {
	s := newSim(board(1, 2048), board(2, 2048))
	pinned := func(s *workload.Service) { s.Placement.Node = "board1" }
	pauses := func(s *workload.Service) { s.Update.FailureAction = workload.FailurePause }
	s.deploy(app("shop", service("db", "v1", 1, pinned), service("web", "v1", 2)))
	s.turns(10)
	s.deploy(app("shop", service("db", "bad-crash", 1, pinned, pauses)))
	if s.turns(20); state(s, "shop") != workload.RolloutPaused {
		t.Fatalf("the rollout is %s", state(s, "shop"))
	}
	steps := s.situation().Drain("n-2")
	if len(steps) != 1 || steps[0].Action != placement.DrainStays {
		t.Fatalf("got %+v, want an instance that stays", steps)
	}
	status := placement.JudgeDrain("n-2", steps, nil, nil)
	const hint = "deploy a correction, or run `piccolo app rollback shop`"
	if status.State != placement.DrainStuck || status.Hint != hint {
		t.Fatalf("the drain is %s with the hint %q, want stuck with %q", status.State, status.Hint, hint)
	}

	s.deploy(app("shop", service("db", "v1", 1, pinned), service("web", "v1", 2)))
	s.turns(20)
	if steps := s.situation().Drain("n-2"); len(steps) != 1 || steps[0].Action != placement.DrainMoves {
		t.Errorf("after the correction, got %+v, want an instance that moves", steps)
	}
}
