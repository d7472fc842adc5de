package images

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// An export is an image from another node's Podman: a JSON list of its manifests and configuration, followed by a
// Docker archive. The archive's layers are uncompressed, so the registry's manifest does not describe them. The
// receiver follows the planned digest through the manifests to the configuration, which has their digests, and so need
// not trust the sender.

// Export writes the export of a local image. podmanRoot is Podman's storage directory.
func Export(ctx context.Context, e *podman.Engine, podmanRoot, id string, w io.Writer) error {
	list, _ := json.Marshal(podman.StoredManifests(podmanRoot, id)) // cannot fail
	if _, err := w.Write(list); err != nil {
		return err
	}
	return e.SaveImage(ctx, id, podman.ArchiveDocker, w)
}

// copiedManifest describes the layers of an export to Podman.
type copiedManifest struct {
	SchemaVersion int             `json:"schemaVersion"`
	MediaType     types.MediaType `json:"mediaType"`
	Config        v1.Descriptor   `json:"config"`
	Layers        []v1.Descriptor `json:"layers"`
	// Originals holds the registry's index and manifest. Podman stores them with the rest, so a copy
	// can be copied again.
	Originals [][]byte `json:"piccoloOriginals"`
}

func sumOf(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// verified returns the manifest for a copy of the image with the given digest, without the sizes of its layers, and the
// image's configuration.
func verified(files [][]byte, digest string, want podman.Platform) (out copiedManifest, config []byte, err error) {
	byDigest := map[string][]byte{}
	for _, b := range files {
		var copied copiedManifest
		_ = json.Unmarshal(b, &copied) // most files have no originals
		for _, b := range append(copied.Originals, b) {
			byDigest[sumOf(b)] = b
		}
	}
	var m manifest
	for m.Config == nil {
		if byDigest[digest] == nil {
			return out, nil, fmt.Errorf("the node lacks manifest %s", Short(digest))
		}
		if m, err = readManifest(byDigest[digest]); err != nil {
			return out, nil, err
		}
		out.Originals = append(out.Originals, byDigest[digest])
		children := m.children()
		i := slices.IndexFunc(children, func(c v1.Descriptor) bool {
			p := c.Platform
			if byDigest[c.Digest.String()] == nil {
				return false
			}
			return p == nil || want.Runs(podman.Platform{OS: p.OS, Architecture: p.Architecture, Variant: p.Variant})
		})
		if i >= 0 {
			digest = children[i].Digest.String()
		} else if m.Config == nil {
			return out, nil, fmt.Errorf("the node has no manifest for %s", want)
		}
	}
	config = byDigest[m.Config.Digest.String()]
	parsed, err := v1.ParseConfigFile(bytes.NewReader(config))
	if err != nil {
		return out, nil, fmt.Errorf("parse image configuration: %w", err)
	}
	out.SchemaVersion = 2
	out.MediaType = m.MediaType // Podman reads health checks only from Docker's type
	out.Config = *m.Config
	layerType := types.OCIUncompressedLayer
	if m.MediaType == types.DockerManifestSchema2 {
		layerType = types.DockerUncompressedLayer
	}
	for _, id := range parsed.RootFS.DiffIDs {
		out.Layers = append(out.Layers, v1.Descriptor{MediaType: layerType, Digest: id})
	}
	return out, config, nil
}

// fromNode loads a registry's image from another node's Podman. r must have a digest. The error matches ErrNotFound if
// no node has the image.
func (l *Local) fromNode(
	ctx context.Context,
	r imageref.Ref,
	ref string,
	o podman.PullOptions,
	want podman.Platform,
	progress func(string),
) (podman.Image, error) {
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	export, w := io.Pipe()
	defer export.Close()
	receiving, received := context.WithCancel(ctx)
	defer received()
	workers.Go(func() { w.CloseWithError(l.opts.Export(receiving, ref, want, w)) })
	// The other node sends no layer until Podman has written the whole archive; Export has its own timeout.
	workers.Go(func() {
		for wake.Sleep(receiving, progressEvery) {
			progress("copying image " + ref + " from another node")
		}
	})

	var files [][]byte
	list := json.NewDecoder(io.LimitReader(export, 4*workload.MaxManifest))
	if err := list.Decode(&files); err != nil {
		return podman.Image{}, err
	}
	m, config, err := verified(files, r.Digest, want)
	if err != nil {
		return podman.Image{}, err
	}
	store := l.opts.Store
	blobs := []string{m.Config.Digest.String()}
	for _, layer := range m.Layers {
		blobs = append(blobs, layer.Digest.String())
	}
	defer store.drop(blobs) // no other node asks for uncompressed layers
	defer store.Hold(blobs...)()
	if err := store.receive(blobs[0], int64(len(config)), bytes.NewReader(config)); err != nil {
		return podman.Image{}, err
	}
	if err := store.receiveLayers(io.MultiReader(list.Buffered(), export), m.Layers); err != nil {
		return podman.Image{}, err
	}
	received()
	root, _ := json.Marshal(m) // cannot fail
	return l.load(ctx, ref, imageref.Local(ref), &registry{
		store: store, held: true, root: sumOf(root), fetch: func(context.Context, string) error { return nil },
		manifest: func(context.Context, string) ([]byte, error) { return root, nil },
	}, o, progress)
}

// receiveLayers stores the given layers from a Docker archive, and sets their sizes.
func (s *Store) receiveLayers(r io.Reader, layers []v1.Descriptor) error {
	for archive := tar.NewReader(r); ; {
		file, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		hex := strings.TrimSuffix(file.Name, ".tar")
		if slices.ContainsFunc(layers, func(d v1.Descriptor) bool { return d.Digest.Hex == hex }) {
			if err := s.receive("sha256:"+hex, file.Size, archive); err != nil {
				return err
			}
		}
	}
	for i, layer := range layers {
		var found bool
		if layers[i].Size, found = s.Size(layer.Digest.String()); !found {
			return fmt.Errorf("the node did not send layer %s", Short(layer.Digest.String()))
		}
	}
	return nil
}

// receive stores a blob from a reader that starts at its first byte.
func (s *Store) receive(digest string, size int64, r io.Reader) error {
	offset, err := io.CopyN(io.Discard, r, s.Partial(digest))
	if err == nil {
		_, err = s.Write(digest, offset, size, r)
	}
	return err
}

// drop removes the given blobs, unless they are needed.
func (s *Store) drop(digests []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, digest := range digests {
		if !s.needed(digest) {
			s.remove(blobsDir, digest)
			s.remove(partsDir, digest)
		}
	}
}
