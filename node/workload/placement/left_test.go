package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// It starts once a node reports the volume, or the user allows an empty one. An older volume of the same name does
// not count.
func TestServiceWaitsForTheVolumeOfARemovedNode(t *testing.T) {
	t.Parallel()
	s := three()
	s.boards["n-3"].Volumes = []string{"piccolo-shop-db"}
	s.deploy(app("shop", service("db", "v1", 1, data("db")), service("web", "v1", 1)))
	s.turns(3)
	same(t, "at first", s.on("shop", "db"), "1@board3")
	s.left = []workload.LeftData{{Node: "n-3", Name: "board3", Volumes: map[string]workload.LeftVolume{"piccolo-shop-db": {Others: []string{"n-2"}}}}}
	delete(s.boards, "n-3")
	s.boards["n-2"].Volumes = []string{"piccolo-shop-db"}
	out := s.turn()
	s.turns(3)
	if len(out.Pending) != 1 || !strings.HasPrefix(out.Pending[0].Reason, "its volume shop/db was on removed node board3") ||
		!strings.Contains(out.Pending[0].Reason, "`piccolo volume move shop/db board2 --no-copy`") || s.on("shop", "db") != "" {
		t.Errorf("it is on %q, pending are %+v", s.on("shop", "db"), out.Pending)
	}
	if len(s.serving("shop", "web")) != 1 {
		t.Errorf("another service of the app does not run: %v", s.serving("shop", "web"))
	}
	s.boards["n-1"].Volumes = []string{"piccolo-shop-db"}
	s.turns(3)
	same(t, "when a node has it", s.on("shop", "db"), "1@board1")
}

func TestPlanNamesTheRemovedNodeThatHadTheFiles(t *testing.T) {
	t.Parallel()
	s := three()
	bind := func(s *workload.Service) {
		s.Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: "/srv/db", Target: "/data", CreatePath: true}}
	}
	s.left = []workload.LeftData{{Node: "n-9", Name: "board9", Slots: []string{"shop/db/1"}}}
	s.deploy(app("shop", service("db", "v1", 3, bind)))
	s.turns(6)
	instances := 0
	for id, b := range s.boards {
		for _, i := range b.plan {
			if (i.DataOn == "board9") != (i.Slot == "1") {
				t.Errorf("slot %s on %s has DataOn %q; want board9 only for slot 1", i.Slot, id, i.DataOn)
			}
			instances++
		}
	}
	if instances != 3 {
		t.Errorf("%d instances are planned, want 3", instances)
	}
}

// After two replicas, nothing says which of their volumes a single instance should get.
func TestServiceWaitsIfSeveralNodesHaveItsData(t *testing.T) {
	t.Parallel()
	for name, mount := range map[string]func(*workload.Service){"volume": data("db"), "host path": binds("/srv/db")} {
		s := three()
		for _, id := range []string{"n-1", "n-2"} {
			s.boards[id].Volumes = []string{"piccolo-shop-db"}
			s.boards[id].Paths = []workload.KeptPath{{App: "shop", Service: "db", Slot: "1", Path: "/srv/db"}}
		}
		s.deploy(app("shop", service("db", "v1", 1, mount)))
		s.turns(3)
		same(t, name+" runs on", s.on("shop", "db"), "")
		same(t, name+" says why", strings.Contains(s.last.Pending[0].Reason, "separate files on board1, board2"), true)

		s.deploy(app("shop", service("db", "v1", 1, mount, pinned("board2"))))
		s.turns(5)
		same(t, name+" with a pin", s.on("shop", "db"), "1@board2")
	}
}
