package apps

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func image(ref, digit string, archs ...string) workload.Image {
	i := workload.Image{Ref: ref, Digest: "sha256:" + strings.Repeat(digit, 64), Platforms: []string{}, By: "eve"}
	i.Blobs = []workload.Blob{{Digest: i.Digest, Size: 10}}
	for _, a := range archs {
		i.Platforms = append(i.Platforms, "linux/"+a)
	}
	return i
}

func appOf(name, ref string) workload.App {
	return workload.App{Name: name, Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Replicas: 1, Spec: workload.ContainerSpec{Image: ref, Restart: workload.Restart{Policy: workload.RestartAlways}},
		Update: workload.Update{FailureAction: workload.FailureRollback}, Rollback: workload.Update{FailureAction: workload.FailurePause},
	}}}
}

// The newest content of a name is what it means, and a revision keeps
// the one that it was deployed with.
func TestRevisionKeepsTheImageItWasDeployedWith(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	first, second := image("app:1", "a"), image("app:1", "b")
	for _, i := range []workload.Image{first, image("other:1", "c")} {
		if _, changed, err := c.PutImage(t.Context(), i); err != nil || !changed {
			t.Fatalf("PutImage = changed %v, %v, want a change", changed, err)
		}
	}
	if _, changed, err := c.PutImage(t.Context(), first); err != nil || changed {
		t.Errorf("the same again: %v, %v", changed, err)
	}
	app, _, err := c.PutApp(t.Context(), appOf("shop", "localhost/app:1"), Change{By: "eve", Reason: "deploy"})
	if err != nil || app.Services[0].Spec.Image != "app:1@"+first.Digest {
		t.Fatalf("image = %q, %v, want app:1 pinned to %s", app.Services[0].Spec.Image, err, first.Digest)
	}
	if _, changed, err := c.PutApp(t.Context(), appOf("shop", "localhost/app:1"), Change{By: "eve", Reason: "deploy"}); err != nil || changed {
		t.Errorf("the same file again: %v, %v", changed, err)
	}
	c.advance(time.Second)
	c.mustPutImage(second)
	list := c.Images()
	if len(list) != 3 || list[0].Digest != second.Digest || !list[0].Newest || list[1].Newest || !slices.Equal(list[1].UsedBy, []string{"shop"}) || len(list[0].UsedBy) != 0 {
		t.Errorf("images = %+v, want 3: the newest unused, then the older one used by shop", list)
	}
	app, changed, err := c.PutApp(t.Context(), appOf("shop", "app:1"), Change{By: "eve", Reason: "deploy"})
	if err != nil || !changed || app.Services[0].Spec.Image != "app:1@"+second.Digest {
		t.Errorf("the new content is no update: %v, %v", changed, err)
	}
	if err := c.RemoveImage(t.Context(), first.ID()); !errors.Is(err, topology.ErrTransition) || !strings.Contains(err.Error(), "shop") {
		t.Errorf("an image of an older revision is removed: %v", err)
	}
	gone, err := c.PruneImages(t.Context())
	if err != nil || len(gone) != 1 || gone[0].Ref != "other:1" {
		t.Errorf("pruned %+v, %v", gone, err)
	}
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	if err := c.RemoveImage(t.Context(), first.ID()); err != nil {
		t.Error(err)
	}
	if err := c.RemoveImage(t.Context(), first.ID()); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("again: %v, want ErrNotFound", err)
	}
	if list := c.Images(); len(list) != 1 {
		t.Errorf("left are %+v", list)
	}
}

// An image that no revision uses is removed if no leader lasts for a week
// too, but not within a week of its push, nor of the removal of its app.
func TestUnusedImageIsRemovedAfterAWeek(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	o, now := c.leading(), time.Now()
	var unused map[string]time.Time
	look := func(after, next time.Duration, want ...string) {
		t.Helper()
		var again time.Duration
		unused, again = o.forgetUnused(t.Context(), unused, now.Add(after))
		var left []string
		for _, i := range c.Images() {
			left = append(left, i.Ref)
		}
		if !slices.Equal(left, want) || again.Round(time.Minute) != next {
			t.Errorf("after %s there are %v, and the next check is in %s; want %v, %s", after, left, again, want, next)
		}
	}
	for ref, digit := range map[string]string{"old:1": "a", "shop:1": "b"} {
		c.mustPutImage(image(ref, digit))
	}
	c.mustPutApp(appOf("shop", "shop:1"))
	c.advance(imageGrace)
	c.mustPutImage(image("new:1", "c"))
	look(0, foundGrace, "new:1", "old:1", "shop:1")
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	look(foundGrace, time.Hour, "new:1", "shop:1")
	c.advance(imageGrace)
	look(imageGrace, foundGrace, "shop:1")
	look(foundGrace+imageGrace, time.Hour)
}

