package reboot

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// testBoard is a node whose commands are only recorded, and whose boot the test sets.
type testBoard struct {
	*featuretest.Node
	boots, poweredOff atomic.Int32
	// stuck keeps the containers from stopping.
	stuck atomic.Bool
}

func (b *testBoard) boot() string { return strings.Repeat("boot", 1+int(b.boots.Load())) }

func (b *testBoard) run() {
	b.Report(func(p workload.Plan, r *workload.Report) {
		for _, i := range p.Instances {
			s := workload.InstanceStatus{
				ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision,
				State: workload.StateHealthy, HealthyWithin: new(topology.Duration),
			}
			if i.Stopped && !b.stuck.Load() {
				s.State, s.Halted = workload.StateStopped, true
			}
			r.Instances = append(r.Instances, s)
		}
	})
	b.Run(func(n *feature.Node) {
		n.Launch = func(command []string, _ *os.File) error {
			if slices.Equal(command, []string{"systemctl", "poweroff"}) {
				b.poweredOff.Add(1)
			}
			return nil
		}
		serveNode(n, b.boot)
	})
}

// site is a master and a sub. The sub runs shop/web, which may move.
type site struct {
	*featuretest.Cluster
	t         *testing.T
	host      *feature.Host
	main, sub testBoard
	admin     op.Doer
}

var shutDownAll = ShutdownRequest{All: true}

func startSite(t *testing.T) *site {
	t.Parallel()
	s := &site{t: t}
	s.Cluster = featuretest.Start(t, func(h *feature.Host) {
		s.host = h
		serve(h, s.main.boot)
		op.Handle(h.Router, volume.List, func(context.Context, auth.Principal, volume.VolumeQuery) ([]volume.VolumeCopy, error) {
			return nil, nil
		})
	})
	s.admin = s.As(auth.RoleAdmin)
	s.main.Node, s.sub.Node = s.Main, s.Join("sub")
	s.sub.run()
	s.Must(s.deploy())
	s.awaitWebOn("sub")
	s.main.run()
	return s
}

func (s *site) deploy() error {
	web := workload.Service{Name: "web", Mode: workload.ModeReplicated, Replicas: 1}
	web.Spec.Image = "localhost/web:1"
	app := workload.App{Name: "shop", Services: []workload.Service{web}}
	_, _, err := s.Master.Apps().PutApp(s.t.Context(), app, apps.Change{By: "test", Reason: "deploy"})
	return err
}

func (s *site) awaitWebOn(node string) {
	s.t.Helper()
	runtest.Until(s.t, "web runs on "+node, func() bool {
		return slices.ContainsFunc(s.Master.Apps().Instances("shop"), func(i workload.InstanceStatus) bool {
			return i.NodeName == node && i.State == workload.StateHealthy
		})
	})
}

func (s *site) await(want string) {
	s.t.Helper()
	runtest.Eventually(s.t, "the shutdown is "+want, func() string {
		got, err := GetShutdown.Call(s.t.Context(), s.admin, op.None{})
		s.Must(err)
		if got.text() != want {
			return got.text()
		}
		return ""
	})
}

// powerOff shuts the cluster down, and lets only the master return.
func (s *site) powerOff() {
	_, err := StartShutdown.Call(s.t.Context(), s.admin, shutDownAll)
	s.Must(err)
	runtest.Until(s.t, "the sub powers off", func() bool { return s.sub.poweredOff.Load() > 0 })
	if s.main.poweredOff.Load() > 0 {
		s.t.Fatal("the master has powered off before the sub")
	}
	_, err = CancelShutdown.Call(s.t.Context(), s.admin, op.None{})
	s.WantError(err, api.KindConflict, "already powering off")
	s.sub.Lose()
	runtest.Until(s.t, "the master powers off", func() bool { return s.main.poweredOff.Load() > 0 })
	s.Skip(time.Hour)
	s.main.boots.Add(1)
	s.await("returning: waiting for sub")
}

func (s *site) wantUndisturbed() {
	s.t.Helper()
	if moved := s.Master.PlanOf(s.Main.ID).Instances; len(moved) > 0 {
		s.t.Errorf("%s has failed over", moved[0].ID)
	}
	if alerts := s.Master.Alerts(); len(alerts) > 0 {
		s.t.Errorf("got the alerts %+v", alerts)
	}
}

