package volume

import (
	"context"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// checkNamesFree refuses a volume whose Podman name is taken by one that another app has left behind, such as "db-data"
// of app "shop" for "data" of app "shop-db". Only the node knows the owner of such a volume.
func (s *server) checkNamesFree(app workload.App) error {
	ctx, cancel := context.WithTimeout(context.Background(), listTime)
	defer cancel()
	data := app.Data()
	for _, v := range s.Cluster.Volumes() {
		i := slices.IndexFunc(data, func(d workload.Data) bool { return d.Volume == v.Name })
		if v.App != "" || i < 0 {
			continue
		}
		if s.hasOtherOwner(ctx, v.Node, transfer.PlaceOf(app, data[i])) {
			return api.Conflictf("volume %s would be named %s, which another app has left on node %s",
				data[i].Name, v.Name, v.NodeName).
				WithHint("rename the volume, or have an administrator run `piccolo volume rm %s`", v.Name)
		}
	}
	return nil
}

// hasOtherOwner reports whether a node confirms that it has the Podman volume of p, but for another app than p.App.
func (s *server) hasOtherOwner(ctx context.Context, id string, p transfer.Place) bool {
	node := transfer.On(s.Host, id)
	if _, err := node.Exists(ctx, p); err == nil || api.Classify(err).Kind != api.KindConflict {
		return false
	}
	exists, _ := node.Exists(ctx, transfer.Place{Volume: p.Volume}) // if so, only the owner was wrong
	return exists
}

// withoutOthersLeftovers drops the volumes whose names suggest that app has left them, although another app has. Those
// of a node that does not answer stay in the list.
func (s *server) withoutOthersLeftovers(ctx context.Context, app string, list []VolumeCopy) []VolumeCopy {
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	return slices.DeleteFunc(list, func(c VolumeCopy) bool {
		return c.namedAfter(app) && c.AsOf == nil &&
			s.hasOtherOwner(ctx, c.Node, transfer.Place{Volume: c.Name, App: app})
	})
}

// namedAfter reports whether no app defines the volume, and its name begins like those of the given app's volumes.
func (c VolumeCopy) namedAfter(app string) bool {
	return c.App == "" && strings.HasPrefix(c.Name, workload.VolumeName(app, "", workload.Volume{}))
}

// formerRef returns the APP/NAME by which withLeftovers finds a volume that no app defines, or "".
func (s *server) formerRef(ctx context.Context, c VolumeCopy) string {
	if c.App != "" {
		return ""
	}
	if c.Path != "" {
		app := path.Base(path.Dir(c.Path))
		if !workload.IsOwnPath(app, c.Path) {
			return ""
		}
		return app + "/" + path.Base(c.Path)
	}

	// Both names may contain hyphens, and only the node knows the owner. The first word is the prefix of all volumes.
	words := strings.Split(c.Name, "-")
	for end := 2; end < len(words); end++ {
		app := strings.Join(words[1:end], "-")
		owned, _ := transfer.On(s.Host, c.Node).Exists(ctx, transfer.Place{Volume: c.Name, App: app}) // false on error
		if owned && c.namedAfter(app) {
			return app + "/" + strings.Join(words[end:], "-")
		}
	}
	return ""
}
