package volume

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// namesFree refuses a volume whose Podman name is taken by one that another app has left behind, such as "db-data" of app
// "shop" for "data" of app "shop-db". Only the node knows the owner of such a volume.
func (s *server) namesFree(app workload.App) error {
	ctx, cancel := context.WithTimeout(context.Background(), listTime)
	defer cancel()
	data := app.Data()
	for _, v := range s.Cluster.Volumes() {
		i := slices.IndexFunc(data, func(d workload.Data) bool { return d.Volume == v.Name })
		if v.App != "" || i < 0 {
			continue
		}
		node := transfer.On(s.Host, v.Node)
		if _, err := node.Exists(ctx, transfer.PlaceOf(app, data[i])); err == nil || api.Classify(err).Kind != api.KindConflict {
			continue
		}
		if exists, _ := node.Exists(ctx, transfer.Place{Volume: v.Name}); exists { // so only the owner was wrong
			return api.Conflictf("volume %s would be named %s, which another app has left on node %s", data[i].Name, v.Name, v.NodeName).
				WithHint("rename the volume, or have an administrator run `piccolo volume rm %s`", v.Name)
		}
	}
	return nil
}
