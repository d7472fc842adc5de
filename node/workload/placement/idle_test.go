package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// The node's plan has the new revision when it returns.
func TestUpdateCompletesWithoutALostNode(t *testing.T) {
	s := three()
	s.deploy(app("web", service("db", "v1", 1, data("db")), service("front", "v1", 2)))
	s.turns(8)
	home := where(t, s, "web", "db")
	s.lose(home.Node.ID)
	s.turns(6)
	s.deploy(app("web", service("db", "v2", 1, data("db")), service("front", "v2", 2)))
	s.turns(20)
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Good != 2 || s.serving("web", "front")["v2"] != 2 {
		t.Fatalf("rollout = %+v, want Done with good revision 2 and two instances of v2 serving", r)
	}
	s.back(home.Node.ID, true)
	s.turns(6)
	if where(t, s, "web", "db") != home || s.serving("web", "db")["v2"] != 1 {
		t.Errorf("db on %s", s.on("web", "db"))
	}
}

func TestUnschedulableScaleUpDoesNotFailTheRevision(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 2, memory(600))))
	s.turns(8)
	s.deploy(app("web", service("front", "v1", 5, memory(600))))
	s.turns(60)
	r := s.rollouts["web"]
	if r.State != workload.RolloutDone || len(s.last.Pending) != 2 || len(boardsOf(s, "web", "front")) != 3 {
		t.Errorf("%+v, pending %+v", r, s.last.Pending)
	}
	if p := s.last.Pending[0]; !p.Since.Before(s.situation().Now.Add(-20 * step)) {
		t.Errorf("pending since %v", p.Since)
	}
}

func TestDrainKeepsAndReportsAnInstanceThatFitsNowhere(t *testing.T) {
	for _, change := range []func(*workload.Service){memory(10), exclusive} {
		s := newSim(board(1, 1024), board(2, 1024))
		s.lose("n-2")
		s.deploy(app("web", service("front", "v1", 1, change)))
		s.turns(8)
		s.boards["n-1"].Node.Status = topology.StatusMaintenance
		s.turns(8)
		same(t, "stays", s.on("web", "front"), "1@board1")
		if len(s.last.Pending) != 1 || s.serving("web", "front")["v1"] != 1 {
			t.Fatalf("pending %+v", s.last.Pending)
		}
		same(t, "why", s.last.Pending[0].Reason, "board1: is Maintenance; board2: is NotReady (Unreachable)")
	}
}

func TestIdleJobCompletesARolloutAndFailsOver(t *testing.T) {
	s := three()
	for _, image := range []string{"v1", "v2"} {
		s.deploy(app("web", service("dump", image, 1, health, func(s *workload.Service) {
			s.Spec.Restart.Policy, s.Rules = workload.RestartNo, []workload.Rule{{Name: "run", Do: workload.DoRun}}
		})))
		s.turns(8)
		same(t, "state", string(state(s, "web")), "Done")
	}
	s.lose(where(t, s, "web", "dump").Node.ID)
	s.turns(20)
	if boards := s.on("web", "dump"); strings.Count(boards, "@") != 2 {
		t.Errorf("the job has no replacement: %s", boards)
	}
}

// TestFinishedJobIsNotRunAgain when its board is lost or in Maintenance.
func TestFinishedJobIsNotRunAgain(t *testing.T) {
	s := three()
	s.deploy(app("web", service("job", "v1", 1, func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartNo })))
	s.turns(8)
	same(t, "state", string(state(s, "web")), "Done")
	before := s.on("web", "job")
	b := where(t, s, "web", "job")
	s.lose(b.Node.ID)
	s.turns(8)
	same(t, "lost", s.on("web", "job"), before)
	s.back(b.Node.ID, false)
	b.Node.Status = topology.StatusMaintenance
	s.turns(8)
	same(t, "in Maintenance", s.on("web", "job"), before)
}

// It satisfies its dependents on other nodes, and does not wait for its own dependencies.
func TestJobStaysCompletedAfterItsContainerIsPruned(t *testing.T) {
	on := func(board, needs string, c workload.Condition) func(*workload.Service) {
		return func(s *workload.Service) {
			s.Placement.Node, s.DependsOn = board, []workload.Dependency{{Service: needs, Condition: c}}
		}
	}
	s := three()
	base := service("base", "v1", 1, func(s *workload.Service) { s.Placement.Node = "board1" })
	job := service("job", "v1", 1, on("board2", "base", workload.ConditionStarted), func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartNo })
	s.deploy(app("web", base, job))
	s.turns(12)
	for _, c := range where(t, s, "web", "job").runs {
		c.pruned = true
	}
	s.deploy(app("web", base, job, service("front", "v1", 1, on("board3", "job", workload.ConditionCompleted))))
	held := func(service string) {
		t.Helper()
		for range 8 {
			s.turn()
			for _, i := range where(t, s, "web", service).plan {
				same(t, i.ID+" is held", i.Hold, "")
			}
		}
	}
	held("front")
	s.lose("n-1")
	held("job")
}

func TestMissingDeviceDoesNotMoveAWorkingInstance(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	for _, b := range s.boards {
		b.Devices = []string{"/dev/ttyUSB0"}
	}
	s.deploy(app("web", service("serial", "v1", 1, func(s *workload.Service) {
		s.Spec.Devices = []workload.Device{{Source: "/dev/ttyUSB0"}}
	})))
	s.turns(8)
	before := where(t, s, "web", "serial")
	before.Devices = nil
	s.turns(3)
	if where(t, s, "web", "serial") != before {
		t.Fatal("it moved while it worked")
	}
	for _, c := range before.runs {
		c.crashing = true
	}
	before.work()
	out := s.turn()
	if len(out.Moves) != 1 || out.Moves[0].Why != before.Node.Name+" has no /dev/ttyUSB0" {
		t.Errorf("moves %+v", out.Moves)
	}
}

