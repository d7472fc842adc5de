package cli

import (
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// plan serves a node's plan. Only board-2 has a conflict.
func (f *fakeServer) plan(w http.ResponseWriter, _ *http.Request, n topology.Node) {
	p := workload.NodePlan{Node: n.ID, Name: n.Name, Revision: 1045, Applied: 1045, Start: []workload.PlanChange{}, Stop: []workload.PlanChange{}, Same: 3}
	if n.Name == "board-2" {
		p.Applied, p.Contested = 68, true
		p.Start = append(p.Start, workload.PlanChange{Instance: "old-web-1-1e9cf5ff", App: "old", Service: "web", Image: "web:1"})
		p.Stop = append(p.Stop, workload.PlanChange{Instance: "new-web-1-44591695", App: "new", Service: "web", Image: "web:2"})
	}
	f.write(w, 200, "application/json", p)
}

func TestNodePlanShowsConflicts(t *testing.T) {
	b := newBench(t)
	b.serve()
	for _, x := range []struct {
		args, out, errs string
		code            int
	}{
		{"board-1", "Node board-1 has applied the masters' plan, revision 1045.", "", 0},
		{"board-2", "Node board-2 is keeping plan revision 68, which the masters have lost. The masters' plan, revision 1045, would make these changes:\n  start  old-web-1-1e9cf5ff (old/web, web:1)\n  stop   new-web-1-44591695 (new/web, web:2)\n  3 unchanged", "", 0},
		{"--all", "No node has a conflicting plan.", "", 0},
		{"board-1 --accept --yes", "", "node board-1 has no conflicting plan", 4},
		{"board-2 --accept", "", "--yes", 2},
		{"board-2 --accept --yes", "The masters' plan now applies to board-2.", "stop   new-web-1-44591695", 0},
		{"", "", "NODE", 2},
	} {
		b.want(x.code, b.do(t.Context(), append([]string{"node", "plan"}, strings.Fields(x.args)...)...), x.out, x.errs)
	}
	select {
	case did := <-b.daemon.last:
		if did != "supersedes 68 on board-2" {
			t.Errorf("asked for %s", did)
		}
	default:
		t.Error("nothing was asked for")
	}
}

// A node without masters lists the nodes that it can reach.
func TestIslandIsShown(t *testing.T) {
	yes, no := true, false
	nodes := []topology.Node{
		{Name: "board1", Role: topology.RoleMaster, Status: topology.StatusReady, CreatedAt: time.Now(), Reached: &no},
		{Name: "board2", Role: topology.RoleSub, Status: topology.StatusReady, CreatedAt: time.Now(), AppliedRevision: 104},
		{Name: "board3", Role: topology.RoleSub, Status: topology.StatusReady, CreatedAt: time.Now(), Reached: &yes, AppliedRevision: 90},
	}
	var list, page bytes.Buffer
	a := newApp(Streams{Out: &list, Err: &page}, Environment{})
	a.cluster.NodeTable(nodes, "").Write(&list)
	rows := strings.Split(list.String(), "\n")
	for i, want := range []string{"NAME ROLE STATUS REACHED PLAN REASONS", "board1 master Ready no -", "board2 sub Ready - 104", "board3 sub Ready yes 90"} {
		if got := strings.Join(strings.Fields(rows[i]), " "); !strings.HasPrefix(got, want) {
			t.Errorf("row %d is %q, want %q", i, got, want)
		}
	}

}
