package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	// nodeLimit is the master's limit on the number of nodes.
	nodeLimit = 64
	// scaleWindow is the longest idle window of the scale group: two heartbeats.
	scaleWindow = 2 * topology.DefaultHeartbeatInterval
	// joinWave is the number of subs that join at once.
	joinWave = 25
	// scaleDeploys is the number of deploys that are measured for each size.
	scaleDeploys = 3
	// scaleForecasts is that number for forecasts.
	scaleForecasts = 5
	// scaleService is the only service of each app. Only simulated nodes can run it.
	scaleService = "    image: localhost/worker:1\n    deploy: {replicas: 2, placement: {constraints: [node.role==worker]}}\n"
)

// binaryFor returns the binary for a cluster. For more nodes than a master accepts, it builds the source tree with only that
// limit raised.
func (s *session) binaryFor(ctx context.Context, is shape) (string, error) {
	if is.nodes+is.simulated <= nodeLimit {
		return s.opts.binary, nil
	}
	root := filepath.Join(s.opts.lab.Path, "../../..")
	file, dir := filepath.Join(root, "node/master/registrar.go"), filepath.Join(root, "bin/scale")
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	limit := fmt.Appendf(nil, "const maxNodes = %d\n", nodeLimit)
	if !bytes.Contains(text, limit) {
		return "", fmt.Errorf("cannot raise the node limit: %s does not contain %q", file, limit)
	}
	raised, overlay, binary := filepath.Join(dir, "registrar.txt"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "piccolo")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{file: raised}})
	err = errors.Join(err, os.MkdirAll(dir, 0o755), os.WriteFile(overlay, replace, 0o644),
		os.WriteFile(raised, bytes.Replace(text, limit, []byte("const maxNodes = 256\n"), 1), 0o644))
	if err != nil {
		return "", err
	}
	build := exec.CommandContext(ctx, "go", "build", "-C", root, "-overlay", overlay, "-ldflags", "-s -w", "-o", binary, ".")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("cannot build with a higher node limit: %w: %s", err, out)
	}
	return binary, nil
}

// fleet is a real master with simulated subs.
type fleet struct {
	*cluster
	agents []*agent
	// model is the app that is deployed under many names, and apps counts them.
	model workload.App
	apps  int
}

// measureScale measures how the master's costs grow with the numbers of nodes and apps.
func measureScale(ctx context.Context, s *session, c *cluster) error {
	model, err := app(ctx, "app", scaleService)
	if err != nil {
		return err
	}
	f := &fleet{cluster: c, model: model}
	return f.withAgents(ctx, func(ctx context.Context) error {
		for _, apps := range s.opts.apps {
			if err := f.measure(ctx, apps); err != nil {
				return fmt.Errorf("%d apps: %w", apps, err)
			}
		}
		return nil
	})
}

// withAgents calls measure while the simulated subs are members of the cluster.
func (f *fleet) withAgents(ctx context.Context, measure func(context.Context) error) error {
	// Each dial in the lab hands a processor to a new thread, which would stall all agents on a busy machine.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(max(8, runtime.NumCPU())))
	dir, err := os.MkdirTemp("", "bench-scale")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // only keys for a lab that is about to end
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	measured := errors.New("measured")
	g.Go(func() error {
		if err := f.enroll(ctx, g, dir); err != nil {
			return err
		}
		return cmp.Or(measure(ctx), measured) // either stops the agents
	})
	if err := g.Wait(); !errors.Is(err, measured) {
		return withConsole(f.master(), err)
	}
	return nil
}

