package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

type cluster struct {
	*featuretest.Cluster
	t *testing.T
	s *server
}

// start starts a cluster. prepare may replace actions.
func start(t *testing.T, prepare func(*server)) *cluster {
	t.Parallel()
	c := &cluster{t: t}
	c.Cluster = featuretest.Start(t, func(h *feature.Host) {
		c.s = serve(h)
		prepare(c.s)
	})
	c.RunNode(func(*feature.Node) {})
	return c
}

// shop returns an app whose service has no replicas, so that its rollouts end without containers.
func shop(rules ...workload.Rule) workload.App {
	update := workload.Update{Parallelism: 1, FailureAction: workload.FailurePause}
	spec := workload.ContainerSpec{Image: "localhost/web:1", Restart: workload.Restart{Policy: workload.RestartAlways}}
	return workload.App{
		Name: "shop", Signals: map[string]workload.Signal{"away": {Default: false}, "closed": {Default: false}, "queue": {Default: 0.0}},
		Services: []workload.Service{{Name: "web", Mode: workload.ModeReplicated, Spec: spec, Update: update, Rollback: update, Rules: rules}},
	}
}

func (c *cluster) deploy(app workload.App) {
	c.t.Helper()
	_, _, err := c.Master.Apps().PutApp(c.t.Context(), app, apps.Change{By: "test", Reason: "deploy"})
	c.Must(err)
	c.settle()
}

func (c *cluster) settle() {
	c.t.Helper()
	runtest.Until(c.t, "the rollout ends", func() bool { return c.s.settled("shop") })
}

func (c *cluster) record() workload.AppRecord {
	record, _, _ := c.s.Rollout("shop")
	return record
}

func (c *cluster) stored(name string) stored {
	row, _ := c.s.rules.Get("shop/web/" + name)
	return row.Value
}

func (c *cluster) set(as op.Doer, name string, value any) error {
	_, err := SetSignal.Call(c.t.Context(), as, SignalRequest{"shop", name, value})
	return err
}

func (c *cluster) wantAlerts(want ...string) {
	c.t.Helper()
	runtest.Eventually(c.t, "the alerts", func() string {
		var got []string
		for _, a := range c.Master.Alerts() {
			if strings.Contains(a.Kind, "Rule") {
				got = append(got, a.Kind+" "+a.Message)
			}
		}
		if slices.Equal(got, want) {
			return ""
		}
		return fmt.Sprintf("they are %q", got)
	})
}

// successor returns a leader that knows only the store. It shares the term, so no fence protects it from the real one.
func (c *cluster) successor() *leader { return c.s.newLeader(c.s.leader.Load().writer.Term) }

func TestDueTimeIsServedOnce(t *testing.T) {
	var hung atomic.Bool
	c := start(t, func(s *server) {
		s.table.Do[workload.DoRestart] = func(ctx context.Context, call action.Call) (string, error) {
			message, err := s.restart(ctx, call)
			if hung.CompareAndSwap(false, true) { // the first leader dies right after its commit
				<-ctx.Done()
			}
			return message, err
		}
	})
	at := c.Now().UTC().Add(2 * time.Hour)
	c.deploy(shop(workload.Rule{Name: "restart", Do: workload.DoRestart, At: fmt.Sprintf("%d %d * * *", at.Minute(), at.Hour())}))
	runtest.Until(t, "the schedule begins", func() bool { return c.stored("restart").Served != 0 })
	stale := c.successor()
	stale.load()
	before, _ := c.s.rules.Get("shop/web/restart")
	c.Skip(2 * time.Hour)
	runtest.Until(t, "the first restart", hung.Load)
	c.Must(c.s.Fresh(t.Context()))
	c.settle()
	pass := func(l *leader, turns int) {
		t.Helper()
		l.pass(t.Context())
		l.working.Wait()
		if got := c.record().Turns["web"]; got != turns {
			t.Fatalf("%d restarts, want %d", got, turns)
		}
	}
	next := c.successor()
	pass(next, 1)

	// A leader that decided from an outdated record cannot commit.
	e := stale.entries[Ref{"shop", "web", "restart"}]
	state, act, _ := e.rule.Step(e.state, stale.facts()(e), stale.clocks())
	stale.mu.Lock()
	stale.start(t.Context(), []due{{e, e.rule, state, before.Revision}})
	stale.mu.Unlock()
	if stale.working.Wait(); !act || e.postponed == "" {
		t.Errorf("due: %v, postponed: %q", act, e.postponed)
	}
	pass(stale, 1)

	c.Skip(24 * time.Hour)
	pass(next, 2)
	c.settle()
	c.Skip(26 * time.Hour) // later than an hour
	pass(c.successor(), 2)
	c.WantAudit("rule apps:write restart shop/web/restart: ok", "rule apps:write restart shop/web/restart: ok")
}

