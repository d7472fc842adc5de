package placement_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// turnsUnwritten is like turns, but the given boards report that nothing has been written to their anonymous volumes.
func (s *sim) turnsUnwritten(n int, boards ...string) {
	for range n {
		for _, id := range boards {
			for instance, status := range s.boards[id].Statuses {
				status.Unwritten = status.Anonymous
				s.boards[id].Statuses[instance] = status
			}
		}
		s.turn()
	}
}

func withAnonymousVolume(change ...func(*workload.Service)) *sim {
	s := three()
	s.deployOn("n-1", app("shop", service("db", "volume-1", 1, change...)))
	return s
}

func TestAnonymousDataKeepsItsServiceOnItsNode(t *testing.T) {
	s := withAnonymousVolume()
	step := s.situation().Drain("n-1")[0]
	same(t, "the drain", fmt.Sprint(step.Action, ": ", step.Why), "stops: its anonymous volume at /data is on board1")

	s.boards["n-1"].Node.Status = topology.StatusMaintenance
	s.turns(20)
	same(t, "plans during the drain", len(s.boards["n-2"].plan)+len(s.boards["n-3"].plan), 0)
	s.boards["n-1"].Node.Status = topology.StatusReady
	s.turns(20)

	s.lose("n-1")
	s.turns(20)
	s.deploy(app("shop", service("db", "volume-2", 1)))
	s.turns(200)
	same(t, "plans during the loss", len(s.boards["n-2"].plan)+len(s.boards["n-3"].plan), 0)
	s.back("n-1", true)
	s.turns(20)
	same(t, "after the return", s.on("shop", "db"), "1@board1")
}

func TestAnonymousVolumeWithoutDataHoldsNothing(t *testing.T) {
	disposable := func(s *workload.Service) { s.Disposable = []string{"/data"} }
	replicated := func(s *workload.Service) { s.Replicas = 2 }
	for name, test := range map[string]struct {
		sim       *sim
		unwritten []string
	}{
		"unwritten":  {withAnonymousVolume(), []string{"n-1"}},
		"disposable": {withAnonymousVolume(disposable), nil},
		"replicated": {withAnonymousVolume(replicated), nil},
	} {
		s := test.sim
		s.lose("n-1")
		s.turnsUnwritten(20, test.unwritten...)
		same(t, name+": instances elsewhere", len(s.boards["n-2"].plan)+len(s.boards["n-3"].plan), len(s.boards["n-1"].plan))
	}
}

// Redis, for example, first writes its files when it is told to stop.
func TestWriteDuringTheStopOfADrainKeepsTheService(t *testing.T) {
	for _, writes := range []bool{false, true} {
		s := withAnonymousVolume()
		s.boards["n-1"].Node.Status = topology.StatusMaintenance
		s.turnsUnwritten(1, "n-1")
		same(t, "it stops first", s.boards["n-1"].plan[0].Stopped, true)
		if writes {
			s.turns(20)
		} else {
			s.turnsUnwritten(20, "n-1")
		}
		same(t, fmt.Sprint("with writes ", writes, ", it stays"), strings.Contains(s.on("shop", "db"), "board1"), writes)
	}
}

func TestServiceReturnsToAWriteThatTheMastersMissed(t *testing.T) {
	s := withAnonymousVolume()
	s.lose("n-1")
	s.turnsUnwritten(20, "n-1", "n-2", "n-3")
	same(t, "replacements", len(s.boards["n-2"].plan)+len(s.boards["n-3"].plan), 1)
	s.back("n-1", true)
	s.turnsUnwritten(20, "n-2", "n-3")
	same(t, "after the return", s.on("shop", "db"), "1@board1")
}

func TestServiceFollowsItsMovedAnonymousVolumes(t *testing.T) {
	s := withAnonymousVolume()
	key := workload.AnonymousKey("shop", "db")
	s.homes = map[string]workload.Home{key: {Wait: "moving"}}
	s.turns(5)
	same(t, "it stops for the move", s.boards["n-1"].plan[0].Stopped, true)
	s.homes = map[string]workload.Home{key: {Node: "n-3"}}
	s.turns(10)
	s.homes = nil
	s.turns(10)
	same(t, "after the move", s.on("shop", "db"), "1@board3")
}

func TestServiceDoesNotFollowItsDiskWithoutItsAnonymousData(t *testing.T) {
	s := withAnonymousVolume(data("files"), func(s *workload.Service) { s.Spec.Mounts[0].Target = "/files" })
	s.lose("n-1")
	s.homes = map[string]workload.Home{"piccolo-shop-files": {Node: "n-2"}}
	s.turns(20)
	same(t, "instances beside the disk", len(s.boards["n-2"].plan), 0)
}

func TestServiceWaitsForTheAnonymousDataOfARemovedNode(t *testing.T) {
	s := three()
	s.left = []workload.LeftData{{
		Node: "n-9", Name: "board9", Slots: []string{"shop/db/1"},
		Anonymous: map[string][]string{"shop/db/1": {"/data"}},
	}}
	s.deploy(app("shop", service("db", "volume-1", 1)))
	var last placement.Schedule
	for range 5 {
		last = s.turn()
	}
	same(t, "waiting instances", len(last.Pending), 1)
	same(t, last.Pending[0].Reason, strings.Contains(last.Pending[0].Reason, "/data was on removed node board9"), true)
	s.left[0] = s.left[0].Without("shop", nil)
	s.turns(10)
	same(t, "instances after the user's consent", len(s.serving("shop", "db")), 1)
}
