package workload

import (
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

var (
	localTag  = lean.Regexp(`(:[^/]+)-[0-9a-f]{12}$`)
	localOnly = lean.Regexp(`:([0-9a-f]{12})$`)
	localPort = lean.Regexp(`^([^/]+)_([0-9]+)/`)
	pinnedTag = lean.Regexp(`(:[^/@]+)@.*`)
)

// ImageName returns the name by which the user knows an image, given its pinned reference or the result of LocalImage.
// It is for display only. The console's imageName does the same.
func ImageName(image string) string {
	name, local := strings.CutPrefix(image, localPrefix)
	if !local {
		return pinnedTag.ReplaceAllString(image, "$1")
	}
	name = localPort.ReplaceAllString(strings.TrimPrefix(name, "fetched/"), "$1:$2/")
	name = localOnly.ReplaceAllString(name, "@$1")
	return localTag.ReplaceAllString(name, "$1")
}
