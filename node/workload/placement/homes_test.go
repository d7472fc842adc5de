package placement_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const dbKey = "piccolo-shop-db"

func shop(image string, change ...func(*workload.Service)) workload.App {
	return app("shop", service("db", image, 1, append(change, data("db"))...))
}

func mirrored(a workload.App) workload.App {
	a.Protections = map[string]workload.Protection{"db": {Copies: new(1)}}
	return a
}

func (s *sim) home(h workload.Home) { s.homes = map[string]workload.Home{dbKey: h} }

// onDisk returns a cluster in which a runs on a disk on board1.
func onDisk(t *testing.T, a workload.App) *sim {
	s := three()
	s.home(workload.Home{Node: "n-1", Dir: "/disk"})
	s.deploy(mirrored(a))
	s.turns(10)
	same(t, "at first", s.on("shop", "db"), "1@board1")
	return s
}

func TestFailoverTakesOneSchedule(t *testing.T) {
	s := onDisk(t, shop("v1", pinned("board1")))
	s.lose("n-1")
	s.turns(100)
	same(t, "without a new home", s.on("shop", "db"), "1@board1")
	s.left = []workload.LeftData{{Node: "n-9", Name: "old", Volumes: map[string]workload.LeftVolume{dbKey: {}}}}
	s.home(workload.Home{Node: "n-3", Dir: "/disk", Generation: 2})
	s.turn()
	same(t, "after one schedule", s.on("shop", "db"), "1@board3")
	same(t, "mounts", planned(t, s.boards["n-3"], "db").Homes["db"], workload.MountHome{Dir: "/disk", Generation: 2})
	s.back("n-1", false)
	s.turns(10)
	same(t, "after the old node's return", s.on("shop", "db"), "1@board3")
	same(t, "rollout", state(s, "shop"), workload.RolloutDone)
}

func TestExclusiveFailoverWaitsForTheLease(t *testing.T) {
	s := onDisk(t, shop("v1", exclusive))
	s.lose("n-1")
	s.home(workload.Home{Node: "n-3", Dir: "/disk"})
	s.turns(2)
	same(t, "during the lease", s.on("shop", "db"), "1@board1!")
	s.checkedTurns(t, 20)
	same(t, "after it", s.on("shop", "db"), "1@board3")
}

func TestMoveStopsFirst(t *testing.T) {
	s := onDisk(t, shop("v1"))
	s.boards["n-1"].deaf = 10
	s.home(workload.Home{Node: "n-2", Dir: "/disk"})
	s.turns(8)
	same(t, "before the stop is confirmed", s.on("shop", "db"), "1@board1!")
	s.turns(10)
	same(t, "after it", s.on("shop", "db"), "1@board2")
}

func TestHomeLeavesNoOtherDataBehind(t *testing.T) {
	bind := func(s *workload.Service) {
		s.Placement.Node = "board1"
		s.Spec.Mounts = append(s.Spec.Mounts, workload.Mount{Type: workload.MountBind, Source: "/srv/files", Target: "/files"})
	}
	for why, other := range map[string]func(*workload.Service){"piccolo-shop-logs": data("logs"), "pinned": bind} {
		s := onDisk(t, shop("v1", other))
		s.lose("n-1")
		s.home(workload.Home{Node: "n-2", Dir: "/disk"})
		s.turns(100)
		same(t, why, s.on("shop", "db"), "1@board1!")
		same(t, fmt.Sprint(s.last.Pending), strings.Contains(s.last.Pending[0].Reason, why), true)
	}
}

func TestWaitFailsNoRollout(t *testing.T) {
	s := three()
	s.deploy(mirrored(shop("v1")))
	s.turns(100)
	same(t, "without a home", s.on("shop", "db"), "")
	same(t, "first rollout", state(s, "shop"), workload.RolloutUpdating)
	s.home(workload.Home{Node: "n-2", Dir: "/disk"})
	s.turns(10)
	same(t, "first rollout", state(s, "shop"), workload.RolloutDone)

	s.home(workload.Home{Node: "n-2", Dir: "/disk", Wait: "restoring"})
	s.deploy(mirrored(shop("v2")))
	s.turns(100)
	same(t, "while waiting", s.on("shop", "db"), "1@board2!")
	same(t, "reason", planned(t, s.boards["n-2"], "db").Wait, "restoring")
	same(t, "update", state(s, "shop"), workload.RolloutUpdating)
	s.home(workload.Home{Node: "n-2", Dir: "/disk"})
	s.turn()
	same(t, "resumed with", planned(t, s.boards["n-2"], "db").Spec.Image, "v2")
	s.turns(10)
	same(t, "good revision", s.rollouts["shop"].Good, 2)
}

