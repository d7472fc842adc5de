package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// containers are all that are there, by board and instance: two of the same pointer
// are one container that has not been recreated.
func (s *sim) containers() map[string]*simContainer {
	out := map[string]*simContainer{}
	for id, b := range s.boards {
		for instance, c := range b.runs {
			out[id+" "+instance] = c
		}
	}
	return out
}

func TestReturningNodeStopsOnlyMovedOrChangedInstances(t *testing.T) {
	for name, meanwhile := range map[string]func(s *sim){
		"nothing happened":     func(*sim) {},
		"the plan has changed": func(s *sim) { s.deploy(stack("v2")) },
		"both have changed": func(s *sim) {
			s.deploy(stack("v2"))
			home := s.boards["n-1"]
			for id, c := range home.runs {
				if c.Service == "agent" {
					c.crashing = true
				}
				if c.Service == "front" {
					delete(home.runs, id)
				}
			}
		},
		"it was removed": func(s *sim) { delete(s.records, "extra") },
	} {
		for _, rebooted := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, rebooted %v", name, rebooted), func(t *testing.T) {
				s := three()
				s.deploy(stack("v1"))
				s.deploy(app("extra", service("extra", "v1", 1, constraint("node.hostname", "board1"))))
				s.turns(20)
				mine := s.boards["n-1"]
				if got := s.on("stack", "db"); got != "1@board1" {
					t.Fatalf("the database is %s", got)
				}
				s.lose("n-1")
				s.turns(30)
				meanwhile(s)
				s.turns(60)
				before := s.containers()
				s.back("n-1", rebooted)
				for range 60 {
					s.turn()
					for _, m := range s.last.Moves {
						if m.To != "" && m.To != "n-1" {
							t.Errorf("a return moves %+v", m)
						}
					}
				}
				after := s.containers()
				for key, c := range before {
					there := slices.ContainsFunc(s.boards[key[:3]].plan, func(i workload.Instance) bool { return i.ID == c.ID })
					if now := after[key]; there && now != c {
						t.Errorf("%s was recreated", key)
					} else if !there && now != nil {
						t.Errorf("%s runs on, and is in no plan", key)
					}
				}
				for key := range before {
					if !strings.HasPrefix(key, "n-1 ") && after[key] == nil {
						t.Errorf("%s was stopped for the return of another board", key)
					}
				}
				if n := s.serving("stack", "front"); len(strings.Fields(s.on("stack", "front"))) != 3 || len(n) != 1 {
					t.Errorf("front is %s, serving %v", s.on("stack", "front"), n)
				}
				for _, want := range []string{"db", "agent"} {
					if !strings.Contains(names(mine), want) {
						t.Errorf("%s is not on board1", want)
					}
				}
			})
		}
	}
}

func TestRedeployAdoptsTheContainersOfALostApp(t *testing.T) {
	s := three()
	s.deploy(stack("v1"))
	s.turns(20)
	s.boards["n-2"].Node.Status = topology.StatusMaintenance
	s.turns(20)
	s.boards["n-2"].Node.Status = topology.StatusReady
	s.turns(20)
	before := s.containers()
	if got := s.on("stack", "front"); strings.Contains(got, "board2") {
		t.Fatalf("front is %s", got)
	}
	for _, b := range s.boards { // as after a restore: the plans are of before, and each board keeps its own
		b.plan, b.deaf = nil, 20
	}
	s.records, s.rollouts, s.revisions, s.progress = map[string]workload.AppRecord{}, map[string]workload.Rollout{}, map[string][]workload.App{}, placement.Progress{}
	s.turns(3)
	s.deploy(stack("v1"))
	s.turns(40)
	after := s.containers()
	for key, c := range before {
		if after[key] != c {
			t.Errorf("%s did not go on", key)
		}
	}
	if len(after) != len(before) {
		t.Errorf("there are %d containers, and before there were %d", len(after), len(before))
	}
}

// stack is one replicated, one global and one service that is bound by its data.
func stack(front string) workload.App {
	return app("stack", service("front", front, 3), service("agent", "v1", 1, global), service("db", "v1", 1, data("db"), constraint("node.hostname", "board1")))
}

// names of the services whose containers are on a board.
func names(b *simBoard) string {
	var out []string
	for _, c := range b.runs {
		out = append(out, c.Service)
	}
	return strings.Join(out, " ")
}

// TestOlderCopyStays: a container that has run through the loss of its board is kept, and its
// replacement goes. One that was started again is the younger one, whatever its board's clock says.
func TestOlderCopyStays(t *testing.T) {
	began := time.Unix(1_700_000_000, 0)
	for name, c := range map[string]struct {
		rebooted, newLeader bool
	}{"cable": {}, "cable, new leader": {newLeader: true}, "reboot with the clock behind": {rebooted: true}} {
		t.Run(name, func(t *testing.T) {
			s := three()
			s.deploy(app("cache", service("redis", "v1", 1)))
			s.turns(10)
			original := s.on("cache", "redis")
			home := "n-" + original[len(original)-1:]
			for _, b := range s.boards {
				b.startedAt = new(began.Add(time.Hour))
			}
			s.boards[home].startedAt = &began
			s.turn()
			s.lose(home)
			s.turns(10)
			if got := s.on("cache", "redis"); len(strings.Fields(got)) != 2 {
				t.Fatalf("during the loss: %s", got)
			}
			if c.rebooted {
				s.boards[home].startedAt = new(time.Unix(60, 0))
			}
			if c.newLeader {
				s.progress = placement.Progress{}
			}
			s.back(home, false) // it runs by the time of its first report
			s.turns(10)
			if got := s.on("cache", "redis"); len(strings.Fields(got)) != 1 || (got == original) == c.rebooted {
				t.Errorf("it was %s and is %s", original, got)
			}
		})
	}
}

// TestAnsweringInstanceStays: only what does not answer is replaced.
func TestAnsweringInstanceStays(t *testing.T) {
	s := three()
	s.deploy(app("cache", service("redis", "v1", 1)))
	s.turns(10)
	original := s.on("cache", "redis")
	home := s.boards["n-"+original[len(original)-1:]]
	home.Answering = map[string]bool{home.plan[0].ID: true}
	s.lose(home.Node.ID)
	s.turns(100)
	if got := s.on("cache", "redis"); got != original {
		t.Errorf("while it answers: %s", got)
	}
	home.Answering = nil
	s.turn()
	if got := s.on("cache", "redis"); len(strings.Fields(got)) != 2 {
		t.Errorf("after it has stopped answering: %s", got)
	}
}
