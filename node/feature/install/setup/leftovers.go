package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// leftoverGrace is how long a former cluster's container may take to stop.
const leftoverGrace = 10 * time.Second

// clearLeftovers removes the containers and networks of former clusters from a board that has just entered this
// cluster, because they hold addresses, names and ports that new apps need. It keeps volumes and returns warnings for
// the user.
func clearLeftovers(ctx context.Context, o config.Options, cluster string) []string {
	o = o.WithDefaults()
	if network.RangeHere().IsValid() || o.DataDir != config.DefaultDataDir && Member(config.Options{}) == nil {
		return nil // they may belong to another node on this machine
	}
	removed, err := removeForeign(ctx, o, cluster)
	switch {
	case err != nil:
		return []string{fmt.Sprintf("containers or networks of a former cluster may remain and block new apps: %v "+
			"(see: podman ps -a --filter label=%s)", err, workload.LabelCluster)}
	case removed > 0:
		return []string{fmt.Sprintf("removed the containers of a former cluster (%d); their volumes were kept "+
			"(see: podman volume ls)", removed)}
	}
	return nil
}

// removeForeign removes the containers and networks of all other clusters, and returns the number of containers
// removed.
func removeForeign(ctx context.Context, o config.Options, cluster string) (int, error) {
	engine, err := podman.New(podman.Options{Socket: o.PodmanSocket, Logger: o.Logger})
	if err != nil {
		return 0, err
	}
	defer engine.Close()
	foreign := func(labels map[string]string) bool {
		return labels[workload.LabelCluster] != "" && labels[workload.LabelCluster] != cluster
	}
	containers, err := engine.List(ctx)
	if err != nil {
		return 0, err
	}
	var removing errgroup.Group
	removing.SetLimit(4)
	removed := 0
	for _, c := range containers {
		if foreign(c.Labels) {
			removed++
			removing.Go(func() error {
				// Remove kills a container that did not stop.
				_ = engine.Stop(ctx, c.ID, max(c.StopTimeout, leftoverGrace))
				return engine.Remove(ctx, c.ID, true, false)
			})
		}
	}
	if err := removing.Wait(); err != nil || removed == 0 { // the agent removes conflicting empty networks
		return 0, err
	}
	networks, err := engine.Networks(ctx)
	for _, n := range networks {
		if foreign(n.Labels) {
			err = errors.Join(err, engine.RemoveNetwork(ctx, n.Name))
		}
	}
	return removed, err
}
