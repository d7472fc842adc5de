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
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// PullRequest selects the services to update.
type PullRequest struct {
	App string `path:"app"`
	// Services lists the services to update. Empty means all whose tag is in a registry.
	Services []string `query:"service"`
}

// Pull resolves the tags of an app's registry images again, and creates a revision if any has a new image. Nothing else
// changes: the app keeps its source, and stays stopped if it is.
var Pull = op.Op[PullRequest, api.Deployment]{
	ID:         "pullApp",
	Route:      "POST /api/v1/apps/{app}/pull",
	Summary:    "update an app's images",
	Needs:      auth.AppsWrite,
	On:         func(r PullRequest) auth.Resource { return auth.OfApp(r.App) },
	Flags:      op.Long,
	Repeatable: op.Always[PullRequest],
	Audit:      func(r PullRequest) (string, string) { return "pull", r.App },
}

func (u *updater) pull(ctx context.Context, p auth.Principal, r PullRequest) (d api.Deployment, err error) {
	if _, err := u.h.Cluster.App(r.App); err != nil {
		return d, err
	}
	if err := u.h.Cluster.MayReach(p, r.App); err != nil {
		return d, err
	}
	app, err := u.h.Revisions().Running(r.App)
	if err != nil {
		return d, err
	}
	selected, err := u.selectServices(ctx, app, r.Services)
	if err != nil {
		return d, err
	}
	refs := map[string]imageref.Ref{}
	for _, ref := range selected {
		refs[ref.Tagged()] = ref
	}
	answers := u.lookupAll(ctx, refs)

	tags := map[string]workload.Image{}
	var changes []string
	for _, name := range slices.Sorted(maps.Keys(selected)) {
		ref := selected[name]
		got := answers[ref.Tagged()]
		if got.err != nil {
			return d, api.Unavailablef("cannot check %s for a new image: %w", ref.Tagged(), got.err).
				WithHint("nothing was changed; try again later")
		}
		if old, pinned := u.h.Images().Image(ref); pinned && u.h.Images().SameImage(old, got.image) {
			continue
		}
		if err := u.h.Images().Repin(app.Service(name), got.image); err != nil {
			return d, err
		}
		got.image.By = p.String()
		tags[ref.Tagged()] = got.image
		changes = append(changes, fmt.Sprintf("%s to %.19s", name, got.image.Digest))
	}
	if len(changes) == 0 {
		subject := cmp.Or(strings.Join(r.Services, ", "), "app "+r.App)
		d = u.h.Cluster.Deployment(app, false)
		d.Notes = []string{"no registry has a newer image for " + subject}
		return d, nil
	}

	change := apps.Change{
		By:     p.String(),
		Reason: "update " + strings.Join(changes, ", "),
		Code:   workload.ReasonImageUpdate,
		Tags:   slices.Collect(maps.Values(tags)),
	}
	next, changed, err := u.h.Deployer().ReviseApp(ctx, r.App, change, func(current *workload.App) error {
		if current.Revision != app.Revision {
			return api.Conflictf("app %s was changed in the meantime", r.App).WithHint("try again")
		}
		*current = app
		return nil
	})
	return u.h.Cluster.Deployment(next, changed), err
}

// selectServices returns the images to update, by service. It refuses a named service that follows no registry's tag.
func (u *updater) selectServices(
	ctx context.Context, app workload.App, names []string,
) (map[string]imageref.Ref, error) {
	for _, name := range names {
		if app.Service(name) == nil {
			return nil, api.NotFoundf("app %s has no service %q", app.Name, topology.Shorten(name)).
				WithHint("run `piccolo app show %s` to list its services", app.Name)
		}
	}
	pinned, err := u.h.Revisions().PinnedServices(ctx, app)
	if err != nil {
		return nil, err
	}
	selected := map[string]imageref.Ref{}
	for _, s := range app.Services {
		named := slices.Contains(names, s.Name)
		if len(names) > 0 && !named {
			continue
		}
		switch ref, state := u.classify(s, pinned); {
		case state == StateUnknown, state == StateUnresolved:
			selected[s.Name] = ref
		case named && state == StatePinned:
			return nil, api.Conflictf("cannot update %s/%s: its image is pinned to a digest", app.Name, s.Name).
				WithHint("change or remove the digest in the project's files, and deploy the app")
		case named:
			return nil, api.Conflictf("cannot update %s/%s: its image is not from a registry", app.Name, s.Name).
				WithHint("build or push a new image, and deploy the app")
		}
	}
	return selected, nil
}
