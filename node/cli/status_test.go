package cli

import (
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// TestStatusPageShowsOptionalLines covers the lines that the golden pages in testdata/cli do not have.
func TestStatusPageShowsOptionalLines(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 18, 20, 31, 0, 0, time.Local)
	island := &api.ReachableNodes{Nodes: []api.Neighbour{{Name: "board3", PlanRevision: 90}, {Name: "board4"}}, NewestPlan: 104}
	page := func(remote bool, st api.Status) string {
		var out strings.Builder
		a := newApp(Streams{Out: &out}, Environment{})
		a.Remote, st.Self.Now = remote, now
		a.cluster.StatusPage(&out, st)
		return out.String()
	}
	for want, st := range map[string]api.Status{
		"  leader       board-2\n":                                    {Self: api.SelfStatus{Leader: "board-2"}},
		"  host name    b\n":                                          {Self: api.SelfStatus{Name: "a", Hostname: "b"}},
		"Offline since 2026-12-18 21:31:00,":                          {Self: api.SelfStatus{Mode: "Offline", Since: now.Add(time.Hour)}},
		"- (available 10m after startup)":                             {Self: api.SelfStatus{StartedAt: now.Add(-time.Minute)}},
		"no other node":                                               {Self: api.SelfStatus{ReachableNodes: &api.ReachableNodes{}}},
		"board3 (plan 90), board4; the newest plan among them is 104": {Self: api.SelfStatus{ReachableNodes: island}},
		"3: 3 Ready (2 degraded: piccolo node ls)":                    {Nodes: map[topology.NodeStatus]int{topology.StatusReady: 3}, Degraded: 2},
	} {
		if got := page(false, st); !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
	// No rename is suggested: the name may be intended, or belong to the node that this one is a copy of.
	got := page(true, api.Status{Self: api.SelfStatus{Name: "a", Hostname: "b", ModeReason: topology.ErrIdentityInUse.Error()}})
	if strings.Contains(got, "node rename") || !strings.Contains(got, "Answered by    a") {
		t.Errorf("status of a remote copy:\n%s", got)
	}
}
