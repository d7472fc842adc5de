package placement_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// where is the board of the only instance of a service.
func where(t *testing.T, s *sim, app, service string) *simBoard {
	t.Helper()
	got := boardsOf(s, app, service)
	if len(got) != 1 {
		t.Fatalf("%s is on %v", service, got)
	}
	return s.boards["n-"+strings.TrimPrefix(got[0], "board")]
}

func TestExclusiveMovesOnlyAfterItsNodeIsReleased(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive)))
	s.turns(6)
	old := where(t, s, "web", "one")
	s.lose(old.Node.ID)
	for !old.Released {
		s.turn()
		if got := where(t, s, "web", "one"); got != old && !old.Released {
			t.Fatalf("on %s before %s is released", got.Node.Name, old.Node.Name)
		}
	}
	out := s.turn()
	if where(t, s, "web", "one") == old || len(old.plan) != 0 {
		t.Fatal("still where it was")
	}
	whys := []string{}
	for _, m := range out.Moves {
		whys = append(whys, m.Why)
	}
	if !slices.Contains(whys, old.Node.Name+" is lost and its lease has expired") {
		t.Errorf("moves %+v", out.Moves)
	}
	now := where(t, s, "web", "one")
	s.back(old.Node.ID, false)
	s.turns(5)
	if where(t, s, "web", "one") != now {
		t.Error("it went back")
	}
}

func TestExclusiveMovesForADrainButNotForAnUpdate(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive, health)))
	s.turns(8)
	old := where(t, s, "web", "one")
	old.Node.Status = topology.StatusMaintenance
	s.turn()
	same(t, "first it stops", s.on("web", "one"), "1@"+old.Node.Name+"!")
	s.turn()
	now := where(t, s, "web", "one")
	if now == old {
		t.Fatal("it did not move when it had stopped")
	}
	s.turns(8)
	s.deploy(app("web", service("one", "v2", 1, exclusive, health)))
	s.turn()
	if where(t, s, "web", "one") != now {
		t.Error("the update moved it")
	}
	s.turns(8)
	if s.serving("web", "one")["v2"] != 1 || state(s, "web") != workload.RolloutDone {
		t.Errorf("rollout = %+v, want Done with one instance of v2 serving", s.rollouts["web"])
	}
}

func TestUnplannedExclusiveContainerHoldsItsSlot(t *testing.T) {
	s := three()
	s.deploy(app("web", service("one", "v1", 1, exclusive)))
	s.turns(6)
	old := where(t, s, "web", "one")
	s.lose(old.Node.ID)
	old.plan = nil // as a plan that could not be read
	out := s.turn()
	if got := s.on("web", "one"); got != "" || len(out.Pending) != 1 || !strings.Contains(out.Pending[0].Reason, old.Node.Name+" is still running web-one-1-") {
		t.Errorf("on %q, pending %+v", got, out.Pending)
	}
	for !old.Released {
		s.turn()
	}
	s.turn()
	if where(t, s, "web", "one") == old {
		t.Error("on a lost board")
	}
}

func TestServiceStaysWithItsNamedVolume(t *testing.T) {
	s := three()
	s.deploy(app("web", service("db", "v1", 1, data("db"))))
	s.turns(6)
	home := where(t, s, "web", "db")
	s.lose(home.Node.ID)
	s.turns(20)
	if where(t, s, "web", "db") != home {
		t.Fatal("moved away from its data")
	}
	s.back(home.Node.ID, true)
	s.deploy(app("web", service("db", "v1", 0, data("db"))))
	s.turns(4)
	same(t, "scaled to 0", s.on("web", "db"), "")
	s.deploy(app("web", service("db", "v2", 1, data("db")), service("cron", "v1", 1, data("db"))))
	s.turns(6)
	if where(t, s, "web", "db") != home || where(t, s, "web", "cron") != home {
		t.Errorf("not where the data lie: %s, %s", s.on("web", "db"), s.on("web", "cron"))
	}
	home.Node.Status = topology.StatusMaintenance
	s.deploy(app("web", service("other", "v1", 1, data("db"))))
	out := s.turn()
	if len(out.Pending) != 1 || !strings.Contains(out.Pending[0].Reason, "do not have its data (volume piccolo-web-db is on "+home.Node.Name+")") {
		t.Errorf("pending %+v", out.Pending)
	}
}

