package placement_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func action(a workload.FailureAction, ratio float64) func(*workload.Service) {
	return func(s *workload.Service) { s.Update.FailureAction, s.Update.MaxFailureRatio = a, ratio }
}

// What a failed update ends in, and what runs then.
func TestFailedUpdateFollowsItsFailureAction(t *testing.T) {
	for _, c := range []struct {
		name, image string
		change      []func(*workload.Service)
		state       workload.RolloutState
		old, news   int
		reason      string
	}{
		{"rollback", "bad-pull", nil, workload.RolloutRolledBack, 3, 0, "front 1 on board"},
		{"pause", "bad-pull", []func(*workload.Service){action(workload.FailurePause, 0)}, workload.RolloutPaused, 3, 1, "BackOff: no such image"},
		{"continue", "bad-pull", []func(*workload.Service){action(workload.FailureContinue, 0)}, workload.RolloutDone, 3, 3, "BackOff: no such image"},
		{"ratio", "bad-pull", []func(*workload.Service){action("", 0.5)}, workload.RolloutRolledBack, 3, 0, "BackOff: no such image"},
		{"fits nowhere", "v2", []func(*workload.Service){memory(4000)}, workload.RolloutRolledBack, 3, 0, "front 1 cannot be scheduled: all 3 nodes: "},
		{"wrong architecture", "v2", []func(*workload.Service){func(s *workload.Service) { s.Spec.Platform = "linux/amd64" }},
			workload.RolloutRolledBack, 3, 0, "are linux/arm64, but the image is for linux/amd64"},
	} {
		s := three()
		s.deploy(app("web", service("front", "v1", 3, health)))
		s.turns(8)
		s.deploy(app("web", service("front", c.image, 3, append(c.change, health)...)))
		for range 60 {
			s.turn()
			if n := s.serving("web", "front")["v1"]; n < 3 {
				t.Fatalf("%s: %d of the old ones serve", c.name, n)
			}
		}
		r := s.rollouts["web"]
		if r.State != c.state || !strings.Contains(r.Reason, c.reason) {
			t.Errorf("%s: rollout = %+v, want state %v and a reason with %q", c.name, r, c.state, c.reason)
		}
		old, news := 0, 0
		for _, b := range s.boards {
			for _, i := range b.plan {
				if i.Spec.Image == "v1" && i.Spec.Platform == "" && i.Spec.Reservations.Memory == 0 {
					old++
				} else {
					news++
				}
			}
		}
		if old != c.old || news != c.news {
			t.Errorf("%s: %d old and %d new ones, want %d and %d", c.name, old, news, c.old, c.news)
		}
	}
}

// There is no revision to roll back to.
func TestFailedFirstDeployPausesUntilItWorks(t *testing.T) {
	s := three()
	s.deploy(app("web", service("db", "v1", 1), service("front", "bad-crash", 1)))
	s.turns(10)
	r := s.rollouts["web"]
	if r.State != workload.RolloutPaused || !strings.Contains(r.Reason, "front 1 on board") || r.Log[0] != "last words of bad-crash" {
		t.Fatalf("rollout = %+v, want Paused with the failure and the log of front 1", r)
	}
	if s.on("web", "front") == "" || s.serving("web", "db")["v1"] != 1 {
		t.Errorf("front %s, db %s", s.on("web", "front"), s.on("web", "db"))
	}
	for _, b := range s.boards {
		for _, c := range b.runs {
			c.fixed = true
		}
	}
	s.turns(5)
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Good != 1 || r.Reason != "" {
		t.Errorf("rollout = %+v, want Done with good revision 1 and no reason", r)
	}
}

// An unchanged service that was already unhealthy does not block the update.
func TestUnchangedServicesStay(t *testing.T) {
	s := three()
	s.deploy(app("web", service("db", "v1", 2), service("front", "v1", 2)))
	s.turns(8)
	before := s.on("web", "db")
	for _, b := range s.boards {
		for _, c := range b.runs {
			if c.Service == "db" {
				c.crashing = true
			}
		}
	}
	s.deploy(app("web", service("db", "v1", 2), service("front", "v2", 2)))
	s.turns(20)
	same(t, "db", s.on("web", "db"), before)
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || s.serving("web", "front")["v2"] != 2 {
		t.Errorf("rollout = %+v, want Done with two instances of v2 serving", r)
	}
}

