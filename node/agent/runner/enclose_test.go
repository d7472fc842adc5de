package runner

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// fakeKeeper records which volume each directory was copied from.
type fakeKeeper struct {
	mu        sync.Mutex
	protected []string
	copied    map[string]string
	full      bool
	seeded    []string
	check     func()
}

func (k *fakeKeeper) with(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *fakeKeeper) VolumesChanged() {}

func (k *fakeKeeper) Seeded(_ context.Context, volumes []string) {
	k.with(func() { k.seeded = append(k.seeded, volumes...) })
}

func (k *fakeKeeper) CheckWrites(context.Context) {
	if k.check != nil {
		k.check()
	}
}

func (k *fakeKeeper) Protected(string) (targets []string) {
	k.with(func() { targets = k.protected })
	return targets
}

func (k *fakeKeeper) source(dir string) (volume string) {
	k.with(func() { volume = k.copied[dir] })
	return volume
}

func (k *fakeKeeper) Enclosed(dir, sub string) bool { return k.source(path.Join(dir, sub)) != "" }

func (k *fakeKeeper) Enclose(_ context.Context, volume, dir, sub string, _ bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.full {
		return errors.New("no space")
	}
	k.copied[path.Join(dir, sub)] = volume
	return nil
}

// runEnclosing runs a test of a service that mounts /srv/pg at /pg, and whose image declares /pg/data and /cache.
func runEnclosing(t *testing.T, test func(r *rig, k *fakeKeeper, apply func(version string, protected ...string) map[string]string)) {
	run(t, func(r *rig) {
		k := &fakeKeeper{copied: map[string]string{}}
		r.stop()
		r.keeper = k
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/pg/data", "/cache"}}
		r.start()
		test(r, k, func(version string, protected ...string) map[string]string {
			i := instance("db", env("V", version), func(i *workload.Instance) {
				i.Spec.Image, i.Spec.Mounts = "db", []workload.Mount{{Type: workload.MountBind, Source: "/srv/pg", Target: "/pg"}}
			})
			k.with(func() { k.protected = protected })
			r.applyPlan(i)
			r.after(time.Minute)
			r.want("db", workload.StateRunning, "")
			if len(r.engine.boxes) != 1 {
				t.Fatalf("there are %d containers", len(r.engine.boxes))
			}
			return r.engine.named(i.ID).VolumeAt
		})
	})
}

func targets(volumes map[string]string) string {
	return strings.Join(slices.Sorted(maps.Keys(volumes)), " ")
}

func TestProtectedDataEnclosesANewVolume(t *testing.T) {
	runEnclosing(t, func(r *rig, k *fakeKeeper, apply func(string, ...string) map[string]string) {
		if got := apply("1", "/pg"); targets(got) != "/cache" || k.source("/srv/pg/data") == "" || len(r.engine.volumes) != 1 {
			t.Errorf("it mounts %v of %v, and copied %v", got, r.engine.volumes, k.copied)
		}
	})
}

func TestProtectedDataEnclosesAnExistingVolume(t *testing.T) {
	runEnclosing(t, func(r *rig, k *fakeKeeper, apply func(string, ...string) map[string]string) {
		first := apply("1")

		k.with(func() { k.full = true })
		if got := apply("1", "/pg"); !maps.Equal(got, first) || r.count("create") > 3 {
			t.Fatalf("after a failed copy, it mounts %v, want %v; %d containers were created", got, first, r.count("create"))
		}
		if v := r.Anonymous().of("shop/db/1")["/pg/data"]; v.Problem != "no space" {
			t.Fatalf("the failure is not recorded: %+v", r.Anonymous())
		}

		k.with(func() { k.full = false })
		got := apply("2", "/pg")
		if targets(got) != "/cache" || got["/cache"] != first["/cache"] || k.source("/srv/pg/data") != first["/pg/data"] {
			t.Fatalf("it mounts %v and copied %v; it had %v", got, k.copied, first)
		}
		if list := r.Anonymous(); !list[list.Index(first["/pg/data"])].Old() {
			t.Errorf("the original is no old copy: %+v", list)
		}
		if got := apply("3"); targets(got) != "/cache" {
			t.Errorf("without protection, a volume hides the files: %v", got)
		}
	})
}
