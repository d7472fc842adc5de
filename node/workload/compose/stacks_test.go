package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// The two stacks reserve 20.5 processors and 41 GB, which ten boards of four processors and 8 GB have, and ten of two
// have but for the half.
func TestExampleStacksFitTenFourCoreBoards(t *testing.T) {
	for cpus, want := range map[int]int{2: 1, 4: 0} {
		var s placement.Situation
		for i := 1; i <= 10; i++ {
			s.Boards = append(s.Boards, placement.Board{Reported: true, Node: topology.Node{
				ID: fmt.Sprintf("n-%02d", i), Name: fmt.Sprintf("board%d", i), Status: topology.StatusReady, Role: topology.RoleSub,
				Resources: topology.Resources{CPU: cpus, Memory: 8 << 10},
			}})
		}
		var out placement.Schedule
		for _, name := range []string{"stream", "iot"} {
			r, err := compose.Load(t.Context(), compose.Options{Files: []string{apps + "/" + name + "-stack.yaml"}})
			if err != nil {
				t.Fatal(err)
			}
			r.App.Revision = 1
			s.Targets = append(s.Targets, placement.Target{Record: workload.AppRecord{Name: name, Revision: 1}, Wanted: r.App})
			out = s.Schedule()
			for i, b := range s.Boards {
				s.Boards[i].Assigned = out.Plans[b.Node.ID]
			}
			for i, target := range s.Targets {
				s.Targets[i].Rollout = out.Rollouts[target.Record.Name]
			}
		}
		if len(out.Pending) != want {
			t.Errorf("with %d processors these pend: %v", cpus, out.Pending)
		}
		for _, p := range out.Pending {
			if !strings.Contains(p.Reason, "all 10 nodes: insufficient CPU (0 of 2 free, 0.5 requested)") {
				t.Errorf("%s pends: %s", p.ID, p.Reason)
			}
		}
	}
}
