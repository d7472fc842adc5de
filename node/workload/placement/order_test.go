package placement_test

import (
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func pinnedTo(node string) func(*workload.Service) {
	return func(s *workload.Service) { s.Placement.Node = node }
}

// recorderAndDatabase runs a recorder that needs a minute to stop. It depends on db, on board1, through a completed job.
func recorderAndDatabase(change ...func(*workload.Service)) *sim {
	job := service("migrate", "v1", 1, dependsOn("db", workload.ConditionStarted), pinnedTo("board2"))
	job.Spec.Restart.Policy = workload.RestartNo
	recorder := service("recorder", "v1", 1, append(change, dependsOn("migrate", workload.ConditionCompleted))...)
	recorder.Spec.StopGrace = topology.Duration(time.Minute)
	s := newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("home", service("db", "v1", 1, pinnedTo("board1")), job, recorder))
	s.turns(20)
	return s
}

func stopServices(s *sim, names ...string) {
	record := s.records["home"]
	record.Stopped = len(names) == 0
	record.StoppedServices = names
	s.records["home"] = record
}

func TestDependencyRunsUntilItsDependentHasStopped(t *testing.T) {
	drain := func(s *sim) { s.boards["n-1"].Node.Status = topology.StatusMaintenance }
	for name, test := range map[string]struct {
		node    string
		command func(*sim)
		want    string
	}{
		"app stop":     {node: "board2", command: func(s *sim) { stopServices(s) }, want: "1@board1!"},
		"service stop": {node: "board2", command: func(s *sim) { stopServices(s, "db", "recorder") }, want: "1@board1!"},
		"app rm":       {node: "board2", command: func(s *sim) { s.remove("home") }},
		"new revision": {node: "board2", command: func(s *sim) { s.deploy(app("home", service("other", "v1", 1))) }},
		"drain":        {node: "board1", command: drain, want: "1@board1!"},
	} {
		t.Run(name, func(t *testing.T) {
			s := recorderAndDatabase(pinnedTo(test.node))
			test.command(s)
			s.turns(11)
			same(t, "db while the recorder stops", s.on("home", "db"), "1@board1")
			s.turns(9)
			same(t, "db afterward", s.on("home", "db"), test.want)
		})
	}
}

func TestDeployAfterRemovalKeepsTheStopOrder(t *testing.T) {
	for name, turnsBetween := range map[string]int{"at once": 0, "a moment later": 2} {
		t.Run(name, func(t *testing.T) {
			s := recorderAndDatabase(pinnedTo("board2"))
			old := planned(t, s.boards["n-1"], "db").ID
			s.remove("home")
			s.turns(turnsBetween)
			s.deploy(s.revisions["home"][0])
			record := s.records["home"]
			record.FirstRevision = record.Revision
			s.records["home"] = record

			s.turns(11 - turnsBetween)
			same(t, "db while the recorder stops", s.on("home", "db"), "1@board1")
			same(t, "its instance", planned(t, s.boards["n-1"], "db").ID, old)
			s.turns(30)
			same(t, "db afterward", s.on("home", "db"), "1@board1")
			same(t, "its revision", planned(t, s.boards["n-1"], "db").Revision, 2)
			same(t, "rollout", s.rollouts["home"].State, workload.RolloutDone)
		})
	}
}

func TestDrainKeepsDependencyUntilMovedDependentHasStopped(t *testing.T) {
	s := newSim(board(1, 1024))
	recorder := service("recorder", "v1", 1, dependsOn("db", workload.ConditionStarted))
	recorder.Spec.StopGrace = topology.Duration(time.Minute)
	s.deploy(app("home", service("db", "v1", 1, pinnedTo("board1")), recorder))
	s.turns(10)
	s.add(board(2, 1024))
	s.boards["n-1"].Node.Status = topology.StatusMaintenance
	s.turns(12)
	same(t, "recorder", s.on("home", "recorder"), "1@board2")
	same(t, "db while the old recorder stops", s.on("home", "db"), "1@board1")
	s.turns(10)
	same(t, "db afterward", s.on("home", "db"), "1@board1!")
}

func TestRemovalEndsAlthoughDependentNeverStops(t *testing.T) {
	s := recorderAndDatabase(pinnedTo("board2"))
	s.boards["n-2"].deaf = 1000
	s.remove("home")
	s.turns(21)
	same(t, "planned instances", len(s.boards["n-1"].plan)+len(s.boards["n-2"].plan), 0)
}

func TestDependencyDoesNotWaitForRunningOrLostDependent(t *testing.T) {
	s := recorderAndDatabase(pinnedTo("board2"))
	stopServices(s, "db")
	s.turn()
	same(t, "db, stopped alone", s.on("home", "db"), "1@board1!")

	s = recorderAndDatabase(pinnedTo("board2"))
	s.lose("n-2")
	stopServices(s)
	s.turn()
	same(t, "db, with a lost dependent", s.on("home", "db"), "1@board1!")
}

func TestWaitForOptionalDependencyEnds(t *testing.T) {
	for image, turns := range map[string]int{"bad-crash": 2, "bad-hang": 26} {
		front := service("front", "v1", 1, pinnedTo("board2"))
		front.DependsOn = []workload.Dependency{{Service: "db", Condition: workload.ConditionHealthy, Optional: true}}
		s := newSim(board(1, 1024), board(2, 1024))
		s.deploy(app("home", service("db", image, 1, health, pinnedTo("board1")), front))
		s.turns(turns)
		same(t, image+": hold", planned(t, s.boards["n-2"], "front").Hold, "waiting for db on board1 to be healthy")
		s.turn()
		same(t, image+": hold in the end", planned(t, s.boards["n-2"], "front").Hold, "")
	}
}

func TestColdStartAwaitsOnlyRemoteServicesThatWillRun(t *testing.T) {
	s := recorderAndDatabase(pinnedTo("board2"), dependsOn("db", workload.ConditionStarted))
	awaits := func() string { return fmt.Sprint(planned(t, s.boards["n-2"], "recorder").Awaits) }
	same(t, "awaited services", awaits(), "[db]")
	stopServices(s, "db")
	s.turn()
	same(t, "awaited services after db was stopped", awaits(), "[]")
}

func TestUpdateWaitsForTheTimeoutOfAHook(t *testing.T) {
	web := service("web", "bad-hang", 1)
	web.Spec.PreStart = []workload.Hook{{Command: []string{"migrate"}, Timeout: topology.Duration(5 * time.Minute)}}
	s := newSim(board(1, 1024))
	s.deploy(app("home", web))
	s.turns(int(6 * time.Minute / step))
	same(t, "rollout after 6 minutes", s.rollouts["home"].State, workload.RolloutUpdating)
	s.turns(int(2 * time.Minute / step))
	same(t, "rollout after 8 minutes", s.rollouts["home"].State, workload.RolloutPaused)
}
