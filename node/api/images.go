package api

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Images is the cluster's image index. It is available only on masters.
type Images interface {
	// Images lists the images, sorted by name and then newest first.
	Images() []workload.Image
	PutImage(ctx context.Context, i workload.Image) (workload.Image, bool, error)
	RemoveImage(ctx context.Context, id string) error
	// PruneImages removes the images that no retained app revision uses.
	PruneImages(ctx context.Context) ([]workload.Image, error)
}

// Blobs is this node's store of image blobs. Its methods return this package's errors.
type Blobs interface {
	// Upload returns how much of a blob this node has.
	Upload(digest string) BlobUpload
	// WriteBlob writes r to a blob, starting at offset. size is the blob's total size in bytes.
	WriteBlob(digest string, offset, size int64, r io.Reader) (BlobUpload, error)
	OpenBlob(digest string) (io.ReadSeekCloser, error)
	// Describe returns the metadata of an image. All of its blobs must be on this node.
	Describe(ref, digest string) (workload.Image, error)
	// Holders returns the names of the masters that have the complete image. With deep, it also queries the other
	// masters.
	Holders(ctx context.Context, i workload.Image, deep bool) []string
	// Near records that a node is about to fetch a blob, and returns the nodes at the same site that requested it
	// earlier, to be tried first. from is the source address of the request.
	Near(digest string, n topology.Node, from netip.Addr, r BlobSourcesRequest) []BlobNode
}

// BlobSourcesRequest is a node's request for peers to fetch a blob from.
type BlobSourcesRequest struct {
	// Port is the port on which the node serves blobs, or 0 if it serves none.
	Port int `json:"port"`
	// Not lists the IDs of nodes to exclude, at most MaxBlobNot.
	Not []string `json:"not,omitempty"`
}

// MaxBlobNot is the maximum length of BlobSourcesRequest.Not.
const MaxBlobNot = 200

// BlobSources lists the nodes to fetch a blob from, best first. If it is empty, the blob is fetched from the responding
// master.
type BlobSources struct {
	Nodes []BlobNode `json:"nodes"`
}

// BlobNode is a node that has a blob or is downloading it.
type BlobNode struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// Address is the host:port of the node's blob server.
	Address string `json:"address"`
}

// BlobUpload is the progress of a blob on a node.
type BlobUpload struct {
	Digest string `json:"digest"`
	// Offset is the byte offset at which to resume the upload.
	Offset int64 `json:"offset"`
	// Complete reports whether the node has the whole blob.
	Complete bool `json:"complete"`
	// Coming reports whether the node is downloading the rest.
	Coming bool `json:"coming,omitempty"`
}

// ImageRequest is a request to tag an image whose blobs have all been uploaded.
type ImageRequest struct {
	Ref    string `json:"ref"`
	Digest string `json:"digest"`
}

// ImageStatus describes an image, where it is stored and where it cannot run.
type ImageStatus struct {
	workload.Image
	// ID identifies the image in the API.
	ID string `json:"id"`
	// HeldBy lists the masters that have the complete image, if requested.
	HeldBy []string `json:"held_by,omitempty"`
	// Unfit lists the nodes whose architecture the image does not support.
	Unfit []string `json:"unfit,omitempty"`
	// Changed is false if the tag already referred to this content.
	Changed bool `json:"changed,omitempty"`
}

// ListImages lists the cluster's images. If ref is set, it returns only the image that ref currently refers to.
func (s *Service) ListImages(ctx context.Context, p auth.Principal, ref string) ([]ImageStatus, error) {
	if err := s.authorizeImages(p, auth.ImagesList); err != nil {
		return nil, err
	}
	if err := s.fresh(ctx); err != nil {
		return nil, err
	}
	r, err := workload.ParseImageRef(ref)
	if ref != "" && err != nil {
		return nil, Invalidf("%w", err)
	}
	out := []ImageStatus{}
	for _, i := range s.ImageIndex.Images() {
		if ref == "" && seesImage(p, i) || ref != "" && i.Newest && i.Ref == r.Tagged() {
			i.UsedBy = seeApps(p, i.UsedBy)
			out = append(out, s.imageStatus(i))
		}
	}
	return out, nil
}

