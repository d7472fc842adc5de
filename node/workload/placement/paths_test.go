package placement_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// binds adds a bind mount of PATH or PATH:ro.
func binds(mount string) func(*workload.Service) {
	return func(s *workload.Service) {
		path, readOnly := strings.CutSuffix(mount, ":ro")
		s.Spec.Mounts = append(s.Spec.Mounts, workload.Mount{Type: workload.MountBind, Source: path, Target: path, ReadOnly: readOnly})
	}
}

func floating(s *workload.Service) { s.Placement.Floating = true }

// deployOn deploys an app while only one node accepts instances.
func (s *sim) deployOn(node string, a workload.App) {
	for id, b := range s.boards {
		if id != node {
			b.Node.Status = topology.StatusInitializing
		}
	}
	s.deploy(a)
	s.turns(10)
	for _, b := range s.boards {
		b.Node.Status = topology.StatusReady
	}
}

func TestDrainMovesAFloatingServiceAwayFromDisposableFiles(t *testing.T) {
	s := three()
	db := service("db", "v1", 1, binds("/srv/db"), floating)
	db.Disposable = []string{"/srv/db"}
	s.deployOn("n-1", app("shop", db))
	s.boards["n-1"].Node.Status = topology.StatusMaintenance
	s.turns(100)
	same(t, "it runs on", s.on("shop", "db"), "1@board3")
}

func TestWhatKeepsAServiceOnItsNode(t *testing.T) {
	for _, c := range []struct {
		mount           string
		floating, stays bool
	}{
		{"/srv/db", false, true}, {"/run/media/pi/ssd", false, true}, {"/run/piccolo/upload/files/data", false, true}, {"/mnt/nas2", false, true}, {"/mnt/own/db", false, true},
		{"/srv/db", true, false}, {"/srv/db:ro", false, false}, {"/mnt/nas/db", false, false}, {"/etc/localtime", false, false},
		{"/dev/bus/usb", false, false}, {"/var/run/avahi-daemon/socket", false, false}, {"/opt/agent.sock", false, false},
	} {
		for _, drain := range []bool{true, false} {
			s := three()
			for id, b := range s.boards {
				b.Shares = workload.Shares{"/mnt/nas": "nas:/all", "/mnt/own": "nas:/" + id}
			}
			db := service("db", "v1", 1, binds(c.mount))
			db.Placement.Floating = c.floating
			s.deployOn("n-1", app("shop", db))
			s.boards["n-1"].Paths = nil // as after an upgrade
			if drain {
				s.boards["n-1"].Node.Status = topology.StatusMaintenance
			} else {
				s.lose("n-1")
			}
			s.turns(100)
			same(t, fmt.Sprint(c, drain), strings.TrimSuffix(s.on("shop", "db"), "!") == "1@board1", c.stays || c.floating && drain)
		}
	}
}

func TestServiceReturnsToItsFiles(t *testing.T) {
	for _, name := range []string{"db", "renamed"} {
		s := three()
		s.deployOn("n-2", app("shop", service("db", "v1", 1, binds("/srv/db"))))
		s.remove("shop")
		s.turns(10)
		s.lose("n-2")
		s.deploy(app("shop", service(name, "v1", 1, binds("/srv/db"))))
		s.turns(2)
		same(t, "while the node is lost", s.on("shop", name), "")
		same(t, "reason", strings.Contains(s.last.Pending[0].Reason, "/srv/db is on board2"), true)
		s.back("n-2", true)
		s.turns(10)
		same(t, "after its return", s.on("shop", name), "1@board2")
		same(t, "records", len(s.boards["n-2"].Paths), 1)
	}
}

func TestReplicasHaveTheirOwnFiles(t *testing.T) {
	s := three()
	scale := func(n int) string {
		s.deploy(app("shop", service("db", "v1", n, binds("/srv/db"))))
		s.turns(20)
		return s.on("shop", "db")
	}
	before := scale(3)
	for id, b := range s.boards {
		same(t, "instances on "+id, len(b.plan), 1)
	}
	scale(0)
	s.add(board(4, 4096))
	s.deployOn("n-1", app("other", service("web", "v1", 3)))
	same(t, "after scaling down and up", scale(3), before)
}

func TestRollbackOfAPinReturnsToTheFiles(t *testing.T) {
	s := three()
	db := func(image string, change ...func(*workload.Service)) workload.App {
		return app("shop", service("db", image, 1, append(change, binds("/srv/db"))...))
	}
	s.deployOn("n-1", db("v1"))
	s.deploy(db("bad-crash", pinned("board2")))
	same(t, "warnings", len(s.situation().Apart("shop")), 1)
	s.turns(100)
	same(t, "after the rollback", s.on("shop", "db"), "1@board1")
	s.deploy(db("v2", pinned("board2")))
	s.turns(30)
	s.deploy(db("v3"))
	s.turns(30)
	same(t, "after the pin is removed", s.on("shop", "db"), "1@board2")
}

