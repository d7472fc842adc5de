package runner

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestNameOfAnotherAppIsNotReused: db-data of app shop and data of app shop-db have one name on a board, also after
// shop-db is removed.
func TestNameOfAnotherAppIsNotReused(t *testing.T) {
	const name = "piccolo-shop-db-data"
	volume := func(v workload.Volume) func(*workload.Instance) {
		return func(i *workload.Instance) {
			i.Volumes, i.Spec.Mounts = map[string]workload.Volume{"db-data": v}, []workload.Mount{{Type: workload.MountVolume, Source: "db-data", Target: "/data"}}
		}
	}
	run(t, func(r *rig) {
		theirs := map[string]string{workload.LabelApp: "shop-db"}
		r.engine.edit(func() {
			r.engine.volumes[name], r.engine.networks[name] = podman.Volume{Name: name, Labels: theirs}, podman.Network{Name: name, Labels: theirs}
		})
		named, plain := instance("named", volume(workload.Volume{Name: name})), instance("plain")
		r.applyPlan(named, plain, instance("mounts", volume(workload.Volume{})), instance("joins", func(i *workload.Instance) {
			i.Networks, i.Spec.Networks = map[string]workload.Network{"db-data": {}}, []workload.NetworkUse{{Name: "db-data"}}
		}))
		r.after(time.Minute)
		r.want("mounts", workload.StateBackOff, "volume "+name+" on this node belongs to another app")
		r.want("joins", workload.StateBackOff, "network "+name+" on this node belongs to another app")
		r.want("named", workload.StateRunning, "")
		if n := r.count("create"); n != 2 {
			t.Errorf("%d containers were created", n)
		}
		if a, b := r.engine.find(named.ID).Labels, r.engine.find(plain.ID).Labels; a[workload.LabelHostAccess] == "" || b[workload.LabelHostAccess] != "" {
			t.Errorf("labels with host access: %v; without: %v", a, b)
		}
	})
}
