package runner

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestRenumberedDeviceRecreatesContainer: the container is recreated before its next start, and only then. It is kept
// if its device is missing, in which case it waits, or if its device numbers are unknown.
func TestRenumberedDeviceRecreatesContainer(t *testing.T) {
	stick := filepath.Join(t.TempDir(), "stick")
	plug := func(device string) {
		t.Helper()
		_ = os.Remove(stick)
		if err := os.Symlink(device, stick); err != nil {
			t.Fatal(err)
		}
	}
	plug("/dev/null")
	run(t, func(r *rig) {
		i := instance("radio", func(i *workload.Instance) {
			i.Spec.Devices = []workload.Device{{Source: stick, Target: "/dev/radio"}}
		})
		r.applyPlan(i)
		r.after(time.Minute)
		for _, step := range []struct {
			device  string
			numbers string
			made    int
		}{{"/dev/null", "1:3", 1}, {"/dev/zero", "1:5", 2}, {"/dev/zero", "1:5", 2}, {"/dev/gone", "1:5", 2}, {"/dev/zero", "1:5", 2}, {"/dev/null", "1:3", 3}} {
			plug(step.device)
			r.engine.edit(func() {
				if c := r.engine.find(i.ID); c.State == podman.StateRunning {
					r.engine.finish(c, 1)
				}
			})
			r.after(2 * time.Minute)
			if step.device == "/dev/gone" {
				r.want("radio", workload.StatePending, "device "+stick+" is missing; plug it in")
			} else {
				r.want("radio", workload.StateRunning, "")
			}
			if n, has := r.count("create"), r.engine.find(i.ID).Labels[workload.LabelDevices]; n != step.made || has != step.numbers {
				t.Errorf("%s: %d containers, the last with the device %s; want %d, %s", step.device, n, has, step.made, step.numbers)
			}
		}
		plug("/dev/zero")
		r.engine.edit(func() {
			c := r.engine.find(i.ID)
			delete(c.Labels, workload.LabelDevices)
			r.engine.finish(c, 1)
		})
		r.after(2 * time.Minute)
		r.want("radio", workload.StateRunning, "")
		if n := r.count("create"); n != 3 {
			t.Errorf("one without the label: %d containers, want 3", n)
		}
	})
}
