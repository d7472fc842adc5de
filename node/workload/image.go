package workload

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Bounds of what the cluster keeps of images.
const (
	// MaxImages that are known at once, old ones under the same name included.
	MaxImages = 1000
	// MaxImageBlobs of one image: manifests, configurations and layers.
	MaxImageBlobs = 2000
	// MaxManifest in bytes of an image's manifest or index.
	MaxManifest = 4 << 20
)

// Image is one that lies in the cluster itself, at one content. When a name is
// pushed again with another content there are two of it, and the newest is what
// the name means; the older stays while a kept revision of an app uses it.
type Image struct {
	// Ref is the name that people and Compose files use, such as "app:1"; see
	// ParseImageRef.
	Ref string `json:"ref"`
	// Digest of the manifest or index, "sha256:…".
	Digest string `json:"digest"`
	// Platforms that it runs on, such as "linux/arm64".
	Platforms []string `json:"platforms"`
	// Size in bytes of all Blobs together.
	Size int64 `json:"size"`
	// Blobs are all that it is made of, each once, the manifest first.
	Blobs []Blob `json:"blobs"`
	// PushedAt is later than that of all that Ref meant before, whatever the clocks said.
	PushedAt time.Time `json:"pushed_at"`
	By       string    `json:"by"`
	// ByOperator: it was pushed by somebody who must not become root.
	ByOperator bool `json:"by_operator,omitempty"`
	// Registry that the name means, such as "docker.io", for an image that is not in
	// the cluster itself: an app was deployed with it, and it was noted what content
	// its name had then. Size is 0 and Blobs are empty.
	Registry string `json:"registry,omitempty"`
	// Newest: Ref means this content. UsedBy are the apps of which a kept revision
	// uses it. Both are set by whoever answers.
	Newest bool     `json:"newest,omitempty"`
	UsedBy []string `json:"used_by,omitempty"`
}

// Blob is a piece of an image: a manifest, a configuration or a layer.
type Blob struct {
	Digest string `json:"digest"`
	// Size in bytes.
	Size int64 `json:"size"`
}

// ImageID names an Image in the store and in URLs.
func ImageID(ref, digest string) string {
	sum := sha256.Sum256([]byte(ref + "@" + digest))
	return hex.EncodeToString(sum[:8])
}

// ID names it in the store and in URLs.
func (i Image) ID() string { return ImageID(i.Ref, i.Digest) }

// Architectures of its platforms, each once.
func (i Image) Architectures() []string {
	var out []string
	for _, p := range i.Platforms {
		if parts := strings.Split(p, "/"); len(parts) > 1 && !slices.Contains(out, parts[1]) {
			out = append(out, parts[1])
		}
	}
	return out
}

// ImageRef is the name of an image, taken apart.
type ImageRef struct {
	// Name without what Docker and Podman put before a short one: "app",
	// "grafana/grafana", "ghcr.io/x/y".
	Name string
	// Tag is empty only beside a Digest.
	Tag    string
	Digest string
}

