package placement_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// deployOne deploys a service of one replica on a cluster, and returns where it
// is, or why it is pending.
func deployOne(s *sim, change ...func(*workload.Service)) string {
	s.deploy(app("x", service("x", "v1", 1, change...)))
	out := s.turn()
	if len(out.Pending) > 0 {
		return out.Pending[0].Reason
	}
	return s.on("x", "x")
}

func TestServiceRunsOnlyOnSuitableNodes(t *testing.T) {
	not := func(key, value string) func(*workload.Service) {
		return func(s *workload.Service) {
			s.Placement.Constraints = []workload.Constraint{{Key: key, Value: value, Not: true}}
		}
	}
	platform := func(p string) func(*workload.Service) { return func(s *workload.Service) { s.Spec.Platform = p } }
	cpu := func(n float64) func(*workload.Service) {
		return func(s *workload.Service) { s.Spec.Reservations.CPU = n }
	}
	device := func(d string) func(*workload.Service) {
		return func(s *workload.Service) { s.Spec.Devices = []workload.Device{{Source: d}} }
	}
	bind := func(s *workload.Service) {
		s.Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: "/srv", Target: "/srv"}}
	}
	for _, c := range []struct {
		change func(*workload.Service)
		want   string
	}{
		{constraint("node.id", "n-2"), "1@board2"},
		{constraint("node.hostname", "Board2"), "1@board2"},
		{constraint("node.role", "manager"), "1@board1"},
		{constraint("node.role", "master"), "1@board1"},
		{not("node.role", "sub"), "1@board1"},
		{constraint("node.labels.zone", "roof"), "1@board2"},
		{not("node.labels.zone", ""), "1@board2"},
		{constraint("node.platform.arch", "x86_64"), "1@board1"},
		{not("node.platform.arch", "amd64"), "1@board2"},
		{constraint("node.platform.os", "windows"), "board1 and board2: do not meet node.platform.os==windows"},
		{constraint("node.engine", "x"), "board1 and board2: do not meet node.engine==x"},
		{pinned("board2"), "1@board2"},
		{pinned("n-2"), "1@board2"},
		{pinned("attic"), "board1 and board2: are not attic, which the service is pinned to"},
		{platform("linux/amd64"), "1@board1"},
		{platform("linux/arm/v6"), "1@board2"},
		{platform("linux/arm/v8"), "board1: is linux/amd64, but the image is for linux/arm/v8; board2: is linux/arm/v7, but the image is for linux/arm/v8"},
		{memory(900), "1@board2"},
		{memory(3000), "board1: insufficient memory (857 MiB of 1024 MiB free, 3000 MiB requested); board2: insufficient memory (921 MiB of 1024 MiB free, 3000 MiB requested)"},
		{cpu(4.5), "board1 and board2: insufficient CPU (4 of 4 free, 4.5 requested)"},
		{device("/dev/video0"), "1@board2"},
		{device("/dev/video1"), "board1: has not reported its devices yet; board2: has no /dev/video1"},
		{port(7443), "1@board2"},
		{port(7946), "board1 and board2: port 7946/tcp is reserved by piccolo"},
		{bind, "1@board"},
	} {
		a, b := board(1, 1024), board(2, 1024)
		a.Role, a.APIPort, a.GossipPort, a.Platform = topology.RoleMaster, 7443, 7946, topology.Platform{OS: "linux", Arch: "amd64"}
		b.GossipPort, b.Labels, b.Platform = 7946, map[string]string{"zone": "roof"}, topology.Platform{OS: "linux", Arch: "arm", Variant: "v7"}
		s := newSim(a, b)
		s.boards["n-1"].Reported = false
		s.boards["n-2"].Devices = []string{"/dev/video0"}
		if got := deployOne(s, c.change); !strings.HasPrefix(got, c.want) {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}

func TestServiceWaitsForANodeWithItsExternalNetwork(t *testing.T) {
	t.Parallel()
	s := newSim(board(1, 1024), board(2, 1024))
	s.boards["n-1"].Networks, s.boards["n-2"].Networks = []string{"podman"}, []string{"podman"}
	a := app("shop", service("web", "v1", 1, func(s *workload.Service) {
		s.Spec.Networks = []workload.NetworkUse{{Name: "default"}, {Name: "proxy"}}
	}))
	a.Networks = map[string]workload.Network{"default": {}, "proxy": {Name: "edge", External: true}}
	s.deploy(a)
	out := s.turn()
	if len(out.Pending) != 1 {
		t.Fatalf("pending are %+v", out.Pending)
	}
	same(t, "the reason", out.Pending[0].Reason, "no network \"edge\" on board1 and board2; create it with `podman network create edge`")
	s.turns(60) // the rollout is paused by then
	s.boards["n-2"].Networks = []string{"edge", "podman"}
	s.turns(8)
	same(t, "when it is there", s.on("shop", "web")+" "+string(state(s, "shop")), "1@board2 Done")

	s = newSim(board(1, 1024))
	s.deploy(a)
	s.turns(2)
	same(t, "a node whose networks are unknown", s.on("shop", "web"), "1@board1")
}

func TestStatesThatTakeNoWork(t *testing.T) {
	for _, c := range []struct {
		status  topology.NodeStatus
		reasons topology.Reasons
		want    string
	}{
		{topology.StatusReady, nil, "1@board1"},
		{topology.StatusPending, nil, "board1: is Pending"},
		{topology.StatusInitializing, nil, "board1: is Initializing"},
		{topology.StatusMaintenance, nil, "board1: is Maintenance"},
		{topology.StatusTerminating, nil, "board1: is Terminating"},
		{topology.StatusNotReady, topology.Reasons{topology.ReasonPodmanDown}, "board1: is NotReady (PodmanDown)"},
	} {
		s := newSim(board(1, 1024))
		s.boards["n-1"].Node.Status, s.boards["n-1"].Node.Reasons = c.status, c.reasons
		same(t, string(c.status), deployOne(s), c.want)
	}
	same(t, "none at all", deployOne(newSim()), "no nodes available")
	var many []topology.Node
	for i := range 9 {
		many = append(many, board(i+1, 512))
	}
	many[0].Status = topology.StatusMaintenance
	same(t, "many", deployOne(newSim(many...), memory(500)),
		"board1: is Maintenance; board2, board3, board4, board5, board6 and 3 more: insufficient memory (448 MiB of 512 MiB free, 500 MiB requested)")
}

func TestConflictingPortsAndDevicesDoNotShareANode(t *testing.T) {
	udp := func(s *workload.Service) {
		s.Spec.Ports = []workload.PublishedPort{{HostPort: 53, ContainerPort: 53, Protocol: "udp"}}
	}
	on := func(ip string) func(*workload.Service) {
		return func(s *workload.Service) {
			s.Spec.Ports = []workload.PublishedPort{{HostIP: ip, HostPort: 53, ContainerPort: 53, Protocol: "tcp"}}
		}
	}
	device := func(alone bool) func(*workload.Service) {
		return func(s *workload.Service) {
			s.Placement.DevicesAlone, s.Spec.Devices = alone, []workload.Device{{Source: "/dev/i2c-1"}}
		}
	}
	for _, c := range []struct {
		first, second func(*workload.Service)
		want          string
	}{
		{port(53), udp, "1@board1"},
		{port(53), on(""), "board1: port 53/tcp is in use by first-first-1-"},
		{port(53), on("127.0.0.1"), "board1: port 53/tcp is in use by first-first-1-"},
		{on("127.0.0.1"), on("10.0.0.1"), "1@board1"},
		{on("127.0.0.1"), on("0.0.0.0"), "board1: port 53/tcp is in use by first-first-1-"},
		{device(false), device(false), "1@board1"},
		{device(false), device(true), "board1: /dev/i2c-1 is in use by first-first-1-"},
		{device(true), device(false), "board1: /dev/i2c-1 is in use by first-first-1-"},
		{memory(500), memory(421), "1@board1"},
		{memory(500), memory(422), "board1: insufficient memory (421 MiB of 1024 MiB free, 422 MiB requested)"},
	} {
		s := newSim(board(1, 1024))
		s.boards["n-1"].Devices = []string{"/dev/i2c-1"}
		s.deploy(app("first", service("first", "v1", 1, c.first)))
		s.turns(6)
		got := deployOne(s, c.second)
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%q, want %q", got, c.want)
		}
		checkPendingFields(t, s)
		if shown := placement.WithoutOtherApps(got); strings.Contains(shown, "first") {
			t.Errorf("the other app is not hidden: %q", shown)
		}
	}
}

