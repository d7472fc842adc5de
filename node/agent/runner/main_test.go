package runner

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) {
	// The race detector crashes now and then where two threads run the timers of one
	// bubble of testing/synctest: https://go.dev/issue/78156.
	runtime.GOMAXPROCS(1)
	goleak.VerifyTestMain(m)
}

// testClock is the bubble's.
type testClock struct{ from time.Time }

func (c testClock) Now() time.Duration { return time.Since(c.from) }

func (c testClock) Alarm() (Alarm, error) {
	return &testAlarm{clock: c, c: make(chan struct{}, 1)}, nil
}

type testAlarm struct {
	clock testClock
	timer *time.Timer
	at    time.Duration
	c     chan struct{}
}

func (a *testAlarm) Set(at time.Duration) {
	a.Close()
	if a.at = at; at != 0 {
		a.timer = time.AfterFunc(max(at-a.clock.Now(), 0), func() {
			wake.Up(a.c)
		})
	}
}

func (a *testAlarm) C() <-chan struct{} { return a.c }

func (a *testAlarm) Close() {
	if a.timer != nil {
		a.timer.Stop()
	}
}

// rig is a node's work on a Podman in memory.
type rig struct {
	*Runner
	t      testing.TB
	engine *engine
	opts   Options
	from   time.Time
	stop   func()
	keeper Keeper

	lastPowerCut time.Time
}

// run calls test with a node that runs, in a bubble of time.
func run(t *testing.T, test func(r *rig)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		defer func() { r.stop() }()
		test(r)
	})
}

func newRig(t testing.TB) *rig {
	r := &rig{t: t, engine: newEngine(), from: time.Now().Add(-time.Hour)}
	r.opts = testOptions(t, r.engine)
	r.opts.Clock, r.opts.Kill = testClock{r.from}, func(podman.Container) error { return nil }
	return r
}

func testOptions(t testing.TB, engine Podman) Options {
	return Options{
		Cluster: "home", Podman: engine, Files: noFiles{}, Clock: MachineClock(), Now: time.Now, OnChange: func() {},
		Drain: func(context.Context, workload.Instance) {}, Settle: func(context.Context) error { return nil },
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), strict: func(err error) { t.Error(err) },
	}
}

// start begins a daemon, with the picture that Podman gives at once.
func (r *rig) start() {
	var err error
	if r.Runner != nil {
		r.opts.Unfinished, r.opts.Completed = r.Unfinished(), r.Completed()
	}
	if r.Runner, err = New(r.opts); err != nil {
		r.t.Fatal(err)
	}
	w := r.Runner
	w.SetKeeper(r.keeper)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	r.engine.edit(func() {
		r.engine.notify = w.Observe
		r.engine.changed()
	})
	r.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			r.t.Error(err)
		}
		r.engine.edit(func() { r.engine.notify = func(podman.Snapshot) {} })
		r.stop = func() {}
	}
}

// powerCut ends the daemon and all that runs, which Podman has in a state then, and
// begins another daemon a minute later.
func (r *rig) powerCut(state podman.State) {
	r.stop()
	r.lastPowerCut = time.Now()
	r.engine.edit(func() {
		for _, b := range r.engine.boxes {
			if b.State == podman.StateRunning { // Podman knows of no end
				b.State, b.PID, b.CutOff = state, 0, true
			}
		}
	})
	r.after(time.Minute)
	r.start()
}

func (e *engine) edit(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
}

// applyPlan gives the node its plan.
func (r *rig) applyPlan(instances ...workload.Instance) { r.Apply(instances, false) }

// after lets time pass.
func (r *rig) after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// status of the instance of a service; the last by id where there are two.
func (r *rig) status(service string) workload.InstanceStatus {
	r.t.Helper()
	for _, s := range slices.Backward(r.Statuses()) {
		if s.Service == service {
			return s
		}
	}
	return workload.InstanceStatus{}
}

// want checks a service's state, and that its reason has a text.
func (r *rig) want(service string, state workload.InstanceState, reason string) workload.InstanceStatus {
	r.t.Helper()
	s := r.status(service)
	if s.State != state || !strings.Contains(s.Reason, reason) || reason == "" && s.Reason != "" {
		r.t.Errorf("%s is %s (%q), want %s (%q)", service, s.State, s.Reason, state, reason)
	}
	return s
}

// count is how often Podman was asked for something.
func (r *rig) count(prefix string) (n int) {
	r.engine.edit(func() {
		for _, c := range r.engine.calls {
			if strings.HasPrefix(c, prefix) {
				n++
			}
		}
	})
	return n
}

// order is the sequence of operations of some kinds, with services for names.
func (r *rig) order(ops ...string) (out []string) {
	r.engine.edit(func() {
		for _, c := range r.engine.calls {
			op, name, _ := strings.Cut(c, " ")
			if parts := strings.Split(name, "-"); slices.Contains(ops, op) && len(parts) > 1 {
				out = append(out, op+" "+parts[1])
			}
		}
	})
	return out
}

// instance of a service of the app "shop".
func instance(service string, change ...func(*workload.Instance)) workload.Instance {
	i := workload.Instance{App: "shop", Service: service, Slot: "1", Revision: 1, Spec: workload.ContainerSpec{
		Image: "app", Restart: workload.Restart{Policy: workload.RestartAlways}, StopGrace: topology.Duration(10 * time.Second),
	}}
	for _, c := range change {
		c(&i)
	}
	i.ID = workload.InstanceID(i.App, i.Service, i.Slot, i.Spec.Hash())
	return i
}

func env(k, v string) func(*workload.Instance) {
	return func(i *workload.Instance) { i.Spec.Env = map[string]string{k: v} }
}

func needs(service string, c workload.Condition) func(*workload.Instance) {
	return func(i *workload.Instance) {
		i.DependsOn = append(i.DependsOn, workload.Dependency{Service: service, Condition: c})
	}
}

func exclusive(i *workload.Instance) { i.Exclusive = true }

func policy(p workload.RestartPolicy, attempts int) func(*workload.Instance) {
	return func(i *workload.Instance) {
		i.Spec.Restart = workload.Restart{Policy: p, MaxAttempts: attempts}
	}
}

func health(interval time.Duration) func(*workload.Instance) {
	return func(i *workload.Instance) {
		i.Spec.Health = &workload.HealthCheck{Test: []string{"CMD", "true"}, Interval: topology.Duration(interval), Retries: 3}
	}
}

// sight is all containers of the board in words.
func (r *rig) sight() (out []string) {
	r.engine.edit(func() {
		for _, b := range r.engine.boxes {
			out = append(out, fmt.Sprintf("%s %s run %d", b.Name, b.State, b.run))
		}
	})
	slices.Sort(out)
	return out
}

// noFiles is a node that has none.
type noFiles struct{}

func (noFiles) Provide(_ context.Context, i workload.Instance) error {
	for kind, uses := range map[workload.FileKind][]workload.SecretUse{workload.KindSecret: i.Spec.Secrets, workload.KindConfig: i.Spec.Configs} {
		for _, use := range uses {
			return fmt.Errorf("%s %s is not on this node", kind, use.Name)
		}
	}
	return nil
}

func (noFiles) Path(kind workload.FileKind, use workload.SecretUse) (string, error) {
	return "", fmt.Errorf("%s %s is not on this node", kind, use.Name)
}
