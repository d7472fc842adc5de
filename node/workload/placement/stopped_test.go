package placement_test

import "testing"

// A stopped service stays on its node, does not hold up an update, and starts with the newest revision.
func TestStoppedServiceKeepsItsNode(t *testing.T) {
	s := three()
	stop := func(services ...string) {
		r := s.records["web"]
		r.StoppedServices = services
		s.records["web"] = r
	}
	s.deploy(app("web", service("db", "v1", 1, data("db")), service("front", "v1", 2)))
	s.turns(8)
	home := s.on("web", "db")
	stop("db")
	s.turns(4)
	if s.serving("web", "db")["v1"] != 0 || s.serving("web", "front")["v1"] != 2 {
		t.Fatalf("serving %v and %v", s.serving("web", "db"), s.serving("web", "front"))
	}
	s.deploy(app("web", service("db", "v2", 1, data("db")), service("front", "v2", 2)))
	stop("db")
	s.turns(20)
	same(t, "state", string(state(s, "web")), "Done")
	if len(s.serving("web", "db")) != 0 || s.serving("web", "front")["v2"] != 2 {
		t.Fatalf("serving %v and %v", s.serving("web", "db"), s.serving("web", "front"))
	}
	stop()
	s.turns(8)
	if same(t, "where", s.on("web", "db"), home); s.serving("web", "db")["v2"] != 1 {
		t.Errorf("serving %v", s.serving("web", "db"))
	}
}

func TestStartAfterFailedFirstDeploy(t *testing.T) {
	s := three()
	stop := func(stopped bool) {
		r := s.records["web"]
		r.Stopped = stopped
		s.records["web"] = r
	}
	s.deploy(app("web", service("front", "bad-crash", 1)))
	s.turns(10)
	same(t, "state", string(state(s, "web")), "Paused")
	stop(true)
	s.turns(3)
	same(t, "state while stopped", string(state(s, "web")), "Updating")
	stop(false)
	s.turns(10)
	same(t, "state after another failure", string(state(s, "web")), "Paused")
}