func TestClusterReturnsFromAShutdownAsItWas(t *testing.T) {
	s := startSite(t)
	s.powerOff()
	if s.host.RaiseAlert(t.Context(), workload.Alert{Kind: "Rule/test"}) {
		t.Error("a rule could raise an alert")
	}
	status, err := api.GetStatus.Call(t.Context(), s.admin, op.None{})
	if advice := strings.Join(status.Summary().Advice, "\n"); err != nil || !strings.Contains(advice, "waiting for sub") {
		t.Errorf("the status does not explain the wait: %q, %v", advice, err)
	}
	problems := status.Summary().Problems
	if len(problems) != 1 || problems[0].Message != "sub has yet to return from the shutdown" {
		t.Errorf("got the problems %+v, want only that sub is not back", problems)
	}
	if text := fmt.Sprint(status.Summary()); strings.Contains(text, "lost") {
		t.Errorf("the status calls the sub lost: %s", text)
	}

	// The battery runs low again before the sub is back.
	_, err = StartShutdown.Call(t.Context(), s.admin, shutDownAll)
	s.Must(err)
	s.await("powering off masters")
	s.main.boots.Add(1)
	s.await("returning: waiting for sub")
	s.wantUndisturbed()

	orders := s.sub.poweredOff.Load()
	s.sub.boots.Add(1)
	s.sub.run()
	s.await("done")
	s.awaitWebOn("sub")
	s.wantUndisturbed()
	if s.sub.poweredOff.Load() != orders {
		t.Error("the sub has powered off again")
	}
}

func TestNodeThatStaysAwayIsLostWhenTheShutdownEnds(t *testing.T) {
	s := startSite(t)
	s.powerOff()
	s.Skip(-3 * time.Hour) // the clock is now behind the time of the loss
	s.wantUndisturbed()
	_, err := CancelShutdown.Call(t.Context(), s.admin, op.None{})
	s.Must(err)
	s.awaitWebOn("main")
	runtest.Until(t, "the sub has an alert", func() bool {
		return slices.ContainsFunc(s.Master.Alerts(), func(a workload.Alert) bool { return a.Kind == workload.AlertNodeLost })
	})
}

func TestCanceledShutdownPowersNothingOff(t *testing.T) {
	s, ctx := startSite(t), t.Context()
	_, err := StartShutdown.Call(ctx, s.As(auth.RoleOperator), shutDownAll)
	s.WantError(err, api.KindDenied, "nodes:write")
	_, err = StartShutdown.Call(ctx, s.admin, ShutdownRequest{})
	s.WantError(err, api.KindInvalid, "only the whole cluster")
	_, err = StartShutdown.Call(ctx, s.admin, ShutdownRequest{All: true, Deadline: topology.Duration(time.Second)})
	s.WantError(err, api.KindInvalid, "between 30s and 1h")
	_, err = CancelShutdown.Call(ctx, s.admin, op.None{})
	s.WantError(err, api.KindNotFound, "no shutdown")

	s.sub.stuck.Store(true)
	first, err := StartShutdown.Call(ctx, s.admin, ShutdownRequest{All: true, Deadline: topology.Duration(time.Hour)})
	s.Must(err)
	s.await("stopping: waiting for shop/web to stop")
	again, err := StartShutdown.Call(ctx, s.admin, shutDownAll)
	if err != nil || again.ID != first.ID || again.Deadline != topology.Duration(defaultDeadline) {
		t.Errorf("a second request: got %+v, %v, want the same shutdown with a shorter deadline", again, err)
	}
	_, err = Start.Call(ctx, s.admin, RebootRequest{All: true})
	s.WantError(err, api.KindConflict, "a shutdown of the cluster is in progress")

	_, err = CancelShutdown.Call(ctx, s.admin, op.None{})
	s.Must(err)
	runtest.Until(t, "the sub has no order", func() bool { return s.Master.ReportOf(s.sub.ID).Features[shutdownName] == nil })
	s.awaitWebOn("sub")
	if n := s.main.poweredOff.Load() + s.sub.poweredOff.Load(); n > 0 {
		t.Errorf("got %d commands to power off", n)
	}
}

