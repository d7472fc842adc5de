package master

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// quick makes heartbeats every 0.3 s. No administrator can: it keeps the test
// of what takes three of them short.
func quick(c *topology.ClusterTopology) {
	c.Config.HeartbeatInterval = topology.Duration(300 * time.Millisecond)
}

// TestHeartbeatsWriteNothing is what keeps a board's card alive.
func TestHeartbeatsWriteNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	before, counts := c.revision(), c.Counts()
	for i := range 20 {
		h := b.heartbeat()
		h.Sequence, h.Usage.Load1 = uint64(i), float64(i)
		must[workload.HeartbeatReply](t)(c.Heartbeat(t.Context(), b.connection, h))
	}
	if now := c.revision(); now != before {
		t.Errorf("20 heartbeats were %d writes", now-before)
	}
	if n := c.node(b.id); n.Usage.Load1 != 19 || n.LastHeartbeat == nil {
		t.Errorf("the newest metrics are not shown: %+v", n.Usage)
	}
	if got := c.Counts().Heartbeats - counts.Heartbeats; got != 20 {
		t.Errorf("%d heartbeats were counted", got)
	}
}

// TestOnlyChangesAreWritten: a report with the same content is no write, and
// its number and time are no content.
func TestOnlyChangesAreWritten(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	before, counts := c.revision(), c.Counts()
	for i := range 5 {
		r := b.report()
		r.Sequence, r.At = uint64(10+i), c.wall.now()
		b.send(r)
	}
	if now := c.revision(); now != before {
		t.Errorf("five equal reports were %d writes", now-before)
	}
	r := b.report()
	r.Containers[0].State = "exited"
	b.send(r)
	if now := c.revision(); now != before+1 {
		t.Errorf("one change was %d writes", now-before)
	}
	if list := c.Containers(b.id); len(list) != 1 || list[0].State != "exited" {
		t.Errorf("containers: %+v", list)
	}
	got := c.Counts()
	if got.Reports-counts.Reports != 6 || got.ReportsWritten-counts.ReportsWritten != 1 {
		t.Errorf("counted: %+v after %+v", got, counts)
	}
	r.Resources.Memory, r.Containers = 2048, nil
	b.send(r)
	if n := c.node(b.id); n.Resources.Memory != 2048 || len(c.Containers(b.id)) != 0 {
		t.Errorf("the new size is not in the record: %+v", n.Resources)
	}
	eventually(t, "the watchers' container", func() string {
		if v, _ := c.watchers.value("container/" + b.id + "/c1"); v != nil {
			return "still reported"
		}
		return ""
	})
}

func TestReportedConditionsChangeTheNodeState(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.sendReport(topology.ReasonPodmanDown, topology.ReasonDiskPressure)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonPodmanDown, topology.ReasonDiskPressure)
	if n := c.node(b.id); n.LastHeartbeat == nil || n.StatusSince.IsZero() {
		t.Errorf("the change was stored without metrics: %+v", n)
	}
	b.sendReport(topology.ReasonDiskPressure)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonDiskPressure)
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalMaintain, "admin"))
	b.sendReport(topology.ReasonMemoryPressure)
	c.waitStatus(b.id, topology.StatusMaintenance, topology.ReasonMemoryPressure)
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalResume, "admin"))
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonMemoryPressure)
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
	if _, err := c.SignalNode(t.Context(), b.id, topology.SignalResume, "admin"); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("resume of a Ready node: %v, want ErrTransition", err)
	}
}

func TestInvalidReportIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	before := c.revision()
	for _, reason := range topology.AllReasons() {
		if reason.FromNode() {
			continue
		}
		if err := c.Report(t.Context(), b.connection, b.report(reason)); !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), string(reason)) {
			t.Errorf("report with reason %s: got %v, want ErrInvalid naming the reason", reason, err)
		}
	}
	r := b.report()
	r.Containers = make([]workload.Container, 1001)
	if err := c.Report(t.Context(), b.connection, r); !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), "1001") {
		t.Errorf("too many containers: %v", err)
	}
	if c.revision() != before {
		t.Error("something of what was refused is written")
	}
}

// Watchers are notified when an alert is raised and when it is resolved.
func TestReportedAlertsArePublished(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	r := b.report()
	r.Alerts = []workload.Alert{{ID: "hot-" + b.id, Kind: "Hot", Message: "81 °C"}}
	for _, alerts := range [][]workload.Alert{r.Alerts, nil} {
		r.Alerts = alerts
		b.send(r)
		eventually(t, "the watchers' alert", func() string {
			v, ok := c.watchers.value("alert/" + b.id + "/Hot")
			if a, alert := v.(workload.Alert); !ok || alert != (len(alerts) > 0) || alert && a.NodeName != "kitchen" {
				return fmt.Sprint(v)
			}
			return ""
		})
	}
}

