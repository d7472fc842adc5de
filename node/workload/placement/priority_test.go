package placement_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func low(s *workload.Service)  { s.Priority = workload.PriorityLow }
func high(s *workload.Service) { s.Priority = workload.PriorityHigh }

// A service without data becomes Pending, and one with data stays until rebalancing makes room.
func TestLossDisplacesLowerPriorities(t *testing.T) {
	s := newSim(board(1, 1024))
	s.deploy(app("car", service("brakes", "v1", 1, memory(600), high)))
	s.turns(10)
	s.add(board(2, 1024))
	s.deploy(app("fun", service("radio", "v1", 1, memory(400), low), service("films", "v1", 1, memory(400), low, data("films"))))
	s.turns(10)
	s.lose("n-1")
	s.turns(10)
	same(t, "brakes", s.serving("car", "brakes")["v1"], 1)
	same(t, "radio", s.on("fun", "radio"), "")
	same(t, "films", s.on("fun", "films"), "1@board2!")
	if p := s.last.Pending; len(p) != 1 || p[0].Service != "radio" || !strings.Contains(p[0].Reason, "insufficient memory") {
		t.Errorf("pending: %+v", p)
	}
	s.back("n-1", true)
	s.deploy(app("fun", service("films", "v1", 1, memory(400), low, data("films"))))
	s.turns(10)
	services, _ := s.situation().Unbalanced(false)
	same(t, "unbalanced", fmt.Sprint(services), "[car/brakes]")
	s.restart("car", "brakes")
	s.turns(15)
	same(t, "films", s.serving("fun", "films")["v1"], 1)
}

// TestIndirectDependencyStays: front needs db through api, so radio stops, although the smaller service is usually
// spared.
func TestIndirectDependencyStays(t *testing.T) {
	s := newSim(board(1, 1024))
	db, api := service("db", "v1", 1, memory(500), low), service("api", "v1", 1, dependsOn("db", workload.ConditionStarted))
	s.deploy(app("fun", service("radio", "v1", 1, memory(400), low)))
	s.deploy(app("shop", db, api))
	s.turns(10)
	s.deploy(app("shop", db, api, service("front", "v1", 1, memory(400), high, dependsOn("api", workload.ConditionStarted))))
	s.turns(15)
	same(t, "db", s.serving("shop", "db")["v1"], 1)
	same(t, "front", s.serving("shop", "front")["v1"], 1)
	same(t, "radio", s.serving("fun", "radio")["v1"], 0)
}

// A service of high priority needs 400 MB of a node's 922 MB.
func TestFewestInstancesOfLowestPriorityAreDisplaced(t *testing.T) {
	of := func(name string, mb int64, change ...func(*workload.Service)) workload.Service {
		return service(name, "v1", 1, append(change, memory(mb))...)
	}
	for name, c := range map[string]struct {
		there   []workload.Service
		stopped string
	}{
		"the fewest":       {[]workload.Service{of("a", 200), of("b", 200), of("c", 500)}, "c"},
		"the lowest first": {[]workload.Service{of("a", 200, low), of("b", 200, low), of("c", 500)}, "a b"},
		"no equal":         {[]workload.Service{of("a", 900, high)}, ""},
		"not enough":       {[]workload.Service{of("a", 200, low), of("b", 700, high)}, ""},
		"an image's data":  {[]workload.Service{service("a", "volume-v1", 1, memory(400), low), of("b", 500)}, "a"},
		"declared data":    {[]workload.Service{service("a", "volume-v1", 1, memory(400), low, data("a")), of("b", 500)}, "a"},
		"not for a port":   {[]workload.Service{of("a", 900, low, port(80))}, ""},
	} {
		s := newSim(board(1, 1024))
		s.deploy(app("old", c.there...))
		s.turns(10)
		s.deploy(app("new", of("n", 400, high, port(80))))
		s.turns(10)
		var stopped []string
		for _, v := range c.there {
			if s.serving("old", v.Name)[v.Spec.Image] == 0 {
				stopped = append(stopped, v.Name)
			}
		}
		same(t, name, strings.Join(stopped, " "), c.stopped)
	}
}

