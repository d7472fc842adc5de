package placement_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// served counts the instances of a service that work.
func (s *sim) served(app, service string) int {
	n := 0
	for _, of := range s.serving(app, service) {
		n += of
	}
	return n
}

// servingTurns runs n turns, after each of which at least that many instances of web/front must work.
func (s *sim) servingTurns(t rapid.TB, n, least int) {
	t.Helper()
	for range n {
		s.turn()
		if got := s.served("web", "front"); got < least {
			t.Fatalf("%d serve, at least %d should: %s", got, least, s.on("web", "front"))
		}
	}
}

// anyReplicated draws a service that fits on each board as often as it likes.
func anyReplicated(t *rapid.T) workload.Service {
	return service("front", "v1", rapid.IntRange(1, 6).Draw(t, "replicas"), health, func(s *workload.Service) {
		s.Update.Parallelism = rapid.IntRange(1, 3).Draw(t, "parallelism")
		s.Update.Order = rapid.SampledFrom([]workload.Order{workload.OrderAuto, workload.OrderStartFirst, workload.OrderStopFirst}).Draw(t, "order")
		s.Update.Delay = topology.Duration(rapid.SampledFrom([]time.Duration{0, 2 * step}).Draw(t, "delay"))
		s.Exclusive = rapid.Bool().Draw(t, "exclusive")
		s.Spec.StopGrace = topology.Duration(rapid.SampledFrom([]time.Duration{0, 3 * step}).Draw(t, "grace"))
		if rapid.Bool().Draw(t, "port") {
			port(8080)(s)
			s.Replicas = min(s.Replicas, 3)
		}
	})
}

// A drain of any number of nodes replaces instances as an update does. They do not move back automatically.
func TestDrainKeepsServing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(board(1, 2048), board(2, 2048), board(3, 2048), board(4, 2048), board(5, 2048))
		svc := anyReplicated(t)
		s.deploy(app("web", svc))
		s.turns(25)
		if n := s.served("web", "front"); n != svc.Replicas {
			t.Fatalf("%d of %d serve before: %+v", n, svc.Replicas, s.rollouts["web"])
		}
		least := svc.Replicas
		if svc.Exclusive || svc.Update.Order == workload.OrderStopFirst {
			least = max(least-svc.Update.Parallelism, 0)
		}
		gone := map[string]bool{}
		for range rapid.IntRange(1, 2).Draw(t, "drains") {
			id := rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")
			s.boards[id].Node.Status, gone[id] = topology.StatusMaintenance, true
			s.servingTurns(t, rapid.IntRange(1, 60).Draw(t, "turns"), least)
		}
		s.servingTurns(t, 60, least)
		for id := range gone {
			if len(s.boards[id].plan) > 0 {
				t.Fatalf("%s still has work: %s, pending %+v", id, s.on("web", "front"), s.last.Pending)
			}
		}
		rested := s.on("web", "front")
		for id := range gone {
			s.boards[id].Node.Status = topology.StatusReady
		}
		if s.turns(10); s.on("web", "front") != rested {
			t.Fatalf("it was %s and is %s", rested, s.on("web", "front"))
		}
	})
}

func TestDrainObservesTheUpdateDelay(t *testing.T) {
	s := newSim(board(1, 2048))
	s.deploy(app("web", service("front", "v1", 3, health, func(s *workload.Service) { s.Update.Delay = topology.Duration(6 * step) })))
	s.turns(30)
	s.add(board(2, 2048))
	s.boards["n-1"].Node.Status = topology.StatusMaintenance
	var moved []time.Duration
	for range 60 {
		if s.turn(); len(s.boards["n-2"].plan) > len(moved) {
			moved = append(moved, s.elapsed)
		}
	}
	if len(moved) != 3 || len(s.boards["n-1"].plan) != 0 {
		t.Fatalf("moved at %v: %s", moved, s.on("web", "front"))
	}
	for i := 1; i < len(moved); i++ {
		if moved[i]-moved[i-1] < 6*step {
			t.Errorf("moved at %v", moved)
		}
	}
}

