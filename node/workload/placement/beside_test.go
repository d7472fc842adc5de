package placement_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func beside(names ...string) func(*workload.Service) {
	return func(s *workload.Service) { s.Placement.Beside = names }
}

// Services are linked if they reach each other by name. The next app goes to another node.
func TestLinkedServicesShareANode(t *testing.T) {
	for n := range 9 {
		s := three()
		a, b := fmt.Sprint("a", n), fmt.Sprint("b", n)
		for _, name := range []string{a, b} {
			s.deploy(app(name, service("cache", "v1", 1), service("db", "v1", 1, data("db")), service("web", "v1", 1, beside("cache", "db")), service("other", "v1", 1)))
		}
		s.turns(6)
		on := where(t, s, a, "db")
		if where(t, s, a, "web") != on || where(t, s, a, "cache") != on {
			t.Errorf("%s: db on %s, web on %s, cache on %s", a, s.on(a, "db"), s.on(a, "web"), s.on(a, "cache"))
		}
		if where(t, s, a, "other") == on || where(t, s, b, "db") == on {
			t.Errorf("all is on %s", on.Node.Name)
		}
	}
}

// If there is no such node, they run apart.
func TestLinkedServicesPreferANodeThatFitsAll(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024), board(3, 2048))
	s.deploy(app("big", service("db", "v1", 1, memory(700)), service("web", "v1", 1, memory(600), beside("db"))))
	s.turn()
	same(t, "big", s.on("big", "db")+" "+s.on("big", "web"), "1@board3 1@board3")

	s = newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("apart", service("db", "v1", 1, memory(700), data("db")), service("web", "v1", 1, memory(600), beside("db"))))
	if out := s.turn(); len(out.Pending) > 0 || s.on("apart", "db") == s.on("apart", "web") {
		t.Errorf("db is on %s, web on %s, pending = %+v; want different nodes and nothing pending", s.on("apart", "db"), s.on("apart", "web"), out.Pending)
	}

	s = newSim(board(1, 1024), board(2, 1024), board(3, 1024))
	s.deploy(app("a", service("one", "v1", 2, port(80))))
	s.turns(6)
	s.deploy(app("b", service("db", "v1", 1, memory(10)), service("web", "v1", 1, port(80), beside("db"))))
	s.turn()
	same(t, "the port", s.on("b", "db"), s.on("b", "web"))
}

// A service that is linked to one with data waits for the lost node.
func TestLinkedServicesWaitOrFailOverTogether(t *testing.T) {
	s := three()
	s.deploy(app("kept", service("db", "v1", 1, data("db")), service("web", "v1", 1, beside("db"))))
	s.deploy(app("free", service("db", "v1", 1), service("web", "v1", 1, beside("db"))))
	s.turns(6)
	home, free := where(t, s, "kept", "db"), where(t, s, "free", "db")
	s.lose(home.Node.ID)
	s.lose(free.Node.ID)
	s.turns(20)
	same(t, "beside data", s.on("kept", "web"), "1@"+home.Node.Name)
	if s.served("free", "web") != 1 || s.served("free", "db") != 1 || s.on("free", "web") != s.on("free", "db") {
		t.Errorf("db on %s, web on %s", s.on("free", "db"), s.on("free", "web"))
	}
	s.back(home.Node.ID, true)
	s.turns(6)
	if s.served("kept", "web") != 1 || where(t, s, "kept", "web") != home {
		t.Errorf("after the return: %s", s.on("kept", "web"))
	}
}

// A constraint can still move it off the drained node.
func TestLinkedServiceStopsAndResumesWithTheData(t *testing.T) {
	s := three()
	s.deploy(app("kept", service("db", "v1", 1, data("db")), service("web", "v1", 1, beside("db"))))
	s.turns(6)
	home := where(t, s, "kept", "db")
	home.Node.Status = topology.StatusMaintenance
	s.turns(6)
	same(t, "in Maintenance", s.on("kept", "web"), "1@"+home.Node.Name+"!")
	home.Node.Status = topology.StatusReady
	s.turns(6)
	if s.served("kept", "web") != 1 || where(t, s, "kept", "web") != home {
		t.Errorf("after Maintenance: %s", s.on("kept", "web"))
	}
	other := "board1"
	if home.Node.Name == other {
		other = "board2"
	}
	s.deploy(app("kept", service("db", "v1", 1, data("db")), service("web", "v1", 1, beside("db"), constraint("node.hostname", other))))
	s.turns(12)
	same(t, "with a constraint", s.on("kept", "web"), "1@"+other)
}

