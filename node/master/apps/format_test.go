package apps

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// What a master, or a node that has to run it, does not know is refused
// on every way to an app, and the boards are named.
func TestAppThatOlderNodesCannotRunIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	board := c.ready("board")
	deploy := func() error {
		_, _, err := c.PutApp(t.Context(), shop("a:1"), Change{By: "admin", Reason: "deploy"})
		return err
	}
	if err := deploy(); err != nil {
		t.Fatal(err)
	}
	older := func(id string, format int) { c.change(id, func(n *topology.Node) { n.Format = format }) }
	for id, name := range map[string]string{c.self: "main", board.ID: "board"} {
		older(id, -1)
		_, _, scaled := c.ReviseApp(t.Context(), "shop", Change{By: "admin", Reason: "scale"}, func(app *workload.App) error {
			app.Services[0].Replicas++
			return nil
		})
		_, restarted := c.EditApp(t.Context(), "shop", Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
			r.Turns = map[string]int{"web": 1}
			return nil
		})
		_, _, tried := c.TryApp(shop("a:2"), nil)
		for way, err := range map[string]error{"deploy": deploy(), "scale": scaled, "restart": restarted, "dry run": tried} {
			var e *topology.OutdatedError
			if !errors.As(err, &e) || !slices.Equal(e.Nodes, []string{name}) {
				t.Errorf("%s with an older %s: %v", way, name, err)
			}
		}
		if _, err := c.EditApp(t.Context(), "shop", Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
			r.Stopped = !r.Stopped
			return nil
		}); err != nil {
			t.Errorf("stop with an older %s: %v", name, err)
		}
		older(id, 0)
		if err := deploy(); err != nil { // starts it
			t.Errorf("after the upgrade of %s: %v", name, err)
		}
	}
}

// A node that knows neither removed nodes' data nor former names is no master
// as long as there are any.
func TestOlderNodeCannotBeMasterOfNewerData(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	board := c.ready("board")
	is := func(when string, refused bool) {
		t.Helper()
		if err := c.CheckMasterFormat(topology.Node{Name: "old"}); errors.Is(err, topology.ErrOutdated) != refused {
			t.Errorf("%s, an older node as a master: %v", when, err)
		}
		if err := c.CheckMasterFormat(topology.Node{Name: "new", Format: topology.Format}); err != nil {
			t.Errorf("%s, a node of today as a master: %v", when, err)
		}
	}
	is("with nothing special", false)
	c.change(board.ID, func(n *topology.Node) { n.FormerNames = []string{"plank"} })
	is("with a former name", true)
	c.change(board.ID, func(n *topology.Node) { n.FormerNames = nil })
	is("without it", false)
	left := workload.LeftData{Node: "n-shed", Name: "shed", Volumes: map[string]workload.LeftVolume{"piccolo-shop-data": {}}}
	putRow(t, c.left, left.Node, left)
	is("with data on a removed node", true)
}

// The first release left these options out, and so does a
// cluster that has such a node yet. They are back with the next deployment.
func TestTmpfsOptionsAreDroppedForOlderNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	board := c.ready("board")
	app := shop("a:1")
	app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountTmpfs, Target: "/tmp", Options: []string{"noexec"}}}
	for _, old := range []string{c.self, board.ID} {
		for _, id := range []string{c.self, board.ID} {
			c.change(id, func(n *topology.Node) { n.Format = topology.Format })
		}
		if got, notes := c.Adapt(app); len(notes) > 0 || len(got.Services[0].Spec.Mounts[0].Options) != 1 {
			t.Errorf("without older nodes: %+v, %q", got.Services[0].Spec.Mounts, notes)
		}
		c.change(old, func(n *topology.Node) { n.Format = 0 })
		got, notes := c.Adapt(app)
		if len(notes) != 1 || !strings.HasPrefix(notes[0], "ignoring tmpfs options (noexec)") {
			t.Errorf("the notes are %q", notes)
		}
		if _, _, err := c.PutApp(t.Context(), got, Change{By: "admin", Reason: "deploy"}); err != nil {
			t.Error(err)
		}
	}
	app.Services[0].Spec.NetworkMode = "service:vpn"
	if got, notes := c.Adapt(app); len(notes) > 0 || len(got.Services[0].Spec.Mounts[0].Options) != 1 {
		t.Errorf("what is refused anyhow is changed: %+v, %q", got.Services[0].Spec.Mounts, notes)
	}
}