// An instance with its image's volume keeps its node, also if it is between two crashes.
func TestDisplacedInstanceStaysWithItsImageVolume(t *testing.T) {
	for _, crashing := range []bool{false, true} {
		s := newSim(board(1, 1024))
		s.deploy(app("fun", service("films", "volume-v1", 1, memory(400), low)))
		s.turns(10)
		s.add(board(2, 512))
		b := s.boards["n-1"]
		b.runs[planned(t, b, "films").ID].crashing = crashing
		s.deploy(app("car", service("brakes", "v1", 1, memory(600), high)))
		s.turns(10)
		same(t, "brakes", s.serving("car", "brakes")["v1"], 1)
		same(t, "films", s.on("fun", "films"), "1@board1!")
	}
}

// TestExtraInstancesDisplaceNothing covers updates, drains and replicas that a rule added.
func TestExtraInstancesDisplaceNothing(t *testing.T) {
	web := func(image string, n int) workload.App {
		return app("web", service("front", image, n, memory(600), high, order(workload.OrderStartFirst)))
	}
	for name, change := range map[string]func(*sim){
		"update": func(s *sim) { s.deploy(web("v2", 1)) },
		"drain":  func(s *sim) { s.boards["n-1"].Node.Status = topology.StatusMaintenance },
		"grow": func(s *sim) {
			r := s.records["web"]
			r.Replicas, s.revisions["web"][0].Services[0].Replicas = map[string]int{"front": 2}, 2
			s.records["web"] = r
		},
	} {
		s := newSim(board(1, 1024))
		s.deploy(web("v1", 1))
		s.turns(10)
		s.add(board(2, 1024))
		s.deploy(app("fun", service("radio", "v1", 1, memory(600), low)))
		s.turns(10)
		change(s)
		s.turns(3)
		same(t, name+": pending", len(s.last.Pending), 1)
		same(t, name, s.on("fun", "radio"), "1@board2")
	}
}

func TestDisplacedServiceRunsWithASmallerReservation(t *testing.T) {
	s := newSim(board(1, 1024))
	s.deploy(app("fun", service("films", "v1", 1, memory(600), low, data("films"))))
	s.turns(10)
	s.deploy(app("car", service("brakes", "v1", 1, memory(600), high)))
	s.turns(10)
	same(t, "films", s.on("fun", "films"), "1@board1!")
	s.deploy(app("fun", service("films", "v2", 1, memory(200), low, data("films"))))
	s.turns(15)
	same(t, "serving", s.serving("fun", "films")["v2"], 1)
	same(t, "good revision", s.rollouts["fun"].Good, 2)
}

// On crowded nodes, data never moves, and the cluster converges with no instance waiting for capacity that lower
// priorities hold.
func TestOnlyLowerPrioritiesAreDisplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates many clusters")
	}
	classes := []workload.Priority{workload.PriorityLow, workload.PriorityNormal, workload.PriorityHigh}
	kinds := map[string]func(*workload.Service){"plain": health, "one": exclusive, "db": data("db"), "agent": global}
	rapid.Check(t, func(t *rapid.T) {
		s, class := anySim(t), map[string]workload.Priority{}
		among := rapid.SliceOfN(rapid.SampledFrom(classes), 1, 4).Draw(t, "classes")
		for _, name := range []string{"a", "b", "c"} {
			class[name] = rapid.SampledFrom(among).Draw(t, "class")
		}
		homes := map[string]string{}
		for range rapid.IntRange(3, 10).Draw(t, "events") {
			name := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "app")
			switch what := rapid.SampledFrom([]string{"deploy", "deploy", "deploy", "lose", "back", "maintain", "deaf", "forget"}).Draw(t, "event"); what {
			case "deploy":
				var services []workload.Service
				for _, kind := range slices.Sorted(maps.Keys(kinds)) {
					v := service(kind, rapid.SampledFrom(anyImage[:5]).Draw(t, "image"), 1, kinds[kind], memory(rapid.Int64Range(0, 4).Draw(t, "memory")*100))
					v.Priority = class[name]
					services = append(services, v)
				}
				s.deploy(app(name, services...))
			default:
				s.befall(t, s.boards[rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")], what)
			}
			for range rapid.IntRange(1, 8).Draw(t, "turns") {
				if err := s.turnWithPriorities(homes); err != nil {
					t.Fatal(err)
				}
			}
		}
		s.turns(100)
		if out := s.turn(); len(out.Moves) > 0 {
			t.Fatalf("still moves %+v", out.Moves)
		}
		for _, b := range s.boards {
			for _, i := range b.plan {
				if i.Displaced && b.Node.Status == topology.StatusReady && b.roomFor(i.Priority) >= i.Spec.Reservations.Memory {
					t.Fatalf("%s stays displaced on %s", i.ID, b.Node.Name)
				}
			}
		}
	})
}