// It returns without an outage, and stays away if it fails on the original node.
func TestServiceCalledByABoundOneFailsOverAndReturns(t *testing.T) {
	for _, c := range []struct{ rebooted, crashing bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		s := three()
		s.deploy(app("a", service("monitor", "v1", 1, data("db"), beside("web")), service("web", "v1", 1)))
		s.turns(6)
		home := where(t, s, "a", "monitor")
		same(t, "at first", s.on("a", "web"), "1@"+home.Node.Name)
		s.lose(home.Node.ID)
		s.turns(10)
		for _, i := range home.runs {
			i.crashing = c.crashing && i.Service == "web"
		}
		s.back(home.Node.ID, c.rebooted)
		for range 12 {
			if s.served("a", "web") < 1 {
				t.Fatalf("%+v: no instance of web serves, want at least one; it is on %s", c, s.on("a", "web"))
			}
			s.turn()
		}
		if on := where(t, s, "a", "web"); (on == home) == c.crashing {
			t.Errorf("%+v: after the return web is on %s", c, on.Node.Name)
		}
	}
}

func TestMoveLeavesCapacityForLinkedServices(t *testing.T) {
	for what, leave := range map[string]func(*sim, *simBoard){
		"loss":        func(s *sim, b *simBoard) { s.lose(b.Node.ID) },
		"Maintenance": func(_ *sim, b *simBoard) { b.Node.Status = topology.StatusMaintenance },
	} {
		for n := range 6 {
			s, name := newSim(board(1, 1024), board(2, 2048), board(3, 1024), board(4, 2048)), fmt.Sprint("a", n)
			s.deploy(app(name, service("db", "v1", 1, memory(700)), service("web", "v1", 1, memory(600), beside("db"))))
			s.turns(6)
			old := where(t, s, name, "db")
			leave(s, old)
			s.turns(12)
			if !slices.ContainsFunc(slices.Collect(maps.Values(s.boards)), func(b *simBoard) bool { return b != old && len(b.runs) == 2 }) {
				t.Errorf("%s: db on %s, web on %s", what, s.on(name, "db"), s.on(name, "web"))
			}
		}
	}
}

// The update neither moves a service away from its data, nor stops it before its replacement on the other node is
// ready.
func TestUpdateReunitesLinkedServices(t *testing.T) {
	for _, c := range []struct {
		what, image string
		change      func(*workload.Service)
		gap         bool
		want        string
	}{
		{"started first", "v2", health, false, "v2 1@board1"},
		{"a port", "v2", port(80), false, "v2 1@board1"},
		{"a port, no image", "bad-pull", port(80), false, "v1 1@board2"},
		{"stopped first", "v2", order(workload.OrderStopFirst), true, "v2 1@board2"},
		{"exclusive", "v2", exclusive, true, "v2 1@board2"},
		{"with data", "v2", data("web"), true, "v2 1@board2"},
	} {
		s := three()
		on := func(n int) func(*workload.Service) { return constraint("node.hostname", fmt.Sprint("board", n)) }
		s.deploy(app("a", service("db", "v1", 1, on(1)), service("web", "v1", 1, c.change, on(2))))
		s.turns(6)
		s.deploy(app("a", service("db", "v1", 1), service("web", c.image, 1, c.change, beside("db"))))
		for range 20 {
			s.turn()
			if !c.gap && s.served("a", "web") < 1 {
				t.Fatalf("%s: no instance of web serves, want at least one; it is on %s", c.what, s.on("a", "web"))
			}
		}
		same(t, c.what, strings.Join(slices.Collect(maps.Keys(s.serving("a", "web"))), " ")+" "+s.on("a", "web"), c.want)
	}
}

// The current node is known to have the previous image.
func TestRollbackDoesNotReuniteLinkedServices(t *testing.T) {
	s := three()
	s.deploy(app("a", service("db", "v1", 1, data("db"), pinned("board1")), service("web", "v1", 1, port(80), constraint("node.hostname", "board2"))))
	s.turns(6)
	both := func(image string) workload.App {
		return app("a", service("db", "v1", 1, data("db")), service("web", image, 1, port(80), beside("db")))
	}
	s.lose("n-1")
	s.deploy(both("v2"))
	s.turns(12)
	same(t, "while the board is lost", s.on("a", "web"), "1@board2")
	s.deploy(both("bad-crash"))
	s.turns(2)
	s.back("n-1", false)
	s.turns(20)
	same(t, "rolled back", s.on("a", "web"), "1@board2")
	if s.serving("a", "web")["v2"] != 1 || state(s, "a") != workload.RolloutRolledBack {
		t.Errorf("rollout = %+v, want RolledBack with one instance of v2 serving", s.rollouts["a"])
	}
}