// enroll gives the switch an address for each agent, runs the agents in g, and waits until they are Ready.
func (f *fleet) enroll(ctx context.Context, g *errgroup.Group, dir string) error {
	var commands strings.Builder
	for i := range f.is.simulated {
		at := lanHost{f.lab.SwitchNamespace(), netip.AddrFrom4([4]byte{10, 77, 0, byte(20 + i)})}
		a := &agent{lanHost: at, name: fmt.Sprint("sim", i+1), planned: make(chan struct{}, 1), beat: make(chan struct{}, 1)}
		f.agents = append(f.agents, a)
		fmt.Fprintf(&commands, "address add %s/32 dev eth0\n", at.ip)
	}
	if _, err := f.lab.Run(ctx, strings.NewReader(commands.String()), "exec", "switch", "--", "ip", "-batch", "-"); err != nil {
		return err
	}
	token, err := auth.ParseJoinToken(f.lab.Tokens[topology.RoleSub])
	if err != nil {
		return err
	}
	for wave := range slices.Chunk(f.agents, joinWave) {
		for _, a := range wave {
			own := filepath.Join(dir, a.name)
			if err := errors.Join(os.Mkdir(own, 0o700), a.register(ctx, own, token)); err != nil {
				return fmt.Errorf("register %s: %w", a.name, err)
			}
		}
		for _, a := range wave {
			g.Go(func() error { return a.mesh.Run(ctx) })
			g.Go(func() error {
				for { // a real agent reconnects too
					err := a.run(ctx)
					if lab.Sleep(ctx, time.Second) != nil {
						return nil
					}
					f.s.say("  %s reconnects: %v", a.name, err)
				}
			})
		}
		if err := f.converged(ctx); err != nil {
			return err
		}
	}
	return nil
}

// converged waits until all nodes are Ready and have applied their plans.
func (f *fleet) converged(ctx context.Context) error {
	return poll(ctx, "all nodes are Ready and have their plans", time.Second, func() (bool, error) {
		nodes, err := f.master().api.Nodes(ctx)
		for _, n := range nodes.Value {
			if n.Status != topology.StatusReady || n.AppliedRevision != n.PlanRevision {
				err = fmt.Errorf("%s is %s (%s), and has plan %d of %d", n.Name, n.Status, n.Reasons, n.AppliedRevision, n.PlanRevision)
			}
		}
		return err == nil, err
	})
}

// relayed waits until every agent has fetched the plans that it relays, which may otherwise take a heartbeat interval.
func (f *fleet) relayed(ctx context.Context) error {
	before := map[*agent]int64{}
	for _, a := range f.agents {
		before[a] = a.beats.Load()
		wake.Up(a.beat)
	}
	return poll(ctx, "the plans are relayed", 20*time.Millisecond, func() (bool, error) {
		return !slices.ContainsFunc(f.agents, func(a *agent) bool { return a.beats.Load() == before[a] }), nil
	})
}

// deployNext deploys one more app.
func (f *fleet) deployNext(ctx context.Context) error {
	f.apps++
	f.model.Name = fmt.Sprint("app", f.apps)
	_, err := f.master().api.Deploy(ctx, f.model, false)
	return err
}

// grow calls deployNext until there are the given number of apps, and waits until they run. The agents skip the plans
// in between.
func (f *fleet) grow(ctx context.Context, apps int, deployNext func(context.Context) error) error {
	for _, a := range f.agents {
		a.paused.Store(true)
	}
	for f.apps < apps {
		if err := deployNext(ctx); err != nil {
			return err
		}
	}
	for _, a := range f.agents {
		a.paused.Store(false)
		wake.Up(a.planned)
	}
	return poll(ctx, "all apps run", time.Second, func() (bool, error) {
		list, err := f.master().api.Apps(ctx)
		return err == nil && !slices.ContainsFunc(list.Value, func(a workload.AppStatus) bool { return a.State != workload.AppRunning }), err
	})
}