func TestReplicasAboveMaxPerNodeArePending(t *testing.T) {
	s := newSim(board(1, 2048), board(2, 2048), board(3, 2048), board(4, 2048))
	s.deploy(app("few", service("few", "v1", 5, func(s *workload.Service) { s.Placement.MaxPerNode = 1 })))
	out := s.turn()
	if len(out.Pending) != 1 {
		t.Fatalf("pending %+v", out.Pending)
	}
	same(t, "most", out.Pending[0].Reason, "all 4 nodes: have reached the service's limit of 1 per node")
}

func TestLargestServiceIsPlacedFirst(t *testing.T) {
	s := newSim(board(1, 1024), board(2, 1024))
	s.deploy(app("x", service("a", "v1", 2, memory(400)), service("b", "v1", 1, memory(800))))
	if out := s.turn(); len(out.Pending) > 0 {
		t.Fatalf("these pend: %v", out.Pending)
	}
	if a, b := s.on("x", "a"), s.on("x", "b"); strings.Contains(a, b[1:]) {
		t.Errorf("a is at %s, b at %s", a, b)
	}
}

func TestViolatedConstraintMovesAnInstanceStartFirst(t *testing.T) {
	a, b := board(1, 1024), board(2, 1024)
	a.Labels["zone"] = "roof"
	s := newSim(a, b)
	s.deploy(app("web", service("front", "v1", 1, constraint("node.labels.zone", "roof"))))
	s.turns(6)
	s.boards["n-1"].Node.Labels, s.boards["n-2"].Node.Labels = nil, map[string]string{"zone": "roof"}
	out := s.turn()
	same(t, "both", s.on("web", "front"), "1@board1 1@board2")
	same(t, "why", out.Moves[0].Why, "board1 does not meet node.labels.zone==roof")
	s.servingTurns(t, 6, 1)
	same(t, "after it", s.on("web", "front"), "1@board2")
	s.boards["n-2"].Node.Labels = nil
	s.turns(3)
	same(t, "nowhere else", s.on("web", "front"), "1@board2")
	same(t, "why", s.last.Pending[0].Reason, "board1 and board2: do not meet node.labels.zone==roof")
}

