package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// plainRun and plainRunAll are the shell's way to so many containers, plainEnd
// takes them away. The first two print how many nanoseconds it took.
const (
	plainRun    = `a=$(date +%%s%%N); for i in $(seq %d); do podman run -d --label bench localhost/worker:1 >/dev/null || exit; done; b=$(date +%%s%%N); echo $((b-a))`
	plainRunAll = `a=$(date +%%s%%N); seq %[1]d | xargs -P %[1]d -I{} podman run -d --label bench localhost/worker:1 >/dev/null || exit; b=$(date +%%s%%N); echo $((b-a))`
	plainEnd    = `podman rm -f -t 0 $(podman ps -aq --filter label=bench) >/dev/null`
)

// deployments deploys apps of several sizes, and lets plain Podman run as many
// containers.
func (a *apps) deployments(ctx context.Context) error {
	for _, n := range a.s.opts.instances {
		if err := a.deployment(ctx, n); err != nil {
			return fmt.Errorf("%d instances: %w", n, err)
		}
	}
	return nil
}

func (a *apps) deployment(ctx context.Context, n int) error {
	name := func(what string) string {
		if n == 1 {
			return what + ", 1 instance"
		}
		return fmt.Sprintf("%s, %d instances", what, n)
	}
	running := newFigure(a.c, name("deploy → running"), "s", none)
	healthy := newFigure(a.c, name("deploy → healthy"), "s", none)
	plain := newFigure(a.c, name("podman run one after another"), "s", none)
	together := newFigure(a.c, name("podman run at the same time"), "s", none)
	plain.Nodes, together.Nodes = 1, 1
	defer func() {
		plain.add(a.s)
		if n == 1 && len(plain.Samples) > 0 {
			running.held(atMost(plain.P99+0.1, "≤ podman run + 100 ms"))
		}
		running.add(a.s)
		healthy.add(a.s)
		together.add(a.s)
	}()
	for i := range a.runs(n) {
		took, err := a.once(ctx, fmt.Sprintf("worker-%d-%d", n, i), "worker", n)
		if err != nil {
			return err
		}
		running.sample(took.running.Sub(took.asked))
		if took, err = a.once(ctx, fmt.Sprintf("web-%d-%d", n, i), "web", n); err != nil {
			return err
		}
		healthy.sample(took.good.Sub(took.asked))
		if err := a.plain(ctx, fmt.Sprintf(plainRun, n), plain); err != nil {
			return err
		}
		if n == 1 {
			continue
		}
		if err := a.plain(ctx, fmt.Sprintf(plainRunAll, n), together); err != nil {
			return err
		}
	}
	return nil
}

// runs of so many instances: large ones take long.
func (a *apps) runs(n int) int {
	if n == 1 {
		return a.share(3)
	}
	return a.share(10)
}

// share of the runs that were asked for, one at least.
func (a *apps) share(of int) int { return max(1, a.s.opts.runs/of) }

// once deploys n instances of an image, and takes them away again.
func (a *apps) once(ctx context.Context, name, image string, n int) (deployed, error) {
	app, err := app(ctx, name, fmt.Sprintf("    image: localhost/%s:1\n    deploy: {replicas: %d}\n", image, n))
	if err != nil {
		return deployed{}, err
	}
	if err := pause(ctx); err != nil {
		return deployed{}, err
	}
	d, err := a.deploy(ctx, app, n)
	if err != nil {
		return d, err
	}
	return d, a.remove(ctx, app)
}

// plain lets a board's shell do it.
func (a *apps) plain(ctx context.Context, script string, f *figure) error {
	if err := pause(ctx); err != nil {
		return err
	}
	b := a.c.sub(0)
	text, err := a.c.lab.Run(ctx, nil, "exec", b.Name, "--", "sh", "-c", script)
	if err != nil {
		return err
	}
	ns, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return fmt.Errorf("time of podman run: %w", err)
	}
	f.sample(time.Duration(ns))
	return a.c.lab.Do(ctx, "exec", b.Name, "--", "sh", "-c", plainEnd)
}

// many looks at the daemon of a board with twenty containers, once they run,
// and again when all of them have a health check.
func (a *apps) many(ctx context.Context) error {
	for _, kind := range []struct {
		image, name string
		cpu         promise
	}{
		{"worker", "sub, 20 containers", atMost(0.5, "≤ 0.5 %")},
		{"web", "sub, 20 containers with a health check every 5 s", none},
	} {
		if err := a.twenty(ctx, kind.image, kind.name, kind.cpu); err != nil {
			return fmt.Errorf("%s: %w", kind.image, err)
		}
	}
	return nil
}

func (a *apps) twenty(ctx context.Context, image, name string, cpu promise) error {
	const containers = 20
	b := a.c.sub(0)
	app, err := app(ctx, "twenty-"+image, fmt.Sprintf(
		"    image: localhost/%s:1\n    deploy: {replicas: %d, placement: {constraints: [node.hostname==%s]}}\n", image, containers, b.Name))
	if err != nil {
		return err
	}
	if _, err := a.deploy(ctx, app, containers); err != nil {
		return err
	}
	busy := busySince()
	u, err := a.s.watched(ctx, b)
	if err != nil {
		return err
	}
	memory := newFigure(a.c, name+": memory (RSS)", "MB", atMost(35, "≤ 35 MB"))
	memory.value(u.rss[0])
	memory.note("anonymous: %.1f MB", u.anonymous[0])
	memory.add(a.s)
	work := newFigure(a.c, name+": CPU of one core", "%", cpu)
	work.value(u.cpu[0])
	work.note("machine %.0f %% busy; network both ways %.2f KB/s; written %.2f MB/day, containers' logs included", busy(), u.network[0], u.flash[0])
	work.add(a.s)
	if err := a.well(ctx, app, containers, 0); err != nil {
		return err
	}
	return a.remove(ctx, app)
}

// well holds that nothing was started again meanwhile, but as often as it had to be.
func (a *apps) well(ctx context.Context, app workload.App, n, restarts int) error {
	list, err := a.c.master().api.Instances(ctx, app.Name)
	if err != nil {
		return err
	}
	for _, i := range list.Value {
		if i.Restarts > restarts || !i.Good(app.Services[0]) && i.Service == app.Services[0].Name && app.Services[0].Spec.Health != nil {
			return fmt.Errorf("%s is %s after %d restarts: %s", i.ID, i.State, i.Restarts, i.Reason)
		}
	}
	if len(list.Value) != n {
		return fmt.Errorf("there are %d instances of %s, not %d", len(list.Value), app.Name, n)
	}
	return nil
}
