package placement_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// older makes boards whose piccolo knows nothing that an app may have: not even format 0.
func older(s *sim, ids ...string) {
	for _, id := range ids {
		s.boards[id].Node.Format = -1
	}
}

func namesOf(nodes []topology.Node) string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.Name)
	}
	return strings.Join(out, " ")
}

// An instance that already runs on one is unchanged until the node is upgraded.
func TestNewInstancesAvoidNodesThatAreTooOld(t *testing.T) {
	s := three()
	older(s, "n-1", "n-2")
	s.deploy(app("web", service("front", "v1", 2), service("agent", "v1", 0, global)))
	s.turns(6)
	same(t, "replicated", strings.Join(boardsOf(s, "web", "front"), " "), "board3 board3")
	same(t, "global", s.on("web", "agent"), "n-3@board3")

	s = three()
	s.deploy(app("web", service("db", "v1", 3, data("db"))))
	s.turns(8)
	older(s, "n-1")
	before := s.on("web", "db")
	s.turns(3)
	same(t, "after board1 went back a release", s.on("web", "db"), before)
	s.deploy(app("web", service("db", "v2", 3, data("db"))))
	s.turns(12)
	if got := s.boards["n-1"].plan; len(got) != 1 || got[0].Spec.Image != "v1" {
		t.Errorf("the older board's plan is %+v", got)
	}
	s.boards["n-1"].Node.Format = 0
	s.turns(6)
	if got := s.boards["n-1"].plan; len(got) != 1 || got[0].Spec.Image != "v2" {
		t.Errorf("after its upgrade its plan is %+v", got)
	}
}

func TestUpgradeNamesTheNodesThatAnAppNeeds(t *testing.T) {
	for _, c := range []struct {
		name, old string
		service   func(*workload.Service)
		want      string
	}{
		{"another board takes it", "n-1 n-2", memory(100), ""},
		{"none does", "n-1 n-2 n-3", memory(100), "board1 board2 board3"},
		{"on each board", "n-1 n-2", global, "board1 board2"},
		{"bound to an older one", "n-1 n-2", pinned("board2"), "board2"},
		{"bound to a newer one", "n-1 n-2", pinned("board3"), ""},
	} {
		s := three()
		older(s, strings.Fields(c.old)...)
		s.deploy(app("web", service("front", "v1", 1, c.service)))
		got, _ := s.situation().Upgrade("web")
		same(t, c.name, namesOf(got), c.want)
	}
	s := three()
	s.deploy(app("web", service("db", "v1", 1, data("db"))))
	s.turns(6)
	home := where(t, s, "web", "db")
	home.Node.Format = -1
	s.deploy(app("web", service("db", "v2", 1, data("db"))))
	got, _ := s.situation().Upgrade("web")
	same(t, "its data lie on the older one of three", namesOf(got), home.Node.Name)
}
