package workload

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload/imageref"
)

// Limits on the images stored in the cluster.
const (
	// MaxImages limits the number of images, including older ones with the same name.
	MaxImages = 1000
	// MaxImageBlobs limits the manifests, configurations and layers of one image.
	MaxImageBlobs = 2000
	// MaxManifest limits the size of an image manifest or index, in bytes.
	MaxManifest = 4 << 20
)

// Image is one version of an image stored in the cluster. Pushing different content under the same name adds another
// Image, and the name then refers to the newest. An older Image is kept while a retained app revision uses it.
type Image struct {
	// Ref is the name used in commands and Compose files, such as "app:1"; see ParseImageRef.
	Ref string `json:"ref"`
	// Digest identifies the manifest or index, as "sha256:…".
	Digest string `json:"digest"`
	// Platforms lists the supported platforms, such as "linux/arm64".
	Platforms []string `json:"platforms"`
	// Builds holds the digests of the manifests for each architecture, if the image is an index in a registry.
	Builds map[string][]string `json:"builds,omitempty"`
	// Size is the total size of Blobs in bytes.
	Size int64 `json:"size"`
	// Blobs lists the image's blobs without duplicates, starting with the manifest.
	Blobs []Blob `json:"blobs"`
	// PushedAt is always later than that of earlier images with the same Ref, even if clocks disagree.
	PushedAt time.Time `json:"pushed_at"`
	By       string    `json:"by"`
	// ByOperator means that the image was pushed by a user who must not gain root access.
	ByOperator bool `json:"by_operator,omitempty"`
	// Registry, such as "docker.io", is set for an image that is not stored in the cluster. The record then holds the
	// digest that the name resolved to when an app was deployed; Size is 0 and Blobs is empty.
	Registry string `json:"registry,omitempty"`
	// Newest reports whether Ref currently refers to this image. UsedBy lists the apps with a retained revision that
	// uses it. Both are set only in API responses.
	Newest bool     `json:"newest,omitempty"`
	UsedBy []string `json:"used_by,omitempty"`
}

// Blob is a manifest, configuration or layer of an image.
type Blob struct {
	Digest string `json:"digest"`
	// Size is in bytes.
	Size int64 `json:"size"`
}

// ImageID returns the ID of an Image, as used in the store and in URLs.
func ImageID(ref, digest string) string {
	sum := sha256.Sum256([]byte(ref + "@" + digest))
	return hex.EncodeToString(sum[:8])
}

// ID returns the image's ID; see ImageID.
func (i Image) ID() string { return ImageID(i.Ref, i.Digest) }

// Architectures returns the distinct architectures of the image's platforms.
func (i Image) Architectures() []string {
	var out []string
	for _, p := range i.Platforms {
		if parts := strings.Split(p, "/"); len(parts) > 1 && !slices.Contains(out, parts[1]) {
			out = append(out, parts[1])
		}
	}
	return out
}

// PullsWith reports whether any instance in the plan pulls its image from the registry that the secret is for. The
// registries function returns the registries of an image.
func (p Plan) PullsWith(secret string, registries func(imageref.Ref) []string) bool {
	return slices.ContainsFunc(p.Instances, func(i Instance) bool {
		return slices.ContainsFunc(i.Spec.Images(), func(image string) bool {
			r, err := imageref.Parse(image)
			usesSecret := func(host string) bool { return imageref.RegistrySecret(host) == secret }
			return err == nil && slices.ContainsFunc(registries(r), usesSecret)
		})
	})
}

// WithImages returns the app with each image known to the cluster pinned by digest, and with constraints that exclude
// unsupported architectures. It calls find with name:tag. It also describes the images that support none of the
// architectures in nodes.
func (a App) WithImages(find func(ref string) (Image, bool), nodes []string) (App, []string) {
	var unfit []string
	services := slices.Clone(a.Services)
	for n, s := range services {
		var ownArchs []string
		spec := s.Spec.MapImages(func(image string) string {
			r, err := imageref.Parse(image)
			if err != nil || r.Digest != "" {
				return image
			}
			i, ok := find(r.Tagged())
			local := s.Spec.PullPolicy == PullNever || strings.HasPrefix(image, "localhost/")
			if !ok || (local && i.Registry != "") { // a registry's digest does not apply to the node's own image
				return image
			}
			archs := i.Architectures()
			supported := func(arch string) bool { return slices.Contains(archs, arch) }
			if len(nodes) > 0 && len(archs) > 0 && !slices.ContainsFunc(nodes, supported) {
				unfit = append(unfit, fmt.Sprintf("%s is built for %s, but the nodes are %s",
					i.Ref, strings.Join(i.Platforms, ", "), strings.Join(nodes, ", ")))
			}
			if image == s.Spec.Image {
				ownArchs = archs
			}
			return r.Tagged() + "@" + i.Digest
		})
		if spec.Image != s.Spec.Image {
			if spec.PullPolicy == PullAlways { // a pinned image never changes
				spec.PullPolicy = PullMissing
			}
			services[n].Placement.Constraints = append(slices.Clone(s.Placement.Constraints), notOn(ownArchs)...)
		}
		services[n].Spec = spec
	}
	a.Services = services
	return a, unfit
}

// LooseImages returns the app's registry images that are not pinned by digest. Each node runs whatever the name
// resolves to when it pulls the image.
func (a App) LooseImages() []string {
	var out []string
	for _, s := range a.Services {
		for _, text := range s.Spec.Images() {
			r, err := imageref.Parse(text)
			local := s.Spec.PullPolicy == PullNever || strings.HasPrefix(text, "localhost/")
			if err == nil && r.Digest == "" && !local && !slices.Contains(out, text) {
				out = append(out, text)
			}
		}
	}
	return out
}

// architectures returns the architectures that Linux images are built for.
func architectures() []string {
	return []string{"386", "amd64", "arm", "arm64", "loong64", "mips64le", "ppc64le", "riscv64", "s390x"}
}

// OwnConstraints returns the service's constraints without those that WithImages appends for a pinned image.
func (s Service) OwnConstraints() []Constraint {
	all := s.Placement.Constraints
	n := len(all)
	if n == 0 || !strings.Contains(s.Spec.Image, "@") {
		return all
	}
	if last := all[n-1]; last.Key == archConstraint && !last.Not {
		return all[:n-1]
	}
	// notOn sorts its exclusions, so an earlier one that breaks the order is the user's.
	for n > 0 {
		last := all[n-1]
		excludesArch := last.Key == archConstraint && last.Not
		inOrder := n == len(all) || last.Value < all[n].Value
		if !excludesArch || !inOrder {
			break
		}
		n--
	}
	return all[:n]
}

const archConstraint = "node.platform.arch"

// notOn returns constraints that exclude nodes whose architecture is not in archs.
func notOn(archs []string) []Constraint {
	switch len(archs) {
	case 0:
		return nil
	case 1:
		return []Constraint{{Key: archConstraint, Value: archs[0]}}
	}
	var out []Constraint
	for _, a := range architectures() {
		if !slices.Contains(archs, a) {
			out = append(out, Constraint{Key: archConstraint, Value: a, Not: true})
		}
	}
	return out
}