func TestUpdateObservesParallelismAndDelay(t *testing.T) {
	s := newSim(board(1, 4096), board(2, 4096))
	slow := func(s *workload.Service) {
		s.Update.Parallelism, s.Update.Delay = 2, topology.Duration(30*time.Second)
	}
	s.deploy(app("web", service("front", "v1", 5, slow, health)))
	s.turns(8)
	s.deploy(app("web", service("front", "v2", 5, slow, health)))
	s.turn()
	new := func() int { return strings.Count(images(s), "v2") }
	if new() != 2 {
		t.Fatalf("%d at first", new())
	}
	s.turns(5)
	if new() != 2 {
		t.Errorf("%d before the delay has passed", new())
	}
	if s.last.Again <= 0 || s.last.Again > 30*time.Second {
		t.Errorf("again in %v", s.last.Again)
	}
	s.turns(6)
	if new() != 4 {
		t.Errorf("%d in the second batch", new())
	}
	s.turns(20)
	if new() != 5 || state(s, "web") != workload.RolloutDone {
		t.Errorf("%d at the end, %s", new(), state(s, "web"))
	}
}

func images(s *sim) string {
	var out []string
	for _, b := range s.boards {
		for _, i := range b.plan {
			out = append(out, i.Spec.Image)
		}
	}
	return strings.Join(out, " ")
}

func TestUpdateStopsAWriterBeforeItsReplacementStarts(t *testing.T) {
	for _, c := range []struct {
		mount workload.Mount
		want  int
	}{
		{workload.Mount{Type: workload.MountVolume, Source: "db"}, 1},
		{workload.Mount{Type: workload.MountVolume}, 2},
		{workload.Mount{Type: workload.MountTmpfs}, 2},
		{workload.Mount{Type: workload.MountBind, Source: "/srv/db"}, 1},
		{workload.Mount{Type: workload.MountBind, Source: "/devices"}, 1},
		{workload.Mount{Type: workload.MountBind, Source: "/srv/db", ReadOnly: true}, 2},
		{workload.Mount{Type: workload.MountBind, Source: "/run/podman/podman.sock"}, 2},
		{workload.Mount{Type: workload.MountBind, Source: "/dev"}, 2},
		{workload.Mount{Type: workload.MountBind, Source: "/etc/localtime"}, 2},
	} {
		s := newSim(board(1, 1024))
		mounted := func(s *workload.Service) { s.Spec.Mounts = []workload.Mount{c.mount} }
		s.deploy(app("web", service("db", "v1", 1, mounted)))
		s.turns(6)
		s.deploy(app("web", service("db", "v2", 1, mounted)))
		s.turn()
		if got := len(s.boards["n-1"].plan); got != c.want {
			t.Errorf("%+v: %d instances, want %d", c.mount, got, c.want)
		}
	}
}

func TestRestartReplacesInstancesOneByOne(t *testing.T) {
	s := three()
	s.deploy(app("web", service("db", "v1", 1), service("front", "v1", 3)))
	s.turns(8)
	front := s.on("web", "front")
	s.restart("web", "front")
	s.servingTurns(t, 30, 3)
	same(t, "front", s.on("web", "front"), front)
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Turns["front"] != 1 || r.GoodTurns["front"] != 1 {
		t.Errorf("rollout = %+v, want Done with one restart of front in Turns and GoodTurns", r)
	}
	for _, b := range s.boards {
		for _, i := range b.plan {
			if turn := i.Spec.Turn; turn != 1 && i.Service == "front" || turn != 0 && i.Service == "db" {
				t.Errorf("%s has turn %d", i.ID, turn)
			}
		}
	}
}

// It does so once the rollout has nothing else left to do.
func TestRemovedServiceFreesItsPortForANewOne(t *testing.T) {
	s := newSim(board(1, 1024))
	s.deploy(app("web", service("apache", "v1", 1, port(80))))
	s.turns(8)
	s.deploy(app("web", service("nginx", "v1", 1, port(80))))
	out := s.turn()
	if len(out.Pending) != 1 || !strings.Contains(out.Pending[0].Reason, "board1: port 80/tcp is in use by web-apache-1-") {
		t.Errorf("pending %+v", out.Pending)
	}
	same(t, "apache", s.on("web", "apache"), "")
	s.turns(8)
	if s.on("web", "nginx") != "1@board1" || state(s, "web") != workload.RolloutDone {
		t.Errorf("nginx %s, %+v", s.on("web", "nginx"), s.rollouts["web"])
	}
}

