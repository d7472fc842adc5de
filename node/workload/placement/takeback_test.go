package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// Of stop, start and restart, only the last recreates containers.
func TestCommandsAfterARollbackUseTheGoodRevision(t *testing.T) {
	s := three()
	s.deploy(app("web", service("front", "v1", 3, health)))
	s.turns(8)
	s.deploy(app("web", service("front", "bad-crash", 3, health)))
	s.turns(60)
	before := s.on("web", "front")
	edit := func(do func(r *workload.AppRecord)) {
		r := s.records["web"]
		do(&r)
		s.records["web"] = r
		s.turns(40)
	}
	if r := s.records["web"]; !s.rollouts["web"].Failed(r) || !s.rollouts["web"].WentBack(r) {
		t.Fatalf("it did not fail: %+v", s.rollouts["web"])
	}
	edit(func(r *workload.AppRecord) { r.Stopped = true })
	if n := s.serving("web", "front"); n["v1"] != 0 {
		t.Errorf("stopped, and %v serve", n)
	}
	edit(func(r *workload.AppRecord) { r.Stopped = !r.TakeBack(s.rollouts["web"]) })
	same(t, "started", string(state(s, "web")), "Done")
	same(t, "where", s.on("web", "front"), before)
	if r := s.rollouts["web"]; r.Revision != 1 || r.Good != 1 || s.serving("web", "front")["v1"] != 3 {
		t.Errorf("rollout = %+v, want revision 1 to be good, with three instances of v1 serving", r)
	}
	edit(func(r *workload.AppRecord) {
		if r.TakeBack(s.rollouts["web"]) {
			t.Error("TakeBack() = true for a healthy revision, want false")
		}
		r.Turns = map[string]int{"front": 1}
	})
	if r := s.rollouts["web"]; r.State != workload.RolloutDone || r.Revision != 1 || s.serving("web", "front")["v1"] != 3 {
		t.Errorf("restarted: %+v", r)
	}
}

// The failed revision is not retried.
func TestNewSecretAfterARollbackUpdatesTheGoodRevision(t *testing.T) {
	s := three()
	uses := func(s *workload.Service) {
		s.Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/password", Version: "one"}}
	}
	s.deploy(app("web", service("front", "v1", 3, health, uses)))
	s.turns(8)
	s.deploy(app("web", service("front", "bad-crash", 3, health, uses)))
	s.turns(60)
	same(t, "after the failure", string(state(s, "web")), "RolledBack")
	why := s.rollouts["web"].Reason
	for _, a := range s.revisions["web"] { // as the masters complete them
		a.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "password", Target: "/password", Version: "two"}}
	}
	for range 30 {
		s.turn()
		if strings.Contains(images(s), "bad-crash") {
			t.Fatal("what failed is tried again")
		}
	}
	for _, b := range s.boards {
		for _, i := range b.plan {
			if i.Spec.Secrets[0].Version != "two" {
				t.Errorf("%s has version %s", i.ID, i.Spec.Secrets[0].Version)
			}
		}
	}
	if r := s.rollouts["web"]; r.State != workload.RolloutRolledBack || r.Reason != why || s.serving("web", "front")["v1"] != 3 {
		t.Errorf("rollout = %+v, want RolledBack for %q, with three instances of v1 serving", r, why)
	}
}
