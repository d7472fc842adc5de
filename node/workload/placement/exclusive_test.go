package placement_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func grace(d time.Duration) func(*workload.Service) {
	return func(s *workload.Service) { s.Spec.StopGrace = topology.Duration(d) }
}

func (s *sim) halt(app string, stopped bool) {
	r := s.records[app]
	r.Stopped = stopped
	s.records[app] = r
}

// checkedTurns runs turns, and checks the invariants after each.
func (s *sim) checkedTurns(t interface{ Fatal(...any) }, n int) {
	for range n {
		s.turn()
		if err := s.checkInvariants(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEarlierStopDoesNotConfirmALaterOne(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive, grace(2*step))))
	s.turns(6)
	old := where(t, s, "web", "one")
	s.halt("web", true)
	s.turns(5)
	old.mute = 9
	s.halt("web", false)
	s.checkedTurns(t, 4)
	old.Node.Status = topology.StatusMaintenance
	s.checkedTurns(t, 3)
	same(t, "while nothing is heard of it", s.on("web", "one"), "1@"+old.Node.Name+"!")
	old.mute = 0
	s.checkedTurns(t, 3)
	if where(t, s, "web", "one") == old {
		t.Error("it did not move when it had stopped")
	}
}

// It does so when its app is removed and redeployed, or scaled down and up again.
func TestUnreportedExclusiveInstanceKeepsItsSlot(t *testing.T) {
	for name, again := range map[string]func(s *sim){
		"removed": func(s *sim) {
			s.remove("web")
			s.checkedTurns(t, 1)
			s.deploy(app("web", service("one", "v2", 1, exclusive)))
		},
		"removed and left": func(s *sim) { s.remove("web") },
		"scaled": func(s *sim) {
			s.deploy(app("web", service("one", "v1", 0, exclusive)))
			s.checkedTurns(t, 1)
			s.deploy(app("web", service("one", "v1", 1, exclusive)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := three()
			for _, b := range s.boards {
				b.mute = 99
			}
			s.deploy(app("web", service("one", "v1", 1, exclusive)))
			s.turns(4)
			old := where(t, s, "web", "one")
			old.deaf = 99
			s.lose(old.Node.ID)
			again(s)
			for !old.Released {
				s.checkedTurns(t, 1)
				same(t, "before it has let go", s.on("web", "one"), "1@"+old.Node.Name+map[bool]string{true: "!"}[name == "removed and left"])
			}
			s.checkedTurns(t, 2)
			if got := s.on("web", "one"); name == "removed and left" && got != "" || name != "removed and left" && where(t, s, "web", "one") == old {
				t.Errorf("it is on %q", got)
			}
		})
	}
}

func TestExclusiveMoveWaitsForThePredecessorsGracePeriod(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive, grace(time.Minute))))
	s.turns(6)
	old := where(t, s, "web", "one")
	old.deaf = 99
	s.deploy(app("web", service("one", "v2", 1, exclusive)))
	s.turns(1)
	s.lose(old.Node.ID)
	s.checkedTurns(t, 40)
	if where(t, s, "web", "one") == old {
		t.Error("it did not move")
	}
}

// An instance that stopped before it ever ran does not prove that its slow predecessor has exited.
func TestExclusiveMoveWaitsForThePredecessorToExit(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive, grace(4*step))))
	s.turns(1)
	old := where(t, s, "web", "one")
	s.deploy(app("web", service("one", "v1", 1, exclusive)))
	s.turns(1)
	s.deploy(app("web", service("one", "v1", 0, exclusive)))
	s.turns(2)
	s.lose(old.Node.ID)
	s.turns(5)
	s.deploy(app("web", service("one", "v1", 1, exclusive)))
	s.checkedTurns(t, 20)
	if where(t, s, "web", "one") == old {
		t.Error("it did not move")
	}
}

// The lost node has the old plan, and does not stop the instance.
func TestServiceMadeExclusiveDuringALossDoesNotFailOver(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, func(s *workload.Service) { s.MoveAfter = topology.Duration(time.Hour) })))
	s.turns(6)
	old := where(t, s, "web", "one")
	s.lose(old.Node.ID)
	s.turns(3)
	s.deploy(app("web", service("one", "v1", 1, exclusive)))
	s.turns(30)
	same(t, "lost", s.on("web", "one"), "1@"+old.Node.Name)
	s.back(old.Node.ID, false)
	s.turns(3)
	s.lose(old.Node.ID)
	s.checkedTurns(t, 30)
	if where(t, s, "web", "one") == old {
		t.Error("the instance did not move, although its node knows that it is exclusive")
	}
}

func TestExclusiveInstancesNeverOverlap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(board(1, 1024), board(2, 1024), board(3, 1024))
		for range rapid.IntRange(2, 20).Draw(t, "events") {
			b := s.boards[rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")]
			switch what := rapid.SampledFrom([]string{"deploy", "remove", "stop", "maintain", "lose", "back", "mute", "deaf", "forget", "label"}).Draw(t, "event"); what {
			case "deploy":
				long := time.Duration(rapid.IntRange(0, 4).Draw(t, "grace")) * 4 * step
				change := []func(*workload.Service){exclusive, grace(long)}
				if rapid.Bool().Draw(t, "bound") {
					change = append(change, constraint("node.labels.zone", "roof"))
				}
				s.deploy(app("a", service("one", rapid.SampledFrom(anyImage).Draw(t, "image"), rapid.IntRange(0, 2).Draw(t, "replicas"), change...)))
			case "remove":
				s.remove("a")
			case "stop":
				if r, ok := s.records["a"]; ok {
					s.halt("a", !r.Stopped)
				}
			default:
				s.befall(t, b, what)
			}
			s.checkedTurns(t, rapid.IntRange(0, 3).Draw(t, "turns"))
		}
	})
}

// befall lets something happen to a board.
func (s *sim) befall(t *rapid.T, b *simBoard, what string) {
	switch what {
	case "label":
		b.Node.Labels["zone"] = rapid.SampledFrom([]string{"roof", "cellar"}).Draw(t, "zone")
	case "lose":
		if !b.Lost {
			s.lose(b.Node.ID)
		}
	case "back":
		if b.Lost {
			s.back(b.Node.ID, rapid.Bool().Draw(t, "rebooted"))
		}
	case "maintain":
		if !b.Lost && b.Node.Status == topology.StatusReady {
			b.Node.Status = topology.StatusMaintenance
		} else if !b.Lost {
			b.Node.Status = topology.StatusReady
		}
	case "mute":
		b.mute = rapid.IntRange(1, 9).Draw(t, "steps")
	case "deaf":
		b.deaf = rapid.IntRange(1, 6).Draw(t, "steps")
	case "forget":
		s.progress.Good, s.progress.Batch, s.progress.Trying = nil, nil, nil
	}
}