// measure measures the idle master with the given number of apps, and then further deploys.
func (f *fleet) measure(ctx context.Context, apps int) error {
	if err := f.grow(ctx, apps, f.deployNext); err != nil {
		return err
	}
	if err := errors.Join(f.converged(ctx), f.relayed(ctx), lab.Sleep(ctx, min(f.s.opts.settle, 3*time.Second))); err != nil {
		return err
	}
	nodes, err := f.master().api.Nodes(ctx)
	if err != nil {
		return err
	}
	slow := slices.DeleteFunc(nodes.Value, func(n topology.Node) bool { return n.TunnelIP == "" })
	row := func(name, unit string) *figure {
		out := newFigure(f.cluster, fmt.Sprintf("simulated subs, %d apps: %s", apps, name), unit, none)
		out.Nodes += len(f.agents)
		if out.Nodes > nodeLimit {
			out.note("built with a node limit above %d", nodeLimit)
		}
		if len(slow) > 0 {
			out.note("the master keeps probing %d subs that were slow to start", len(slow))
		}
		return out
	}
	before, after, err := f.during(func() error { return lab.Sleep(ctx, min(f.s.opts.window, scaleWindow)) })
	if err != nil {
		return err
	}
	seconds := after.at.Sub(before.at).Seconds()
	memory, cpu, traffic := row("master's memory (RSS)", "MB"), row("idle CPU of one core", "%"), row("idle traffic", "KB/s")
	memory.value(after.rss)
	memory.note("anonymous: %.1f MB", after.anonymous)
	cpu.value(100 * (after.cpu - before.cpu).Seconds() / seconds)
	traffic.value(after.kilobytesSince(before) / seconds)
	for _, idle := range []*figure{memory, cpu, traffic} {
		idle.add(f.s)
	}
	if err := f.forecasts(ctx, row("forecast for every node", "s")); err != nil {
		return err
	}
	return f.deploys(ctx, row("one deploy, CPU", "s"), row("one deploy, written", "KB"), row("one deploy, traffic", "KB"))
}

// forecasts measures the request of `piccolo forecast`.
func (f *fleet) forecasts(ctx context.Context, took *figure) error {
	if len(f.agents) <= 10 && f.apps <= 250 {
		took.held(atMost(0.2, "≤ 200 ms"))
	}
	for range min(f.s.opts.runs, scaleForecasts) {
		var forecast loss.Forecast
		began := time.Now()
		if _, err := f.master().api.Do(ctx, http.MethodGet, "/api/v1/forecast", nil, &forecast); err != nil {
			return err
		}
		took.sample(time.Since(began))
		if len(forecast.Nodes) != took.Nodes {
			return fmt.Errorf("the forecast covers %d nodes, want %d", len(forecast.Nodes), took.Nodes)
		}
	}
	took.add(f.s)
	return nil
}

// deploys measures new apps from the request until all nodes have their own and their neighbors' plans.
func (f *fleet) deploys(ctx context.Context, cpu, written, traffic *figure) error {
	w, err := watch(ctx, f.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	for range min(f.s.opts.runs, scaleDeploys) {
		name := fmt.Sprint("app", f.apps+1)
		running := w.expect(func(e event) bool { return e.app != nil && e.app.Name == name && e.app.State == workload.AppRunning })
		before, after, err := f.during(func() error {
			if err := f.deployNext(ctx); err != nil {
				return err
			}
			_, err := w.await(ctx, running, name+" runs")
			return errors.Join(err, lab.Sleep(ctx, time.Second), f.converged(ctx), f.relayed(ctx))
		})
		if err != nil {
			return err
		}
		cpu.sample(after.cpu - before.cpu)
		written.value(float64(after.written-before.written) / 1000)
		traffic.value(after.kilobytesSince(before))
	}
	for _, each := range []*figure{cpu, written, traffic} {
		each.add(f.s)
	}
	return nil
}

// during reads the master before and after do.
func (f *fleet) during(do func() error) (before, after reading, err error) {
	if before, err = f.master().read(); err == nil {
		err = do()
	}
	if err == nil {
		after, err = f.master().read()
	}
	return before, after, err
}

// kilobytesSince returns the traffic in both directions since an earlier reading.
func (r reading) kilobytesSince(before reading) float64 {
	return float64(r.sent+r.received-before.sent-before.received) / 1000
}
