package runner

import (
	"errors"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestAnonymousVolumesFollowTheirSlot(t *testing.T) {
	run(t, func(r *rig) {
		r.stop()
		r.opts.KeepAnonymous = func(a Anonymous) error { r.opts.Anonymous = a; return nil }
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/var/db/"}}
		r.start()
		db := func(version string) workload.Instance {
			return instance("db", env("V", version), func(i *workload.Instance) {
				i.Spec.Image, i.Spec.Mounts = "db", []workload.Mount{{Type: workload.MountVolume, Target: "/data"}}
			})
		}
		apply := func(plan ...workload.Instance) {
			r.applyPlan(plan...)
			r.after(time.Minute)
		}
		apply(db("1"))
		first := r.engine.named(db("1").ID).VolumeAt
		inherits := func(version string) {
			t.Helper()
			apply(db(version))
			if got := r.engine.named(db(version).ID).VolumeAt; !maps.Equal(got, first) || len(r.engine.volumes) != 2 {
				t.Fatalf("version %s mounts %v of %d volumes, want %v", version, got, len(r.engine.volumes), first)
			}
			if got := r.Statuses()[0].Anonymous; !slices.Equal(got, []string{"/data", "/var/db"}) {
				t.Fatalf("version %s reports %v", version, got)
			}
		}

		r.stop()
		r.opts.Anonymous = nil // an earlier release created the container
		r.start()
		inherits("2")

		apply(db("2"), db("3"))
		if r.engine.made[db("3").ID] > 0 {
			t.Fatal("two containers have the same volumes")
		}
		inherits("3")

		apply(instance("db")) // a revision without volumes, which is rolled back after a restart of the daemon
		r.stop()
		r.start()
		inherits("3")

		apply(instance("db"))
		apply()
		r.stop()
		if saved := r.opts.Anonymous; len(r.engine.volumes) != 2 || len(saved) != 2 || !saved[0].Old() || !saved[1].Old() {
			t.Fatalf("the slot left %v and %+v, want two old copies", r.engine.volumes, saved)
		}
		r.start()

		apply(db("4"))
		second := r.engine.named(db("4").ID).VolumeAt
		if second["/data"] == first["/data"] {
			t.Fatal("the slot uses an old copy that was not restored")
		}
		err := r.ChangeAnonymous(func(a Anonymous) Anonymous { a[a.Index(first["/data"])].Next = true; return a })
		r.after(time.Minute)
		got, list := r.engine.named(db("4").ID).VolumeAt, r.Anonymous()
		if err != nil || got["/data"] != first["/data"] || got["/var/db"] != second["/var/db"] {
			t.Fatalf("after a restore of /data, it mounts %v: %v", got, err)
		}
		if len(r.engine.volumes) != 4 || list[list.Index(first["/data"])].Old() || !list[list.Index(second["/data"])].Old() {
			t.Errorf("the replaced volume is no old copy: %+v", list)
		}
	})
}

func TestWrittenVolumeOutlastsTheImageThatDeclaredIt(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/cache", "/data"}}
		r.engine.images["db2"] = podman.Image{ID: "i-db2"}
		apply := func(image, version string, disposable ...string) map[string]string {
			db := instance("db", env("V", version), func(i *workload.Instance) { i.Spec.Image, i.Disposable = image, disposable })
			r.applyPlan(db)
			r.after(time.Minute)
			return r.engine.named(db.ID).VolumeAt
		}
		data := apply("db", "1")["/data"]
		r.editAnonymous(func(a Anonymous) Anonymous { a[a.Index(data)].Written = true; return a })

		if got, want := apply("db2", "2"), map[string]string{"/data": data}; !maps.Equal(got, want) {
			t.Fatalf("after the update, it mounts %v, want only the written volume: %v", got, want)
		}
		got := apply("db2", "3", "/data")
		if list := r.Anonymous(); len(got) != 0 || !list[list.Index(data)].Old() {
			t.Errorf("it mounts %v, and the list is %+v; want the disposable volume to be an old copy", got, list)
		}
	})
}

func TestNewVolumeOfAnImageHidesNoFiles(t *testing.T) {
	data := t.TempDir()
	if err := errors.Join(os.Mkdir(data+"/db", 0o700), os.WriteFile(data+"/db/rows", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	run(t, func(r *rig) {
		r.stop()
		r.keeper = &fakeKeeper{copied: map[string]string{}}
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/app/cache", "/app/db"}}
		r.start()
		db := instance("db", func(i *workload.Instance) {
			i.Revision, i.Spec.Image = 2, "db"
			i.Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: data, Target: "/app"}}
		})
		r.applyPlan(db)
		r.after(time.Minute)
		if got := slices.Collect(maps.Keys(r.engine.named(db.ID).VolumeAt)); !slices.Equal(got, []string{"/app/cache"}) {
			t.Errorf("got volumes at %v, want one only at /app/cache", got)
		}
	})
}

