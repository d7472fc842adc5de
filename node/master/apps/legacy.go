package apps

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// This file reads the records of earlier formats.

// seemsPinned judges a service that a master of format 5 or older has stored, and errs on the side of keeping its
// image. A deploy that resolved a tag has left a record of the image, and constraints for its architectures. The user
// may have written the same constraints, so a digest that appears in the app's files counts as pinned too.
func (m *Manager) seemsPinned(s workload.Service, files []string) bool {
	ref, _ := imageref.Parse(s.Spec.Image)
	_, resolved := m.constraintsBeforeResolving(s)
	mentionsDigest := func(text string) bool { return strings.Contains(text, ref.Digest) }
	return !resolved || slices.ContainsFunc(files, mentionsDigest)
}
