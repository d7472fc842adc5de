package agent

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// While a report is on its way, everything that changes is one report more, and that is the newest.
func TestChangesCoalesceWhileReportIsInFlight(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	hold := make(chan struct{})
	release := sync.OnceFunc(func() { close(hold) })
	defer release()
	before := 0
	b.master.edit(func(m *fakeMaster) { m.holdSend, before = hold, len(m.reports) })
	b.podman.Run(t, podmantest.Spec{Name: "first"})
	b.waitMaster("the report that is on its way", func(m *fakeMaster) bool { return len(m.reports) > before })
	const more = 20
	for i := range more {
		b.podman.Run(t, podmantest.Spec{Name: fmt.Sprintf("c%d", i)})
		eventually(t, "seen by the agent", func() string {
			if n := len(b.Containers()); n < i+2 {
				return fmt.Sprintf("%d containers", n)
			}
			return ""
		})
	}
	b.master.edit(func(m *fakeMaster) {
		if len(m.reports) != before+1 {
			t.Errorf("%d reports at once", len(m.reports)-before)
		}
		m.holdSend = nil
	})
	release()
	b.waitReport("the newest", func(r workload.Report) string {
		if len(r.Containers) != more+1 {
			return fmt.Sprintf("%d containers", len(r.Containers))
		}
		return ""
	})
	b.master.edit(func(m *fakeMaster) {
		if n := len(m.reports) - before; n > 3 {
			t.Errorf("%d changes were %d reports", more+1, n)
		}
		for i := 1; i < len(m.reports); i++ {
			if m.reports[i].Sequence != m.reports[i-1].Sequence+1 {
				t.Errorf("report %d after %d", m.reports[i].Sequence, m.reports[i-1].Sequence)
			}
		}
	})
}

