package apps

import (
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestConstraintAwayFromVolume: a deploy and a dry run refuse it, and name the volume's board.
func TestConstraintAwayFromVolume(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	attic := c.ready("attic")
	c.ready("barn")
	on := func(board string) workload.App {
		app := shop("a:1")
		app.Volumes = map[string]workload.Volume{"data": {}}
		app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
		app.Services[0].Placement.Constraints = []workload.Constraint{{Key: "node.hostname", Value: board}}
		return app
	}
	c.mustPutApp(on("attic"))
	runtest.Until(t, "it is placed", func() bool {
		plan, _ := c.opts.Plans.Get(attic.ID)
		return len(plan.Value.Instances) != 0
	})
	_, _, tried := c.TryApp(on("barn"), nil)
	_, _, put := c.PutApp(t.Context(), on("barn"), "admin", "deploy")
	for _, err := range []error{tried, put} {
		if !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), "its volume data is on attic, which does not meet node.hostname==barn") {
			t.Errorf("%v", err)
		}
	}
	if n := len(c.Revisions("shop")); n != 1 {
		t.Errorf("%d revisions", n)
	}
}