// TestOldServesDuringBadUpdate: whatever is bad about a revision and wherever
// its instances are, the old one serves: all of it where the new one starts
// first, all but a batch where it cannot.
func TestOldServesDuringBadUpdate(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var nodes []topology.Node
		for i := range rapid.IntRange(2, 5).Draw(t, "boards") {
			nodes = append(nodes, board(i+1, 4096))
		}
		s := newSim(nodes...)
		n := rapid.IntRange(1, len(nodes)).Draw(t, "replicas")
		most := rapid.IntRange(1, 2).Draw(t, "parallelism")
		o := rapid.SampledFrom([]workload.Order{workload.OrderAuto, workload.OrderStartFirst, workload.OrderStopFirst}).Draw(t, "order")
		configure := func(s *workload.Service) { s.Update.Parallelism = most }
		s.deploy(app("web", service("front", "v1", n, health, order(o), configure)))
		s.turns(8)
		bad := rapid.SampledFrom([]string{"bad-pull", "bad-crash", "bad-health", "bad-hang"}).Draw(t, "bad")
		s.deploy(app("web", service("front", bad, n, health, order(o), configure)))
		least := n
		if o == workload.OrderStopFirst {
			least = max(n-most, 0)
		}
		forget := rapid.IntRange(0, 10).Draw(t, "a new leader after")
		for i := range 80 {
			if i == forget {
				s.progress = placement.Progress{}
			}
			s.turn()
			if got := s.serving("web", "front")["v1"]; got < least {
				t.Fatalf("%d of %d serve in step %d", got, n, i)
			}
		}
		if r := s.rollouts["web"]; r.State != workload.RolloutRolledBack || s.serving("web", "front")["v1"] != n {
			t.Fatalf("rollout = %+v, want RolledBack with %d instances of v1 serving", r, n)
		}
	})
}

// TestServesUntilMoved: an update that only another board has room for stops nothing
// before it works there.
func TestServesUntilMoved(t *testing.T) {
	for image, want := range map[string]string{"v2": "1@board2", "bad-pull": "1@board1"} {
		s := newSim(board(1, 512), board(2, 2048))
		s.boards["n-2"].Node.Status = topology.StatusMaintenance
		s.deploy(app("web", service("front", "v1", 1, port(80))))
		s.turns(6)
		s.boards["n-2"].Node.Status = topology.StatusReady
		s.deploy(app("web", service("front", image, 1, port(80), memory(1000))))
		s.servingTurns(t, 20, 1)
		same(t, image, s.on("web", "front"), want)
	}
}

// The path may be on storage that the nodes share.
func TestHostPathWriterStopsBeforeItMoves(t *testing.T) {
	s := newSim(board(1, 512), board(2, 2048))
	s.boards["n-2"].Node.Status = topology.StatusMaintenance
	writes := func(s *workload.Service) {
		s.Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: "/mnt/nas", Target: "/data"}}
	}
	s.deploy(app("web", service("db", "v1", 1, writes, floating)))
	s.turns(6)
	s.boards["n-2"].Node.Status = topology.StatusReady
	s.deploy(app("web", service("db", "v2", 1, writes, floating, memory(1000))))
	for range 20 {
		if s.turn(); s.served("web", "db") > 1 {
			t.Fatalf("two write: db is on %s", s.on("web", "db"))
		}
	}
	same(t, "db", s.on("web", "db"), "1@board2")
}

func TestDrainStopsAWriterBeforeItMoves(t *testing.T) {
	s := newSim(board(1, 2048), board(2, 2048))
	for _, b := range s.boards {
		b.Shares = workload.Shares{"/mnt/nas": "nas:/all"}
	}
	s.deploy(app("web", service("db", "v1", 1, binds("/mnt/nas"), floating)))
	s.turns(6)
	same(t, "db", s.on("web", "db"), "1@board2")
	s.boards["n-2"].Node.Status = topology.StatusMaintenance
	for range 20 {
		if s.turn(); s.served("web", "db") > 1 {
			t.Fatalf("two write: db is on %s", s.on("web", "db"))
		}
	}
	same(t, "db", s.on("web", "db"), "1@board1")
}