var (
	imageName   = regexp.MustCompile(`^[a-zA-Z0-9]+([._-]+[a-zA-Z0-9]+)*(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$`)
	imageTag    = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$`)
	imageDigest = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
)

// ValidDigest reports whether text is the digest of a blob, "sha256:" and 64 hex
// digits.
func ValidDigest(text string) bool { return imageDigest.MatchString(text) }

// ParseImageRef reads a name as Compose files, Docker and Podman write it. What
// they put before a short name is left out, so that app, localhost/app (Podman)
// and docker.io/library/app (Docker) mean the same image of the cluster.
func ParseImageRef(text string) (ImageRef, error) {
	var r ImageRef
	rest, digest, digested := strings.Cut(strings.TrimPrefix(text, "docker://"), "@")
	r.Name, r.Digest = rest, digest
	if at := strings.LastIndexByte(rest, ':'); at > strings.LastIndexByte(rest, '/') {
		r.Name, r.Tag = rest[:at], rest[at+1:]
	} else if !digested {
		r.Tag = "latest"
	}
	for _, p := range []string{"localhost/", "docker.io/library/", "index.docker.io/library/", "docker.io/", "index.docker.io/"} {
		if cut, ok := strings.CutPrefix(r.Name, p); ok {
			r.Name = cut
			break
		}
	}
	switch {
	case len(text) > 512 || !imageName.MatchString(r.Name):
		return r, fmt.Errorf("image name %.100q is not valid: write it as app:1 or ghcr.io/owner/app:1", text)
	case digested && !ValidDigest(r.Digest):
		return r, fmt.Errorf("image name %.100q: what follows the @ is no digest sha256:…", text)
	case r.Tag != "" && !imageTag.MatchString(r.Tag), r.Tag == "" && !digested:
		return r, fmt.Errorf("image name %.100q: its tag is not valid", text)
	}
	return r, nil
}

// Tagged is the name with its tag and without a digest.
func (r ImageRef) Tagged() string {
	if r.Tag == "" {
		return r.Name
	}
	return r.Name + ":" + r.Tag
}

// Host is the registry that the name means: docker.io where it names none.
func (r ImageRef) Host() string {
	first, _, more := strings.Cut(r.Name, "/")
	if more && strings.ContainsAny(first, ".:") {
		return first
	}
	return "docker.io"
}

// RegistrySecret is the name of the secret with a registry's credentials,
// USER:PASSWORD, such as registry-ghcr.io or registry-10.0.0.5_5000.
func RegistrySecret(host string) string { return "registry-" + strings.ReplaceAll(host, ":", "_") }

// PullsWith reports whether an instance of the plan has an image that a node gets from the
// registry that a secret is for. registries are those of an image.
func (p Plan) PullsWith(secret string, registries func(ImageRef) []string) bool {
	return slices.ContainsFunc(p.Instances, func(i Instance) bool {
		r, err := ParseImageRef(i.Spec.Image)
		return err == nil && slices.ContainsFunc(registries(r), func(host string) bool { return RegistrySecret(host) == secret })
	})
}

// localPrefix is of the names that piccolo gives images in a node's Podman.
const localPrefix = "piccolo.internal/"

// LocalImage is the name in a node's Podman of an image of which the exact content
// is wanted: another content has another one, whatever tags say. A name without a
// digest stays as it is.
func LocalImage(ref string) string {
	r, err := ParseImageRef(ref)
	if err != nil || r.Digest == "" {
		return ref
	}
	tag := r.Tag
	if len(tag) > 100 {
		tag = tag[:100]
	}
	if tag != "" {
		tag += "-"
	}
	return localPrefix + localPath(r.Name) + ":" + tag + strings.TrimPrefix(r.Digest, "sha256:")[:12]
}

// LocalMark is one more name of an image that piccolo has fetched under its own
// name, in a node's Podman: what has no mark is somebody else's.
func LocalMark(ref string) string {
	r, err := ParseImageRef(ref)
	if err != nil {
		return ""
	}
	tag := r.Tag
	if tag == "" {
		tag = strings.TrimPrefix(r.Digest, "sha256:")[:12]
	}
	return localPrefix + "fetched/" + localPath(r.Name) + ":" + tag
}

// IsLocalImage reports whether piccolo has given the name, in a node's Podman.
func IsLocalImage(name string) bool { return strings.HasPrefix(name, localPrefix) }

func localPath(name string) string {
	return strings.ToLower(strings.ReplaceAll(name, ":", "_"))
}

// WithImages names the exact content of each image that is in the cluster now, and
// keeps services off machines that it does not run on. find is asked for names
// with their tags. It also names the images that are for none of the
// architectures of nodes.
func (a App) WithImages(find func(ref string) (Image, bool), nodes []string) (App, []string) {
	var unfit []string
	services := slices.Clone(a.Services)
	for n, s := range services {
		r, err := ParseImageRef(s.Spec.Image)
		if err != nil || r.Digest != "" {
			continue
		}
		i, ok := find(r.Tagged())
		if !ok || i.Registry != "" && (s.Spec.PullPolicy == PullNever || strings.HasPrefix(s.Spec.Image, "localhost/")) { // what the node has is meant
			continue
		}
		archs := i.Architectures()
		if len(nodes) > 0 && len(archs) > 0 && !slices.ContainsFunc(nodes, func(n string) bool { return slices.Contains(archs, n) }) {
			unfit = append(unfit, fmt.Sprintf("%s is for %s, and the nodes are %s", i.Ref, strings.Join(i.Platforms, ", "), strings.Join(nodes, ", ")))
		}
		s.Spec.Image = r.Tagged() + "@" + i.Digest
		if s.Spec.PullPolicy == PullAlways { // there is nothing more to ask
			s.Spec.PullPolicy = PullMissing
		}
		s.Placement.Constraints = append(slices.Clone(s.Placement.Constraints), notOn(archs)...)
		services[n] = s
	}
	a.Services = services
	return a, unfit
}

// LooseImages are the app's images that are in registries and of which no content
// is noted: what runs is what their names mean to whoever pulls them.
func (a App) LooseImages() []string {
	var out []string
	for _, s := range a.Services {
		text := s.Spec.Image
		r, err := ParseImageRef(text)
		if err == nil && r.Digest == "" && s.Spec.PullPolicy != PullNever && !strings.HasPrefix(text, "localhost/") && !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	return out
}

// architectures are those that Linux containers are made for.
func architectures() []string {
	return []string{"386", "amd64", "arm", "arm64", "loong64", "mips64le", "ppc64le", "riscv64", "s390x"}
}

// notOn are the constraints that keep away from machines without an image.
func notOn(archs []string) []Constraint {
	const key = "node.platform.arch"
	switch len(archs) {
	case 0:
		return nil
	case 1:
		return []Constraint{{Key: key, Value: archs[0]}}
	}
	var out []Constraint
	for _, a := range architectures() {
		if !slices.Contains(archs, a) {
			out = append(out, Constraint{Key: key, Value: a, Not: true})
		}
	}
	return out
}
