package dockerhost

import (
	"slices"

	"piccolo.io/piccolo/node/workload/imageref"
)

// ImageSource is where the nodes get an image. Its text is for the plan.
type ImageSource string

// The sources of an image.
const (
	ImagePushed      ImageSource = "pushed from Docker"
	ImageSame        ImageSource = "pulled, in the version that Docker has"
	ImageOther       ImageSource = "pulled, in the cluster's version, which differs from Docker's"
	ImageCurrent     ImageSource = "pulled, in the registry's current version"
	ImageInCluster   ImageSource = "already in the cluster"
	ImageBuilt       ImageSource = "built first"
	ImageUnavailable ImageSource = ""
)

// ImageFacts is what decides the source of an image.
type ImageFacts struct {
	// Digest is that of the image that a deploy would use, if there is one. Pushed means that the cluster stores it, and
	// Pinned that an earlier deploy has fixed the digest of the name.
	Digest         string
	Pushed, Pinned bool
	// InDocker means that Docker has the image, and Fits that it has the architecture of the nodes that need it.
	InDocker, Fits bool
	// Digests has those under which Docker has pulled it from the registry of its name.
	Digests []string
	// Built means that the Compose file builds it. NeverPulled and AlwaysPulled follow the pull policy.
	Built, NeverPulled, AlwaysPulled bool
}

// Source prefers the image that Docker has run. Its tag may since have moved to a version that cannot read the data, or
// that would upgrade it for good.
func (f ImageFacts) Source() ImageSource {
	inRegistry := f.Digest != "" && !f.Pushed && !f.Built && !f.NeverPulled
	switch {
	case inRegistry && slices.Contains(f.Digests, f.Digest):
		return ImageSame
	case inRegistry && f.AlwaysPulled, inRegistry && !f.InDocker && !f.Pinned:
		return ImageCurrent
	case inRegistry && !f.InDocker:
		return ImageInCluster
	case inRegistry && f.Pinned: // other apps use that version
		return ImageOther
	case inRegistry && len(f.Digests) > 0:
		return ImageSame
	case f.InDocker && f.Fits:
		return ImagePushed
	case f.Built:
		return ImageBuilt
	case inRegistry:
		return ImageCurrent
	case f.Pushed:
		return ImageInCluster
	}
	return ImageUnavailable
}

// RegistryDigests returns the digests that an image has in the repository of a name.
func (image Image) RegistryDigests(name string) (digests []string) {
	wanted, _ := imageref.Parse(name) // an invalid name matches nothing
	for _, text := range image.RepoDigests {
		if ref, err := imageref.Parse(text); err == nil && ref.Name == wanted.Name {
			digests = append(digests, ref.Digest)
		}
	}
	return digests
}