func TestRollbackTargetWasGood(t *testing.T) {
	s := three()
	for n, image := range []string{"v1", "v2", "bad-pull"} {
		s.deploy(app("web", service("front", image, 3, health)))
		s.turns(60)
		want := [][2]int{{1, 0}, {2, 1}, {2, 1}}[n]
		r := s.rollouts["web"]
		if got := [2]int{r.Good, r.Before}; got != want {
			t.Errorf("after %s good and before are %v, want %v", image, got, want)
		}
	}
}

// This holds even if no schedule ran between the removal and the new deploy.
func TestRemovedAppsRevisionIsNoRollbackTarget(t *testing.T) {
	s := three()
	for _, image := range []string{"v1", "v2"} {
		s.deploy(app("web", service("front", image, 1)))
		s.turns(12)
	}
	s.remove("web")
	s.deploy(app("web", service("front", "v3", 1)))
	s.turn()
	if r := s.rollouts["web"]; r.State != workload.RolloutUpdating || r.Good != 0 || r.Before != 0 {
		t.Errorf("rollout = %+v, want Updating without a good or previous revision", r)
	}
}

// TestRolloutsEndInMaintenance: a board goes into Maintenance while it has the instances of
// two revisions, and there is no room for them elsewhere. The rollout ends, and one is left.
func TestRolloutsEndInMaintenance(t *testing.T) {
	for image, want := range map[string]struct {
		state workload.RolloutState
		front string
	}{"v2": {workload.RolloutDone, "v2"}, "bad-pull": {workload.RolloutRolledBack, "v1"}} {
		s := newSim(board(1, 2048), board(2, 512))
		s.deploy(app("web", service("front", "v1", 1, memory(500)), service("agent", "v1", 0, global)))
		s.turns(20)
		s.deploy(app("web", service("front", "v2", 1, memory(500)), service("agent", image, 0, global)))
		s.turn()
		same(t, "both", s.on("web", "front"), "1@board1 1@board1")
		s.boards["n-1"].Node.Status = topology.StatusMaintenance
		s.turns(60)
		same(t, "the rollout to "+image, string(state(s, "web")), string(want.state))
		same(t, "front", s.on("web", "front"), "1@board1")
		if n := s.serving("web", "front"); n[want.front] != 1 {
			t.Errorf("%v serve", n)
		}
	}
}

// A board goes into Maintenance while it has the old instance and
// a new one, either of which may be started elsewhere. If it was the new one, the rollback
// replaces it.
func TestRollbackReplacesAMovedInstance(t *testing.T) {
	for n := range 8 { // their order depends on the image
		s := three()
		s.deploy(app("web", service("front", "v1", 3), service("agent", "v1", 0, global)))
		s.turns(20)
		s.deploy(app("web", service("front", fmt.Sprint("bad-hang", n), 3), service("agent", "bad-pull", 0, global)))
		s.turn()
		for _, b := range s.boards {
			if len(b.plan) > 2 {
				b.Node.Status = topology.StatusMaintenance
			}
		}
		s.turns(80)
		same(t, "the rollout", string(state(s, "web")), "RolledBack")
		if n := s.serving("web", "front"); n["v1"] != 3 {
			t.Errorf("%v serve", n)
		}
	}
}

// The node recreates the containers.
func TestNetworkChangeIsDoneOnceTheNodeAppliesIt(t *testing.T) {
	on := func(n workload.Network) workload.App {
		a := app("web", service("db", "v1", 1, func(s *workload.Service) { s.Spec.Networks = []workload.NetworkUse{{Name: "net"}} }))
		a.Networks = map[string]workload.Network{"net": n}
		return a
	}
	s := newSim(board(1, 1024))
	s.deploy(on(workload.Network{}))
	s.turns(8)
	s.deploy(on(workload.Network{IPv6: true}))
	s.boards["n-1"].deaf = 3
	s.turns(3)
	same(t, "before the board has seen it", string(state(s, "web")), "Updating")
	s.turns(3)
	same(t, "after that", string(state(s, "web")), "Done")
}
