package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// onFirstBoard returns three boards, of which the first runs shop/web.
func onFirstBoard(changes ...func(*workload.Service)) *sim {
	s := newSim(board(1, 1024))
	s.deploy(app("shop", service("web", "web:1", 1, changes...)))
	s.turns(8)
	s.add(board(2, 1024))
	s.add(board(3, 1024))
	return s
}

func TestFailoverPrefersImage(t *testing.T) {
	for _, holder := range []string{"board2", "board3"} {
		s := onFirstBoard()
		s.deploy(app("blog", service("web", "web:1", 1, constraint("node.hostname", holder))))
		s.turns(8)
		s.lose("n-1")
		s.turns(8)
		if got, want := s.on("shop", "web"), "1@board1 1@"+holder; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestLeavesNodeWithoutImage(t *testing.T) {
	for name, change := range map[string]func(*workload.Service){"plain": health, "exclusive": exclusive} {
		for _, offline := range []string{"n-2", "n-3"} {
			s := onFirstBoard(change)
			s.boards[offline].noRegistry = true
			s.lose("n-1")
			s.turns(25)
			if s.serving("shop", "web")["web:1"] != 1 || len(s.boards[offline].plan) > 0 {
				t.Errorf("%s, %s without a registry: %s", name, offline, s.on("shop", "web"))
			}
		}
	}
}

func TestDrainLeavesNodeWithoutImage(t *testing.T) {
	for _, offline := range []string{"n-2", "n-3"} {
		s := onFirstBoard()
		s.boards[offline].noRegistry = true
		s.boards["n-1"].Node.Status = topology.StatusMaintenance
		for range 15 {
			if s.turn(); s.serving("shop", "web")["web:1"] == 0 {
				t.Fatalf("the service is down: %s", s.on("shop", "web"))
			}
		}
		if len(s.boards["n-1"].plan)+len(s.boards[offline].plan) > 0 {
			t.Errorf("%s without a registry: %s", offline, s.on("shop", "web"))
		}
	}
}

func TestTriesEachNodeOnce(t *testing.T) {
	s := onFirstBoard()
	s.boards["n-2"].noRegistry, s.boards["n-3"].noRegistry = true, true
	s.lose("n-1")
	moves := 0
	for range 100 {
		out := s.turn()
		for _, m := range out.Moves {
			moves += strings.Count(m.Why, "cannot get the image")
		}
		if len(out.Pending) > 0 {
			t.Fatalf("pending: %+v", out.Pending)
		}
	}
	if moves != 1 {
		t.Errorf("%d moves, want 1", moves)
	}
	s.boards["n-2"].noRegistry, s.boards["n-3"].noRegistry = false, false // the node that has the instance still fails
	if s.turns(40); s.serving("shop", "web")["web:1"] != 1 {
		t.Errorf("the other node was not tried again: %s", s.on("shop", "web"))
	}
}

func TestFailedPullMovesNeitherDataNorNewImage(t *testing.T) {
	s := onFirstBoard(data("db"))
	for _, c := range s.boards["n-1"].runs {
		c.noImage = true
	}
	if s.turns(10); s.on("shop", "web") != "1@board1" {
		t.Errorf("with data: %s", s.on("shop", "web"))
	}

	s = onFirstBoard()
	s.boards["n-1"].noRegistry = true
	s.deploy(app("shop", service("web", "web:2", 1)))
	if s.turns(10); s.on("shop", "web") != "1@board1" || s.rollouts["shop"].State != workload.RolloutRolledBack {
		t.Errorf("after an update: %s, %s", s.on("shop", "web"), s.rollouts["shop"].State)
	}
}
