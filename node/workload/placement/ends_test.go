package placement_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// anyShape draws what stays the same in all revisions of an app: a replicated service
// and a global one, whose instances may find no room. Neither has to start its next
// instance beside the one before, for which there may truly be none.
func anyShape(t *rapid.T) func(image string, replicas int) workload.App {
	configure := func(name string) func(*workload.Service) {
		mb := rapid.SampledFrom([]int64{0, 100, 200, 400}).Draw(t, name+" memory")
		parallel := rapid.IntRange(0, 3).Draw(t, name+" parallelism")
		o := rapid.SampledFrom([]workload.Order{workload.OrderAuto, workload.OrderStopFirst}).Draw(t, name+" order")
		most := rapid.IntRange(0, 2).Draw(t, name+" most per node")
		return func(s *workload.Service) {
			memory(mb)(s)
			order(o)(s)
			s.Update.Parallelism, s.Rollback.Parallelism, s.Placement.MaxPerNode = parallel, parallel, most
		}
	}
	front, agent := configure("front"), configure("agent")
	return func(image string, replicas int) workload.App {
		return app("a", service("front", image, replicas, front), service("agent", image, 0, global, agent))
	}
}

// Despite long outages, slow pulls and too little capacity, a good revision is not abandoned, a rollback always
// completes, and an update completes once all nodes are back.
func TestRolloutsCompleteDespiteOutages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, shape := anySim(t), anyShape(t)
		deploy := func(images ...string) {
			s.deploy(shape(rapid.SampledFrom(images).Draw(t, "image"), rapid.IntRange(1, 6).Draw(t, "replicas")))
		}
		deploy("v1")
		s.turns(slowPull)
		for range rapid.IntRange(1, 6).Draw(t, "events") {
			b := s.boards[rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")]
			switch what := rapid.SampledFrom([]string{"deploy", "deploy", "lose or back", "maintain or resume"}).Draw(t, "event"); {
			case what == "deploy":
				deploy("v1", "v2", "slow-v3", "bad-pull", "bad-crash", "bad-hang")
			case what == "lose or back" && b.Lost:
				s.back(b.Node.ID, rapid.Bool().Draw(t, "rebooted"))
			case what == "lose or back":
				s.lose(b.Node.ID)
			case b.Node.Status == topology.StatusReady:
				b.Node.Status = topology.StatusMaintenance
			case b.Node.Status == topology.StatusMaintenance && !b.Lost:
				b.Node.Status = topology.StatusReady
			}
			for range rapid.SampledFrom([]int{1, 30, 2 * slowPull}).Draw(t, "turns") {
				s.endingTurn(t)
			}
		}
		for id, b := range s.boards {
			if b.Lost {
				s.back(id, true)
			}
			b.Node.Status = topology.StatusReady
		}
		deploy("v4", "slow-v5")
		s.endingTurn(t)
		for n := 0; n < 12*slowPull && state(s, "a") != workload.RolloutDone; n++ {
			s.endingTurn(t)
		}
		if r := s.rollouts["a"]; r.State != workload.RolloutDone && r.Good > 0 {
			t.Fatalf("%+v, pending %+v", r, s.last.Pending)
		}
	})
}

// endingTurn is one in which no good revision is given up, and no rollback waits longer
// than a slow image takes, unless a board in Maintenance keeps what it is to replace.
func (s *sim) endingTurn(t *rapid.T) {
	s.turn()
	if err := s.checkInvariants(); err != nil {
		t.Fatal(err)
	}
	r := s.rollouts["a"]
	image := s.revisions["a"][r.Revision-1].Services[0].Spec.Image
	back := r.State == workload.RolloutRollingBack
	if (back || r.State == workload.RolloutRolledBack) && !strings.HasPrefix(image, "bad-") {
		t.Fatalf("%s was given up: %+v", image, r)
	}
	if !back {
		return
	}
	good := s.revisions["a"][r.Good-1].Services[0].Spec.Image
	if strings.HasPrefix(good, "bad-") {
		t.Fatalf("%s counts as good: %+v", good, r)
	}
	if calm := min(s.situation().Now.Sub(r.Since), s.elapsed-s.moved); !s.keepsOther(good) && calm > (slowPull+10)*step {
		t.Fatalf("still going back: %+v\n%s %s\npending %+v", r, s.on("a", "front"), s.on("a", "agent"), s.last.Pending)
	}
}

// keepsOther: a slot has another image than the good one only, on a board in Maintenance:
// it runs on where the good one has no room elsewhere.
func (s *sim) keepsOther(good string) bool {
	kept, has := map[string]bool{}, map[string]bool{}
	for _, b := range s.boards {
		for _, i := range b.plan {
			slot := i.Service + "/" + i.Slot
			has[slot] = has[slot] || i.Spec.Image == good
			kept[slot] = kept[slot] || b.Node.Status == topology.StatusMaintenance
		}
	}
	maps.DeleteFunc(kept, func(slot string, in bool) bool { return !in || has[slot] })
	return len(kept) > 0
}

func TestFailedRollbackPauses(t *testing.T) {
	s := newSim(board(1, 2048))
	for _, image := range []string{"v1", "bad-crash"} {
		s.turns(10)
		s.deploy(app("a", service("db", image, 1, data("d"))))
	}
	for _, want := range []workload.AppState{workload.AppPaused, workload.AppRolledBack} {
		for range 50 {
			s.turn()
			for _, c := range s.boards[board(1, 0).ID].runs {
				c.crashing = want == workload.AppPaused
			}
		}
		got := workload.Describe(s.records["a"], workload.App{}, s.rollouts["a"], nil)
		if got.State != want || strings.Contains(got.Reason, "rollback to revision 1 failed") != (want == workload.AppPaused) {
			t.Errorf("got %s: %s; want %s", got.State, got.Reason, want)
		}
	}
}
