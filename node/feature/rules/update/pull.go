package update

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

// Pull resolves the tags of an app's registry images again, and creates a revision if any has a new image. Nothing else
// changes: the app keeps its source, and stays stopped if it is.
var Pull = op.Op[string, api.Deployment]{
	ID: "pullApp", Route: "POST /api/v1/apps/{app}/pull", Summary: "update an app's images",
	Needs: auth.AppsWrite, On: auth.OfApp, Flags: op.Long,
	Audit: func(name string) (string, string) { return "pull", name },
}

func (u *updater) pull(ctx context.Context, p auth.Principal, name string) (d api.Deployment, err error) {
	if _, err := u.h.Cluster.App(name); err != nil {
		return d, err
	}
	if err := u.h.Cluster.MayReach(p, name); err != nil {
		return d, err
	}
	app, err := u.h.Revisions().Running(name)
	file, fileErr := u.h.Revisions().Original(ctx, name)
	if err = cmp.Or(err, fileErr); err != nil {
		return d, err
	}
	tags, changes := map[string]workload.Image{}, []string{}
	for i := range app.Services {
		s := &app.Services[i]
		ref, ok := u.followed(*s)
		old, pinned := u.h.Images().Image(ref)
		if !ok || ref.Digest != "" && (!pinned || strings.Contains(file, ref.Digest)) { // the user chose the digest
			continue
		}
		image, asked := tags[ref.Tagged()]
		if !asked {
			if image, err = u.resolve(ctx, ref); err != nil {
				return d, api.Unavailablef("cannot check %s for a new image: %w", ref.Tagged(), err).WithHint("nothing was changed; try again later")
			}
		}
		if pinned && u.h.Images().SameImage(old, image) {
			continue
		}
		if err := u.h.Images().Repin(s, image); err != nil {
			return d, err
		}
		image.By = p.String()
		tags[ref.Tagged()], changes = image, append(changes, fmt.Sprintf("%s to %.19s", s.Name, image.Digest))
	}
	if len(changes) == 0 {
		d = u.h.Cluster.Deployment(app, false)
		d.Notes = []string{"no registry has a newer image for app " + name}
		return d, nil
	}
	change := apps.Change{By: p.String(), Reason: "update " + strings.Join(changes, ", "), Code: workload.ReasonImageUpdate, Tags: slices.Collect(maps.Values(tags))}
	next, changed, err := u.h.Deployer().ReviseApp(ctx, name, change, func(current *workload.App) error {
		if current.Revision != app.Revision {
			return api.Conflictf("app %s was changed in the meantime", name).WithHint("try again")
		}
		*current = app
		return nil
	})
	return u.h.Cluster.Deployment(next, changed), err
}