func TestInstanceWaitsForADependencyOnAnotherNode(t *testing.T) {
	on := func(n int) func(*workload.Service) { return pinned(fmt.Sprint("board", n)) }
	needs := func(c workload.Condition, optional bool) func(*workload.Service) {
		return func(s *workload.Service) {
			s.DependsOn = []workload.Dependency{{Service: "db", Condition: c, Optional: optional}}
		}
	}
	once := func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartNo }
	for _, c := range []struct {
		name      string
		db, front []func(*workload.Service)
		hold      string
		after     int
	}{
		{"started", []func(*workload.Service){on(1)}, []func(*workload.Service){on(2), needs(workload.ConditionStarted, false)}, "waiting for db on board1 to start", 3},
		{"healthy", []func(*workload.Service){on(1), health}, []func(*workload.Service){on(2), needs(workload.ConditionHealthy, false)}, "waiting for db on board1 to be healthy", 4},
		{"completed", []func(*workload.Service){on(1), once}, []func(*workload.Service){on(2), needs(workload.ConditionCompleted, false)}, "waiting for db on board1 to complete", 4},
		{"optional", []func(*workload.Service){on(1)}, []func(*workload.Service){on(2), needs(workload.ConditionStarted, true)}, "waiting for db on board1 to start", 3},
		{"same board", []func(*workload.Service){on(1)}, []func(*workload.Service){on(1), needs(workload.ConditionStarted, false)}, "", 0},
		{"nowhere", []func(*workload.Service){on(7)}, []func(*workload.Service){on(2), needs(workload.ConditionStarted, false)}, "waiting for db to be scheduled", 99},
	} {
		s := three()
		s.deploy(app("web", service("db", "v1", 1, c.db...), service("front", "v1", 1, c.front...)))
		for step := range 8 {
			s.turn()
			hold := ""
			for _, i := range where(t, s, "web", "front").plan {
				if i.Service == "front" {
					hold = i.Hold
				}
			}
			if want := c.hold; step >= c.after && hold != "" || step < c.after && hold != want {
				t.Errorf("%s: %q in step %d", c.name, hold, step)
			}
		}
	}
}
