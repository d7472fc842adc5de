package placement_test

import (
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func three() *sim { return newSim(board(1, 1024), board(2, 1024), board(3, 1024)) }

func state(s *sim, app string) workload.RolloutState { return s.rollouts[app].State }

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %#v, want %#v", what, got, want)
	}
}

func TestDeploySpreadsAndScalingKeepsPlacement(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3)))
	first := s.turn()
	if len(first.Moves) != 3 || first.Moves[0].Why != "revision 1" || first.Moves[0].To == "" {
		t.Errorf("moves %+v", first.Moves)
	}
	s.turns(8)
	same(t, "spread", strings.Join(boardsOf(s, "web", "front"), " "), "board1 board2 board3")
	same(t, "state", string(state(s, "web")), "Done")
	if g := s.rollouts["web"].Good; g != 1 {
		t.Errorf("good is %d, want 1", g)
	}
	before := s.on("web", "front")
	s.deploy(app("web", service("front", "v1", 5)))
	s.turns(8)
	if got := s.on("web", "front"); len(strings.Fields(got)) != 5 || !strings.HasPrefix(got, strings.Fields(before)[0]) {
		t.Errorf("scaled to %q from %q", got, before)
	}
	s.deploy(app("web", service("front", "v1", 3)))
	out := s.turn()
	same(t, "scaled down", s.on("web", "front"), before)
	same(t, "why", out.Moves[0].Why, "scaled to 3")
	s.turns(3)
	same(t, "state", string(state(s, "web")), "Done")
	if s.last.Again != 0 || len(s.last.Moves) != 0 {
		t.Errorf("at rest: again %v, moves %v", s.last.Again, s.last.Moves)
	}
}

func boardsOf(s *sim, app, service string) []string {
	var out []string
	for _, b := range []string{"n-1", "n-2", "n-3", "n-4", "n-5"} {
		if s.boards[b] == nil {
			continue
		}
		for _, i := range s.boards[b].plan {
			if i.App == app && i.Service == service {
				out = append(out, s.boards[b].Node.Name)
			}
		}
	}
	return out
}

// TestScaleDownPrefersWhatDoesNotRun: the highest slot goes, unless another one
// does not run.
func TestScaleDownPrefersWhatDoesNotRun(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3)))
	s.turns(8)
	for _, b := range s.boards {
		for _, c := range b.runs {
			if c.Slot == "2" {
				st := c.status()
				st.State = workload.StateBackOff
				b.Statuses[c.ID] = st
			}
		}
	}
	s.deploy(app("web", service("front", "v1", 2)))
	s.turn()
	if got := s.on("web", "front"); strings.Contains(got, "2@") || !strings.Contains(got, "3@") {
		t.Errorf("left: %s", got)
	}
	s.turns(5)
	if got := s.on("web", "front"); len(strings.Fields(got)) != 2 {
		t.Errorf("left: %s", got)
	}
}

func TestInstancesOfALostNodeMoveAfterTheDelay(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3)))
	s.turns(8)
	before := s.on("web", "front")
	s.lose("n-2")
	out := s.turn()
	same(t, "at once", s.on("web", "front"), before)
	if out.Again != 10*time.Second {
		t.Errorf("again in %v, not when move_after is over", out.Again)
	}
	s.back("n-2", false)
	s.turns(3)
	same(t, "back in time", s.on("web", "front"), before)

	s.lose("n-2")
	s.turns(3)
	if got := s.on("web", "front"); len(strings.Fields(got)) != 4 {
		t.Errorf("while lost: %s", got)
	}
	if m := s.last.Moves; len(m) != 1 || m[0].From != "n-2" || m[0].Why != "board2 is lost" {
		t.Errorf("moves %+v", m)
	}
	s.turns(6)
	stale := s.boards["n-2"].Statuses
	s.back("n-2", true)
	s.boards["n-2"].Returning, s.boards["n-2"].Statuses = time.Second, stale
	if out = s.turn(); len(out.Moves) != 0 || out.Again != time.Second {
		t.Errorf("before it has reported: moves %+v, again in %v", out.Moves, out.Again)
	}
	s.boards["n-2"].Returning = 0
	out = s.turn()
	if got := s.on("web", "front"); len(strings.Fields(got)) != 3 || strings.Contains(got, "board2") {
		t.Errorf("back: %s", got)
	}
	if m := out.Moves; len(m) != 1 || m[0].From != "n-2" || !strings.Contains(m[0].Why, "already running on") {
		t.Errorf("moves %+v", m)
	}
	s.turns(2)
	delete(s.boards, "n-3")
	s.turn()
	if got := s.on("web", "front"); len(strings.Fields(got)) != 3 {
		t.Errorf("after a board was removed: %s", got)
	}
}