func TestSignalsAreValidatedAndTriggerChainedRules(t *testing.T) {
	c := start(t, func(*server) {})
	c.deploy(shop(
		workload.Rule{Name: "set", Do: workload.DoSet, When: "signals.away", Signal: "closed"},
		workload.Rule{Name: "alert", Do: workload.DoAlert, When: "signals.closed", Message: "closed"},
	))
	operator := c.As(auth.RoleOperator, "shop")
	c.WantError(c.set(c.As(auth.RoleViewer), "away", true), api.KindDenied, "apps:write")
	c.WantError(c.set(operator, "away", "maybe"), api.KindInvalid, "true or false")
	c.WantError(c.set(operator, "away", []any{1}), api.KindInvalid, "boolean")
	c.WantError(c.set(operator, "closed", true), api.KindInvalid, "its source is rule")
	c.WantError(c.set(operator, "gone", true), api.KindNotFound, "no signal")
	c.Must(c.set(operator, "away", "on"))
	c.Must(c.set(operator, "away", true))
	c.wantAlerts("AppRule shop/web/alert: closed")
	c.WantAudit("viewer apps:write set signal shop/away: denied", "operator apps:write set signal shop/away: ok")

	written := c.s.rules.All()
	c.successor().pass(t.Context())
	if now := c.s.rules.All(); len(now) != 2 || !slices.Equal(now, written) {
		t.Errorf("a new leader changed %v to %v", written, now)
	}
	for n := 1; n < writeBurst; n++ {
		c.Must(c.set(operator, "queue", n))
	}
	c.WantError(c.set(operator, "queue", -1), api.KindTooMany, "too often")

	_, err := c.Master.Apps().EditApp(t.Context(), "shop", apps.Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
		r.Stopped = true
		return nil
	})
	c.Must(err)
	c.wantAlerts()
	c.Must(c.Master.Apps().RemoveApp(t.Context(), "shop", apps.Change{}))
	runtest.Until(t, "the records go with the app", func() bool { return len(c.s.rules.All())+len(c.s.signals.All()) == 0 })
}

