package cli

import (
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// plan of a node: board-2 keeps its own.
func (f *fakeServer) plan(w http.ResponseWriter, _ *http.Request, n topology.Node) {
	p := workload.NodePlan{Node: n.ID, Name: n.Name, Revision: 1045, Applied: 1045, Start: []workload.PlanChange{}, Stop: []workload.PlanChange{}, Same: 3}
	if n.Name == "board-2" {
		p.Applied, p.Contested = 68, true
		p.Start = append(p.Start, workload.PlanChange{Instance: "old-web-1-1e9cf5ff", App: "old", Service: "web", Image: "web:1"})
		p.Stop = append(p.Stop, workload.PlanChange{Instance: "new-web-1-44591695", App: "new", Service: "web", Image: "web:2"})
	}
	f.write(w, 200, "application/json", p)
}

func TestNodePlan(t *testing.T) {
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

// TestIslandIsShown on a node that has lost the masters, and nowhere else.
func TestIslandIsShown(t *testing.T) {
	yes, no := true, false
	nodes := []topology.Node{
		{Name: "board1", Role: topology.RoleMaster, Status: topology.StatusReady, CreatedAt: time.Now(), Reached: &no},
		{Name: "board2", Role: topology.RoleSub, Status: topology.StatusReady, CreatedAt: time.Now(), AppliedRevision: 104},
		{Name: "board3", Role: topology.RoleSub, Status: topology.StatusReady, CreatedAt: time.Now(), Reached: &yes, AppliedRevision: 90},
	}
	var list, page bytes.Buffer
	a := newApp(Streams{Out: &list, Err: &page}, Environment{})
	a.nodeTable(nodes, "").write(&list)
	rows := strings.Split(list.String(), "\n")
	for i, want := range []string{"NAME ROLE STATUS REACHED PLAN REASONS", "board1 master Ready no -", "board2 sub Ready - 104", "board3 sub Ready yes 90"} {
		if got := strings.Join(strings.Fields(rows[i]), " "); !strings.HasPrefix(got, want) {
			t.Errorf("row %d is %q, not %q", i, got, want)
		}
	}
	island := &api.ReachableNodes{Nodes: []api.Neighbour{{Name: "board3", PlanRevision: 90}, {Name: "board4"}}, NewestPlan: 104}
	a.statusPage(&page, api.Status{Self: api.SelfStatus{Mode: "Offline", ReachableNodes: island}})
	if !strings.Contains(page.String(), "board3 (plan 90), board4; the newest plan among them is 104") {
		t.Errorf("the page is\n%s", &page)
	}
	page.Reset()
	a.statusPage(&page, api.Status{Self: api.SelfStatus{Mode: "Offline", ReachableNodes: &api.ReachableNodes{}}})
	if !strings.Contains(page.String(), "no other node") {
		t.Errorf("alone the page is\n%s", &page)
	}
	page.Reset()
	list.Reset()
	a.statusPage(&page, api.Status{Self: api.SelfStatus{Mode: "Online"}})
	a.nodeTable([]topology.Node{{Name: "board1", CreatedAt: time.Now()}}, "").write(&list)
	if strings.Contains(page.String()+list.String(), "reached") || strings.Contains(list.String(), "REACHED") {
		t.Errorf("with a master it is\n%s%s", &page, &list)
	}
}

// TestHostName: the name is offered to a board whose machine has another one, and not to a
// copy of it, which would rename the original.
func TestHostName(t *testing.T) {
	for reason, offered := range map[string]bool{"": true, "refuse node a: " + topology.ErrIdentityInUse.Error(): false} {
		var page bytes.Buffer
		newApp(Streams{Out: &page}, Environment{}).statusPage(&page, api.Status{Self: api.SelfStatus{Name: "a", Hostname: "b", Mode: "Offline", ModeReason: reason}})
		if strings.Contains(page.String(), "piccolo node rename a b") != offered {
			t.Errorf("%q: the page is\n%s", reason, &page)
		}
	}
}

// TestClockBehind: a board that has lost its power and the time is not offline since now.
func TestClockBehind(t *testing.T) {
	var page bytes.Buffer
	a := newApp(Streams{Out: &page, Err: &page}, Environment{})
	since := time.Date(2026, 12, 18, 21, 31, 0, 0, time.Local)
	a.statusPage(&page, api.Status{Self: api.SelfStatus{Mode: "Offline", Since: since, Now: since.Add(-time.Hour)}})
	if !strings.Contains(page.String(), "Offline since 2026-12-18 21:31:00,") {
		t.Errorf("the page is\n%s", &page)
	}
}
