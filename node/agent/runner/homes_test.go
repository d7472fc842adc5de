package runner

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func housed(dir string, generation uint64) func(*workload.Instance) {
	return func(i *workload.Instance) {
		i.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
		i.Homes = map[string]workload.MountHome{"data": {Dir: dir, Generation: generation}}
	}
}

func TestRelocatedVolumeIsUsedOnlyWhenMounted(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "disk")
	runtest.OK(t, os.WriteFile(filepath.Join(root, "mountinfo"), []byte("1 1 8:1 / / rw - ext4 a rw\n"), 0o600))
	run(t, func(r *rig) {
		r.stop()
		r.opts.Paths = hostpath.New(hostpath.Options{
			Memory: &hostpath.Memory{}, Keep: func(hostpath.Memory) error { return nil }, Volumes: root, Etc: root, Mountinfo: filepath.Join(root, "mountinfo"),
		})
		r.start()
		db := instance("db", housed(dir, 1))
		expect := func(containers int, kind podman.MountType) {
			t.Helper()
			r.after(time.Minute)
			r.want("db", workload.StateRunning, "")
			if m := r.engine.named(db.ID).spec.Mounts[0]; r.engine.made[db.ID] != containers || m.Type != kind || m.CreatePath {
				t.Fatalf("container %d mounts %+v, want container %d with a %s", r.engine.made[db.ID], m, containers, kind)
			}
			if s := r.Statuses()[0]; s.NoVolumes != (kind == podman.MountBind) {
				t.Fatalf("NoVolumes is %t with a %s", s.NoVolumes, kind)
			}
		}
		r.applyPlan(db)
		r.after(time.Minute)
		r.want("db", workload.StatePending, "waiting for the disk")

		runtest.OK(t, os.Mkdir(dir, 0o755))
		r.Restart([]string{db.ID})
		expect(1, podman.MountVolume)

		// The volume is unmounted by hand, so Podman still counts the mount.
		point, stray := t.TempDir(), t.TempDir()
		runtest.OK(t, os.WriteFile(filepath.Join(stray, "file"), nil, 0o600))
		mountAt := func(point string, count int) {
			r.engine.mu.Lock()
			defer r.engine.mu.Unlock()
			for name, v := range r.engine.volumes {
				v.Mountpoint, v.MountCount = point, count
				r.engine.volumes[name] = v
			}
		}
		mountAt(point, 1)
		r.Restart([]string{db.ID})
		r.after(time.Minute)
		r.want("db", workload.StatePending, point+" was unmounted")
		mountAt(dir, 1)
		r.Restart([]string{db.ID})
		expect(1, podman.MountVolume)

		mountAt(point, 0)
		r.engine.mu.Lock()
		r.engine.volumes[homePrefix+"stray"] = podman.Volume{Name: homePrefix + "stray", Mountpoint: stray}
		r.engine.volumes["other"] = podman.Volume{Name: "other", Mountpoint: point}
		r.engine.mu.Unlock()
		runtest.OK(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
		r.applyPlan(instance("db", housed(dir, 2)))
		expect(2, podman.MountBind)
		if left := slices.Sorted(maps.Keys(r.engine.volumes)); !slices.Equal(left, []string{"other", homePrefix + "stray"}) {
			t.Errorf("volumes %q are left, want only the foreign one and the one with files", left)
		}

		r.powerCut(podman.StateExited)
		r.Apply([]workload.Instance{instance("db", housed("", 0))}, true) // a stale plan
		expect(2, podman.MountBind)
	})
}
