package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// nextSource returns an app's source after a change. A deploy from a file removes the source.
func (c Change) nextSource(current *workload.Source, deploy bool) (*workload.Source, error) {
	switch {
	case c.From != nil && (current == nil || *current != *c.From):
		return nil, fmt.Errorf("%w: the app's source has changed", ErrBusy)
	case c.Source != nil:
		return c.Source, nil
	case deploy:
		return nil, nil
	}
	return current, nil
}

// hasSource reports whether any app has a source that matches.
func (m *Manager) hasSource(match func(workload.Source) bool) bool {
	return slices.ContainsFunc(m.apps.Values(), func(r workload.AppRecord) bool {
		return r.Source != nil && match(*r.Source)
	})
}

// Resolve asks the registry of an image for its digest; see Options.Origin.
func (m *Manager) Resolve(ctx context.Context, r imageref.Ref) (workload.Image, error) {
	if m.opts.Origin == nil {
		return workload.Image{}, errors.ErrUnsupported
	}
	return m.opts.Origin(ctx, r)
}

// Image returns the image that a reference with a tag and a digest is pinned to.
func (m *Manager) Image(r imageref.Ref) (workload.Image, bool) {
	row, ok := m.images.Get(workload.ImageID(r.Tagged(), r.Digest))
	return row.Value, ok
}

// Repin pins a service of a stored revision to another image with the same tag, exactly as a deploy would. It fails if
// no node can run the image.
func (m *Manager) Repin(s *workload.Service, to workload.Image) error {
	s.Placement.Constraints, _ = m.constraintsBeforeResolving(*s)
	s.ImageChoice = workload.ChosenByTag
	var unfit []string
	if *s, unfit = m.resolvedTo(*s, to); len(unfit) > 0 {
		return topology.Invalidf("the new image of %s", unfit[0])
	}
	return nil
}

// resolvedTo returns a service as a deploy stores it if its tag refers to i, and the result unfit of resolveImages.
func (m *Manager) resolvedTo(s workload.Service, i workload.Image) (workload.Service, []string) {
	s.Spec.Image = i.Ref
	find := func(ref string) (workload.Image, bool) { return i, ref == i.Ref }
	app, unfit := workload.App{Services: []workload.Service{s}}.WithImages(find, m.architectures())
	return app.Services[0], unfit
}

// constraintsBeforeResolving returns a stored service's constraints without those that came with its image. It returns
// all of them and false if no deploy can have resolved the service's tag to that image.
func (m *Manager) constraintsBeforeResolving(s workload.Service) ([]workload.Constraint, bool) {
	have := s.Placement.Constraints
	ref, _ := imageref.Parse(s.Spec.Image)
	image, known := m.Image(ref)
	if !known {
		return have, false
	}
	blank, _ := m.resolvedTo(workload.Service{}, image)
	added := blank.Placement.Constraints
	if n := len(have) - len(added); n >= 0 && slices.Equal(have[n:], added) {
		return have[:n], true
	}
	return have, false
}

// followedImages returns, by tag, the current images of the services that have an update rule. A deploy keeps them
// unless it pulls, so that it neither undoes a rollback nor bypasses the rule's window.
func (m *Manager) followedImages(next workload.App) map[string]workload.Image {
	out := map[string]workload.Image{}
	current, _ := m.currentRevision(next.Name) // a new app has no services
	for _, s := range current.Services {
		ref, _ := imageref.Parse(s.Spec.Image)
		i, known := m.Image(ref)
		to := next.Service(s.Name)
		updatedByRule := to != nil && to.Does(workload.DoUpdate)
		fromRegistry := known && i.Registry != ""
		if updatedByRule && fromRegistry && newer(i, out[i.Ref]) > 0 {
			out[i.Ref] = i
		}
	}
	for _, s := range next.Services {
		if s.Spec.PullPolicy == workload.PullAlways {
			ref, _ := imageref.Parse(s.Spec.Image)
			delete(out, ref.Tagged())
		}
	}
	return out
}

// SameImage reports whether every node would run the same content for two images. An index also changes when only
// another platform is rebuilt.
func (m *Manager) SameImage(a, b workload.Image) bool {
	if a.Digest == b.Digest {
		return true
	}
	shared := false
	for _, n := range m.opts.Nodes.All() {
		builds := buildsFor(a, n.Value.Platform)
		if !slices.Equal(builds, buildsFor(b, n.Value.Platform)) {
			return false
		}
		shared = shared || len(builds) > 0
	}
	return shared
}

// buildsFor returns the digests of an index's manifests that a node can run. An architecture's entry in Builds also has
// those for other systems and variants, in the order of Platforms.
func buildsFor(i workload.Image, node topology.Platform) (digests []string) {
	node.OS = "linux" // the only system that runs containers, whatever the node has reported
	all := i.Builds[node.Arch]
	platforms := slices.DeleteFunc(slices.Clone(i.Platforms), func(platform string) bool {
		parts := strings.Split(platform, "/")
		return len(parts) < 2 || parts[1] != node.Arch
	})
	if len(platforms) != len(all) {
		return all
	}
	for n, platform := range platforms {
		if placement.RunsPlatform(node, platform) {
			digests = append(digests, all[n])
		}
	}
	return digests
}
