package runner

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestDamagedImageIsPulledAgain: where the disk may have spoilt an image, it is checked, fetched again if it is
// damaged, and the container is recreated; once.
func TestDamagedImageIsPulledAgain(t *testing.T) {
	broken := func(says string) error { return fmt.Errorf("do it: %w: %s", podman.ErrRejected, says) }
	for what, spoil := range map[string]func(r *rig){
		"it cannot be looked up": func(r *rig) {
			r.engine.fails["image app"] = broken("stat /var/lib/containers/storage/overlay/a99a: no such file or directory")
		},
		"no container can be made": func(r *rig) {
			r.engine.fails["create "+instance("web").ID] = broken("creating container storage: creating read-write layer")
		},
		"no container can be started": func(r *rig) {
			r.engine.fails["start "+instance("web").ID] = broken("mount /var/lib/containers/storage/overlay/a99a: input/output error")
		},
		"its program is empty": func(r *rig) {
			r.engine.lives["web"] = life{runs: 10 * time.Millisecond, code: 1, says: []string{"exec container process `/app`: Exec format error"}}
		},
	} {
		t.Run(what, func(t *testing.T) {
			run(t, func(r *rig) {
				var looked atomic.Int64
				r.engine.edit(func() {
					spoil(r)
					r.engine.suspected = func() {
						looked.Add(1)
						clear(r.engine.fails)
						clear(r.engine.lives)
					}
				})
				r.applyPlan(instance("web"))
				r.after(time.Minute)
				r.want("web", workload.StateRunning, "")
				if looked.Load() != 1 {
					t.Errorf("the image was looked at %d times", looked.Load())
				}
			})
		})
	}
}

// TestImageIsNotVerifiedRepeatedly: an image that stays damaged is not verified over and over, and other failures
// trigger no verification.
func TestImageIsNotVerifiedRepeatedly(t *testing.T) {
	for says, want := range map[string]int64{"creating container storage: bad message": 1, "device /dev/gpiochip7 does not exist": 0} {
		t.Run(says, func(t *testing.T) {
			run(t, func(r *rig) {
				var looked atomic.Int64
				r.engine.edit(func() {
					r.engine.fails["create "+instance("web").ID] = fmt.Errorf("make it: %w: %s", podman.ErrRejected, says)
					r.engine.suspected = func() { looked.Add(1) }
				})
				r.applyPlan(instance("web"))
				r.after(checkAgain - time.Minute)
				if r.status("web").State == workload.StateStarting { // the delays are random, so an attempt may be running
					r.after(time.Second)
				}
				if s := r.want("web", workload.StateBackOff, says); looked.Load() != want || s.Failures < 10 {
					t.Errorf("after %d failures the image was looked at %d times", s.Failures, looked.Load())
				}
				r.after(checkAgain)
				if looked.Load() != 2*want {
					t.Errorf("later: %d times", looked.Load())
				}
			})
		})
	}
}

// TestDamagedContainersAreRecreated: containers that a power cut has left half written are recreated without a pause
// and without reading their image; if that does not help, the image is looked at.
func TestDamagedContainersAreRecreated(t *testing.T) {
	for what, spoilt := range map[string]bool{"the containers": false, "their image too": true} {
		t.Run(what, func(t *testing.T) {
			run(t, func(r *rig) {
				plan := []workload.Instance{instance("web"), instance("store"), instance("lamp")}
				r.applyPlan(plan...)
				r.after(time.Second)
				r.stop()
				var looked atomic.Int64
				r.engine.edit(func() {
					for _, b := range r.engine.boxes {
						b.State, b.PID, b.damaged = podman.StateCreated, 0, true
						r.engine.fails["inspect "+b.ID] = fmt.Errorf("%w: getting graph driver info", podman.ErrRejected)
					}
					r.engine.spoilt = spoilt
					r.engine.networks = map[string]podman.Network{} // their files are empty
					r.engine.suspected = func() {
						looked.Add(1)
						r.engine.spoilt = len(r.engine.boxes) > 0 // it cannot be replaced while a container has it
					}
				})
				r.start()
				r.applyPlan(plan...)
				if spoilt {
					r.after(10 * time.Second)
				} else {
					r.after(firstDelay / 2)
				}
				for _, i := range plan {
					if s := r.want(i.Service, workload.StateRunning, ""); !spoilt && s.Failures != 0 {
						t.Errorf("%s counts %d failures", i.Service, s.Failures)
					}
				}
				if got := looked.Load() > 0; got != spoilt {
					t.Errorf("the image was looked at: %t", got)
				}
			})
		})
	}
}

// TestLostNetworkIsRecreated: a network whose file a power cut has emptied is recreated for the containers that are
// whole.
func TestLostNetworkIsRecreated(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", func(i *workload.Instance) { i.Spec.Networks = []workload.NetworkUse{{Name: "front"}} })
		r.applyPlan(web)
		r.after(time.Second)
		r.stop()
		r.engine.edit(func() {
			for _, b := range r.engine.boxes {
				b.State, b.PID = podman.StateCreated, 0
			}
			r.engine.networks = map[string]podman.Network{}
		})
		r.start()
		r.applyPlan(web)
		r.after(firstDelay / 2)
		r.want("web", workload.StateRunning, "")
		if n := r.count("create"); n != 1 {
			t.Errorf("%d containers were made", n)
		}
	})
}

// TestFailureAfterPowerCutVerifiesImage checks that any failure causes a verification if a power cut may have
// interrupted the image's pull.
func TestFailureAfterPowerCutVerifiesImage(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web"))
		r.after(time.Second)
		r.engine.edit(func() {
			r.engine.lives["web"] = life{runs: 10 * time.Millisecond, code: 1}
			r.engine.suspected = func() { clear(r.engine.lives) }
		})
		r.opts.Unverified = func(string) bool { return true }
		r.powerCut(podman.StateExited)
		r.applyPlan(instance("web"))
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
	})
}
