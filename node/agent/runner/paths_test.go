package runner

import (
	"fmt"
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

// TestInstanceWaitsForItsDisk: an instance whose disk is not there waits and says for which, with a container and
// without one; none is made in its place.
func TestInstanceWaitsForItsDisk(t *testing.T) {
	dir := t.TempDir()
	disk := filepath.Join(dir, "usb")
	write := func(name, text string) {
		runtest.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	mount := func(there bool) {
		text := "1 1 8:1 / / rw - ext4 a rw\n"
		if there {
			text += fmt.Sprintf("2 1 8:2 / %s rw - ext4 b rw\n", disk)
		}
		write("mountinfo", text)
	}
	runtest.OK(t, os.Mkdir(disk, 0o755))
	write("fstab", "UUID=1 "+disk+" ext4 nofail 0 2\n")
	mount(false)
	run(t, func(r *rig) {
		r.stop()
		r.opts.Paths = hostpath.New(hostpath.Options{
			Memory: &hostpath.Memory{}, Keep: func(hostpath.Memory) error { return nil }, Volumes: dir, Etc: dir, Mountinfo: filepath.Join(dir, "mountinfo"),
		})
		r.start()
		db := instance("db", func(i *workload.Instance) {
			i.Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: disk, Target: "/data", CreatePath: true}}
		})
		r.applyPlan(db)
		r.after(time.Minute)
		r.want("db", workload.StatePending, disk+" is not mounted")

		mount(true)
		r.Restart([]string{db.ID})
		r.after(time.Minute)
		r.want("db", workload.StateRunning, "")

		mount(false)
		r.powerCut(podman.StateExited)
		r.applyPlan(db)
		r.after(time.Minute)
		if s := r.want("db", workload.StatePending, disk+" is not mounted"); s.Failures != 0 {
			t.Errorf("waiting for a disk counts as %d failures", s.Failures)
		}
		mount(true)
		r.Restart([]string{db.ID})
		r.after(time.Minute)
		r.want("db", workload.StateRunning, "")
		if r.engine.made[db.ID] != 1 {
			t.Errorf("%d containers were made of it, want 1", r.engine.made[db.ID])
		}

		mount(false)
		r.applyPlan(instance("db", func(i *workload.Instance) { i.Spec.Mounts, i.Spec.Env = db.Spec.Mounts, map[string]string{"V": "2"} }))
		r.after(time.Minute)
		want := "kept until its replacement can start: " + disk + " is not mounted"
		if !slices.ContainsFunc(r.Statuses(), func(s workload.InstanceStatus) bool { return s.ID == db.ID && s.Reason == want }) {
			t.Errorf("the old one does not say %q: %+v", want, r.Statuses())
		}
	})
}

// TestManualVolumeChangesAreReported: a volume that the user creates or removes with podman is reported, because a
// service is placed on the node that has its volume.
func TestManualVolumeChangesAreReported(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := newRig(t)
	r.opts.Paths = hostpath.New(hostpath.Options{
		Memory: &hostpath.Memory{}, Keep: func(hostpath.Memory) error { return nil }, Volumes: filepath.Join(dir, "volumes"), Etc: dir,
	})
	runtest.OK(t, os.Mkdir(filepath.Join(dir, "volumes"), 0o700))
	defer runtest.Run(t, "the paths", r.opts.Paths.Run)()
	r.start()
	defer func() { r.stop() }()
	wantReported := func(want ...string) {
		t.Helper()
		runtest.Eventually(t, fmt.Sprintf("the volumes are %v", want), func() string {
			if got := r.Volumes(); !slices.Equal(got, want) {
				return fmt.Sprint(got)
			}
			return ""
		})
	}
	data := filepath.Join(dir, "volumes/data")
	r.engine.edit(func() { r.engine.volumes["data"] = podman.Volume{Name: "data"} })
	runtest.OK(t, os.Mkdir(data, 0o700))
	wantReported("data")
	r.engine.edit(func() { delete(r.engine.volumes, "data") })
	runtest.OK(t, os.Remove(data))
	wantReported()
}
