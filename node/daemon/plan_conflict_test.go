package daemon_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

// everywhere is an app of one service on every sub.
func everywhere(name string) workload.App {
	update := workload.Update{Monitor: topology.Duration(100 * time.Millisecond), FailureAction: workload.FailurePause}
	return workload.App{Name: name, Services: []workload.Service{{
		Name: "web", Update: update, Rollback: update, Mode: workload.ModeGlobal, Placement: workload.Placement{Constraints: []workload.Constraint{{Key: "node.role", Value: "sub"}}},
		Spec: workload.ContainerSpec{Image: podmantest.Image, Restart: workload.Restart{Policy: workload.RestartAlways}},
	}}}
}

// running are the containers of apps that run on a node, by their app, and when
// each was started.
func running(t testing.TB, n *nodetest.Node) map[string]time.Time {
	t.Helper()
	list, err := n.API().Containers(bounded(t), n.ID, false)
	ok(t, err)
	out := map[string]time.Time{}
	for _, c := range list.Value {
		if app := c.Labels[workload.LabelApp]; app != "" && c.State == "running" && c.StartedAt != nil {
			out[app] = *c.StartedAt
		}
	}
	return out
}

// waitRunning waits until these apps, and no others, run on a node.
func waitRunning(t testing.TB, n *nodetest.Node, apps ...string) map[string]time.Time {
	t.Helper()
	var got map[string]time.Time
	eventually(t, "what runs on "+n.Name, func() error {
		got = running(t, n)
		for _, app := range apps {
			if _, ok := got[app]; !ok || len(got) != len(apps) {
				return fmt.Errorf("it is %v, want %v", got, apps)
			}
		}
		return n.Err()
	})
	return got
}

// waitPlan waits for what a master says of a node's plan.
func waitPlan(t testing.TB, master, n *nodetest.Node, contested bool, start, stop int) workload.NodePlan {
	t.Helper()
	get := func(ctx context.Context) (client.Answer[workload.NodePlan], error) {
		return master.API().NodePlan(ctx, n.Name)
	}
	return await(t, master, "the plan of "+n.Name, get, func(p workload.NodePlan) bool {
		return p.Contested == contested && len(p.Start) == start && len(p.Stop) == stop
	})
}

// After a restore from an older backup, nodes keep their newer plans until an administrator chooses one of the two.
func TestNodesKeepNewerPlansAfterARestore(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 3, nodetest.Options{Log: true})
	burnt, subs := c.Master(), []*nodetest.Node{c.Node(1), c.Node(2)}
	deploy := func(m *nodetest.Node, app workload.App) {
		t.Helper()
		_, err := m.API().Deploy(bounded(t), app, false)
		ok(t, err)
	}
	deploy(burnt, everywhere("old"))
	for _, sub := range subs {
		waitRunning(t, sub, "old")
	}
	var saved bytes.Buffer
	ok(t, burnt.API().SaveBackup(bounded(t), &saved))
	deploy(burnt, everywhere("new"))
	ok(t, burnt.API().RemoveApp(bounded(t), "old"))
	before := map[*nodetest.Node]map[string]time.Time{}
	for _, sub := range subs {
		before[sub] = waitRunning(t, sub, "new")
	}
	newcomer := c.Add("newcomer") // no backup knows it
	ran := waitRunning(t, newcomer, "new")
	burnt.Kill()
	fresh, _ := c.Restore("fresh", &saved, recoveryKeyOf(t, burnt))

	var plan workload.NodePlan
	for _, sub := range subs {
		waitMode(t, sub, "Online", "")
		waitState(t, fresh, sub, topology.StatusReady)
		plan = waitPlan(t, fresh, sub, true, 1, 1)
		if plan.Start[0].App != "old" || plan.Stop[0].App != "new" || plan.Applied >= plan.Revision {
			t.Errorf("the plan of %s is %+v", sub.Name, plan)
		}
		waitEvent(t, fresh, "Instance", plan.Stop[0].Instance+" is Running") // it began after the backup
	}
	waitStatus(t, fresh, "the alerts", func(s api.Status) bool {
		return strings.Count(fmt.Sprint(s.Alerts), "would stop 1 of its containers and start 1") == 2
	})
	waiting, err := fresh.API().Instances(bounded(t), "old")
	if text := fmt.Sprint(waiting.Value); err != nil || strings.Count(text, "runs a plan that the masters have lost: see `piccolo node plan") != 2 {
		t.Errorf("why the old app does not run: %s, %v", text, err)
	}
	subs[0].Restart()
	waitMode(t, subs[0], "Online", "")
	waitPlan(t, fresh, subs[0], true, 1, 1)
	for _, sub := range subs {
		if now := waitRunning(t, sub, "new"); !maps.Equal(now, before[sub]) {
			t.Errorf("on %s %v runs, and before it was %v", sub.Name, now, before[sub])
		}
	}

	// A node that joined after the backup is notified of that, and keeps running.
	waitMode(t, newcomer, "Offline", topology.ErrUnknownNode.Error())
	if now := running(t, newcomer); !maps.Equal(now, ran) {
		t.Errorf("on the newcomer %v runs, and before it was %v", now, ran)
	}
	waitAdvice(t, newcomer, "before it joined. To add it again as a new node, run `systemctl stop piccolo && piccolo reset`")
	alerts, err := fresh.API().Alerts(bounded(t))
	ok(t, err)
	if text := fmt.Sprint(alerts.Value); !strings.Contains(text, "UnknownNode-"+newcomer.ID) {
		t.Errorf("the alerts are %s", text)
	}
	ok(t, fresh.API().AcknowledgeAlert(bounded(t), "UnknownNode-"+newcomer.ID))

	// On one node the masters' plan applies, because an administrator chooses it.
	plan = waitPlan(t, fresh, subs[0], true, 1, 1)
	_, err = fresh.API().PatchNode(bounded(t), subs[0].Name, api.NodePatch{Supersedes: new(plan.Applied + 1)})
	refused(t, err, api.KindConflict, "")
	patch(t, fresh, subs[0].Name, api.NodePatch{Supersedes: new(plan.Applied)})
	waitRunning(t, subs[0], "old")
	waitPlan(t, fresh, subs[0], false, 0, 0)

	// On the other what it runs is kept: it is deployed again, and nothing restarts.
	deploy(fresh, everywhere("new"))
	ok(t, fresh.API().RemoveApp(bounded(t), "old"))
	waitPlan(t, fresh, subs[1], false, 0, 0)
	if now := running(t, subs[1]); !maps.Equal(now, before[subs[1]]) {
		t.Errorf("on %s %v runs, and before it was %v", subs[1].Name, now, before[subs[1]])
	}
	waitRunning(t, subs[0], "new")
	waitAlerts(t, fresh, "PlanContested", 0)
}