// TestThreeMissedHeartbeatsMakeANodeNotReady is the slow, certain path: three heartbeats do not
// come, although the session is open and gossip reports no problem.
func TestThreeMissedHeartbeatsMakeANodeNotReady(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick)
	b := c.ready("kitchen")
	r := b.report()
	r.Alerts = []workload.Alert{{ID: "hot-" + b.id, Kind: "Hot", Message: "81 °C"}}
	b.send(r)
	hot := func(want bool) { // what a lost node has said is old
		t.Helper()
		eventually(t, "the node's own alert", func() string {
			v, _ := c.watchers.value("alert/" + b.id + "/Hot")
			published := v != nil
			if listed := slices.ContainsFunc(c.Alerts(), func(a workload.Alert) bool { return a.Kind == "Hot" }); listed != want || published != want {
				return fmt.Sprintf("listed %t, published %t", listed, published)
			}
			return ""
		})
	}
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonHeartbeatMissed)
	hot(false)
	b.beat()
	c.waitStatus(b.id, topology.StatusReady)
	hot(true)
	// And once more: a new lease was granted.
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonHeartbeatMissed)
	if n := c.node(c.self); n.Reasons.Has(topology.ReasonHeartbeatMissed) {
		t.Errorf("the master judges itself: %+v", n)
	}
}

// TestHeartbeatsHoldTheLease for longer than it lasts.
func TestHeartbeatsHoldTheLease(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick)
	b := c.ready("kitchen")
	first, ok := c.leases.Get(b.id)
	if !ok {
		t.Fatal("there is no lease")
	}
	tick := time.NewTicker(300 * time.Millisecond)
	defer tick.Stop()
	for range 15 {
		<-tick.C
		b.beat()
	}
	if now, _ := c.leases.Get(b.id); now.Lease != first.Lease {
		t.Error("there was another lease, so it ran out in between")
	}
	if n := c.node(b.id); n.Status != topology.StatusReady {
		t.Errorf("node is %s: %s, want StatusReady", n.Status, n.Reasons)
	}
}

// TestLeaseFollowsTheInterval: a changed interval is a new lease, once.
func TestLeaseFollowsTheInterval(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	topo := c.Topology()
	topo.Config.HeartbeatInterval = topology.Duration(time.Minute)
	must[topology.ClusterTopology](t)(c.PutTopology(t.Context(), topo))
	eventually(t, "the new plans", func() string {
		for _, r := range c.plans.All() {
			if r.Value.HeartbeatInterval != topo.Config.HeartbeatInterval {
				return "not of " + r.Value.Name
			}
		}
		return ""
	})
	b.applyPlans()
	b.beat()
	if r, ok := c.leases.Get(b.id); !ok || r.Value.TTL != 181 || r.Value.Master != c.self {
		t.Errorf("lease %+v", r.Value)
	}
	before := c.revision()
	b.beat()
	if c.revision() != before {
		t.Error("it is granted again at every heartbeat")
	}
}

func TestClockSkewIsAnAlert(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	skewed := func(d time.Duration) {
		h := b.heartbeat()
		h.Usage.At = c.wall.now().Add(d)
		must[workload.HeartbeatReply](t)(c.Heartbeat(t.Context(), b.connection, h))
	}
	find := func() (workload.Alert, bool) {
		for _, a := range c.Alerts() {
			if a.Kind == "ClockSkew" {
				return a, true
			}
		}
		return workload.Alert{}, false
	}
	for direction, d := range map[string]time.Duration{"ahead of": time.Hour, "behind": -50 * 365 * 24 * time.Hour} {
		skewed(d)
		eventually(t, "the alert", func() string {
			if a, ok := find(); !ok || !strings.Contains(a.Message, direction) || a.NodeName != "kitchen" {
				return "not " + direction
			}
			return ""
		})
		before := c.revision()
		skewed(d + time.Second)
		if c.revision() != before {
			t.Error("an active alert is written again")
		}
		skewed(0)
		eventually(t, "the alert goes", func() string {
			if a, ok := find(); ok {
				return a.Message
			}
			return ""
		})
	}
	if n := c.node(b.id); n.Status != topology.StatusReady {
		t.Errorf("for a wrong clock it is %s, want StatusReady", n.Status)
	}
}

