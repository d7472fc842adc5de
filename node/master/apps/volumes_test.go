package apps

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestDryRunShowsConversions(t *testing.T) {
	t.Parallel()
	for _, onDisk := range []bool{false, true} {
		c := startCluster(t, false)
		attic := c.ready("attic")
		for _, id := range []string{c.self, attic.ID} {
			c.change(id, func(n *topology.Node) { n.Format = topology.Format })
		}
		with := func(copies bool) workload.App {
			app := shop("a:1")
			app.Volumes = map[string]workload.Volume{"data": {}}
			app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
			if copies {
				app.Protections = map[string]workload.Protection{"data": {Copies: new(1)}}
			}
			return app
		}
		home := workload.Home{Node: attic.ID}
		if onDisk {
			home.Dir = "/disk"
		}
		c.Hooks.Homes = append(c.Hooks.Homes, func() map[string]workload.Home { return map[string]workload.Home{"piccolo-shop-data": home} })
		c.mustPutApp(with(onDisk))
		first, _, err := c.TryApp(with(onDisk), nil)
		if err != nil {
			t.Fatal(err)
		}
		putRow(t, c.opts.Plans, attic.ID, workload.Plan{Instances: first.Plans[attic.ID]})
		if tried, _, err := c.TryApp(with(onDisk), nil); err != nil || len(tried.Moves) != 0 {
			t.Errorf("on a disk: %t: unchanged: %+v, %v", onDisk, tried.Moves, err)
		}
		tried, _, err := c.TryApp(with(!onDisk), nil)
		if err != nil || len(tried.Moves) != 1 || tried.Moves[0].FromName != "attic" || !strings.Contains(tried.Moves[0].Why, "volume data is copied") {
			t.Errorf("on a disk: %t: converted: %+v, %v", onDisk, tried.Moves, err)
		}
	}
}
