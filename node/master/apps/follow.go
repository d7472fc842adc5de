package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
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

func understandSources(masters ...topology.Node) error {
	return topology.Understood(masters, 2, "deploys from Git")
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
	pin := func(s workload.Service, i workload.Image) (workload.Service, []string) {
		s.Spec.Image = i.Ref
		find := func(ref string) (workload.Image, bool) { return i, ref == i.Ref }
		app, unfit := workload.App{Services: []workload.Service{s}}.WithImages(find, m.architectures())
		return app.Services[0], unfit
	}
	ref, _ := imageref.Parse(s.Spec.Image)
	if old, ok := m.Image(ref); ok { // remove the constraints that came with the old image
		blank, _ := pin(workload.Service{}, old)
		have := s.Placement.Constraints
		added := blank.Placement.Constraints
		if n := len(have) - len(added); n >= 0 && slices.Equal(have[n:], added) {
			s.Placement.Constraints = have[:n]
		}
	}
	var unfit []string
	if *s, unfit = pin(*s, to); len(unfit) > 0 {
		return topology.Invalidf("the new image of %s", unfit[0])
	}
	return nil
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
// another architecture is rebuilt.
func (m *Manager) SameImage(a, b workload.Image) bool {
	if a.Digest == b.Digest {
		return true
	}
	shared := false
	for _, arch := range m.architectures() {
		if !slices.Equal(a.Builds[arch], b.Builds[arch]) {
			return false
		}
		shared = shared || len(a.Builds[arch]) > 0
	}
	return shared
}