func TestProtectedDataNeverTurnsPlain(t *testing.T) {
	s := three()
	s.deploy(shop("v1", pinned("board1")))
	s.turns(10)
	s.deploy(mirrored(shop("v1", pinned("board1"))))
	s.turns(10)
	same(t, "before the conversion", s.on("shop", "db"), "1@board1")
	same(t, "rollout before the conversion", state(s, "shop"), workload.RolloutUpdating)
	s.home(workload.Home{Node: "n-1", Dir: "/disk"})
	s.turn()
	same(t, "rollout before the node reports", state(s, "shop"), workload.RolloutUpdating)
	s.turns(3)
	same(t, "rollout after the conversion", state(s, "shop"), workload.RolloutDone)
	s.homes = nil
	s.turns(3)
	same(t, "after the home has vanished", s.on("shop", "db"), "1@board1!")
	same(t, "directory", planned(t, s.boards["n-1"], "db").Homes["db"].Dir, "/disk")
}

func TestUpdateAndRollbackWaitForTheirData(t *testing.T) {
	s := onDisk(t, shop("v1"))
	prepare := func(revision int) { s.home(workload.Home{Node: "n-1", Dir: "/disk", Revision: revision}) }
	stoppedWith := func(image string) {
		t.Helper()
		s.turns(100)
		same(t, "instance", s.on("shop", "db"), "1@board1!")
		same(t, "image", planned(t, s.boards["n-1"], "db").Spec.Image, image)
	}
	prepare(1)
	s.deploy(mirrored(shop("bad-crash")))
	stoppedWith("v1")
	prepare(2)
	stoppedWith("bad-crash")
	same(t, "rollout", state(s, "shop"), workload.RolloutRollingBack)
	prepare(1)
	s.turns(10)
	same(t, "rollout", state(s, "shop"), workload.RolloutRolledBack)
	same(t, "serving", s.serving("shop", "db")["v1"], 1)
}

func TestStandbyReservesMemory(t *testing.T) {
	s := onDisk(t, shop("v1", memory(600)))
	s.home(workload.Home{Node: "n-1", Dir: "/disk", Standby: []string{"n-2"}})
	s.deploy(app("other", service("big", "v1", 2, memory(600))))
	s.turns(5)
	same(t, "other app", s.on("other", "big"), "1@board3")
	same(t, "image", s.last.Standby["n-2"][0].Spec.Image, "v1")
	same(t, "candidates", fmt.Sprint(s.situation().Candidates("shop", []string{"db"})), "[n-1 n-2]")
	s.boards["n-2"].Node.Status = topology.StatusMaintenance
	same(t, "candidates", fmt.Sprint(s.situation().Candidates("shop", []string{"db"})), "[n-1]")
}

// Deploying again makes the volume floating and its service exclusive.
func TestFileServerVolumeFailsOverWithoutOverlap(t *testing.T) {
	s := three()
	a := shop("v1")
	a.Volumes["db"] = workload.Volume{DriverOpts: map[string]string{"type": "nfs"}}
	s.deploy(a)
	s.turns(10)
	first := where(t, s, "shop", "db")
	before := planned(t, first, "db")
	a = shop("v1", exclusive)
	a.Volumes["db"] = workload.Volume{DriverOpts: map[string]string{"type": "nfs"}, Floating: true}
	s.deploy(a)
	for range 5 {
		same(t, "moves", len(s.turn().Moves), 0)
	}
	same(t, "instance", planned(t, first, "db").ID, before.ID)
	s.lose(first.Node.ID)
	s.checkedTurns(t, 4)
	same(t, "serving during the lease", s.serving("shop", "db")["v1"], 0)
	s.checkedTurns(t, 20)
	same(t, "serving after it", s.serving("shop", "db")["v1"], 1)
}