func (s *Service) imageStatus(i workload.Image) ImageStatus {
	out := ImageStatus{Image: i, ID: i.ID()}
	archs := i.Architectures()
	for _, n := range s.Knowledge.Nodes() {
		if len(archs) > 0 && n.Platform.Arch != "" && !slices.Contains(archs, n.Platform.Arch) {
			out.Unfit = append(out.Unfit, n.Name)
		}
	}
	return out
}

// ShowImage returns an image and the masters that have all of it. With deep, it also queries the other masters.
func (s *Service) ShowImage(ctx context.Context, p auth.Principal, id string, deep bool) (ImageStatus, error) {
	list, err := s.ListImages(ctx, p, "")
	if err != nil {
		return ImageStatus{}, err
	}
	for _, i := range list {
		if i.ID == id {
			i.HeldBy = s.Blobs.Holders(ctx, i.Image, deep)
			return i, nil
		}
	}
	return ImageStatus{}, noImage(id, store.ErrNotFound)
}

// PutImage tags an image. All of its blobs must be on this master.
func (s *Service) PutImage(ctx context.Context, p auth.Principal, r ImageRequest) (_ ImageStatus, err error) {
	ctx, record := s.audit(ctx, p, auth.ImagesPush, "push image", r.Ref)
	defer record(&err)
	if err := s.authorizeImages(p, auth.ImagesPush); err != nil {
		return ImageStatus{}, err
	}
	ref, err := workload.ParseImageRef(r.Ref)
	if err == nil && ref.Tag == "" {
		err = errors.New("an image needs a tag, such as app:1")
	}
	if err != nil {
		return ImageStatus{}, Invalidf("push image: %w", err)
	}
	if !workload.ValidDigest(r.Digest) {
		return ImageStatus{}, Invalidf("push image %s: invalid digest %q: must be sha256:…", ref.Tagged(), topology.Shorten(r.Digest))
	}
	if err := s.mayPush(ctx, p, ref); err != nil {
		return ImageStatus{}, err
	}
	i, err := s.Blobs.Describe(ref.Tagged(), r.Digest)
	if err != nil {
		return ImageStatus{}, classified(err)
	}
	for _, b := range i.Blobs {
		if u := s.Blobs.Upload(b.Digest); !u.Complete || u.Offset != b.Size {
			return ImageStatus{}, Conflictf("push image %s: blob %s is missing on this master", ref.Tagged(), b.Digest).WithHint("push the image again to resume the upload")
		}
	}
	i.By, i.ByOperator = p.String(), p.Confined()
	i, changed, err := s.ImageIndex.PutImage(ctx, i)
	if err != nil {
		return ImageStatus{}, classified(err)
	}
	out := s.imageStatus(i)
	out.Changed, out.HeldBy, out.Newest = changed, s.Blobs.Holders(ctx, i, false), true
	return out, nil
}

// RemoveImage removes an image that no retained app revision uses.
func (s *Service) RemoveImage(ctx context.Context, p auth.Principal, id string) (err error) {
	ctx, record := s.audit(ctx, p, auth.ImagesWrite, "remove image", id)
	defer record(&err)
	if err := s.authorizeImages(p, auth.ImagesWrite); err != nil {
		return err
	}
	return noImage(id, s.ImageIndex.RemoveImage(ctx, id))
}

// PruneImages removes all images that no retained app revision uses.
func (s *Service) PruneImages(ctx context.Context, p auth.Principal) (_ []ImageStatus, err error) {
	ctx, record := s.audit(ctx, p, auth.ImagesWrite, "prune images", "prune")
	defer record(&err)
	if err := s.authorizeImages(p, auth.ImagesWrite); err != nil {
		return nil, err
	}
	list, err := s.ImageIndex.PruneImages(ctx)
	out := []ImageStatus{}
	for _, i := range list {
		out = append(out, s.imageStatus(i))
	}
	return out, classified(err)
}

