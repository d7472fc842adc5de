package apps

import (
	"errors"
	"slices"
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
