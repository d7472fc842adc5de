package apps

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// withImageChoices sets the ImageChoice of the services of resolved, which is requested with the digests that a deploy
// has added.
func (m *Manager) withImageChoices(resolved, requested workload.App, c Change) workload.App {
	running, _ := m.currentRevision(requested.Name) // a new app has no services
	resolved.Services = slices.Clone(resolved.Services)
	for i, s := range requested.Services {
		before := running.Service(s.Name)
		// A client can send back a service of the running revision, with the digest that the masters have added.
		sentBack := before != nil && before.Spec.Image == s.Spec.Image &&
			slices.Equal(before.Placement.Constraints, s.Placement.Constraints)
		out := &resolved.Services[i]
		switch {
		case !hasDigest(out.Spec.Image):
			out.ImageChoice = ""
		case !hasDigest(s.Spec.Image):
			out.ImageChoice = workload.ChosenByTag
		case sentBack && !c.takesImageFromFiles(s.Name):
			out.ImageChoice = before.ImageChoice
		default:
			out.ImageChoice = workload.ChosenByDigest
		}
	}
	return resolved
}

func hasDigest(image string) bool { return strings.Contains(image, "@") }

// takesImageFromFiles reports whether a deploy has read a service's image from the user's Compose files.
func (c Change) takesImageFromFiles(service string) bool {
	hasFiles := c.original != "" || c.project != nil || c.Source != nil
	selected := len(c.Start) == 0 || slices.Contains(c.Start, service)
	built := c.project != nil && slices.Contains(c.project.Built, service)
	return hasFiles && selected && !built
}

// withoutImageChoices returns a copy of the services without their ImageChoice.
func withoutImageChoices(services []workload.Service) []workload.Service {
	services = slices.Clone(services)
	for i := range services {
		services[i].ImageChoice = ""
	}
	return services
}

func sameImageChoices(a, b workload.App) bool {
	return slices.EqualFunc(a.Services, b.Services, func(x, y workload.Service) bool {
		return x.ImageChoice == y.ImageChoice
	})
}

// PinnedServices returns the names of the services of a revision whose digests the user has chosen.
func (m *Manager) PinnedServices(ctx context.Context, revision workload.App) ([]string, error) {
	var names []string
	var unrecorded []workload.Service
	for _, s := range revision.Services {
		if s.ImageChoice == workload.ChosenByDigest {
			names = append(names, s.Name)
		} else if s.ImageChoice == "" && hasDigest(s.Spec.Image) {
			unrecorded = append(unrecorded, s)
		}
	}
	if len(unrecorded) == 0 {
		return names, nil
	}
	files, err := m.keptTexts(ctx, revision)
	if err != nil {
		return nil, err
	}
	for _, s := range unrecorded {
		if m.seemsPinned(s, files) {
			names = append(names, s.Name)
		}
	}
	return names, nil
}

// keptTexts returns the contents of the files that the cluster has kept for a revision.
func (m *Manager) keptTexts(ctx context.Context, revision workload.App) ([]string, error) {
	original, err := m.Original(ctx, revision.Name)
	if err != nil {
		return nil, err
	}
	texts := []string{original}
	project, err := m.Project(ctx, revision)
	if project != nil {
		for _, f := range project.Files {
			texts = append(texts, f.Text)
		}
	}
	return texts, err
}
