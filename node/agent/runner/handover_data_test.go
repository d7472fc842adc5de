package runner

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func writesVolume(i *workload.Instance) {
	i.Volumes = map[string]workload.Volume{"data": {}}
	i.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
}

func newerImage(i *workload.Instance) { i.Spec.Image = "app:2" }

// The old container serves while its heir's image is missing, also across a restart of the daemon.
func TestRenamedServiceStartsAfterTheOldOneIsGone(t *testing.T) {
	for name, restart := range map[string]bool{"same daemon": false, "restarted daemon": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				old, heir := instance("db", writesVolume), instance("database", writesVolume, newerImage)
				r.applyPlan(old)
				r.after(time.Second)
				r.applyPlan(heir)
				r.after(time.Minute)
				if restart {
					r.stop()
					r.start()
					r.applyPlan(heir)
					r.after(time.Minute)
				}
				if got := r.sight(); !slices.Equal(got, []string{old.ID + " running run 1"}) {
					t.Errorf("without the image: got %v, want the old container running", got)
				}
				r.engine.edit(func() { r.engine.images["app:2"] = podman.Image{ID: "i-2"} })
				r.after(2 * longestDelay)
				want := []string{"create db", "stop db", "remove db", "create database"}
				if got := r.order("create", "stop", "remove"); !slices.Equal(got, want) {
					t.Errorf("got %v, want %v", got, want)
				}
			})
		})
	}
}

func TestSharedVolumeDoesNotWaitForAnotherServicesUpdate(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web", writesVolume))
		r.after(time.Second)
		r.applyPlan(instance("web", writesVolume, newerImage), instance("worker", writesVolume))
		r.after(time.Second)
		r.want("worker", workload.StateRunning, "")
	})
}
