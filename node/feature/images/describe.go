package images

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/node/workload"
)

// manifest is what is common to manifests and indexes of OCI and Docker.
type manifest struct {
	MediaType types.MediaType `json:"mediaType"`
	Config    *v1.Descriptor  `json:"config"`
	Layers    []v1.Descriptor `json:"layers"`
	Manifests []v1.Descriptor `json:"manifests"`
}

// readManifest reads a manifest or an index, and names its media type.
func readManifest(b []byte) (manifest, error) {
	var m manifest
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("read a manifest: %w", err)
	}
	if m.MediaType == "" { // OCI leaves it out
		if m.MediaType = types.OCIManifestSchema1; m.Manifests != nil {
			m.MediaType = types.OCIImageIndex
		}
	}
	if m.Manifests == nil && m.Config == nil {
		return m, fmt.Errorf("read a manifest: it is of type %.100q, which is neither an image nor an index", m.MediaType)
	}
	return m, nil
}

// children of an index that are images.
func (m manifest) children() []v1.Descriptor {
	return slices.DeleteFunc(slices.Clone(m.Manifests), func(d v1.Descriptor) bool {
		return !d.MediaType.IsImage() || d.Platform != nil && d.Platform.OS == "unknown" // signatures and the like
	})
}

// platforms that an image or an index is for: of an index what it says, of a single image what
// its configuration says, which read gives.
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
		return nil, fmt.Errorf("read its configuration: %w", err)
	}
	return []v1.Platform{{OS: config.OS, Architecture: config.Architecture, Variant: config.Variant}}, nil
}

// Describe tells what an image is made of, from its manifests and configurations,
// which must be in the store. Errors match ErrNotFound.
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
	if !workload.ValidDigest(digest) || size < 0 {
		return fmt.Errorf("blob %.80q of %d bytes is not valid", digest, size)
	}
	if len(d.out.Blobs) >= workload.MaxImageBlobs {
		return fmt.Errorf("it is made of more than %d blobs", workload.MaxImageBlobs)
	}
	d.out.Blobs = append(d.out.Blobs, workload.Blob{Digest: digest, Size: size})
	d.out.Size += size
	return nil
}

// manifest takes in a manifest or, once, an index.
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
		return errors.New("an index in an index is not understood")
	}
	for _, child := range m.children() {
		p := child.Platform
		if p == nil {
			p = &v1.Platform{}
		}
		if err := d.manifest(child.Digest.String(), p); err != nil {
			return err
		}
	}
	if len(d.out.Platforms) == 0 {
		return errors.New("its index names no image")
	}
	return nil
}

// image takes in an image; an index says what platform it is for, else its
// configuration.
func (d describer) image(m manifest, platform *v1.Platform) error {
	for _, l := range append([]v1.Descriptor{*m.Config}, m.Layers...) {
		if err := d.add(l.Digest.String(), l.Size); err != nil {
			return err
		}
	}
	if platform == nil || platform.Architecture == "" {
		own, err := m.platforms(func(digest string) ([]byte, error) { return d.store.Read(digest, workload.MaxManifest) })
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
