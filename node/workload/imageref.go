package workload

import "piccolo.io/piccolo/node/workload/imageref"

// This file exposes package imageref in the Go API. Piccolo's own code uses that package directly.

// ImageRef is a parsed image reference, with the fields Name, Tag and Digest.
type ImageRef imageref.Ref

// Tagged returns the name and tag, without the digest.
func (r ImageRef) Tagged() string { return imageref.Ref(r).Tagged() }

// Host returns the registry host, which defaults to docker.io.
func (r ImageRef) Host() string { return imageref.Ref(r).Host() }

// ParseImageRef calls [imageref.Parse].
func ParseImageRef(text string) (ImageRef, error) {
	r, err := imageref.Parse(text)
	return ImageRef(r), err
}

// ValidDigest calls [imageref.ValidDigest].
func ValidDigest(text string) bool { return imageref.ValidDigest(text) }

// RegistrySecret calls [imageref.RegistrySecret].
func RegistrySecret(host string) string { return imageref.RegistrySecret(host) }

// LocalImage calls [imageref.Local].
func LocalImage(ref string) string { return imageref.Local(ref) }

// LocalMark calls [imageref.LocalMark].
func LocalMark(ref string) string { return imageref.LocalMark(ref) }

// IsLocalImage calls [imageref.IsLocal].
func IsLocalImage(name string) bool { return imageref.IsLocal(name) }
