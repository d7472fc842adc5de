package endpoints

import (
	"context"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newIdentity(t *testing.T, ca *pki.CA) *pki.Identity {
	t.Helper()
	id, err := pki.CreateKey(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	csr, err := id.CSR()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := ca.SignNode(csr, pki.NodeProfile{ID: id.ID(), Role: topology.RoleSub})
	if err != nil {
		t.Fatal(err)
	}
	if err := id.SaveCertificate(chain, ca.PEM()); err != nil {
		t.Fatal(err)
	}
	return id
}

// pair is two nodes: what the first one sends the second receives.
type pair struct {
	t     *testing.T
	one   *Table
	two   *Table
	probe atomic.Int64 // what the second learns of the first
}

func newPair(t *testing.T) (*pair, *pki.CA) {
	t.Helper()
	clock, err := pki.NewClock(pki.ClockOptions{Path: filepath.Join(t.TempDir(), "clock")})
	if err != nil {
		t.Fatal(err)
	}
	ca, err := pki.NewCA("home", clock)
	if err != nil {
		t.Fatal(err)
	}
	p := &pair{t: t}
	table := func(send func(message []byte)) *Table {
		return New(Options{
			Identity: newIdentity(t, ca), Run: func() string { return "run-1" }, OnChange: func() {}, Logger: slog.New(slog.DiscardHandler),
			Probe: func(context.Context, string) State { return State(p.probe.Load()) },
			Send:  func(_ context.Context, _ string, message []byte) error { send(message); return nil },
		})
	}
	p.one, p.two = table(func(message []byte) { p.two.Receive(message) }), table(func([]byte) {})
	p.probe.Store(int64(Ready))
	runtest.Run(t, "one", p.one.Run)
	runtest.Run(t, "two", p.two.Run)
	p.two.NodeJoined(p.one.opts.Identity.ID(), "run-1")
	p.one.NodeJoined(p.two.opts.Identity.ID(), "run-1")
	return p, ca
}

// want waits until the second node has this state of the first one's web.
func (p *pair) want(what string, want State) {
	p.t.Helper()
	runtest.Eventually(p.t, what, func() string {
		if got := p.two.State(p.one.opts.Identity.ID(), "web"); got != want {
			return fmt.Sprintf("is state %d, want %d", got, want)
		}
		return ""
	})
}

// TestReadinessReachesAllNodes: each node knows of the others' instances whether they are ready.
func TestReadinessReachesAllNodes(t *testing.T) {
	p, ca := newPair(t)
	if got := p.two.State(p.one.opts.Identity.ID(), "web"); got != Draining {
		t.Errorf("before the first report it is %d", got)
	}
	began := time.Now()
	web := workload.InstanceStatus{ID: "web", State: workload.StateRunning, StartedAt: &began}
	for _, c := range []struct {
		state workload.InstanceState
		want  State
	}{{workload.StateRunning, Ready}, {workload.StateStopping, Draining}, {workload.StateHealthy, Ready}, {workload.StateUnhealthy, Draining}, {workload.StateBackOff, Down}, {workload.StateRunning, Ready}} {
		web.State = c.state
		p.one.SetLocal([]workload.InstanceStatus{web})
		p.want(string(c.state), c.want)
	}
	web.Paused = true
	p.one.SetLocal([]workload.InstanceStatus{web})
	p.want("paused", Down)
	web.Paused = false
	p.one.SetLocal([]workload.InstanceStatus{web})
	p.want("running again", Ready)
	p.two.Suspect(p.one.opts.Identity.ID())
	p.want("a node that answers", Ready)
	p.probe.Store(int64(Down))
	p.two.Suspect(p.one.opts.Identity.ID())
	p.want("a node that is gone", Down)
	p.probe.Store(int64(Ready))
	p.want("a node that answers again", Ready)

	forged := report{Node: p.one.opts.Identity.ID(), Run: "run-1", Number: 1000}
	message, err := forged.sign(newIdentity(t, ca))
	if err != nil {
		t.Fatal(err)
	}
	p.two.Receive(message)
	forged.Number = 1
	if message, err = forged.sign(p.one.opts.Identity); err != nil {
		t.Fatal(err)
	}
	p.two.Receive(message)
	p.two.Receive([]byte("s{}"))
	if got := p.two.State(p.one.opts.Identity.ID(), "web"); got != Ready {
		t.Errorf("after a forged and an old report it is %d", got)
	}
}

func TestResendReplacesALostReport(t *testing.T) {
	p, _ := newPair(t)
	p.one.SetLocal([]workload.InstanceStatus{{ID: "web", State: workload.StateRunning, StartedAt: new(time.Now())}})
	p.want("the first report", Ready)
	p.two.mu.Lock()
	clear(p.two.nodes[p.one.opts.Identity.ID()].reports)
	p.two.mu.Unlock()
	p.want("no report", Draining)
	p.one.Resend(p.two.opts.Identity.ID())
	p.want("the second report", Ready)
}

// TestNodeIsLostOnlyAfterGrace: a node is lost only if it is unreachable for the whole grace period.
func TestNodeIsLostOnlyAfterGrace(t *testing.T) {
	p, _ := newPair(t)
	synctest.Test(t, func(t *testing.T) {
		var answer atomic.Int64
		table := New(Options{
			Identity: p.one.opts.Identity, OnChange: func() {}, Logger: slog.New(slog.DiscardHandler),
			Probe: func(context.Context, string) State { return State(answer.Load()) },
		})
		go func() { _ = table.Run(t.Context()) }() // it only returns nil
		for i, step := range []struct {
			answer State
			lasts  time.Duration
			want   State
		}{
			{Unreachable, grace - time.Second, Unreachable}, {Ready, time.Second, Ready},
			{Down, time.Minute, Down},
			{Unreachable, grace - time.Millisecond, Unreachable}, {Unreachable, time.Millisecond, Lost}, {Unreachable, time.Minute, Lost},
			{Ready, 0, Ready},
		} {
			answer.Store(int64(step.answer))
			table.Suspect("n")
			time.Sleep(step.lasts)
			synctest.Wait()
			if got := table.NodeState("n"); got != step.want {
				t.Errorf("step %d: the node's state is %d, want %d", i, got, step.want)
			}
			if got := table.State("n", "web"); got < Down {
				t.Errorf("step %d: the instance's state is %d", i, got)
			}
		}
	})
}

// TestExitIsAnnouncedEarly: other nodes learn that a container's process has exited before Podman reports it.
func TestExitIsAnnouncedEarly(t *testing.T) {
	p, _ := newPair(t)
	sleep := exec.Command("sleep", "1000")
	if err := sleep.Start(); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	p.one.SetLocal([]workload.InstanceStatus{{ID: "web", State: workload.StateRunning, StartedAt: &began, PID: sleep.Process.Pid, Container: "/"}}) // which every control group's name has
	p.want("a process that runs", Ready)
	if err := sleep.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	p.want("a process that has ended", Down)
	_ = sleep.Wait() // it was killed
}