func TestVolumeOfAContainerThatNeverRanIsListed(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/data"}}
		r.engine.images["db2"] = podman.Image{ID: "i-db2", Volumes: []string{"/data", "/cache"}}
		for _, image := range []string{"db", "db2", "db"} {
			r.applyPlan(instance("db", func(i *workload.Instance) { i.Spec.Image, i.Stopped = image, image == "db2" }))
			r.after(time.Minute)
		}
		for name := range r.engine.volumes {
			if r.Anonymous().Index(name) < 0 {
				t.Errorf("volume %s is in no list, so nothing deletes it", name)
			}
		}
	})
}

func TestReportOfAStopIncludesTheLastWrites(t *testing.T) {
	run(t, func(r *rig) {
		setUnwritten := func(unwritten bool) {
			r.editAnonymous(func(a Anonymous) Anonymous { a[0].Unwritten = unwritten; return a })
		}
		k := &fakeKeeper{check: func() { setUnwritten(false) }}
		r.stop()
		r.keeper = k
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/data"}}
		r.start()
		db := instance("db", func(i *workload.Instance) { i.Spec.Image = "db" })
		wantUnwritten := func(when string, want ...string) {
			t.Helper()
			r.applyPlan(db)
			r.after(time.Minute)
			if got := r.Statuses()[0].Unwritten; !slices.Equal(got, want) {
				t.Fatalf("%s: got the unwritten volumes %v, want %v", when, got, want)
			}
		}
		wantUnwritten("before it is watched")
		setUnwritten(true)
		wantUnwritten("while it is watched", "/data")
		db.Stopped = true
		wantUnwritten("after the stop")
		db.Stopped = false
		wantUnwritten("after another start")
		if want := []string{r.Anonymous()[0].Name}; !slices.Equal(k.seeded, want) {
			t.Errorf("got the seeded volumes %v, want %v", k.seeded, want)
		}
	})
}

func TestNewAppInheritsNothingFromARemovedOne(t *testing.T) {
	run(t, func(r *rig) {
		db := func(version string, revision, first int) workload.Instance {
			return instance("db", env("V", version), func(i *workload.Instance) {
				i.Revision, i.FirstRevision, i.Spec.Mounts = revision, first, []workload.Mount{{Type: workload.MountVolume, Target: "/data"}}
			})
		}
		volumeOf := func(i workload.Instance) string {
			r.applyPlan(i)
			r.after(time.Minute)
			return r.engine.named(i.ID).VolumeAt["/data"]
		}
		old := volumeOf(db("1", 1, 0))
		held := db("2", 2, 2)
		held.Hold = "waiting for another node"
		r.applyPlan(held)
		r.after(time.Minute)
		if got := r.sight(); len(got) > 0 {
			t.Errorf("while the new app waits: %v", got)
		}
		// Without the wait, no survey comes between the two containers.
		second, third := volumeOf(db("2", 2, 2)), volumeOf(db("3", 3, 3))
		list := r.Anonymous()
		if second == old || third == second || len(r.engine.volumes) != 3 || !list[list.Index(old)].Old() || !list[list.Index(second)].Old() {
			t.Errorf("the apps got %s, %s and %s of %+v", old, second, third, list)
		}
		if got := volumeOf(db("4", 4, 3)); got != third {
			t.Errorf("an update got %s, want %s", got, third)
		}
	})
}

// An update arrives while the first revision's image is still being pulled, so nothing is known of its volumes.
func TestTwoNewInstancesOfASlotGetOneVolume(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.images["db"] = podman.Image{ID: "i-db", Volumes: []string{"/data"}}
		withImage := func(i *workload.Instance) { i.Spec.Image = "db" }
		first := instance("db", env("V", "1"), withImage)
		second := instance("db", env("V", "2"), withImage)
		r.applyPlan(first, second)
		r.after(time.Minute)
		r.applyPlan(second)
		r.after(time.Minute)

		if got := len(r.engine.volumes); got != 1 {
			t.Errorf("got %d volumes, want 1", got)
		}
		mounted := r.engine.named(second.ID).VolumeAt["/data"]
		if list := r.Anonymous(); len(list) != 1 || list[0].Name != mounted || list[0].Old() {
			t.Errorf("got the records %+v, want only %s as the current volume", list, mounted)
		}
	})
}
