package podman

import (
	"maps"
	"slices"
	"strings"
)

// Podman adds an image's labels to those of its containers. Piccolo's own labels decide which secrets a container keeps
// and whether it is exclusive, so an image must not be able to set them. A container therefore lists those that it was
// created with in the label ownLabels.
const (
	ownPrefix = "io.piccolo."
	ownLabels = ownPrefix + "own"
)

// markOwn returns the labels to create a container with.
func markOwn(labels map[string]string) map[string]string {
	var own []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if name, ok := strings.CutPrefix(key, ownPrefix); ok {
			own = append(own, name)
		}
	}
	if len(own) == 0 {
		return labels
	}
	labels = maps.Clone(labels)
	labels[ownLabels] = strings.Join(own, ",")
	return labels
}

// withoutForged reverses markOwn, and omits the image's labels that look like Piccolo's.
func withoutForged(labels map[string]string) map[string]string {
	list, marked := labels[ownLabels]
	if !marked {
		return labels
	}
	own := strings.Split(list, ",")
	labels = maps.Clone(labels)
	maps.DeleteFunc(labels, func(key, _ string) bool {
		name, ok := strings.CutPrefix(key, ownPrefix)
		return ok && !slices.Contains(own, name)
	})
	return labels
}