func TestShutdownNamesTheNodesThatItCannotPowerOff(t *testing.T) {
	s, ctx := startSite(t), t.Context()
	plain := s.Join("plain").Run(ServeNode)
	_, err := StartShutdown.Call(ctx, s.admin, shutDownAll)
	s.WantError(err, api.KindConflict, "plain: the node does not run under systemd")
	plain.Lose()

	old := s.Join("old")
	old.Format = 5
	old.Run()
	_, err = StartShutdown.Call(ctx, s.admin, shutDownAll)
	if err == nil || !strings.Contains(err.Error(), "piccolo on old is too old") {
		t.Errorf("got %v, want an error that names the old node", err)
	}
	old.Lose()

	s.sub.stuck.Store(true)
	got, err := StartShutdown.Call(ctx, s.admin, shutDownAll)
	want := []string{"old does not respond, and is not powered off", "plain does not respond, and is not powered off"}
	if slices.Sort(got.Warnings); err != nil || !slices.Equal(got.Warnings, want) {
		t.Errorf("got %q, %v, want %q", got.Warnings, err, want)
	}
}

func planWith(t *testing.T, o *order) workload.Plan {
	part, err := json.Marshal(o)
	runtest.OK(t, err)
	return workload.Plan{Features: map[string]json.RawMessage{shutdownName: part}, Instances: []workload.Instance{
		{App: "shop", Service: "web"},
		{App: "shop", Service: "job", Gate: workload.GateJob},
		{App: "shop", Service: "db"},
		{App: "shop", Service: "stopped", Stopped: true},
	}}
}

func TestOrderStopsServicesOnlyInItsBoot(t *testing.T) {
	n := &feature.Node{}
	serveShutdownNode(n, func() string { return "now" })
	for want, o := range map[string]*order{
		"web job(finish) stopped": {Boot: "now", Stop: []string{"shop/web", "shop/job"}},
		"web job db stopped":      {Boot: "now", StopAll: true},
		"stopped":                 {Boot: "earlier", StopAll: true},
	} {
		saved := planWith(t, o)
		var got []string
		for _, i := range n.Edit(saved).Instances {
			if i.Finish {
				i.Service += "(finish)"
			}
			if i.Stopped {
				got = append(got, i.Service)
			}
		}
		if strings.Join(got, " ") != want || saved.Instances[0].Stopped {
			t.Errorf("%+v: got %q, want %q and an unchanged saved plan", o, got, want)
		}
	}
}

func TestNodeKeepsTheDeadlineWithoutAMaster(t *testing.T) {
	minute := &order{ID: "x", Boot: "now", PowerOffIn: topology.Duration(time.Minute)}
	for name, c := range map[string]struct {
		// The node gets second 20 s after first.
		first, second *order
		want          time.Duration
	}{
		"a repeated order":   {minute, minute, time.Minute},
		"its turn":           {minute, &order{ID: "x", Boot: "now"}, 20 * time.Second},
		"a new shutdown":     {minute, &order{ID: "y", Boot: "now", PowerOffIn: minute.PowerOffIn}, 80 * time.Second},
		"a cancellation":     {minute, nil, 0},
		"the masters return": {minute, &order{ID: "x"}, 0},
		"an earlier boot":    {nil, &order{ID: "x", Boot: "earlier"}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var got time.Duration
			n := &feature.Node{OnReport: func() {}, Logger: slog.New(slog.DiscardHandler)}
			n.Launch = func([]string, *os.File) error {
				got = time.Since(began)
				return nil
			}
			serveShutdownNode(n, func() string { return "now" })
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			var running sync.WaitGroup
			running.Go(func() { _ = n.Run(ctx) })
			n.Apply(planWith(t, c.first))
			time.AfterFunc(20*time.Second, func() { n.Apply(planWith(t, c.second)) })
			running.Wait()
			if got != c.want {
				t.Errorf("%s: powered off after %s, want %s", name, got, c.want)
			}
		})
	}
}
