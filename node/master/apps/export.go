package apps

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// Running returns a copy of an app's desired revision, or of the revision that it was rolled back to.
func (m *Manager) Running(name string) (workload.App, error) { return m.currentRevision(name) }

// Pinned returns app with the digests that the cluster knows for its images.
func (m *Manager) Pinned(app workload.App) workload.App {
	app, _, _ = m.resolveImages(app) // TryApp reports the problems
	return app
}

// AsWritten returns an app whose deploy results in the given revision. It has no digests and architecture constraints
// that the deploy would add again, so that the user can change a tag.
func (m *Manager) AsWritten(revision workload.App) workload.App {
	app := revision.WithoutAssigned()
	tags := revision.Clone()
	for i := range tags.Services {
		s := &tags.Services[i]
		s.Spec = s.Spec.MapImages(func(image string) string {
			tag, _, _ := strings.Cut(image, "@")
			return tag
		})
		s.Placement.Constraints = nil
	}
	pinned, _, untrusted := m.resolveImages(tags)
	for i, p := range pinned.Services {
		s := &app.Services[i]
		added := p.Placement.Constraints
		for n, h := range p.Spec.PreStart {
			if untrusted == nil && h.Image == s.Spec.PreStart[n].Image {
				s.Spec.PreStart[n].Image = tags.Services[i].Spec.PreStart[n].Image
			}
		}
		if revision.Services[i].ImageChoice == workload.ChosenByDigest {
			continue
		}
		own := len(s.Placement.Constraints) - len(added)
		if untrusted == nil && p.Spec.Image == s.Spec.Image &&
			own >= 0 && slices.Equal(s.Placement.Constraints[own:], added) {
			s.Placement.Constraints = s.Placement.Constraints[:own]
		} else if !s.Does(workload.DoUpdate) && !s.Does(workload.DoCheck) { // these rules do not accept a digest
			continue
		}
		s.Spec.Image = tags.Services[i].Spec.Image
	}
	joined, _ := m.onNetwork(app)
	app.StaysLocal = joined.OnCluster() && !revision.OnCluster()
	return app
}