// An image for other machines is refused before anything stops,
// and one for some of them stays with those.
func TestImageRunsOnlyOnItsPlatforms(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.change(c.self, func(n *topology.Node) { n.Platform.Arch = "arm64" })
	for _, i := range []workload.Image{image("amd:1", "a", "amd64"), image("arm:1", "b", "arm64"), image("both:1", "c", "arm64", "amd64")} {
		c.mustPutImage(i)
	}
	if _, _, err := c.PutApp(t.Context(), appOf("shop", "amd:1"), Change{By: "eve", Reason: "deploy"}); !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), "amd:1 is built for linux/amd64, but the nodes are arm64") {
		t.Errorf("PutApp = %v, want ErrInvalid that names both architectures", err)
	}
	for ref, want := range map[string]func([]workload.Constraint) bool{
		"arm:1":       func(c []workload.Constraint) bool { return len(c) == 1 && c[0].Value == "arm64" && !c[0].Not },
		"both:1":      func(c []workload.Constraint) bool { return len(c) > 3 && c[0].Not },
		"elsewhere:1": func(c []workload.Constraint) bool { return len(c) == 0 },
	} {
		app, _, err := c.PutApp(t.Context(), appOf("shop", ref), Change{By: "eve", Reason: "deploy"})
		if err != nil || !want(app.Services[0].Placement.Constraints) {
			t.Errorf("%s: unexpected constraints in placement %+v, or error %v", ref, app.Services[0].Placement, err)
		}
	}
}

// A name means what was pushed last, not what has the
// latest time.
func TestLastPushWinsAfterTheClockWentBack(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	first, second := image("app:1", "a"), image("app:1", "b")
	for _, i := range []workload.Image{first, second, first} {
		if _, changed, err := c.PutImage(t.Context(), i); err != nil || !changed {
			t.Fatalf("PutImage = changed %v, %v, want a change", changed, err)
		}
		if now, _ := c.FindImage("app:1"); now.Digest != i.Digest {
			t.Errorf("after the push of %s the name means %s", i.Digest, now.Digest)
		}
		c.advance(-time.Hour)
	}
}

// another returns a second master, which mirrors only the collections passed to follow.
func (c *cluster) another() (m *Manager, follow func(...mirror.Any)) {
	ctx, cancel := context.WithCancel(context.Background())
	var g errgroup.Group
	c.t.Cleanup(func() {
		cancel()
		_ = g.Wait()
	})
	return New(c.opts), func(mirrors ...mirror.Any) { mirror.Follow(ctx, &g, mirrors...) }
}

// An operator's image gets into an app that reaches into the board only by its digest.
func TestOperatorsImageNeedsADigestForHostAccess(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	pushed := image("app:1", "a")
	pushed.By, pushed.ByOperator = "operator ben", true
	c.mustPutImage(pushed)
	deploy := func(ref string, privileged bool) error {
		app := appOf("shop", ref)
		app.Services[0].Spec.Privileged = privileged
		_, _, dry := c.TryApp(app, nil)
		_, _, err := c.PutApp(t.Context(), app, Change{By: "root", Reason: "deploy"})
		if (dry == nil) != (err == nil) || err != nil && dry.Error() != err.Error() {
			t.Errorf("%s: the dry run says %v, the deploy %v", ref, dry, err)
		}
		return err
	}
	if err := deploy("app:1", true); err == nil || !strings.Contains(err.Error(), "operator ben pushed its image") {
		t.Errorf("by its name: %v", err)
	}
	if err := errors.Join(deploy("app:1", false), deploy("app:1@"+pushed.Digest, true)); err != nil {
		t.Error(err)
	}
}

// An image is removed before an app is deployed with it, or not
// at all.
func TestPruneSparesAnImageBeingDeployed(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.mustPutImage(image("app:1", "a"))
	tries := 0
	app, _, err := c.putApp(t.Context(), "shop", Change{By: "eve", Reason: "deploy"}, true, func() (workload.App, error) {
		app, err := c.withImages(appOf("shop", "app:1"))
		if tries++; tries == 1 {
			if gone, err := c.PruneImages(t.Context()); err != nil || len(gone) != 1 {
				t.Errorf("pruned %+v, %v", gone, err)
			}
		}
		return app, err
	})
	if err != nil || tries != 2 || app.Services[0].Spec.Image != "app:1" {
		t.Errorf("deployed with %s, which is gone, at try %d: %v", app.Services[0].Spec.Image, tries, err)
	}

	c.mustPutImage(image("late:1", "b"))
	late, follow := c.another()
	follow(late.images)
	rounds := 0
	late.opts.Fresh = func(context.Context) error {
		if rounds++; rounds == 2 { // the first is before the deployment
			follow(late.revisions)
		}
		return nil
	}
	c.mustPutApp(appOf("blog", "late:1"))
	if gone, err := late.PruneImages(t.Context()); err != nil || len(gone) != 0 {
		t.Errorf("a master that had not seen the deployment yet removed %+v, %v", gone, err)
	}
}

// An unused image that is pushed again is there afterwards.
func TestPruneSparesAnImageBeingPushed(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	i := image("app:1", "a")
	c.mustPutImage(i)
	read := c.imageRecords()[0]
	if _, changed, err := c.PutImage(t.Context(), i); err != nil || changed {
		t.Fatalf("PutImage = changed %v, %v, want no change", changed, err)
	}
	if err := c.forgetImage(t.Context(), read); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("it is removed although it was pushed again: %v, want ErrTransition", err)
	}

	other, follow := c.another()
	follow(other.images, other.revisions)
	other.opts.Fresh = func(ctx context.Context) error { return other.images.Wait(ctx, c.images.Seen()) }
	prune := sync.OnceFunc(func() {
		if gone, err := c.PruneImages(t.Context()); err != nil || len(gone) != 1 {
			t.Errorf("pruned %+v, %v", gone, err)
		}
	})
	other.opts.Now = func() time.Time { // is asked between reading and writing
		prune()
		return c.now()
	}
	if _, _, err := other.PutImage(t.Context(), i); err != nil {
		t.Error(err)
	}
	if list := other.Images(); len(list) != 1 {
		t.Errorf("there are %+v", list)
	}
}
