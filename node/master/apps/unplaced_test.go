package apps

import (
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestUnplacedInstancesAreCached(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	put := func(replicas int) {
		t.Helper()
		app := shop("docker.io/library/web:1")
		app.Services[0].Replicas = replicas
		c.mustPutApp(app)
		list := c.unplacedInstances()
		if len(list) != replicas {
			t.Fatalf("without a ready node, %d instances are unplaced, want %d", len(list), replicas)
		}
	}
	put(1)
	put(2)
	runtest.Until(t, "two calls share a schedule", func() bool {
		first, second := c.unplacedInstances(), c.unplacedInstances()
		return &first[0] == &second[0]
	})
}
