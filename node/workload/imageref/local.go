package imageref

import (
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// LocalPrefix is the prefix of the image names that Piccolo creates in a node's Podman.
const LocalPrefix = "piccolo.internal/"

// Local returns the Podman name of an image that is pinned by digest. Different digests get different names,
// regardless of the tag. A reference without a digest is returned unchanged.
func Local(ref string) string {
	r, err := Parse(ref)
	if err != nil || r.Digest == "" {
		return ref
	}
	tag := r.Tag[:min(len(r.Tag), 100)]
	if tag != "" {
		tag += "-"
	}
	return LocalPrefix + localPath(r.Name) + ":" + tag + strings.TrimPrefix(r.Digest, "sha256:")[:12]
}

// LocalMark returns the extra Podman name that marks an image that Piccolo pulled under its original name. Images
// without the mark do not belong to Piccolo.
func LocalMark(ref string) string {
	r, err := Parse(ref)
	if err != nil {
		return ""
	}
	tag := r.Tag
	if tag == "" {
		tag = strings.TrimPrefix(r.Digest, "sha256:")[:12]
	}
	return LocalPrefix + "fetched/" + localPath(r.Name) + ":" + tag
}

// IsLocal reports whether Piccolo created the given Podman image name.
func IsLocal(name string) bool { return strings.HasPrefix(name, LocalPrefix) }

func localPath(name string) string {
	return strings.ToLower(strings.ReplaceAll(name, ":", "_"))
}

var (
	localTag  = lean.Regexp(`(:[^/]+)-[0-9a-f]{12}$`)
	localOnly = lean.Regexp(`:([0-9a-f]{12})$`)
	localPort = lean.Regexp(`^([^/]+)_([0-9]+)/`)
	pinnedTag = lean.Regexp(`(:[^/@]+)@.*`)
)

// DisplayName returns the name by which the user knows an image, given its pinned reference or the result of Local.
// It is for display only. The console's imageName does the same.
func DisplayName(image string) string {
	name, local := strings.CutPrefix(image, LocalPrefix)
	if !local {
		return pinnedTag.ReplaceAllString(image, "$1")
	}
	name = localPort.ReplaceAllString(strings.TrimPrefix(name, "fetched/"), "$1:$2/")
	name = localOnly.ReplaceAllString(name, "@$1")
	return localTag.ReplaceAllString(name, "$1")
}