// roomFor returns the memory that is free or reserved by lower priorities.
func (b *simBoard) roomFor(p workload.Priority) int64 {
	room := placement.Reservable(b.Node).Memory
	for _, i := range b.plan {
		if !i.Displaced && i.Priority.Rank() >= p.Rank() {
			room -= i.Spec.Reservations.Memory
		}
	}
	return room
}

// turnWithPriorities takes one turn and checks it. homes records the node of each app's data.
func (s *sim) turnWithPriorities(homes map[string]string) error {
	in := s.situation()
	out := s.turn()
	for _, b := range in.Boards {
		plan := out.Plans[b.Node.ID]
		for _, i := range plan {
			if i.Service == "db" {
				if home := homes[i.App]; home != "" && home != b.Node.ID {
					return fmt.Errorf("%s left its data on %s", i.ID, home)
				}
				homes[i.App] = b.Node.ID
			}
			was := slices.ContainsFunc(b.Assigned, func(o workload.Instance) bool { return o.App == i.App && o.Service == i.Service && o.Displaced })
			higher := slices.ContainsFunc(plan, func(o workload.Instance) bool { return o.Priority.Rank() > i.Priority.Rank() })
			if i.Displaced && (!i.Stopped || !was && !higher) {
				return fmt.Errorf("%s is displaced, stopped %t, beside a higher priority %t", i.ID, i.Stopped, higher)
			}
		}
	}
	return s.checkInvariants()
}

// Unbalanced lists what a restart would spread, and nothing once it has.
func TestUnbalancedListsWhatARestartWouldSpread(t *testing.T) {
	s := newSim(board(1, 1024))
	job := func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartNo }
	s.deploy(app("web", service("front", "v1", 2), service("alone", "v1", 1), service("db", "v1", 2, data("db")),
		service("first", "v1", 2, order(workload.OrderStopFirst)), service("job", "v1", 2, job), service("image", "volume-v1", 2),
		service("anonymous", "v1", 2, func(s *workload.Service) {
			s.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Target: "/data"}}
		})))
	s.turns(15)
	list := func(all bool) string {
		services, rollingOut := s.situation().Unbalanced(all)
		return fmt.Sprint(services, rollingOut)
	}
	same(t, "one node", list(true), "[] []")
	s.add(board(2, 1024))
	same(t, "replicas", list(false), "[web/front] []")
	same(t, "all", list(true), "[web/alone web/front] []")
	s.restart("web", "front")
	same(t, "during the restart", list(true), "[] [web]")
	s.turns(20)
	same(t, "afterward", list(false), "[] []")
}

func TestServiceNeedsANodeWithItsCDIDevice(t *testing.T) {
	s := three()
	s.deploy(app("ai", service("detect", "v1", 1, func(s *workload.Service) { s.Spec.CDI = []string{"example.org/gpu=all"} })))
	if p := s.turn().Pending; len(p) != 1 || p[0].Reason != "all 3 nodes: have no CDI device example.org/gpu=all" {
		t.Errorf("pending: %+v", p)
	}
	s.boards["n-2"].Devices = []string{"example.org/gpu=all"}
	s.turn()
	same(t, "detect", s.on("ai", "detect"), "1@board2")
}