func TestUpdateLeavesLinkedDataOnlyIfItDoesNotFit(t *testing.T) {
	for mb, stays := range map[int64]bool{500: true, 700: false} {
		s := three()
		s.deploy(app("a", service("db", "v1", 1, memory(300), data("db")), service("web", "v1", 1, memory(500), beside("db"))))
		s.turns(6)
		home := where(t, s, "a", "db")
		s.deploy(app("a", service("db", "v1", 1, memory(300), data("db")), service("web", "v2", 1, memory(mb), beside("db"))))
		s.turns(12)
		if s.serving("a", "web")["v2"] != 1 || (where(t, s, "a", "web") == home) != stays {
			t.Errorf("%d MB: db on %s, web on %s, %+v", mb, s.on("a", "db"), s.on("a", "web"), s.last.Pending)
		}
	}
}

func TestLinkedServiceMovesOnceItFailsWithoutItsDevice(t *testing.T) {
	s := three()
	for _, b := range s.boards {
		b.Devices = []string{"/dev/ttyUSB0"}
	}
	device := func(s *workload.Service) { s.Spec.Devices = []workload.Device{{Source: "/dev/ttyUSB0"}} }
	s.deploy(app("a", service("db", "v1", 1, data("db")), service("web", "v1", 1, device, beside("db"))))
	s.turns(6)
	home := where(t, s, "a", "db")
	home.Devices = nil
	s.turns(3)
	same(t, "while it works", s.on("a", "web"), "1@"+home.Node.Name)
	for _, c := range home.runs {
		c.crashing = c.Service == "web"
	}
	s.turns(8)
	if s.served("a", "web") != 1 || where(t, s, "a", "web") == home {
		t.Errorf("web is on %s", s.on("a", "web"))
	}
}

func TestDrainStopsAPinnedServiceAndItsClients(t *testing.T) {
	s := three()
	s.deploy(app("a", service("db", "v1", 1, pinned("board2")), service("web", "v1", 1, beside("db"))))
	s.turns(6)
	s.boards["n-2"].Node.Status = topology.StatusMaintenance
	s.turns(3)
	same(t, "in Maintenance", s.on("a", "db")+" "+s.on("a", "web"), "1@board2! 1@board2!")
	if len(s.last.Pending) > 0 {
		t.Errorf("pending %+v", s.last.Pending)
	}
	s.boards["n-2"].Node.Status = topology.StatusReady
	s.turns(3)
	if s.served("a", "db") != 1 || s.served("a", "web") != 1 {
		t.Errorf("afterwards: db on %s, web on %s", s.on("a", "db"), s.on("a", "web"))
	}
}

func TestServiceRunsWhereItsSharedNetworkIs(t *testing.T) {
	shares := func(s *workload.Service) { s.Spec.NetworkMode = "service:vpn" }
	s := three()
	s.deploy(app("a", service("client", "v1", 1, shares), service("vpn", "v1", 1)))
	s.turn()
	same(t, "at first", s.on("a", "client"), s.on("a", "vpn"))
	home := where(t, s, "a", "vpn")
	home.Node.Status = topology.StatusMaintenance
	s.turns(12)
	same(t, "in Maintenance", s.on("a", "client"), s.on("a", "vpn"))
	if where(t, s, "a", "vpn") == home {
		t.Error("they stay on a board in Maintenance")
	}
	s.lose(where(t, s, "a", "vpn").Node.ID)
	s.turns(12)
	if s.served("a", "vpn") != 1 || s.served("a", "client") != 1 {
		t.Errorf("after a loss vpn is on %s, client on %s", s.on("a", "vpn"), s.on("a", "client"))
	}

	s = newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("a", service("client", "v1", 1, memory(700), shares), service("vpn", "v1", 1, memory(600))))
	if out := s.turn(); len(out.Pending) != 1 || !strings.Contains(out.Pending[0].Reason, "does not run vpn, whose network it uses") {
		t.Errorf("without room for both: %+v", out.Pending)
	}

	s = three()
	s.deploy(app("a", service("client", "v1", 0, global, shares), service("vpn", "v1", 0, global)))
	s.turns(3)
	if s.served("a", "client") != 3 {
		t.Errorf("on every board: %s", s.on("a", "client"))
	}
}
