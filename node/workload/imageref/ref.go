package imageref

import (
	"fmt"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// Ref is a parsed image reference.
type Ref struct {
	// Name omits the prefix that Docker and Podman add to short names: "app", "grafana/grafana", "ghcr.io/x/y".
	Name string
	// Tag is empty only if Digest is set.
	Tag    string
	Digest string
}

var (
	imageName   = lean.Regexp(`^[a-zA-Z0-9]+([._-]+[a-zA-Z0-9]+)*(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$`)
	imageTag    = lean.Regexp(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$`)
	imageDigest = lean.Regexp(`^sha256:[0-9a-f]{64}$`)
)

// ValidDigest reports whether text is "sha256:" followed by 64 hex digits.
func ValidDigest(text string) bool { return imageDigest.MatchString(text) }

// Parse parses an image reference. It strips default prefixes, so that app, localhost/app (Podman) and
// docker.io/library/app (Docker) refer to the same image in the cluster.
func Parse(text string) (Ref, error) {
	var r Ref
	rest, digest, digested := strings.Cut(strings.TrimPrefix(text, "docker://"), "@")
	r.Name = rest
	r.Digest = digest
	if at := strings.LastIndexByte(rest, ':'); at > strings.LastIndexByte(rest, '/') {
		r.Name, r.Tag = rest[:at], rest[at+1:]
	} else if !digested {
		r.Tag = "latest"
	}
	defaultPrefixes := []string{
		"localhost/", "docker.io/library/", "index.docker.io/library/", "docker.io/", "index.docker.io/",
	}
	for _, p := range defaultPrefixes {
		if cut, ok := strings.CutPrefix(r.Name, p); ok {
			r.Name = cut
			break
		}
	}
	switch {
	case len(text) > 512 || !imageName.MatchString(r.Name):
		return r, fmt.Errorf("invalid image name %.100q: use a name such as app:1 or ghcr.io/owner/app:1", text)
	case digested && !ValidDigest(r.Digest):
		return r, fmt.Errorf("invalid image name %.100q: @ must be followed by a digest (sha256:…)", text)
	case r.Tag != "" && !imageTag.MatchString(r.Tag), r.Tag == "" && !digested:
		return r, fmt.Errorf("invalid tag in image name %.100q", text)
	}
	return r, nil
}

// Tagged returns the name and tag, without the digest.
func (r Ref) Tagged() string {
	if r.Tag == "" {
		return r.Name
	}
	return r.Name + ":" + r.Tag
}

// Host returns the registry host, which defaults to docker.io.
func (r Ref) Host() string {
	first, _, more := strings.Cut(r.Name, "/")
	if more && strings.ContainsAny(first, ".:") {
		return first
	}
	return "docker.io"
}

// RegistrySecret returns the name of the secret that holds a registry's credentials (USER:PASSWORD), such as
// registry-ghcr.io or registry-10.0.0.5_5000.
func RegistrySecret(host string) string { return "registry-" + strings.ReplaceAll(host, ":", "_") }