func TestFloatingVolumeMoves(t *testing.T) {
	s := three()
	a := app("web", service("cache", "v1", 1, data("cache")))
	a.Volumes = map[string]workload.Volume{"cache": {Floating: true}}
	s.deploy(a)
	s.turns(6)
	old := where(t, s, "web", "cache")
	s.lose(old.Node.ID)
	s.turns(4)
	if got := s.on("web", "cache"); len(strings.Fields(got)) != 2 {
		t.Errorf("on %s", got)
	}
}

func TestRemovedAppAndTerminating(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3)))
	s.deploy(app("other", service("front", "v1", 3)))
	s.turns(8)
	other := s.on("other", "front")
	s.lose("n-1")
	delete(s.records, "web")
	out := s.turn()
	same(t, "web", s.on("web", "front"), "")
	same(t, "other", s.on("other", "front"), other)
	if out.Moves[0].Why != "the app was removed" || len(out.Moves) != 3 {
		t.Errorf("moves %+v", out.Moves)
	}
	s.back("n-1", false)
	s.boards["n-2"].Node.Status = topology.StatusTerminating
	out = s.turn()
	if len(out.Plans["n-2"]) != 0 || out.Plans["n-2"] == nil || len(strings.Fields(s.on("other", "front"))) != 3 {
		t.Errorf("plans %v", out.Plans)
	}
}

func TestStoppedAppKeepsItsNodes(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 2)))
	s.turns(8)
	before := s.on("web", "front")
	s.halt("web", true)
	out := s.turn()
	same(t, "stopped", s.on("web", "front"), strings.ReplaceAll(before, " ", "! ")+"!")
	same(t, "why", out.Moves[0].Why, "stopping: the app is stopped")
	s.lose("n-1")
	s.turns(10)
	same(t, "lost", s.on("web", "front"), strings.ReplaceAll(before, " ", "! ")+"!")
	s.back("n-1", true)
	s.halt("web", false)
	s.turns(6)
	same(t, "started", s.on("web", "front"), before)
}

func TestNewLeaderMovesNothing(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3), service("db", "v1", 1, data("db"))))
	s.turns(8)
	s.progress, s.elapsed = placement.Progress{}, time.Second
	if out := s.turn(); len(out.Moves) > 0 || out.Again != 0 {
		t.Errorf("moves %+v, again %v", out.Moves, out.Again)
	}
}

func TestUnrelatedChangesMoveNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := anySim(t)
		good := []string{"v1", "v2"}
		s.deploy(anyApp(t, "a", good))
		s.turns(40)
		before := map[string][]string{}
		for id, b := range s.boards {
			for _, i := range b.plan {
				before[id] = append(before[id], i.ID)
			}
		}
		switch rapid.SampledFrom([]string{"app", "node", "label", "progress"}).Draw(t, "change") {
		case "app":
			b := anyApp(t, "b", good)
			for i := range b.Services {
				b.Services[i].Priority = workload.PriorityLow
			}
			s.deploy(b)
		case "node":
			s.add(board(9, 2048))
		case "label":
			s.boards["n-1"].Node.Labels["color"] = "red"
		case "progress":
			s.progress = placement.Progress{}
		}
		for range 20 {
			s.turn()
			for id, list := range before {
				for _, i := range list {
					if !slices.ContainsFunc(s.boards[id].plan, func(x workload.Instance) bool { return x.ID == i }) {
						t.Fatalf("%s left %s: %+v", i, id, s.last.Moves)
					}
				}
			}
		}
	})
}
