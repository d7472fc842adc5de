package volume

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

func TestEmptyStartOfAMovedVolumeAvoidsItsOldCopy(t *testing.T) {
	c, first, _, _ := startBackedUpShop(t)
	admin := c.As(auth.RoleAdmin)
	var removed, spare *board
	for _, b := range c.boards {
		switch {
		case b == first:
		case removed == nil && b.Node != c.Main:
			removed = b
		default:
			spare = b
		}
	}
	setSpare := func(status topology.NodeStatus) {
		_, err := api.PatchNode.Call(t.Context(), admin, api.NodeChange{Node: spare.Name, Patch: api.NodePatch{Status: &status}})
		c.Must(err)
	}
	c.Must(c.move(t.Context(), removed)())
	removed.Lose()
	c.Skip(time.Minute)
	_, err := api.RemoveNode.Call(t.Context(), admin, removed.ID)
	c.Must(err)
	start := api.StartRequest{App: "shop", Empty: true, IgnoreNewer: true}

	setSpare(topology.StatusMaintenance)
	_, err = api.StartApp.Call(t.Context(), admin, start)
	c.WantError(err, api.KindConflict, "cannot start empty on node "+first.Name+", which has an old copy")
	if len(c.server.MissingData()) == 0 {
		t.Error("the refused command has given up the app's data")
	}

	setSpare(topology.StatusReady)
	runtest.Until(t, "the node is Ready", func() bool { return spare.Record().Status == topology.StatusReady })
	_, err = api.StartApp.Call(t.Context(), c.As(auth.RoleOperator, "blog"), start)
	c.WantError(err, api.KindDenied, "only for blog")
	before, _, _ := c.server.Rollout("shop")
	started, err := api.StartApp.Call(t.Context(), c.As(auth.RoleOperator, "shop"), start)
	c.Must(err)
	if started.Generation <= before.Generation {
		t.Errorf("generation = %d, want more than %d, so that the client ignores the status from before the start",
			started.Generation, before.Generation)
	}
	c.wantRunning(spare)
}
