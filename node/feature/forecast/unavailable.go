package forecast

import (
	"context"
	"slices"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// maxQueriedImages bounds the registry requests that one ImagesQuery can cause.
const maxQueriedImages = 100

// ImagesQuery lists images that a deploy of an app would need.
type ImagesQuery struct {
	App string `path:"app"`
	// Images may come from a registry. NeverPulled lists those with the pull policy never.
	Images      []string `query:"image"`
	NeverPulled []string `query:"never_pulled"`
}

// UnavailableImages returns those of some images that are not in the cluster, on any node, or at a registry that the
// master can reach. It changes nothing. A node that does not answer is assumed to have all images.
var UnavailableImages = op.Op[ImagesQuery, []string]{
	ID:      "listUnavailableImages",
	Route:   "GET /api/v1/apps/{app}/unavailable-images",
	Summary: "list the images that a deploy would not find",
	Needs:   auth.AppsWrite,
	On:      func(q ImagesQuery) auth.Resource { return auth.OfApp(q.App) },
	Flags:   op.Long,
	Check:   ImagesQuery.check,
}

func (q ImagesQuery) check() error {
	all := slices.Concat(q.Images, q.NeverPulled)
	if len(all) > maxQueriedImages {
		return api.Invalidf("too many images: the limit is %d", maxQueriedImages)
	}
	for _, image := range all {
		ref, err := imageref.Parse(image)
		if err != nil {
			return api.Invalidf("%w", err)
		}
		if ref.Digest != "" {
			return api.Invalidf("image %s must be named without a digest", image)
		}
	}
	return nil
}

// mayPull reports whether a node would ask a registry for an image.
func (q ImagesQuery) mayPull(image string) bool {
	return !slices.Contains(q.NeverPulled, image) && !strings.HasPrefix(image, "localhost/")
}

// imageFinder serves UnavailableImages.
type imageFinder struct {
	*imageSurvey
	resolve func(context.Context, imageref.Ref) (workload.Image, error)
}

// unavailable asks the registries last, because Docker Hub counts such a request as a pull.
func (f imageFinder) unavailable(ctx context.Context, _ auth.Principal, q ImagesQuery) ([]string, error) {
	images := slices.DeleteFunc(slices.Concat(q.Images, q.NeverPulled), func(image string) bool {
		ref, _ := imageref.Parse(image)
		stored, found := f.h.Images().FindImage(ref.Tagged())
		return found && (stored.Registry == "" || q.mayPull(image))
	})
	if len(images) > 0 {
		for _, reply := range feature.Ask[[]string](ctx, f.h, f.nodes(), missingImages, images) {
			onNode := func(image string) bool { return reply.Err != nil || !slices.Contains(reply.Value, image) }
			images = slices.DeleteFunc(images, onNode)
		}
	}

	inRegistry := make([]bool, len(images))
	var lookups sync.WaitGroup
	for i, image := range images {
		if !q.mayPull(image) {
			continue
		}
		lookups.Go(func() {
			ref, _ := imageref.Parse(image)
			_, err := f.resolve(ctx, ref)
			inRegistry[i] = err == nil
		})
	}
	lookups.Wait()
	list := []string{}
	for i, image := range images {
		if !inRegistry[i] {
			list = append(list, image)
		}
	}
	return list, ctx.Err()
}
