package resttest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/netip"
	"sync"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Blob is the digest of BlobContent, a blob that is there from the beginning. It
// is taken for a manifest.
const Blob = "sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"

// BlobContent is what Blob names.
const BlobContent = "hello"

// Images are the cluster's, in memory.
type Images struct {
	mu    sync.Mutex
	list  []workload.Image
	blobs map[string][]byte
	whole map[string]bool
}

func newImages() *Images {
	return &Images{blobs: map[string][]byte{Blob: []byte(BlobContent)}, whole: map[string]bool{Blob: true}}
}

// Images that were named.
func (s *Images) Images() []workload.Image {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]workload.Image{}, s.list...)
}

// PutImage names one.
func (s *Images) PutImage(_ context.Context, i workload.Image) (workload.Image, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i.PushedAt, i.Newest = At(), true
	s.list = append(s.list, i)
	return i, true, nil
}

// RemoveImage knows none.
func (s *Images) RemoveImage(_ context.Context, id string) error {
	return fmt.Errorf("image %q: %w", id, store.ErrNotFound)
}

// PruneImages removes all.
func (s *Images) PruneImages(context.Context) ([]workload.Image, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.list
	s.list = nil
	return list, nil
}

// Upload tells how much there is of a blob.
func (s *Images) Upload(digest string) api.BlobUpload {
	s.mu.Lock()
	defer s.mu.Unlock()
	return api.BlobUpload{Digest: digest, Offset: int64(len(s.blobs[digest])), Complete: s.whole[digest]}
}

// WriteBlob takes a piece. What comes twice is refused.
func (s *Images) WriteBlob(digest string, offset, size int64, r io.Reader) (api.BlobUpload, error) {
	u := s.Upload(digest)
	if u.Offset != offset {
		return u, api.Conflictf("it goes on at %d", u.Offset)
	}
	b, err := io.ReadAll(r)
	s.mu.Lock()
	s.blobs[digest] = append(s.blobs[digest], b...)
	if err == nil && int64(len(s.blobs[digest])) == size {
		sum := sha256.Sum256(s.blobs[digest])
		if digest != "sha256:"+hex.EncodeToString(sum[:]) {
			delete(s.blobs, digest)
			err = api.Invalidf("the content does not match its digest")
		}
		s.whole[digest] = err == nil
	}
	s.mu.Unlock()
	return s.Upload(digest), err
}

type openBlob struct{ *bytes.Reader }

func (openBlob) Close() error { return nil }

// OpenBlob opens one that is whole.
func (s *Images) OpenBlob(digest string) (io.ReadSeekCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.whole[digest] {
		return nil, api.NotFoundf("blob %s is not here", digest)
	}
	return openBlob{bytes.NewReader(s.blobs[digest])}, nil
}

// Describe takes every blob for a manifest that names nothing else.
func (s *Images) Describe(ref, digest string) (workload.Image, error) {
	u := s.Upload(digest)
	return workload.Image{Ref: ref, Digest: digest, Platforms: []string{"linux/arm64"}, Size: u.Offset, Blobs: []workload.Blob{{Digest: digest, Size: u.Offset}}}, nil
}

// Holders is this master.
func (s *Images) Holders(context.Context, workload.Image, bool) []string { return []string{"m1"} }

// Near names nobody.
func (s *Images) Near(string, topology.Node, netip.Addr, api.BlobSourcesRequest) []api.BlobNode {
	return nil
}
