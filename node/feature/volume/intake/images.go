package intake

import (
	"context"
	"strings"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// maxAsked limits concurrent registry requests.
const maxAsked = 8

func (s *service) surveyImages(ctx context.Context, names []string) ([]IntakeImage, error) {
	out := make([]IntakeImage, len(names))
	var g errgroup.Group
	g.SetLimit(maxAsked)
	for n, name := range names {
		g.Go(func() error {
			ref, err := imageref.Parse(name)
			if err != nil {
				return api.Invalidf("%w", err)
			}
			image, known := s.find(ctx, name, ref)
			out[n] = IntakeImage{
				Digest: image.Digest,
				Pushed: known && image.Registry == "",
				Pinned: known && image.Registry != "",
			}
			return nil
		})
	}
	return out, g.Wait()
}

// find returns the image that a deploy would use for a name, or the zero Image. known means that the cluster has a
// record of it.
func (s *service) find(ctx context.Context, name string, ref imageref.Ref) (_ workload.Image, known bool) {
	if ref.Digest != "" {
		return workload.Image{Digest: ref.Digest}, false
	}
	hasRegistry := !strings.HasPrefix(name, "localhost/")
	if image, ok := s.h.Images().FindImage(ref.Tagged()); ok && (hasRegistry || image.Registry == "") {
		return image, true
	} else if !hasRegistry {
		return workload.Image{}, false
	}
	image, err := s.h.Images().Resolve(ctx, ref)
	if err != nil { // the client pushes its own image instead
		return workload.Image{}, false
	}
	return image, false
}

func (s *service) pull(ctx context.Context, p auth.Principal, r IntakePull) error {
	ref, err := imageref.Parse(r.Image)
	if err != nil {
		return api.Invalidf("%w", err)
	} else if r.Digest != "" && !imageref.ValidDigest(r.Digest) {
		return api.Invalidf("invalid digest %.80q", r.Digest)
	}
	if err := s.admit(ctx, r.App, IntakePart{Node: r.Node}); err != nil {
		return err
	}

	image, known := s.find(ctx, r.Image, ref)
	mayPin := !known && image.Registry != ""
	if mayPin && r.Digest != "" && r.Digest != image.Digest {
		image.Digest = r.Digest
		image.Builds = nil // they are those of the tag's newer version
	}
	spec := workload.ContainerSpec{Image: r.Image, Platform: r.Platform}
	if image.Digest != "" && ref.Digest == "" {
		spec.Image = ref.Tagged() + "@" + image.Digest
	}
	// A node gets the login of a registry only for the images in its plan. It pulls such an image after the deploy.
	_, noLogin := s.h.File(workload.KindSecret, imageref.RegistrySecret(ref.Host()))
	pushed := known && image.Registry == ""
	if err := s.places.PullImage(ctx, r.Node, spec); err != nil && (noLogin != nil || pushed) {
		return err
	}
	if !mayPin || r.Digest == "" {
		return nil
	}
	image.By = p.String()
	_, _, err = s.h.Images().PutImage(ctx, image)
	return err
}
