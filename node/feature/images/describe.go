package images

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// manifest holds the fields shared by OCI and Docker manifests and indexes.
type manifest struct {
	MediaType types.MediaType `json:"mediaType"`
	Config    *v1.Descriptor  `json:"config"`
	Layers    []v1.Descriptor `json:"layers"`
	Manifests []v1.Descriptor `json:"manifests"`
}

// readManifest parses a manifest or index and fills in a missing media type.
func readManifest(b []byte) (manifest, error) {
	var m manifest
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("parse manifest: %w", err)
	}
	if m.MediaType == "" { // optional in OCI
		m.MediaType = types.OCIManifestSchema1
		if m.Manifests != nil {
			m.MediaType = types.OCIImageIndex
		}
	}
	if m.Manifests == nil && m.Config == nil {
		return m, fmt.Errorf("parse manifest: media type %.100q is neither an image nor an index", m.MediaType)
	}
	return m, nil
}

// children returns the entries of an index that are images.
func (m manifest) children() []v1.Descriptor {
	return slices.DeleteFunc(slices.Clone(m.Manifests), func(d v1.Descriptor) bool {
		return !d.MediaType.IsImage() || d.Platform != nil && d.Platform.OS == "unknown" // such as a signature
	})
}

// platforms returns the platforms listed in an index or, for a single image, the platform in its configuration, which
// it loads with read.
func (m manifest) platforms(read func(digest string) ([]byte, error)) ([]v1.Platform, error) {
	if m.Config == nil {
		var out []v1.Platform
		for _, c := range m.children() {
			if c.Platform != nil {
				out = append(out, *c.Platform)
			}
		}
		return out, nil
	}
	b, err := read(m.Config.Digest.String())
	if err != nil {
		return nil, err
	}
	config, err := v1.ParseConfigFile(bytes.NewReader(b))
	if err != nil {
		return nil, fmt.Errorf("parse image configuration: %w", err)
	}
	return []v1.Platform{{OS: config.OS, Architecture: config.Architecture, Variant: config.Variant}}, nil
}

// Describe returns the blobs and platforms of an image. Its manifests and configurations must be in the store;
// otherwise the error matches ErrNotFound.
func Describe(s *Store, ref, digest string) (workload.Image, error) {
	out := workload.Image{Ref: ref, Digest: digest, Platforms: []string{}}
	d := describer{store: s, out: &out}
	if err := d.manifest(digest, nil); err != nil {
		return out, fmt.Errorf("describe image %s: %w", ref, err)
	}
	return out, nil
}

type describer struct {
	store *Store
	out   *workload.Image
}

func (d describer) add(digest string, size int64) error {
	if slices.ContainsFunc(d.out.Blobs, func(b workload.Blob) bool { return b.Digest == digest }) {
		return nil
	}
	if !imageref.ValidDigest(digest) || size < 0 {
		return fmt.Errorf("blob %.80q of %d bytes is not valid", digest, size)
	}
	if len(d.out.Blobs) >= workload.MaxImageBlobs {
		return fmt.Errorf("too many blobs: the limit is %d", workload.MaxImageBlobs)
	}
	d.out.Blobs = append(d.out.Blobs, workload.Blob{Digest: digest, Size: size})
	d.out.Size += size
	return nil
}

// manifest adds a manifest or a top-level index.
func (d describer) manifest(digest string, platform *v1.Platform) error {
	b, err := d.store.Read(digest, workload.MaxManifest)
	if err != nil {
		return err
	}
	m, err := readManifest(b)
	if err != nil {
		return err
	}
	if err := d.add(digest, int64(len(b))); err != nil {
		return err
	}
	if m.Config != nil {
		return d.image(m, platform)
	}
	if platform != nil {
		return errors.New("nested image indexes are not supported")
	}
	for _, child := range m.children() {
		if err := d.manifest(child.Digest.String(), cmp.Or(child.Platform, &v1.Platform{})); err != nil {
			return err
		}
	}
	if len(d.out.Platforms) == 0 {
		return errors.New("the index lists no image")
	}
	return nil
}

// image adds an image. Its platform comes from the index, or else from its configuration.
func (d describer) image(m manifest, platform *v1.Platform) error {
	for _, l := range append([]v1.Descriptor{*m.Config}, m.Layers...) {
		if err := d.add(l.Digest.String(), l.Size); err != nil {
			return err
		}
	}
	if platform == nil || platform.Architecture == "" {
		readManifest := func(digest string) ([]byte, error) { return d.store.Read(digest, workload.MaxManifest) }
		own, err := m.platforms(readManifest)
		if err != nil {
			return err
		}
		platform = &own[0]
	}
	if platform.Architecture != "" {
		platform = &v1.Platform{OS: platform.OS, Architecture: platform.Architecture, Variant: platform.Variant}
		if text := platform.String(); !slices.Contains(d.out.Platforms, text) {
			d.out.Platforms = append(d.out.Platforms, text)
		}
	}
	return nil
}
