package runner

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// A network's parent is provided before the container is created, and again after a reboot.
func TestParentInterfaceIsProvidedFirst(t *testing.T) {
	run(t, func(r *rig) {
		var possible, exists atomic.Bool
		r.stop()
		r.opts.EnsureParent = func(name string) error {
			if exists.Store(possible.Load() && name == "eth0.20"); !exists.Load() {
				return errors.New("cannot create VLAN " + name)
			}
			return nil
		}
		r.start()
		web := instance("web", func(i *workload.Instance) {
			i.Networks = map[string]workload.Network{"lan": {Driver: "macvlan", DriverOpts: map[string]string{"parent": "eth0.20"}}}
			i.Spec.Networks = []workload.NetworkUse{{Name: "lan"}}
		})
		r.applyPlan(web)
		r.after(time.Minute)
		r.want("web", workload.StateBackOff, "cannot create VLAN eth0.20")
		possible.Store(true)
		r.after(10 * time.Minute)
		r.want("web", workload.StateRunning, "")

		exists.Store(false)
		r.powerCut(podman.StateExited)
		r.applyPlan(web)
		r.after(time.Minute)
		if r.want("web", workload.StateRunning, ""); !exists.Load() || r.count("create") != 1 {
			t.Errorf("after a reboot: VLAN exists: %t, %d containers created", exists.Load(), r.count("create"))
		}
	})
}

func TestRepeatedSuccessSuggestsNoRestart(t *testing.T) {
	run(t, func(r *rig) {
		r.behave("seed", life{runs: time.Second})
		r.applyPlan(instance("seed"))
		for range 600 {
			if r.after(100 * time.Millisecond); r.status("seed").State == workload.StateBackOff {
				break
			}
		}
		r.want("seed", workload.StateBackOff, `set restart: "no"`)
	})
}
