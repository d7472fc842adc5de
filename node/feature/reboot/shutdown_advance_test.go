package reboot

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// goingDown returns a shutdown with a deadline of 100 s, which the leader a, the master b and the sub c have confirmed.
func goingDown(state string) (*Shutdown, *shutdownFacts) {
	s := &Shutdown{ID: "x", State: state, Deadline: topology.Duration(100 * time.Second)}
	f := &shutdownFacts{nodes: map[string]nodeFacts{}, leader: "a", boot: "old"}
	for _, id := range []string{"a", "b", "c"} {
		s.Nodes = append(s.Nodes, ShutdownNode{Node: id, Name: id, Master: id != "c", Boot: "old"})
		f.nodes[id] = nodeFacts{confirmed: confirmation{ID: "x", Boot: "old"}}
	}
	return s, f
}

func TestShutdownAdvancesWhenItsStateIsCompleteOrLate(t *testing.T) {
	type change func(*shutdownFacts)
	on := func(edit func(*nodeFacts)) func(string) change {
		return func(ids string) change {
			return func(f *shutdownFacts) {
				for id := range strings.SplitSeq(ids, "") {
					n := f.nodes[id]
					edit(&n)
					f.nodes[id] = n
				}
			}
		}
	}
	lost := on(func(n *nodeFacts) { n.lost = true })
	back := on(func(n *nodeFacts) { n.confirmed.Boot = "" })
	silent := on(func(n *nodeFacts) { n.confirmed = confirmation{ID: "earlier"} })
	runs := on(func(n *nodeFacts) { n.planned = []workload.Instance{{ID: "1", App: "shop", Service: "db"}} })
	unsynced := on(func(n *nodeFacts) { n.unsynced = []string{"shop/data"} })
	after := func(d time.Duration) change { return func(f *shutdownFacts) { f.waited = d } }
	var (
		newBoot   change = func(f *shutdownFacts) { f.boot = "new" }
		unsettled change = func(f *shutdownFacts) { f.unsettled = "shop/db is not ready" }
	)
	for _, c := range []struct {
		from    string
		changes []change
		want    string
	}{
		{stateStopping, nil, "powering off subs []"},
		{stateStopping, []change{runs("c")}, "stopping: waiting for shop/db to stop []"},
		{stateStopping, []change{runs("c"), lost("c")}, "powering off subs []"},
		{stateStopping, []change{silent("b")}, "stopping: waiting for b to respond []"},
		{stateStopping, []change{unsynced("c"), after(79 * time.Second)}, "stopping: waiting for the copies of shop/data []"},
		{stateStopping, []change{runs("c"), after(80 * time.Second)}, "powering off subs [the deadline came while waiting for shop/db to stop]"},
		{stateStopping, []change{runs("c"), back("b")}, "stopping: waiting for shop/db to stop []"},
		{stateStopping, []change{runs("c"), newBoot}, "returning []"},
		{stateStopping, []change{func(f *shutdownFacts) { f.epoch++ }}, "done: the masters were restored or recovered []"},
		{stateSubsOff, nil, "powering off subs: waiting for c []"},
		{stateSubsOff, []change{lost("c")}, "powering off masters []"},
		{stateSubsOff, []change{back("c")}, "powering off masters [c has booted meanwhile, and stays on]"},
		{stateSubsOff, []change{after(90 * time.Second)}, "powering off masters [the deadline came before c had powered off]"},
		{stateMastersOff, []change{back("c"), after(100 * time.Second)}, "powering off masters []"},
		{stateMastersOff, []change{newBoot}, "returning []"},
		{stateMastersOff, []change{back("b")}, "returning []"},
		{stateMastersOff, []change{after(220 * time.Second)}, "returning [the masters did not power off, so the services start again]"},
		{stateReturning, []change{newBoot, back("a"), silent("b")}, "returning: waiting for b, c []"},
		{stateReturning, []change{back("abc"), lost("c"), after(14 * time.Minute)}, "returning: waiting for c []"},
		{stateReturning, []change{back("ab"), after(15 * time.Minute)}, "done: c did not return within 15m []"},
		{stateReturning, []change{back("ab"), func(f *shutdownFacts) { delete(f.nodes, "c") }}, "starting []"},
		{stateReturning, []change{back("abc")}, "starting []"},
		{stateStarting, []change{unsettled}, "starting: shop/db is not ready []"},
		{stateStarting, []change{unsettled, after(5 * time.Minute)}, "done: shop/db is not ready []"},
		{stateStarting, nil, "done []"},
	} {
		s, f := goingDown(c.from)
		for _, change := range c.changes {
			change(f)
		}
		f.advance(s)
		if got := fmt.Sprint(s.text(), " ", s.Warnings); got != c.want {
			t.Errorf("from %s: got %q, want %q", c.from, got, c.want)
		}
	}
}

