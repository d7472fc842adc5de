package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestPreviewIsWhatHappens: a preview has the plans that the deploy ends with, and one move for each slot.
func TestPreviewIsWhatHappens(t *testing.T) {
	on := func(board string) func(*workload.Service) { return constraint("node.hostname", board) }
	for name, c := range map[string]struct {
		before, after workload.Service
		want          string
	}{
		"another constraint":  {service("web", "v1", 1, on("board1")), service("web", "v1", 1, on("board2")), "n-1>n-2"},
		"stopped first":       {service("web", "v1", 1, on("board1"), exclusive), service("web", "v1", 1, on("board2"), exclusive), "n-1>n-2"},
		"and another image":   {service("web", "v1", 1, on("board1")), service("web", "v2", 1, on("board2")), "n-1>n-2"},
		"an update":           {service("web", "v1", 2, on("board1")), service("web", "v2", 2, on("board1")), "n-1>n-1 n-1>n-1"},
		"scaled up":           {service("web", "v1", 1, on("board1")), service("web", "v1", 2, on("board1")), ">n-1"},
		"scaled down":         {service("web", "v1", 2, on("board1")), service("web", "v1", 1, on("board1")), "n-1>"},
		"nothing has changed": {service("web", "v1", 2), service("web", "v1", 2), ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := three()
			s.deploy(app("shop", c.before))
			s.turns(20)
			s.deploy(app("shop", c.after))
			preview := s.situation().Preview()
			var moves []string
			for _, m := range preview.Moves {
				if moves = append(moves, m.From+">"+m.To); m.Why == "" {
					t.Errorf("no reason: %+v", m)
				}
			}
			if got := strings.Join(moves, " "); got != c.want {
				t.Errorf("moves are %q, want %q", got, c.want)
			}
			s.turns(40)
			for id, b := range s.boards {
				if !slices.EqualFunc(b.plan, preview.Plans[id], func(x, y workload.Instance) bool { return x.ID == y.ID }) {
					t.Errorf("%s runs %+v, the preview has %+v", id, b.plan, preview.Plans[id])
				}
			}
		})
	}
}

func TestDrainPreviewListsWhatMovesStopsAndStays(t *testing.T) {
	s := three()
	for _, id := range []string{"n-2", "n-3"} {
		s.boards[id].Node.Status = topology.StatusMaintenance
	}
	job := func(s *workload.Service) { s.Spec.Restart.Policy = workload.RestartNo }
	s.deploy(app("iot", service("agent", "v1", 1, global), service("db", "v1", 1, data("pgdata")), service("lock", "v1", 1, exclusive),
		service("migrate", "v1", 1, job), service("picky", "v1", 1, constraint("node.hostname", "board1")), service("web", "v1", 1)))
	s.turns(20)
	s.boards["n-2"].Node.Status = topology.StatusReady
	s.turns(20)
	steps := func() string {
		var out []string
		for _, x := range s.situation().Drain("n-1") {
			out = append(out, fmt.Sprintf("%s %s %s%s", x.Service, x.Action, x.ToName, x.Why))
		}
		return strings.Join(out, "\n")
	}
	const stays = "picky stays board1: is Maintenance; board2 and board3: do not meet node.hostname==board1"
	want := "agent stops it is a global service\ndb stops its volume pgdata is on board1\nlock moves board2\n" + stays + "\nweb moves board2"
	if got := steps(); got != want {
		t.Errorf("before the drain:\n%s\nwant:\n%s", got, want)
	}
	s.boards["n-1"].Node.Status = topology.StatusMaintenance
	s.turns(30)
	if got := steps(); got != stays {
		t.Errorf("after the drain:\n%s", got)
	}

	s = onDisk(t, shop("v1"))
	s.home(workload.Home{Node: "n-1", Dir: "/disk", Standby: []string{"n-3"}})
	same(t, "with a copy", steps(), "db moves board3")
	s.boards["n-3"].Node.Status = topology.StatusMaintenance
	same(t, "with a copy in Maintenance", steps(), "db stops its volume db is on board1")
}
