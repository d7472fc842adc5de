package archive

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"io"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/node/workload"
)

// Write writes a pushed image as an OCI archive. open returns one of its blobs.
func Write(w io.Writer, image workload.Image, open func(digest string) (io.ReadSeekCloser, error)) error {
	index, err := indexOf(image.Blobs[0], open)
	if err != nil {
		return err
	}
	archive := tar.NewWriter(w)
	add := func(name string, size int64, content io.Reader) error {
		if err := archive.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o644}); err != nil {
			return err
		}
		_, err := io.Copy(archive, content)
		return err
	}
	for name, text := range map[string]string{"oci-layout": `{"imageLayoutVersion":"1.0.0"}`, "index.json": index} {
		if err := add(name, int64(len(text)), strings.NewReader(text)); err != nil {
			return err
		}
	}
	for _, b := range image.Blobs {
		blob, err := open(b.Digest)
		if err != nil {
			return err
		}
		err = add("blobs/"+strings.Replace(b.Digest, ":", "/", 1), b.Size, blob)
		if err := cmp.Or(err, blob.Close()); err != nil {
			return err
		}
	}
	return archive.Close()
}

// indexOf returns the index.json of an archive whose image has the given manifest or index.
func indexOf(root workload.Blob, open func(digest string) (io.ReadSeekCloser, error)) (string, error) {
	blob, err := open(root.Digest)
	if err != nil {
		return "", err
	}
	defer blob.Close()
	m, err := v1.ParseIndexManifest(blob) // a manifest has no entries
	if err != nil {
		return "", err
	}
	kind := types.OCIManifestSchema1
	if m.Manifests != nil {
		kind = types.OCIImageIndex
	}
	entry := descriptor(cmp.Or(m.MediaType, kind), Blob{Blob: root})
	text, err := json.Marshal(v1.IndexManifest{SchemaVersion: 2, Manifests: []v1.Descriptor{entry}})
	return string(text), err
}