func TestServicesStopBeforeTheirDependencies(t *testing.T) {
	s, f := goingDown(stateStopping)
	for node, chain := range map[string][2]string{"a": {"web", "api"}, "b": {"api", "db"}, "c": {"db"}} {
		n := f.nodes[node]
		n.planned = []workload.Instance{{ID: "1", App: "shop", Service: chain[0]}}
		if chain[1] != "" {
			n.planned[0].DependsOn = []workload.Dependency{{Service: chain[1]}}
		}
		n.statuses = []workload.InstanceStatus{{ID: "1", App: "shop", Service: chain[0], State: workload.StateRunning}}
		f.nodes[node] = n
	}
	halt := func(node string) { f.nodes[node].statuses[0].Halted = true }
	want := func(refs ...string) {
		t.Helper()
		if f.advance(s); !slices.Equal(s.Stopping, refs) || s.StopAll {
			t.Fatalf("got %v and all %t, want %v", s.Stopping, s.StopAll, refs)
		}
	}
	halt("b") // the user has stopped api, but web may still use db
	want("shop/web")
	want("shop/web")
	halt("a")
	want("shop/web", "shop/api")
	want("shop/web", "shop/api", "shop/db")
	if idle := s.suspension().Idle; len(idle) != 2 || idle["c"] != "" {
		t.Errorf("got the idle nodes %v, want a and b", idle)
	}

	f.waited = 50 * time.Second
	if f.advance(s); !s.StopAll || s.State != stateStopping {
		t.Errorf("after half of the deadline: got %+v, want all services to stop", s)
	}
}

func TestMasterThatHasCrashedDoesNotKeepTheOthersOn(t *testing.T) {
	s, f := goingDown(stateSubsOff)
	f.nodes["b"] = nodeFacts{confirmed: confirmation{ID: s.ID}}
	f.nodes["c"] = nodeFacts{lost: true}
	f.advance(s)
	f.advance(s)
	if s.State != stateMastersOff {
		t.Errorf("got %q, want %q", s.State, stateMastersOff)
	}
}

func TestFailedInstanceIsNeitherStoppedNorAwaited(t *testing.T) {
	s, f := goingDown(stateStopping)
	n := f.nodes["c"]
	n.planned = []workload.Instance{{ID: "1", App: "shop", Service: "migrate"}}
	n.statuses = []workload.InstanceStatus{{ID: "1", State: workload.StateFailed}}
	f.nodes["c"] = n
	s.Nodes[2].Failed = failedInstances(workload.Report{Instances: n.statuses})
	f.advance(s)

	plan := planWith(t, s.orderFor("c"))
	plan.Instances = n.planned
	node := switcher{boot: func() string { return "old" }}
	if stopped := node.withStops(plan).Instances[0].Stopped; stopped || !s.StopAll || s.State != stateSubsOff {
		t.Errorf("got a stop: %t, and %+v", stopped, s)
	}
}

func TestLimitedUserSeesNoNamesInAShutdown(t *testing.T) {
	s, _ := goingDown(stateStopping)
	names := []string{"payroll/db"}
	s.Message, s.Warnings, s.Stopping, s.Unready, s.Nodes[0].Failed = names[0], names, names, names, names
	limited := auth.Principal{Rights: &auth.Rights{Apps: []string{"shop"}}}
	if got := fmt.Sprintf("%+v", s.seenBy(limited)); strings.Contains(got, "payroll") {
		t.Errorf("got %s", got)
	}
}
