package placement_test

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func dumpJob(change ...func(*workload.Service)) workload.Service {
	return service("dump", "v1", 1, append(change, dependsOn("db", workload.ConditionStarted), func(s *workload.Service) {
		s.Rules = []workload.Rule{{Name: "run", Do: workload.DoRun}}
	})...)
}

// planned returns the instance of a service in the node's plan, or the zero value.
func (b *simBoard) planned(service string) (i workload.Instance) {
	if at := slices.IndexFunc(b.plan, func(i workload.Instance) bool { return i.Service == service }); at >= 0 {
		i = b.plan[at]
	}
	return i
}

// reportRun makes the node apply its plan and report a run of the job for the next n turns.
func (b *simBoard) reportRun(n int) {
	i := b.planned("dump")
	st := b.Statuses[i.ID]
	st.State, st.Halted, st.StopMark = workload.StateRunning, false, i.StopMark
	b.Statuses[i.ID], b.mute = st, n
}

// A node reports a young run as Idle, so the drain must ask before it stops what the run needs.
func TestDrainWaitsForAYoungJob(t *testing.T) {
	for name, job := range map[string]workload.Service{
		"on the node":     dumpJob(),
		"exclusive":       dumpJob(exclusive),
		"bound":           dumpJob(data("dumps")),
		"on another node": dumpJob(constraint("node.hostname", "board2")),
	} {
		t.Run(name, func(t *testing.T) {
			s := newSim(board(1, 2048), board(2, 2048))
			b, on := s.boards["n-1"], s.boards["n-2"]
			if name != "on another node" {
				on = b
				s.boards["n-2"].Node.Status = topology.StatusMaintenance
			}
			s.deploy(app("shop", service("db", "v1", 1, data("d"), constraint("node.hostname", "board1")), job))
			s.turns(20)
			s.boards["n-2"].Node.Status, b.Node.Status = topology.StatusReady, topology.StatusMaintenance
			waits := func(when string) {
				t.Helper()
				if db, dump := b.planned("db"), on.planned("dump"); db.Stopped || !dump.Finish || !s.situation().AwaitsJob("shop") {
					t.Fatalf("%s: db stopped %v, job may finish %v", when, db.Stopped, dump.Finish)
				}
			}
			on.mute = 10
			s.turns(5)
			waits("before the node has answered")
			on.reportRun(300)
			s.turns(295)
			waits("during the run")
			if s.turns(30); !b.planned("db").Stopped || s.situation().AwaitsJob("shop") {
				t.Error("the database still runs after the job has ended")
			}
			if dump := b.planned("dump"); dump.ID != "" && !dump.Stopped || s.boards["n-2"].planned("dump").Finish {
				t.Errorf("after the drain: %s", s.on("shop", "dump"))
			}
		})
	}
}

// The job's node must hold back new runs from the schedule that stops the database until the database is ready again.
func TestJobOnAnotherNodeKnowsOfADrainedDependency(t *testing.T) {
	s := newSim(board(1, 2048), board(2, 2048))
	db := service("db", "v1", 1, data("d"), constraint("node.hostname", "board1"))
	s.deploy(app("shop", db, dumpJob(constraint("node.hostname", "board2"))))
	s.turns(20)
	drained, other := s.boards["n-1"], s.boards["n-2"]
	missing := func() bool { return slices.Contains(other.planned("dump").Missing, "db") }
	same(t, "missing before the drain", missing(), false)

	drained.Node.Status = topology.StatusMaintenance
	for range 30 {
		s.turn()
		same(t, "missing during the drain", missing(), drained.planned("db").Stopped)
	}
	same(t, "missing after the drain", missing(), true)

	drained.Node.Status = topology.StatusReady
	s.turn()
	same(t, "missing while the database starts", missing(), true)
	s.turns(20)
	same(t, "missing after the resume", missing(), false)
}

func TestJobOnAnotherNodeWaitsOnlyForItsCondition(t *testing.T) {
	const started, healthy = workload.ConditionStarted, workload.ConditionHealthy
	for _, tt := range []struct {
		name      string
		image     string
		condition workload.Condition
		optional  bool
		wantWait  bool
	}{
		{name: "healthy", image: "v1", condition: healthy},
		{name: "unhealthy, needs health", image: "bad-health", condition: healthy, wantWait: true},
		{name: "unhealthy, needs a start", image: "bad-health", condition: started},
		{name: "unhealthy, optional", image: "bad-health", condition: healthy, optional: true},
		{name: "crashing, required", image: "bad-crash", condition: started, wantWait: true},
		{name: "crashing, optional", image: "bad-crash", condition: started, optional: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSim(board(1, 2048), board(2, 2048))
			db := service("db", tt.image, 1, health, constraint("node.hostname", "board1"))
			job := dumpJob(constraint("node.hostname", "board2"))
			job.DependsOn = []workload.Dependency{{Service: "db", Condition: tt.condition, Optional: tt.optional}}
			s.deploy(app("shop", db, job))
			s.turns(20)

			dump := planned(t, s.boards["n-2"], "dump")
			same(t, "the run waits for db", slices.Contains(dump.Missing, "db"), tt.wantWait)
		})
	}
}

// A run can begin between the node's last report and the plan that moves the job away.
func TestMovedJobFinishesItsLastRun(t *testing.T) {
	s, b := draining(dumpJob())
	for range 20 {
		if b.planned("dump").Stopped {
			break
		}
		b.mute = 0
		s.turn()
	}
	b.reportRun(20)
	if s.turns(15); !b.planned("dump").Finish || b.planned("db").Stopped {
		t.Fatalf("during the last run: %+v", b.plan)
	}
	wantDrained(t, s, b)
}

func TestJobThatStopsFirstHandsOverItsSchedule(t *testing.T) {
	s, b := draining(dumpJob(exclusive))
	stopped := time.Unix(1_700_000_000, 0)
	for range 20 {
		for id, st := range b.Statuses {
			st.Since = stopped
			b.Statuses[id] = st
		}
		s.turn()
	}
	if got := s.boards["n-2"].planned("dump"); !got.ServedUntil.Equal(stopped) {
		t.Errorf("moved job = %+v, want ServedUntil %v", got, stopped)
	}
}

func TestStoppedAppEndsAnAwaitedRun(t *testing.T) {
	s, b := draining(dumpJob())
	s.turn()
	b.reportRun(20)
	r := s.records["shop"]
	r.Stopped = true
	s.records["shop"] = r
	if s.turn(); !b.planned("dump").Stopped || b.planned("dump").Finish {
		t.Errorf("job = %+v, want Stopped without Finish", b.planned("dump"))
	}
}