func TestPendingInstanceStatesItsReason(t *testing.T) {
	s := newSim(board(1, 512), board(2, 1024), board(3, 1024), board(4, 512))
	s.boards["n-1"].Devices = []string{"/dev/ttyUSB0"}
	s.boards["n-4"].Node.Status, s.boards["n-4"].Node.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
	s.deploy(app("a", service("serial", "v1", 1, memory(500), func(s *workload.Service) {
		s.Spec.Devices = []workload.Device{{Source: "/dev/ttyUSB0", Target: "/dev/ttyUSB0"}}
	})))
	out := s.turn()
	if len(out.Pending) != 1 {
		t.Fatalf("pending %+v", out.Pending)
	}
	same(t, "reason", out.Pending[0].Reason, "board1: insufficient memory (448 MiB of 512 MiB free, 500 MiB requested); "+
		"board2 and board3: have no /dev/ttyUSB0; board4: is NotReady (Unreachable)")
	if out.Pending[0].State != workload.StatePending || out.Pending[0].ID == "" {
		t.Errorf("pending %+v", out.Pending[0])
	}
}

func TestBadUpdateRollsBack(t *testing.T) {
	for _, kind := range []string{"bad-pull", "bad-crash", "bad-health", "bad-hang"} {
		s := three()
		s.deploy(app("web", service("front", "v1", 3, health)))
		s.turns(8)
		before := s.on("web", "front")
		s.deploy(app("web", service("front", kind, 3, health)))
		for range 60 {
			s.turn()
			if n := s.serving("web", "front")["v1"]; n < 3 {
				t.Fatalf("%s: %d of 3 serve", kind, n)
			}
		}
		same(t, kind, s.on("web", "front"), before)
		r := s.rollouts["web"]
		if r.State != workload.RolloutRolledBack || r.Good != 1 || r.Revision != 2 || !strings.Contains(r.Reason, "front 1 on board") || len(r.Log) == 0 {
			t.Errorf("%s: rollout = %+v, want RolledBack from revision 2 to 1, with the failure and log of front 1", kind, r)
		}
		s.deploy(app("web", service("front", "v3", 3, health)))
		s.turns(40)
		if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Good != 3 || s.serving("web", "front")["v3"] != 3 {
			t.Errorf("after %s: %+v", kind, r)
		}
	}
}

func TestStopFirstUpdateReplacesOneInstanceAtATime(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3, port(80), health)))
	s.turns(8)
	before := s.on("web", "front")
	s.deploy(app("web", service("front", "v2", 3, port(80), health)))
	s.servingTurns(t, 40, 2)
	same(t, "where", s.on("web", "front"), before)
	same(t, "state", string(state(s, "web")), "Done")
}

func TestDrainMovesReplicasAndStopsBoundServices(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3), service("agent", "v1", 0, global), service("db", "v1", 1, data("db"))))
	s.turns(8)
	db := strings.TrimPrefix(s.on("web", "db"), "1@board")
	b := s.boards["n-"+db]
	b.Node.Status = topology.StatusMaintenance
	s.servingTurns(t, 20, 3)
	same(t, "db", s.on("web", "db"), "1@"+b.Node.Name+"!")
	if got := s.on("web", "front"); strings.Contains(got, b.Node.Name) || len(strings.Fields(got)) != 3 {
		t.Errorf("front: %s", got)
	}
	if got := s.on("web", "agent"); strings.Count(got, "!") != 1 {
		t.Errorf("agent: %s", got)
	}
	b.Node.Status = topology.StatusReady
	s.turns(8)
	if got := s.on("web", "agent") + s.on("web", "db"); strings.Contains(got, "!") {
		t.Errorf("after it: %s", got)
	}
}
