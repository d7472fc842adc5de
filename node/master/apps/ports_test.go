package apps

import (
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestPortLimitCountsAllApps: the ports of all apps count together, and an app's own only once.
func TestPortLimitCountsAllApps(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	ranges := make([][]workload.PublishedPort, 4)
	for i := range maxPorts {
		ranges[i%4] = append(ranges[i%4], tcp(10000+i)...)
	}
	if err := errors.Join(c.deploy(named("phone", ranges[:3]...)), c.deploy(named("phone", ranges...))); err != nil {
		t.Fatalf("at the limit: %v", err)
	}
	if err := c.deploy(named("shop", tcp(80))); !errors.Is(err, topology.ErrClusterFull) || !strings.Contains(err.Error(), "2001 ports") {
		t.Errorf("past the limit: %v", err)
	}
	if err := c.deploy(named("shop", []workload.PublishedPort{{HostPort: 80, ContainerPort: 80, Protocol: "tcp", OwnNode: true}})); err != nil {
		t.Errorf("a port of one board: %v", err)
	}
}