// TestPodmanOutageIsANodeCondition: the last known containers are still reported.
func TestPodmanOutageIsANodeCondition(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	id := b.podman.Run(t, podmantest.Spec{Name: "web"})
	b.online()
	b.waitReport("the container", func(r workload.Report) string {
		if len(r.Containers) != 1 {
			return fmt.Sprint(len(r.Containers))
		}
		return ""
	})
	b.podman.Service(t, podmantest.ServiceKill)
	b.waitReport("the condition", func(r workload.Report) string {
		if r.Complete || !r.Conditions.Has(topology.ReasonPodmanDown) || len(r.Containers) != 1 || r.Containers[0].ID != id {
			return fmt.Sprintf("%+v", r)
		}
		if len(r.Alerts) != 1 || r.Alerts[0].Kind != "PodmanDown" || r.Alerts[0].Hint == "" {
			return fmt.Sprintf("alerts %+v", r.Alerts)
		}
		return ""
	})
	b.podman.Service(t, podmantest.ServiceStart)
	b.waitReport("it is back", func(r workload.Report) string {
		if !r.Complete || len(r.Conditions) > 0 || len(r.Alerts) > 0 {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
}

// TestNoPodmanAtAll: the agent works, and says what is missing.
func TestNoPodmanAtAll(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.podman.Stop()
	b.start()
	b.waitMode(ModeOnline)
	b.waitReport("the condition", func(r workload.Report) string {
		if !r.Conditions.Has(topology.ReasonPodmanDown) || r.Complete {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
}

// recheck runs the checks of a running node now.
func (b *board) recheck() {
	b.t.Helper()
	runs := func() int {
		b.checker.mu.Lock()
		defer b.checker.mu.Unlock()
		return b.checker.runs
	}
	before := runs()
	wake.Up(b.wake.check)
	runtest.Until(b.t, "the checks", func() bool { return runs() != before })
}

func TestReadinessBecomesConditionsAndAlerts(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	full := readiness.Result{Check: "data_disk", Severity: readiness.SeverityError, Found: "97 % full", Mend: "free space", Condition: topology.ReasonDiskPressure}
	hot := readiness.Result{Check: "temperature", Severity: readiness.SeverityWarning, Found: "81 °C", Mend: "a fan"}
	fine := readiness.Result{Check: "data_disk", Severity: readiness.SeverityOK, Found: "40 % full"}
	b.checker.set(fine)
	b.online()
	b.checker.set(full, hot)
	b.recheck()
	b.waitReport("the condition and both alerts, and Podman's networks", func(r workload.Report) string {
		if !r.Conditions.Has(topology.ReasonDiskPressure) || len(r.Alerts) != 2 || r.Networks == nil {
			return fmt.Sprintf("%v %+v %v", r.Conditions, r.Alerts, r.Networks)
		}
		return ""
	})
	raised := b.Alerts()
	if raised[0].ID != "Readiness/data_disk-n-1" || raised[0].Severity != workload.SeverityError || raised[0].Hint != "free space (log in with `ssh "+b.host()+"`)" || raised[0].RaisedAt.IsZero() {
		t.Errorf("alert = %+v, want a dated error for data_disk with an ssh hint", raised[0])
	}

	// Fluctuating metrics are not a change, and an alert keeps its time.
	sent := 0
	b.master.edit(func(m *fakeMaster) { sent = len(m.reports) })
	full.Found, hot.Found = "98 % full", "82 °C"
	b.checker.set(full, hot)
	b.recheck()
	b.recheck()
	b.master.edit(func(m *fakeMaster) {
		if len(m.reports) != sent {
			t.Errorf("fluctuating metrics caused %d reports", len(m.reports)-sent)
		}
	})
	if again := b.Alerts(); !again[0].RaisedAt.Equal(raised[0].RaisedAt) {
		t.Error("an active alert was raised again")
	}

	b.checker.set(fine)
	b.recheck()
	b.waitReport("a healthy node", func(r workload.Report) string {
		if len(r.Conditions) > 0 || len(r.Alerts) > 0 {
			return fmt.Sprintf("%v %+v", r.Conditions, r.Alerts)
		}
		return ""
	})
}

// TestChecksDoNotJudgePodman: the watch knows sooner.
func TestChecksDoNotJudgePodman(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	b.checker.set(readiness.Result{Check: "podman", Severity: readiness.SeverityError, Found: "no answer", Condition: topology.ReasonPodmanDown})
	b.recheck()
	b.recheck()
	if r := b.report(); r.Conditions.Has(topology.ReasonPodmanDown) {
		t.Errorf("%v although the watch sees it", r.Conditions)
	}
	b.checker.set(readiness.Result{Check: "podman", Severity: readiness.SeverityOK, Found: "5.4.2"})
	b.podman.Service(t, podmantest.ServiceKill)
	runtest.Until(t, "the condition", func() bool {
		r := b.report()
		return r.Conditions.Has(topology.ReasonPodmanDown)
	})
	b.recheck()
	b.recheck()
	if r := b.report(); !r.Conditions.Has(topology.ReasonPodmanDown) {
		t.Error("a check that was lucky took the condition away")
	}
}

func TestFromPodmanKeepsAllFields(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	id := b.podman.Run(t, podmantest.Spec{Name: "web", Exit: 3, Labels: map[string]string{"a": "b"},
		Ports: []podman.Port{{HostIP: "127.0.0.1", HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}})
	b.online()
	c := b.Containers()[0]
	if c.ID != id || c.Name != "web" || c.Image != podmantest.Image || c.State != "exited" || c.ExitCode != 3 || c.Labels["a"] != "b" {
		t.Errorf("container = %+v, want web with its ID, image and label, exited with code 3", c)
	}
	if c.CreatedAt.IsZero() || c.StartedAt == nil || c.FinishedAt == nil {
		t.Errorf("times: %+v", c)
	}
	if len(c.Ports) != 1 || c.Ports[0] != (workload.Port{HostIP: "127.0.0.1", HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}) {
		t.Errorf("ports: %+v", c.Ports)
	}
}

// TestRefusedReportEndsNothing: the master would not take it a second time
// either, and everything else goes on.
func TestRefusedReportEndsNothing(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	sessions, sent := 0, 0
	b.master.edit(func(m *fakeMaster) {
		m.reportErr = topology.Invalidf("too many containers")
		sessions, sent = len(m.hellos), len(m.reports)
	})
	for i := range 3 {
		b.podman.Run(t, podmantest.Spec{Name: fmt.Sprintf("c%d", i)})
		b.waitMaster("the report", func(m *fakeMaster) bool { return len(m.reports) > sent })
		b.master.edit(func(m *fakeMaster) { sent = len(m.reports) })
	}
	b.CheckMaster()
	b.give(plan(4, "info"))
	b.waitConfirm(4, "")
	b.master.edit(func(m *fakeMaster) {
		if len(m.hellos) != sessions {
			t.Errorf("got %d more sessions, want none", len(m.hellos)-sessions)
		}
	})
}

// TestReportIsBounded: more containers than a report may have are cut, not
// refused.
func TestReportIsBounded(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	for i := range maxReported + 5 {
		b.podman.Put(podman.Container{ID: fmt.Sprintf("%064x", i+1), Name: fmt.Sprintf("c%d", i), State: podman.StateExited})
	}
	b.start()
	b.waitReport("as many as allowed", func(r workload.Report) string {
		if len(r.Containers) != maxReported {
			return fmt.Sprintf("%d containers", len(r.Containers))
		}
		return ""
	})
}

// TestClusterPortsAreListed: a container's ports include those that every board forwards to it.
func TestClusterPortsAreListed(t *testing.T) {
	t.Parallel()
	own := workload.Port{HostPort: 9000, ContainerPort: 90, Protocol: "udp"}
	b := newBoard(t, nil)
	b.start()
	b.Agent.mu.Lock()
	defer b.Agent.mu.Unlock()
	b.Agent.plan.Instances = []workload.Instance{{ID: "web-1", Spec: workload.ContainerSpec{
		Networks: []workload.NetworkUse{{Name: "default", Cluster: true}},
		Ports:    []workload.PublishedPort{{HostPort: 80, ContainerPort: 8080, Protocol: "tcp"}, {HostPort: 9000, ContainerPort: 90, Protocol: "udp", OwnNode: true}},
	}}}
	got := b.known([]workload.Container{{Labels: map[string]string{workload.LabelInstance: "web-1"}, Ports: []workload.Port{own}}, {Name: "of no app"}})
	if want := []workload.Port{own, {HostPort: 80, ContainerPort: 8080, Protocol: "tcp"}}; !slices.Equal(got[0].Ports, want) || len(got[1].Ports) > 0 {
		t.Errorf("ports are %v and %v, want %v and none", got[0].Ports, got[1].Ports, want)
	}
}

// TestRunsByTheNodesClock: since when a container runs is right where the machine's
// clock is wrong, or was when it started.
func TestRunsByTheNodesClock(t *testing.T) {
	t.Parallel()
	const years = 50 * 365 * 24 * time.Hour
	wall := time.Now()
	for what, c := range map[string]struct {
		ahead         time.Duration // of the node's clock before the machine's
		started, want time.Duration // before now, by the machine's clock and by the node's
	}{
		"the clocks agree":               {0, 10 * time.Minute, 10 * time.Minute},
		"the machine is in the past":     {years, 10 * time.Minute, 10 * time.Minute},
		"the machine is in the future":   {-years, 10 * time.Minute, 10 * time.Minute},
		"it was, and has been set since": {0, years, time.Hour},
	} {
		a := &Agent{opts: Options{Clock: &handClock{now: time.Hour}, Now: func() time.Time { return time.Now().Add(c.ahead) }}}
		started := wall.Add(-c.started)
		got := a.dated([]workload.Container{{State: "running", StartedAt: &started}})[0].StartedAt
		if off := got.Sub(wall.Add(c.ahead - c.want)); off.Abs() > time.Minute {
			t.Errorf("%s: it runs since %s, which is off by %s", what, got, off)
		}
	}
}
