package apps

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// A service whose node is removed with its volume waits, names that node,
// and starts elsewhere only after the user confirms.
func TestServiceWaitsForTheVolumeOfARemovedNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	shed := c.ready("shed")
	app := shop("a:1")
	app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
	app.Volumes = map[string]workload.Volume{"data": {}}
	c.mustPutApp(app)
	is := func(want string) func() string {
		return func() string {
			list := c.Instances("shop")
			if len(list) != 1 || !strings.HasPrefix(list[0].NodeName+": "+list[0].Reason, want) {
				return fmt.Sprintf("the instances are %+v, want %s", list, want)
			}
			return ""
		}
	}
	runtest.Eventually(t, "it is planned", is("shed: "))
	c.ready("barn")

	ops := c.OpsLeave(shed)
	ops = append(ops, c.opts.Nodes.Collection.OpDelete(shed.ID, store.AnyRevision), c.opts.Plans.Collection.OpDelete(shed.ID, store.AnyRevision))
	if _, err := c.opts.Store.Commit(t.Context(), ops...); err != nil {
		t.Fatal(err)
	}
	runtest.Eventually(t, "it waits for its volume", is(": its volume shop/data was on removed node shed"))
	if missed, err := c.StartWithout(t.Context(), "shop", Change{}); err != nil || !missed {
		t.Errorf("StartWithout = %v, %v; want true, nil", missed, err)
	}
	runtest.Eventually(t, "it starts elsewhere", is("barn: "))
}

// A removed node may have had only an old copy of a volume. If the record of that copy outlasted the volume, a new app
// with the same name would wait for it.
func TestVolumeWithAHomeOnAMemberIsNotMissing(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	shed, barn := c.ready("shed"), c.ready("barn")
	homes := map[string]workload.Home{
		"piccolo-shop-moved":   {Node: barn.ID},
		"piccolo-shop-moving":  {Node: barn.ID, Wait: "moving its data"},
		"piccolo-shop-stayed":  {Node: shed.ID},
		"piccolo-shop-strayed": {Node: "n-000000000099"},
		"piccolo-shop-unmoved": {Restore: "restore a backup"},
	}
	c.Hooks.Homes = append(c.Hooks.Homes, func() map[string]workload.Home { return homes })
	volumes := slices.Sorted(maps.Keys(homes))
	for _, n := range []topology.Node{shed, barn} {
		putRow(t, c.opts.Reports, n.ID, workload.Report{Node: n.ID, Complete: true, Volumes: volumes})
	}

	ops := c.OpsLeave(shed)
	removed, err := c.opts.Store.Commit(t.Context(), ops...)
	runtest.OK(t, err)
	runtest.OK(t, c.left.Wait(t.Context(), removed))
	c.change(shed.ID, func(n *topology.Node) { n.Status = topology.StatusTerminating })

	runtest.Eventually(t, "only the moved volume is forgotten", func() string {
		s, err := c.Situation()
		if err != nil {
			return err.Error()
		}
		got := slices.Sorted(maps.Keys(s.Left[0].Volumes))
		if want := volumes[1:]; !slices.Equal(got, want) {
			return fmt.Sprintf("got the missing volumes %q, want %q", got, want)
		}
		return ""
	})
}

// The volume that another node is about to make for its own instance
// is not taken for that of a removed node.
func TestNewVolumeDoesNotReplaceARemovedNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	shed, barn := c.ready("shed"), c.ready("barn")
	app := shop("a:1")
	app.Services[0].Replicas = 2
	app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
	app.Volumes = map[string]workload.Volume{"data": {}}
	c.mustPutApp(app)
	runtest.Eventually(t, "each node has an instance", func() string {
		for _, n := range []topology.Node{shed, barn} {
			if plan, _ := c.opts.Plans.Get(n.ID); len(plan.Value.Instances) != 1 {
				return fmt.Sprintf("%s has %+v", n.Name, plan.Value.Instances)
			}
		}
		return ""
	})
	ops := c.OpsLeave(shed)
	ops = append(ops, c.opts.Nodes.Collection.OpDelete(shed.ID, store.AnyRevision), c.opts.Plans.Collection.OpDelete(shed.ID, store.AnyRevision))
	removed, err := c.opts.Store.Commit(t.Context(), ops...)
	runtest.OK(t, err)
	report := workload.Report{Node: barn.ID, Complete: true, Volumes: []string{"piccolo-shop-data"}}
	reported, _, err := c.opts.Reports.Collection.Put(t.Context(), barn.ID, report)
	runtest.OK(t, err)
	runtest.OK(t, errors.Join(c.opts.Nodes.Wait(t.Context(), removed), c.left.Wait(t.Context(), removed), c.opts.Reports.Wait(t.Context(), reported)))
	if left := c.MissingData(); len(left) != 1 || len(left[0].Volumes) != 1 {
		t.Errorf("missing are %+v, want the volume of shed", left)
	}
}

// A service that wrote to paths of a removed node reports that on its next node,
// even if it still appears to run on the old one for a while.
func TestFilesLeftOnARemovedNodeAreReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	shed := c.ready("shed")
	app := shop("a:1")
	app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: "/srv/db", Target: "/data"}}
	c.mustPutApp(app)
	on := func(node string) (out []workload.Instance) {
		plan, _ := c.opts.Plans.Get(node)
		return plan.Value.Instances
	}
	runtest.Until(t, "it is planned", func() bool { return len(on(shed.ID)) != 0 })
	i := on(shed.ID)[0]
	report := workload.Report{Node: shed.ID, Complete: true, Instances: []workload.InstanceStatus{{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, State: workload.StateRunning}}}
	putRow(c.t, c.opts.Reports, shed.ID, report)
	barn := c.ready("barn")
	ops := c.OpsLeave(shed)
	if _, err := c.opts.Store.Commit(t.Context(), ops...); err != nil { // the news of the node come later
		t.Fatal(err)
	}
	c.Replan()
	c.change(shed.ID, func(n *topology.Node) { n.Status = topology.StatusTerminating })
	runtest.Eventually(t, "the service reports where its files are", func() string {
		if list := on(barn.ID); len(list) != 1 || list[0].DataOn != "shed" {
			return fmt.Sprintf("the plan is %+v", list)
		}
		return ""
	})
	if left := c.MissingData(); len(left) != 1 || len(left[0].Slots) != 1 {
		t.Errorf("left are %+v", left)
	}
}
