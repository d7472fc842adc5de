package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// TestDeploySkipsSilentRegistry: however many registries fail to respond, the deploy continues
// before the caller times out.
func TestDeploySkipsSilentRegistry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{}
		m := New(Options{Watchers: c, Logger: slog.New(slog.DiscardHandler), Origin: func(ctx context.Context, _ imageref.Ref) (workload.Image, error) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // as a registry's own limit
			defer cancel()
			<-ctx.Done()
			return workload.Image{}, ctx.Err()
		}})
		app := workload.App{Name: "shop"}
		for n := range 3 * maxAsked {
			app.Services = append(app.Services, workload.Service{Spec: workload.ContainerSpec{Image: fmt.Sprintf("far%d:1", n)}})
		}
		began := time.Now()
		if err := m.pin(t.Context(), app, Change{By: "eve"}); err != nil || time.Since(began) > pinTime {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
		gone, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := m.pin(gone, app, Change{By: "eve"}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the caller has timed out: %v, want DeadlineExceeded", err)
		}
	})
}

// TestTagKeepsItsFirstDigest: a registry tag keeps the digest of its first deploy until the user
// asks to resolve it again. A revision never
// changes.
func TestTagKeepsItsFirstDigest(t *testing.T) {
	t.Parallel()
	var means atomic.Pointer[workload.Image]
	var asked, confirmed atomic.Int64
	c := newCluster(t)
	c.opts.Origin = func(_ context.Context, r imageref.Ref) (workload.Image, error) {
		asked.Add(1)
		i := means.Load()
		if i == nil {
			return workload.Image{}, errors.New("no road")
		}
		out := *i
		out.Ref, out.Registry, out.Blobs = r.Tagged(), r.Host(), nil
		if r.Digest == out.Digest {
			confirmed.Add(1)
		}
		return out, nil
	}
	one, two := image("x", "a"), image("x", "b")
	deploy := func(app, ref string, policy workload.PullPolicy) (string, bool) {
		t.Helper()
		a := appOf(app, ref)
		a.Services[0].Spec.PullPolicy = cmp.Or(policy, workload.PullMissing) // as Compose files are read
		out, changed, err := c.PutApp(t.Context(), a, Change{By: "eve", Reason: "deploy"})
		if err != nil {
			t.Fatal(err)
		}
		return out.Services[0].Spec.Image, changed
	}
	wants := func(what, app, ref string, policy workload.PullPolicy, image string, changed bool, asks int64) {
		t.Helper()
		before := asked.Load()
		got, did := deploy(app, ref, policy)
		if got != image || did != changed || asked.Load()-before != asks {
			t.Errorf("%s: %s, changed %v, asked %d times; want %s, %v, %d", what, got, did, asked.Load()-before, image, changed, asks)
		}
	}
	wants("no road", "early", "redis:7", "", "redis:7", true, 1)
	means.Store(&one)
	wants("the same file", "early", "redis:7", "", "redis:7", false, 0)
	wants("first", "shop", "redis:7", "", "redis:7@"+one.Digest, true, 1)
	means.Store(&two)
	wants("the same file, another content there", "shop", "redis:7", "", "redis:7@"+one.Digest, false, 0)
	wants("another app", "other", "redis:7", "", "redis:7@"+one.Digest, true, 0)
	wants("the one that was not noted stays so", "early", "redis:7", "", "redis:7", false, 0)
	c.advance(time.Second)
	wants("always", "shop", "redis:7", workload.PullAlways, "redis:7@"+two.Digest, true, 1)
	wants("always, the same content", "shop", "redis:7", workload.PullAlways, "redis:7@"+two.Digest, false, 1)
	if confirmed.Load() != 1 {
		t.Error("the registry was not asked with the known digest")
	}
	wants("then without always", "shop", "redis:7", "", "redis:7@"+two.Digest, false, 0)
	wants("on the node", "local", "localhost/redis:7", "", "localhost/redis:7", true, 0)
	wants("never", "local2", "mine:1", workload.PullNever, "mine:1", true, 0)
	wants("never, and another app has it from a registry", "local3", "redis:7", workload.PullNever, "redis:7", true, 0)
	wants("by its content", "exact", "redis@"+one.Digest, workload.PullAlways, "redis@"+one.Digest, true, 0)
	// A rollback restores the digest that ran, without contacting a registry.
	old := c.Revisions("shop")
	back := func(app *workload.App) error {
		*app = old[len(old)-1]
		return nil
	}
	if out, _, err := c.ReviseApp(t.Context(), "shop", Change{By: "eve", Reason: "rollback"}, back); err != nil || out.Services[0].Spec.Image != "redis:7@"+one.Digest {
		t.Errorf("rollback: %s, %v", out.Services[0].Spec.Image, err)
	}
	means.Store(nil)
	wants("always, and no road", "other", "redis:7", workload.PullAlways, "redis:7@"+two.Digest, true, 1)
	list := c.Images()
	if len(list) != 2 || list[0].Registry != "docker.io" || strings.Join(list[0].UsedBy, " ") != "early local local3 other shop" {
		t.Errorf("images = %+v, want 2, the first from docker.io and used by early, local, local3, other and shop", list)
	}
	amd := image("x", "c", "riscv64")
	means.Store(&amd)
	c.change(c.self, func(n *topology.Node) { n.Platform.Arch = "arm64" })
	if _, _, err := c.PutApp(t.Context(), appOf("new", "far:1"), Change{By: "eve", Reason: "deploy"}); err == nil || !strings.Contains(err.Error(), "far:1 is built for linux/riscv64, but the nodes are arm64") {
		t.Errorf("another architecture: %v", err)
	}
}
