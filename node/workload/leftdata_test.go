package workload_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// A removed node's volume is missing until it appears on a node that did not have it before. One volume resolves only
// one loss.
func TestRemovedNodesDataIsMissingUntilItReturns(t *testing.T) {
	t.Parallel()
	on := func(id, name string, has ...string) workload.NodeVolumes {
		return workload.NodeVolumes{Node: topology.Node{ID: id, Name: name}, Has: has}
	}
	leaves := func(id, name string, others ...workload.NodeVolumes) workload.LeftData {
		i := workload.Instance{App: "shop", Service: "db", Slot: "1", Volumes: map[string]workload.Volume{"data": {}}, Spec: workload.ContainerSpec{Mounts: []workload.Mount{
			{Type: workload.MountVolume, Source: "data"}, {Type: workload.MountBind, Source: "/srv/db"}, {Type: workload.MountBind, Source: "/dev/snd"},
		}}}
		return workload.Leaves(topology.Node{ID: id, Name: name}, time.Time{}, nil, []workload.Instance{i}, others)
	}
	const volume = "piccolo-shop-data"
	older := on("n-1", "board1", volume)
	three, four := leaves("n-3", "board3", older), leaves("n-4", "board4", older)
	never := func(string) bool { return false }
	missed := func(left []workload.LeftData) (out []string) {
		for _, d := range left {
			if _, ok := d.Volumes[volume]; ok {
				out = append(out, d.Name)
			}
			out = append(out, d.Slots...)
		}
		return out
	}
	left := []workload.LeftData{three, four}
	for _, c := range []struct {
		name string
		have []workload.NodeVolumes
		want []string
	}{
		{"no node has returned", []workload.NodeVolumes{older}, []string{"board3", "shop/db/1", "board4", "shop/db/1"}},
		{"it is seen still", []workload.NodeVolumes{older, on("n-3", "board3", volume)}, []string{"board3", "shop/db/1", "board4", "shop/db/1"}},
		{"another board has it", []workload.NodeVolumes{older, on("n-5", "board5", volume)}, []string{"shop/db/1", "board4", "shop/db/1"}},
		{"the same board is back", []workload.NodeVolumes{older, on("n-5", "board4", volume)}, []string{"board3", "shop/db/1", "shop/db/1"}},
		{"both are", []workload.NodeVolumes{older, on("n-5", "board4", volume), on("n-6", "board3", volume)}, []string{"shop/db/1", "shop/db/1"}},
	} {
		now := workload.StillMissing(left, c.have, never)
		if diff := cmp.Diff(c.want, missed(now)); diff != "" {
			t.Errorf("%s: missing data (-want +got):\n%s", c.name, diff)
		}
		if diff := cmp.Diff(missed(now), missed(workload.StillMissing(now, c.have, never))); diff != "" {
			t.Errorf("%s: a second call changed the result (-first +second):\n%s", c.name, diff)
		}
	}
	if d := three.Without("shop", []string{volume}); !d.Empty() {
		t.Errorf("missing data after the app starts without it = %+v, want none", d)
	}
	if d := three.Without("sho", nil); d.Empty() {
		t.Error("starting another app without its data cleared this app's record")
	}
}
