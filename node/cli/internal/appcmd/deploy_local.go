package appcmd

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/imageref"
)

// checkLocalImages fails a dry run if the deploy would need an image that exists only on this machine. push means that
// the deploy would push such images first.
func (a *Commands) checkLocalImages(ctx context.Context, conn *client.HTTP, read compose.Result, push bool) error {
	q := a.localImages(ctx, read)
	if len(q.Images)+len(q.NeverPulled) == 0 {
		return nil
	}
	unavailable, err := forecast.UnavailableImages.Call(ctx, conn, q)
	for _, image := range unavailable {
		neverPulled := slices.Contains(q.NeverPulled, image) || strings.HasPrefix(image, "localhost/")
		switch {
		case push && (!neverPulled || a.builtHere(ctx, image)):
			a.remarks.note("image " + image + " would be pushed to the cluster first")
		case neverPulled || a.builtHere(ctx, image):
			return localOnlyError(image)
		default: // it came from a registry, for which the nodes may have a route or a login that the master lacks
			a.remarks.warn(unresolvedLocalImage(image))
		}
	}
	return err
}

// localImages returns the images that this machine has, among those that a deploy needs and does not build.
func (a *Commands) localImages(ctx context.Context, read compose.Result) forecast.ImagesQuery {
	q := forecast.ImagesQuery{App: read.App.Name}
	skip := map[string]bool{}
	for _, b := range read.Builds {
		skip[b.Image] = true
	}
	for _, s := range read.App.Services {
		if a.selection.Services != nil && !slices.Contains(a.selection.Services, s.Name) {
			continue
		}
		for _, image := range s.Spec.Images() {
			if r, err := imageref.Parse(image); skip[image] || err != nil || r.Digest != "" {
				continue
			}
			skip[image] = true
			if a.engineWith(ctx, image) == nil {
				continue
			}
			if s.Spec.PullPolicy == workload.PullNever {
				q.NeverPulled = append(q.NeverPulled, image)
			} else {
				q.Images = append(q.Images, image)
			}
		}
	}
	return q
}

// builtHere reports whether an image was built on this machine, rather than pulled.
func (a *Commands) builtHere(ctx context.Context, image string) bool {
	return slices.ContainsFunc(imagecmd.Engines(a.Session), func(e imagecmd.Engine) bool { return e.Built(ctx, image) })
}

func localOnlyError(image string) error {
	image = display.Sanitize(image)
	return api.NotFoundf("image %s exists only on this machine: run `piccolo image push %s`", image, image).
		WithHint("run `piccolo deploy --push` to push and deploy in one step")
}

func unresolvedLocalImage(image string) string {
	return "cannot resolve " + image + " in a registry, but it exists on this machine; " +
		"run `piccolo deploy --push` to push it to the cluster"
}