// Whenever a node returns, serving continues and no instance starts needlessly.
func TestNodeReturnLeavesOneInstancePerSlot(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(board(1, 2048), board(2, 2048), board(3, 2048), board(4, 2048))
		svc := anyReplicated(t)
		s.deploy(app("web", svc))
		s.turns(25)
		id := rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")
		away := rapid.IntRange(1, 20).Draw(t, "turns away")
		s.lose(id)
		s.turns(away)
		s.back(id, rapid.Bool().Draw(t, "rebooted"))
		before := s.served("web", "front")
		for range 40 {
			s.turn()
			n := s.served("web", "front")
			if n < min(before, svc.Replicas) {
				t.Fatalf("%d serve, %d did before: %s", n, before, s.on("web", "front"))
			}
			before = n
		}
		if before != svc.Replicas || len(strings.Fields(s.on("web", "front"))) != svc.Replicas {
			t.Fatalf("%d serve: %s", before, s.on("web", "front"))
		}
	})
}

// TestSpreadIsEven: over the values of a label, and over the boards of each.
func TestSpreadIsEven(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var nodes []topology.Node
		for i := range rapid.IntRange(1, 7).Draw(t, "boards") {
			n := board(i+1, 4096)
			n.Labels["zone"] = rapid.SampledFrom([]string{"roof", "cellar", "attic"}).Draw(t, "zone")
			nodes = append(nodes, n)
		}
		s := newSim(nodes...)
		s.deploy(app("a", service("other", "v1", rapid.IntRange(0, 5).Draw(t, "others"))))
		s.turns(3)
		n := rapid.IntRange(0, 12).Draw(t, "replicas")
		s.deploy(app("web", service("front", "v1", n, func(s *workload.Service) { s.Placement.Spread = []string{"zone"} })))
		s.turn()
		zones, boards := map[string]int{}, map[string]map[string]int{}
		for _, b := range s.boards {
			zone := b.Node.Labels["zone"]
			if boards[zone] == nil {
				boards[zone] = map[string]int{}
			}
			boards[zone][b.Node.ID] = 0
			zones[zone] += 0
			for _, i := range b.plan {
				if i.Service == "front" {
					zones[zone]++
					boards[zone][b.Node.ID]++
				}
			}
		}
		for what, count := range map[string]map[string]int{"zones": zones, "roof": boards["roof"], "cellar": boards["cellar"], "attic": boards["attic"]} {
			all := slices.Sorted(maps.Values(count))
			if len(all) > 0 && all[len(all)-1]-all[0] > 1 {
				t.Fatalf("%s: instance counts = %v, want them to differ by at most 1", what, count)
			}
		}
	})
}

// As labels change, exactly the schedulable nodes that match have an instance.
func TestGlobalFollowsItsConstraint(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(board(1, 1024), board(2, 1024), board(3, 1024), board(4, 1024))
		s.deploy(app("web", service("agent", "v1", 0, global, constraint("node.labels.zone", "roof"))))
		for range rapid.IntRange(1, 10).Draw(t, "events") {
			b := s.boards[rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")]
			switch what := rapid.SampledFrom([]string{"label", "maintain", "lose", "back", "deploy"}).Draw(t, "event"); what {
			case "deploy":
				s.deploy(app("web", service("agent", rapid.SampledFrom([]string{"v1", "v2"}).Draw(t, "image"), 0, global, constraint("node.labels.zone", "roof"))))
			default:
				s.befall(t, b, what)
			}
			s.turns(rapid.IntRange(1, 20).Draw(t, "turns"))
		}
		s.turns(60)
		for _, b := range s.boards {
			want := 0
			if b.Node.Labels["zone"] == "roof" {
				want = 1
			}
			has := len(b.plan)
			switch {
			case b.Lost: // it keeps its plan
			case b.Node.Status == topology.StatusMaintenance && want == 1:
				if has > 1 { // it need not have had one before
					t.Fatalf("%s has %d", b.Node.Name, has)
				}
			case has != want:
				t.Fatalf("%s (%s) has %d of %d: %s", b.Node.Name, b.Node.Status, has, want, s.on("web", "agent"))
			}
		}
	})
}

// A node without a site belongs to the default one.
func TestServiceStaysAtItsSite(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024), board(3, 1024))
	s.boards["n-2"].Node.Labels = map[string]string{topology.SiteLabel: "farm"}
	s.deploy(app("web", service("front", "v1", 2, constraint(workload.SiteConstraint, "farm")), service("back", "v1", 1, constraint(workload.SiteConstraint, topology.DefaultSite))))
	s.turns(8)
	same(t, "at the farm", s.on("web", "front"), "1@board2 2@board2")
	if on := s.on("web", "back"); on == "1@board2" || on == "" {
		t.Errorf("the other one is on %q", on)
	}
	s.lose("n-2")
	s.turns(60)
	if got := s.on("web", "front"); strings.Contains(got, "board1") || strings.Contains(got, "board3") {
		t.Errorf("it has left its site: %s", got)
	}
}
