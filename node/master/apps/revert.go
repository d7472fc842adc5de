package apps

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/placement"
)

// tagsToRevert returns the images that the tags of rolled-back image updates must refer to again, one for each tag.
// Otherwise the next deploy of any app with such a tag would get the image that failed. It skips tags whose new image
// is in use or was deployed again since.
func (m *Manager) tagsToRevert(targets []placement.Target, rollouts map[string]workload.Rollout) []workload.Image {
	wentBack := func(t placement.Target) bool { return t.Good != nil && rollouts[t.Record.Name].WentBack(t.Record) }
	inUse := func(image string) bool {
		return slices.ContainsFunc(targets, func(t placement.Target) bool {
			services := t.Wanted.Services
			if wentBack(t) {
				services = t.Good.Services
			}
			return slices.ContainsFunc(services, func(s workload.Service) bool { return s.Spec.Image == image })
		})
	}
	var out []workload.Image
	for _, t := range targets {
		if !wentBack(t) || !t.Wanted.IsImageUpdate() {
			continue
		}
		for _, s := range t.Good.Services {
			ref, _ := imageref.Parse(s.Spec.Image)
			good, known := m.Image(ref)
			listed := slices.ContainsFunc(out, func(i workload.Image) bool { return i.Ref == good.Ref })
			tried := t.Wanted.Service(s.Name)
			if !known || listed || tried == nil || inUse(tried.Spec.Image) {
				continue
			}
			pinned, _ := m.FindImage(good.Ref)
			if tried.Spec.Image == pinned.Ref+"@"+pinned.Digest && !m.storedAfter(pinned, t.Wanted) {
				out = append(out, good)
			}
		}
	}
	return out
}

// storedAfter reports whether an image was last written after a revision of an app. It uses the store's order, because
// a clock may have been set in between.
func (m *Manager) storedAfter(i workload.Image, app workload.App) bool {
	image, _ := m.images.Get(i.ID())
	revision, _ := m.revisions.Get(revisionKey(app.Name, app.Revision))
	return image.Revision > revision.Revision
}
