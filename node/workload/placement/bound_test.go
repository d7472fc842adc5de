package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
)

func pinned(node string) func(*workload.Service) {
	return func(s *workload.Service) { s.Placement.Node = node }
}

// This holds within an app, and across the apps of one schedule.
func TestConstrainedServicesArePlacedFirst(t *testing.T) {
	camera := func(s *workload.Service) { s.Spec.Devices = []workload.Device{{Source: "/dev/video0"}} }
	for name, bound := range map[string]func(*workload.Service){
		"pin": pinned("board2"), "constraint": constraint("node.hostname", "board2"), "device": camera,
		"platform": func(s *workload.Service) { s.Spec.Platform = "linux/amd64" }, "volume": data("db"),
	} {
		for _, apart := range []bool{false, true} {
			s := three()
			s.boards["n-2"].Node.Platform.Arch = "amd64"
			s.boards["n-2"].Devices = []string{"/dev/video0"}
			s.boards["n-2"].Volumes = []string{"piccolo-z-db"}
			free, few := service("free", "v1", 2, memory(800)), service("few", "v1", 1, memory(500), bound)
			if apart {
				s.deploy(app("a", free))
				s.deploy(app("z", few))
			} else {
				s.deploy(app("z", free, few))
			}
			if out := s.turn(); len(out.Pending) > 0 {
				t.Errorf("%s, in two apps: %v: %+v", name, apart, out.Pending)
			}
		}
	}
	s := three()
	s.deploy(app("a", service("agent", "v1", 0, global, memory(200)), service("free", "v1", 3, memory(800))))
	s.turn()
	same(t, "a global one", s.on("a", "agent"), "n-1@board1 n-2@board2 n-3@board3")
}

func TestUnconstrainedServiceAvoidsNodesThatOthersNeed(t *testing.T) {
	for _, node := range []string{"board1", "board2", "board3"} {
		s := three()
		s.deploy(app("z", service("few", "v1", 0, pinned(node))))
		s.turns(6)
		s.deploy(app("a", service("free", "v1", 2)))
		s.turns(6)
		if got := s.on("a", "free"); strings.Contains(got, node) {
			t.Errorf("the unconstrained service should avoid %s, but is on %s", node, got)
		}
	}
}

func TestPendingReasonNamesTheServiceToMove(t *testing.T) {
	for _, c := range []struct {
		first func(*workload.Service)
		bound []func(*workload.Service)
		want  string
	}{
		{memory(800), []func(*workload.Service){memory(500)}, "; on board1 shop/web reserves 800 MiB but could run elsewhere: redeploy shop with the constraint node.hostname!=board1 on that service"},
		{func(s *workload.Service) { s.Spec.Reservations.CPU = 3.5 }, []func(*workload.Service){func(s *workload.Service) { s.Spec.Reservations.CPU = 1 }},
			"; on board1 shop/web reserves 3.5 CPUs but could run elsewhere: redeploy shop with the constraint node.hostname!=board1 on that service"},
		{data("db"), []func(*workload.Service){memory(2000)}, ""},
		{pinned("board1"), []func(*workload.Service){memory(2000)}, ""},
	} {
		s := newSim(board(1, 1024))
		s.deploy(app("shop", service("web", "v1", 1, c.first)))
		s.turns(6)
		s.add(board(2, 1024))
		got := deployOne(s, append(c.bound, pinned("board1"))...)
		if _, said, _ := strings.Cut(got, "which the service is pinned to"); said != c.want || !strings.Contains(got, "requested") {
			t.Errorf("%q, want %q", got, c.want)
		}
		checkPendingFields(t, s)
		if shown := placement.WithoutOtherApps(got); strings.Contains(shown, "shop") {
			t.Errorf("the other app is not hidden: %q", shown)
		}
		s.boards["n-2"].Node.Resources.Memory, s.boards["n-2"].Node.Resources.CPU = 64, 0
		if s.turn(); strings.Contains(s.last.Pending[0].Reason, "could run elsewhere") {
			t.Errorf("there is no other board for it: %s", s.last.Pending[0].Reason)
		}
	}
}