func TestManualRunIsCheckedAndAudited(t *testing.T) {
	const failure = "no registry" + api.LastOutput + "password"
	var broken atomic.Bool
	c := start(t, func(s *server) {
		s.table.Do[workload.DoCheck] = func(context.Context, action.Call) (string, error) {
			if broken.Load() {
				return "", errors.New(failure)
			}
			return "", nil
		}
	})
	app := shop(workload.Rule{Name: "check", Do: workload.DoCheck}, workload.Rule{Name: "grow", Do: workload.DoGrow, To: 1})
	c.deploy(app)
	ctx, operator, stranger := t.Context(), c.As(auth.RoleOperator), c.As(auth.RoleOperator, "blog")
	check, grow := Ref{"shop", "web", "check"}, Ref{"shop", "web", "grow"}
	_, err := RunToEnd(ctx, c.As(auth.RoleViewer), check)
	c.WantError(err, api.KindDenied, "apps:write")
	_, err = RunToEnd(ctx, stranger, check)
	c.WantError(err, api.KindDenied, "only for blog")
	if list, err := List.Call(ctx, stranger, api.AppQuery{}); err != nil || len(list) > 0 {
		t.Errorf("a stranger sees %v, %v", list, err)
	}
	_, err = find(ctx, operator, "shop/web")
	c.WantError(err, api.KindInvalid, "several rules: check, grow")

	broken.Store(true)
	if run, err := RunToEnd(ctx, operator, check); err != nil || run.Error != failure || run.ExitCode != 1 {
		t.Errorf("got %+v, %v", run, err)
	}
	c.wantAlerts("RuleFailed rule shop/web/check failed: " + failure)
	alerts, err := api.ListAlerts.Call(ctx, c.As(auth.RoleViewer), op.None{})
	if err != nil || strings.Contains(fmt.Sprint(alerts), "password") {
		t.Errorf("a viewer sees %v, %v", alerts, err)
	}
	broken.Store(false)
	for _, ref := range []Ref{check, grow, grow} {
		_, err = RunToEnd(ctx, operator, ref)
		c.Must(err)
	}
	c.wantAlerts()
	r, err := Get.Call(ctx, c.As(auth.RoleViewer), grow)
	if err != nil || len(r.Runs) != 2 || r.Runs[1].Message != "scaled from 0 to 1 replicas" {
		t.Errorf("got %+v, %v", r, err)
	}
	const ran = "operator apps:write run rule shop/web/"
	c.WantAudit("viewer apps:write run rule shop/web/check: denied", ran+"check: denied",
		ran+"check: ok", ran+"check: ok", ran+"grow: ok", ran+"grow: ok")

	_, err = api.ScaleApp.Call(ctx, c.As(auth.RoleAdmin), api.ScaleRequest{App: "shop", Replicas: map[string]int{"web": 3}})
	c.WantError(err, api.KindInvalid, "its rules choose")
	for _, step := range []struct{ inFile, want int }{{0, 1}, {2, 2}} { // a deploy keeps the count, unless it changes replicas
		app.Timezone, app.Services[0].Replicas = "UTC", step.inFile
		_, _, err = c.Master.Apps().PutApp(ctx, app, apps.Change{By: "test", Reason: "deploy"})
		if got := c.Master.Apps().Apps()[0].Services[0].Wanted; err != nil || got != step.want {
			t.Errorf("%d replicas in the file: %d are wanted, %v", step.inFile, got, err)
		}
	}
}

func TestActionFailsForOneService(t *testing.T) {
	c := start(t, func(s *server) {
		s.table.Do[workload.DoRestart] = func(context.Context, action.Call) (string, error) {
			return "done", action.Failures{"worker": api.Invalidf("no such tag")}
		}
	})
	app := shop(workload.Rule{Name: "restart", Do: workload.DoRestart})
	app.Services = append(app.Services, app.Services[0])
	app.Services[1].Name = "worker"
	c.deploy(app)
	l := c.successor()
	l.load()
	web, worker := l.entries[Ref{"shop", "web", "restart"}], l.entries[Ref{"shop", "worker", "restart"}]
	rules := []due{{entry: web, rule: web.rule}, {entry: worker, rule: worker.rule}}
	_, err := l.perform(t.Context(), rules, l.begin(rules, "test"))
	if c.Must(err); web.runs[0].Message != "done" || worker.runs[0].Error != "no such tag" {
		t.Errorf("got the runs %+v and %+v", web.runs, worker.runs)
	}
}

func TestRulesOfAnAppWithHostAccess(t *testing.T) {
	c := start(t, func(*server) {})
	app := shop(
		workload.Rule{Name: "exec", Do: workload.DoExec, Command: []string{"id"}, When: "signals.away"},
		workload.Rule{Name: "grow", Do: workload.DoGrow, To: 1}, workload.Rule{Name: "update", Do: workload.DoUpdate},
		workload.Rule{Name: "restart", Do: workload.DoRestart}, workload.Rule{Name: "alert", Do: workload.DoAlert, When: "signals.closed"},
	)
	app.Services[0].Spec.Privileged = true
	c.deploy(app)
	operator := c.As(auth.RoleOperator)
	for _, name := range []string{"exec", "grow", "update"} {
		_, err := RunToEnd(t.Context(), operator, Ref{"shop", "web", name})
		c.WantError(err, api.KindDenied, "host access")
	}
	_, err := RunToEnd(t.Context(), operator, Ref{"shop", "web", "restart"})
	c.Must(err)
	c.WantError(c.set(operator, "away", true), api.KindDenied, "host access")
	c.Must(c.set(operator, "closed", true))
}