func TestServiceSwitchesBetweenReplicatedAndGlobal(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 2)))
	s.turns(8)
	s.deploy(app("web", service("front", "v2", 2, global)))
	s.turns(12)
	same(t, "global", s.on("web", "front"), "n-1@board1 n-2@board2 n-3@board3")
	s.deploy(app("web", service("front", "v2", 1)))
	s.turns(12)
	if got := s.on("web", "front"); len(strings.Fields(got)) != 1 || !strings.HasPrefix(got, "1@") || state(s, "web") != workload.RolloutDone {
		t.Errorf("instances = %s, rollout = %+v; want only slot 1, and Done", got, s.rollouts["web"])
	}
}

func TestFailoverDoesNotSpreadABadRevision(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024), board(3, 1024), board(4, 1024))
	s.deploy(app("web", service("front", "v1", 3, health)))
	s.turns(8)
	s.deploy(app("web", service("front", "bad-hang", 3, health)))
	s.turn()
	lost := ""
	for id, b := range s.boards {
		if len(b.plan) == 1 && b.plan[0].Slot == "3" {
			lost = id
		}
	}
	s.lose(lost)
	s.turns(8)
	if n := strings.Count(images(s), "bad-hang"); n != 1 {
		t.Errorf("%d of the bad revision", n)
	}
	if n := s.serving("web", "front")["v1"]; n != 3 {
		t.Errorf("%d serve: %s", n, s.on("web", "front"))
	}
}

// TestNotMovedBeforeItIsKnownToHaveStopped: a report that is older than the plan
// does not count.
func TestNotMovedBeforeItIsKnownToHaveStopped(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive)))
	s.turns(8)
	b := where(t, s, "web", "one")
	b.Node.Status = topology.StatusMaintenance
	s.turn()
	in := s.situation()
	for _, board := range in.Boards {
		for id, st := range board.Statuses {
			st.Halted = false
			board.Statuses[id] = st
		}
	}
	if plan := in.Schedule().Plans[b.Node.ID]; len(plan) != 1 || !plan[0].Stopped {
		t.Errorf("plan %+v", plan)
	}
	s.turn()
	if where(t, s, "web", "one") == b {
		t.Error("it did not move though it has stopped")
	}
}

func TestFirstRolloutIsNotDoneUntilSeenWorking(t *testing.T) {
	s := newSim(board(1, 1024))
	s.deploy(app("web", service("db", "v1", 1, data("db"))))
	s.turn()
	s.lose("n-1")
	s.turns(5)
	same(t, "lost", string(state(s, "web")), "Updating")
	s.back("n-1", true)
	s.turns(6)
	same(t, "back", string(state(s, "web")), "Done")
}

// Until then, it is not a rollback target.
func TestRevisionIsJudgedWhenItsOnlyNodeReturns(t *testing.T) {
	t.Parallel()
	away := map[string][2]func(s *sim){
		"lost":           {func(s *sim) { s.lose("n-1") }, func(s *sim) { s.back("n-1", true) }},
		"in Maintenance": {func(s *sim) { s.boards["n-1"].Node.Status = topology.StatusMaintenance }, func(s *sim) { s.boards["n-1"].Node.Status = topology.StatusReady }},
	}
	for name, c := range away {
		for image, want := range map[string]workload.Rollout{
			"v2":        {State: workload.RolloutDone, Good: 2},
			"bad-crash": {State: workload.RolloutRolledBack, Good: 1},
		} {
			s := newSim(board(1, 1024))
			s.deploy(app("web", service("db", "v1", 1, data("db"))))
			s.turns(8)
			c[0](s)
			s.turns(3)
			s.deploy(app("web", service("db", image, 1, data("db"))))
			s.turns(8)
			if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Revision != 2 || r.Good != 1 {
				t.Errorf("%s, %s: rollout = %+v, want revision 2 Done with good revision 1", name, image, r)
			}
			c[1](s)
			s.turns(60)
			if r := s.rollouts["web"]; r.State != want.State || r.Good != want.Good {
				t.Errorf("%s and back, %s: %+v", name, image, r)
			}
		}
	}
}

func TestGlobalInstanceOnADrainedNodeGetsTheUpdate(t *testing.T) {
	s := three()
	s.deploy(app("web", service("agent", "v1", 0, global)))
	s.turns(8)
	s.deploy(app("web", service("agent", "v2", 0, global)))
	s.turn()
	for _, b := range s.boards {
		if len(b.plan) == 2 {
			b.Node.Status = topology.StatusMaintenance
		}
	}
	s.turns(25)
	if got := s.on("web", "agent"); strings.Count(got, "!") != 1 || len(strings.Fields(got)) != 3 || state(s, "web") != workload.RolloutDone {
		t.Errorf("instances = %s, rollout = %s; want three with one stopped, and Done", got, state(s, "web"))
	}
	if n := strings.Count(images(s), "v2"); n != 3 {
		t.Errorf("%d of the new revision", n)
	}
}

func TestRollbackCompletesWithoutALostNode(t *testing.T) {
	s := three()
	for _, image := range []string{"v1", "v2", "bad-pull"} {
		s.deploy(app("web", service("agent", image, 0, global)))
		s.turns(30)
		if image == "v1" {
			s.lose("n-3")
		}
	}
	if r := s.rollouts["web"]; r.State != workload.RolloutRolledBack || r.Good != 2 {
		t.Errorf("rollout = %+v, want RolledBack to revision 2", r)
	}
	s.back("n-3", true)
	s.turns(10)
	if n := s.serving("web", "agent")["v2"]; n != 3 {
		t.Errorf("%d serve when the board is back", n)
	}
}