// A delayed report does not replace a newer one that the node has sent to another master.
func TestDelayedReportDoesNotReplaceANewerOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("one")
	b.sendReport()
	newer := b.report()
	newer.PodmanVersion = "5.5.0"
	if _, _, err := c.leases.Collection.Put(t.Context(), b.id, attachment{Master: "n-other", TTL: 31}); err != nil { // as another master would
		t.Fatal(err)
	}
	if _, _, err := c.reports.Collection.Put(t.Context(), b.id, newer); err != nil {
		t.Fatal(err)
	}
	if err := c.Report(t.Context(), b.connection, b.report(topology.ReasonDiskPressure)); !errors.Is(err, sessions.ErrReplaced) {
		t.Errorf("an old report: %v, want ErrReplaced", err)
	}
	if r := must[store.Record[workload.Report]](t)(c.reports.Collection.Get(t.Context(), b.id)); r.Value.PodmanVersion != newer.PodmanVersion {
		t.Errorf("the report is %+v", r.Value)
	}
	b.beat() // it has come back
	b.sendReport(topology.ReasonDiskPressure)
}

// The node's previous master reports a heartbeat that is older than the known one.
func TestOlderHeartbeatFromAnotherMasterIsIgnored(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("one")
	for _, word := range []struct {
		ago  time.Duration
		load float64
	}{{time.Second, 2}, {11 * time.Second, 1}} {
		c.TakePresence("n-other", workload.Presence{Node: b.id, Heard: true, HeardAgo: word.ago, Heartbeat: workload.Heartbeat{Node: b.id, Usage: topology.Usage{Load1: word.load}}})
	}
	if u := c.node(b.id).Usage; u == nil || u.Load1 != 2 {
		t.Errorf("its usage is %+v", u)
	}
}

// The record has the format that the node reports.
func TestRecordKeepsTheReportedFormat(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := newBoard(t, c, "kitchen")
	r := b.registration(c.token(auth.JoinOptions{}))
	r.Format, b.hello.Format = 6, 6
	must[workload.Admission](t)(c.Register(t.Context(), b.id, r))
	format := func(when string, want int) {
		t.Helper()
		if got := c.node(b.id).Format; got != want {
			t.Errorf("%s its format is %d, want %d", when, got, want)
		}
	}
	format("registered", 6)
	b.attach()
	b.detach()
	b.hello.Format = 5
	b.attach()
	format("after it went back a release", 5)
}

func TestNodeOlderThanVersion1IsRefusedUntilItIsUpgraded(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	stranger := newBoard(t, c, "cellar")
	r := stranger.registration(c.token(auth.JoinOptions{Once: true}))
	r.Format = topology.OldestFormat - 1
	if _, err := c.Register(t.Context(), stranger.id, r); !errors.Is(err, topology.ErrOutdated) || c.nodes.Has(stranger.id) {
		t.Errorf("joined: %v, want ErrOutdated and no record", err)
	}
	r.Format = topology.OldestFormat
	must[workload.Admission](t)(c.Register(t.Context(), stranger.id, r)) // the token is not spent

	b := c.ready("kitchen")
	b.detach()
	b.hello.Format = 0
	if err := b.refused(); !errors.Is(err, topology.ErrOutdated) || c.node(b.id).Format != 0 {
		t.Errorf("attached: %v and format %d, want ErrOutdated and 0", err, c.node(b.id).Format)
	}
	alert := alertID(nodeTooOld, b.id)
	runtest.Until(t, "an alert names the node", func() bool { return c.alerts.Has(alert) })
	b.hello.Format = topology.Format
	b.attach()
	runtest.Until(t, "the alert ends", func() bool { return !c.alerts.Has(alert) })
}

// A node whose piccolo does not know what the apps have becomes no master,
// neither at a user's request nor at its own.
func TestOutdatedNodeCannotBecomeAMaster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	app := workload.App{Name: "shop", Services: []workload.Service{{Name: "web", Mode: workload.ModeReplicated, Spec: workload.ContainerSpec{Image: "a:1"}}}}
	app.Services[0].Disposable = []string{"/cache"}
	c.change(c.self, func(n *topology.Node) { n.Format = topology.Format })
	if _, _, err := c.Apps().PutApp(t.Context(), app, apps.Change{By: "admin", Reason: "deploy"}); err != nil {
		t.Fatal(err)
	}
	c.change(b.id, func(n *topology.Node) { n.Format = 5 })
	if _, err := c.SetRole(t.Context(), b.id, topology.RoleMaster); !errors.Is(err, topology.ErrOutdated) {
		t.Errorf("promoted: %v, want ErrOutdated", err)
	}
	other := newBoard(t, c, "cellar")
	r := other.registration(c.token(auth.JoinOptions{Role: topology.RoleMaster}))
	r.Role, r.Format = topology.RoleMaster, 5
	if _, err := c.Register(t.Context(), other.id, r); !errors.Is(err, topology.ErrOutdated) {
		t.Errorf("joined: %v, want ErrOutdated", err)
	}
	r.Format = 6
	must[workload.Admission](t)(c.Register(t.Context(), other.id, r))
}