// BlobUpload returns how much of a blob this node has.
func (s *Service) BlobUpload(p auth.Principal, digest string) (BlobUpload, error) {
	if err := s.authorizeBlob(p, auth.ImagesList, digest); err != nil {
		return BlobUpload{}, err
	}
	return s.Blobs.Upload(digest), nil
}

// WriteBlob writes part of a blob; see Blobs.
func (s *Service) WriteBlob(p auth.Principal, digest string, offset, size int64, r io.Reader) (BlobUpload, error) {
	if err := s.authorizeBlob(p, auth.ImagesPush, digest); err != nil {
		return BlobUpload{}, err
	}
	u, err := s.Blobs.WriteBlob(digest, offset, size, r)
	return u, classified(err)
}

// OpenBlob opens a blob that this node has.
func (s *Service) OpenBlob(p auth.Principal, digest string) (io.ReadSeekCloser, error) {
	if err := s.authorizeBlob(p, auth.ImagesRead, digest); err != nil {
		return nil, err
	}
	f, err := s.Blobs.OpenBlob(digest)
	return f, classified(err)
}

// BlobSources returns the peers from which a node should fetch a blob that this master has. Small blobs are served by
// the master itself.
func (s *Service) BlobSources(p auth.Principal, digest string, from netip.Addr, r BlobSourcesRequest) (BlobSources, error) {
	out := BlobSources{Nodes: []BlobNode{}}
	if err := s.authorizeBlob(p, auth.ImagesRead, digest); err != nil {
		return out, err
	}
	if p.Kind != auth.KindNode {
		return out, Invalidf("only nodes can request blob sources")
	}
	if r.Port < 0 || r.Port > 65535 || len(r.Not) > MaxBlobNot {
		return out, Invalidf("invalid port (%d) or too many excluded nodes (%d)", r.Port, len(r.Not))
	}
	u := s.Blobs.Upload(digest)
	if !u.Complete {
		return out, NotFoundf("blob %s not found", digest)
	}
	nodes := s.Knowledge.Nodes()
	if i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == p.ID }); i >= 0 && u.Offset >= sharedBlob {
		out.Nodes = append(out.Nodes, s.Blobs.Near(digest, nodes[i], from, r)...)
	}
	return out, nil
}

// sharedBlob is the minimum size, in bytes, of a blob that is fetched from peers. A smaller blob downloads faster than
// a new connection opens.
const sharedBlob = 32 << 10

func (s *Service) authorizeBlob(p auth.Principal, action auth.Action, digest string) error {
	if err := s.authorizeImages(p, action); err != nil {
		return err
	}
	if !workload.ValidDigest(digest) {
		return Invalidf("invalid digest %q: must be sha256: followed by 64 hex digits", topology.Shorten(digest))
	}
	return nil
}

// authorizeImages also rejects removed nodes, whose certificates remain valid for a while.
func (s *Service) authorizeImages(p auth.Principal, action auth.Action) error {
	if err := s.authorizeOn(p, action, auth.Filtered()); err != nil {
		return err
	}
	switch {
	case p.Kind == auth.KindNode && !s.belongs(p.ID):
		return Classify(errors.Join(auth.ErrDenied, topology.ErrRemoved))
	case s.Blobs == nil, s.ImageIndex == nil:
		return s.notAMaster()
	}
	return nil
}

// noImage classifies the error for an image that is missing or in use. It returns nil for nil.
func noImage(id string, err error) error {
	switch {
	case errors.Is(err, store.ErrNotFound):
		return NotFoundf("image %q not found", topology.Shorten(id)).WithHint("run `piccolo image ls` to list the images")
	case errors.Is(err, topology.ErrTransition):
		return Conflictf("%w", err).WithHint("remove those apps, or redeploy them with another image until no retained revision uses this one")
	}
	return classified(err)
}
