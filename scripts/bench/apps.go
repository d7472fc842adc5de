package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// replicas of the app that is updated, one on each board: only so many can
// publish one port.
const replicas = 5

// apps measures what becomes of Compose files.
type apps struct {
	s *session
	c *cluster
	w *watcher
}

// measureApps takes one chapter after another. One that fails keeps no other
// from running.
func measureApps(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	a := &apps{s, c, w}
	var failed []error
	for _, chapter := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"deploy", a.deployments},
		{"rolling update", a.updates},
		{"many containers", a.many},
		{"board death", a.deaths},
	} {
		s.say("  %s", chapter.name)
		err := chapter.do(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			continue
		}
		failed = append(failed, fmt.Errorf("%s: %w", chapter.name, withConsole(c.master(), err)))
		if err := errors.Join(c.healthy(ctx), a.clear(ctx)); err != nil {
			failed = append(failed, fmt.Errorf("after %s: %w", chapter.name, err))
			break
		}
	}
	return errors.Join(failed...)
}

// app is what people write for a service, as an app.
func app(ctx context.Context, name, service string) (workload.App, error) {
	return readFile(ctx, "name: "+name+"\nservices:\n  it:\n"+service)
}

// readFile is a Compose file as an app.
func readFile(ctx context.Context, text string) (workload.App, error) {
	read, err := compose.Load(ctx, compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(text), Dir: "/"})
	return read.App, err
}

// deployed is when an app that was deployed had come so far, as the watchers saw
// it.
type deployed struct{ asked, running, good time.Time }

// deploy makes an app the wanted one and waits until n instances are good. A new
// revision is awaited to its end.
func (a *apps) deploy(ctx context.Context, app workload.App, n int) (d deployed, err error) {
	revision := 1
	if was, err := a.c.master().api.App(ctx, app.Name); err == nil {
		revision = was.Value.Revision + 1
	}
	is := func(match func(workload.ServiceStatus) bool) *wait {
		return a.w.expect(func(e event) bool {
			return e.app != nil && e.app.Name == app.Name && e.app.Revision == revision && len(e.app.Services) == 1 && match(e.app.Services[0])
		})
	}
	running := is(func(s workload.ServiceStatus) bool { return s.Runs >= n })
	good := is(func(s workload.ServiceStatus) bool { return s.Good >= n })
	settled := a.w.expect(func(e event) bool {
		return e.app != nil && e.app.Name == app.Name && e.app.Revision == revision && e.app.Settled()
	})
	d.asked = time.Now()
	if _, err := a.c.master().api.Deploy(ctx, app, false); err != nil {
		return d, err
	}
	if d.running, err = a.w.await(ctx, running, fmt.Sprintf("%d instances of %s run", n, app.Name)); err != nil {
		return d, err
	}
	if d.good, err = a.w.await(ctx, good, fmt.Sprintf("%d instances of %s are ready", n, app.Name)); err != nil {
		return d, err
	}
	at, err := a.w.await(ctx, settled, fmt.Sprintf("revision %d of %s is rolled out", revision, app.Name))
	if revision > 1 {
		d.good = at
	}
	if err != nil {
		return d, err
	}
	now, err := a.c.master().api.App(ctx, app.Name)
	if err == nil && (now.Value.State != workload.AppRunning || now.Value.Running != revision) {
		err = fmt.Errorf("%s is %s, revision %d serves: %s", app.Name, now.Value.State, now.Value.Running, now.Value.Reason)
	}
	return d, err
}

// remove takes an app away and waits until no board has anything of it.
func (a *apps) remove(ctx context.Context, app workload.App) error {
	if err := a.c.master().api.RemoveApp(ctx, app.Name); err != nil {
		return err
	}
	return a.gone(ctx, a.c.boards...)
}

// clear takes all apps away.
func (a *apps) clear(ctx context.Context) error {
	list, err := a.c.master().api.Apps(ctx)
	if err != nil {
		return err
	}
	for _, app := range list.Value {
		if err := a.c.master().api.RemoveApp(ctx, app.Name); err != nil {
			return err
		}
	}
	return a.gone(ctx, a.c.boards...)
}

// gone waits until these boards have no container of an app.
func (a *apps) gone(ctx context.Context, boards ...*board) error {
	for _, b := range boards {
		err := poll(ctx, "no app container is left on "+b.Name, 50*time.Millisecond, func() (bool, error) {
			left, err := podmanGet(ctx, b, `{"label":["`+workload.LabelCluster+`"]}`)
			if err == nil && left != "[]" {
				err = fmt.Errorf("there is %.200s", left)
			}
			return err == nil, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// podmanGet lists a board's containers, as Podman tells them.
func podmanGet(ctx context.Context, b *board, filters string) (string, error) {
	web := unixClient(b.path("/run/podman/podman.sock"), podmanTime)
	defer web.CloseIdleConnections()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://podman/v4.0.0/libpod/containers/json?all=true&filters="+url.QueryEscape(filters), nil)
	if err != nil {
		return "", err
	}
	res, err := web.Do(r)
	if err != nil {
		return "", fmt.Errorf("ask Podman on %s: %w", b.Name, err)
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, 1<<20))
	err = errors.Join(err, res.Body.Close())
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("ask Podman on %s: %s: %.200s", b.Name, res.Status, text)
	}
	return strings.TrimSpace(string(text)), err
}