func TestSharedPathsShareANode(t *testing.T) {
	media := app("media",
		service("a-web", "v1", 2, binds("/mnt/media/tv:ro")), service("films", "v1", 1, binds("/mnt/media/films")),
		service("tv", "v1", 1, binds("/mnt/media/tv")), service("z-player", "v1", 1, binds("/mnt/media:ro")))
	s := three()
	s.deploy(media)
	s.turns(10)
	s.deploy(app("sync", service("sync", "v1", 1, binds("/mnt/media/tv/new"))))
	s.turns(10)
	b := where(t, s, "media", "tv")
	same(t, "instances on the node", len(b.plan), 6)
	b.Node.Status = topology.StatusMaintenance
	s.turns(30)
	same(t, "after a drain", len(b.plan), 6)
	same(t, "pending", len(s.last.Pending), 0)

	for what, mounts := range map[string][3]string{"readers": {"/a:ro", "/a:ro", "/a:ro"}, "siblings": {"/a/b", "/a/bc", "/a/c"}} {
		s = three()
		s.deploy(app("x", service("a", "v1", 1, binds(mounts[0])), service("b", "v1", 1, binds(mounts[1])), service("c", "v1", 1, binds(mounts[2]))))
		s.turns(10)
		same(t, what, len(s.boards["n-1"].plan), 1)
	}
}

func TestSharersThatRunApartStay(t *testing.T) {
	s := three()
	on := func(name, mount, node string) workload.Service {
		return service(name, "v1", 1, binds(mount), constraint("node.hostname", node))
	}
	s.deploy(app("x", on("a", "/m", "board1"), on("b", "/m", "board2"), on("c", "/m:ro", "board3")))
	s.turns(10)
	s.deploy(app("x", service("a", "v2", 1, binds("/m")), service("b", "v2", 1, binds("/m")), service("c", "v2", 1, binds("/m:ro"))))
	s.turns(30)
	same(t, "nodes", s.on("x", "a")+" "+s.on("x", "b")+" "+s.on("x", "c"), "1@board1 1@board2 1@board3")
	same(t, "rollout", state(s, "x"), workload.RolloutDone)
}

func TestKeptPathsAreBounded(t *testing.T) {
	s := newSim(board(1, 1024))
	b := s.boards["n-1"]
	s.deployOn("n-1", app("first", service("db", "v1", 1, binds("/srv/first"))))
	for n := range workload.MaxKeptPaths - 1 {
		b.Paths = append(b.Paths, workload.KeptPath{App: "gone", Path: fmt.Sprint("/srv/", n)})
	}
	s.deployOn("n-1", app("last", service("db", "v1", 1, binds("/srv/last"))))
	same(t, "records", len(b.Paths), workload.MaxKeptPaths)
	same(t, "paths", b.Paths[0].Path+b.Paths[1].Path+b.Paths[len(b.Paths)-1].Path, "/srv/first/srv/1/srv/last")
}

func TestUpdateStaysWithAnAnonymousVolume(t *testing.T) {
	s := three()
	s.deployOn("n-1", app("shop", service("db", "volume-1", 1)))
	s.deploy(app("shop", service("db", "volume-2", 1, order(workload.OrderStartFirst))))
	for range 20 {
		s.turn()
		same(t, "during the update", s.on("shop", "db"), "1@board1")
	}
	same(t, "rollout", state(s, "shop"), workload.RolloutDone)
	s.deploy(app("shop", service("db", "volume-2", 1, func(s *workload.Service) { s.Disposable = []string{"/data"} })))
	s.turns(5)
	same(t, "the drain warns", strings.Contains(s.situation().Drain("n-1")[0].Why, "starts empty at /data"), true)
	s.lose("n-1")
	var moves string
	for range 20 {
		moves += fmt.Sprint(s.turn().Moves)
	}
	same(t, moves, strings.Contains(moves, "board1 is lost; it starts empty at /data"), true)
}

func TestSecondUpdateStaysWithAnAnonymousVolume(t *testing.T) {
	s := three()
	db := func(image string) workload.Service { return service("db", image, 1) }
	web := service("web", "v1", 1, beside("db"), func(s *workload.Service) { s.Placement.Node = "board2" })
	s.deployOn("n-1", app("shop", db("volume-1")))
	s.deploy(app("shop", db("volume-1"), web))
	s.turns(20)
	lastReport := maps.Clone(s.boards["n-1"].Statuses)
	s.deploy(app("shop", db("volume-2"), web))
	s.turn()

	// The next deploy arrives before the node has reported the new instance.
	s.deploy(app("shop", db("volume-3"), web))
	s.boards["n-1"].Statuses = lastReport
	s.turns(20)
	same(t, "web", s.on("shop", "web"), "1@board2")
	same(t, "db", s.on("shop", "db"), "1@board1")
	same(t, "rollout", state(s, "shop"), workload.RolloutDone)
}
