package api

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store/storeerr"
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
	// Registry is true for a layer of a registry's image. The master need not have it.
	Registry bool `json:"registry,omitempty"`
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
	// Missing is set in the list of all images if no reachable master has a pushed image, as after a restore.
	Missing bool `json:"missing,omitempty"`
	// Unfit lists the nodes whose architecture the image does not support.
	Unfit []string `json:"unfit,omitempty"`
	// Changed is false if the tag already referred to this content.
	Changed bool `json:"changed,omitempty"`
}

// ImagesQuery filters the list of images.
type ImagesQuery struct {
	// Ref selects only the image that this name, such as app:1, currently refers to.
	Ref string `query:"ref"`
}

// ListImages lists the cluster's images, sorted by name and then newest first.
var ListImages = op.Op[ImagesQuery, []ImageStatus]{
	ID: "listImages", Route: "GET /api/v1/images", Summary: "list the images",
	Needs: auth.ImagesList, On: op.Filtered[ImagesQuery],
}

func (s *Service) listImages(_ context.Context, p auth.Principal, q ImagesQuery) ([]ImageStatus, error) {
	r, err := imageref.Parse(q.Ref)
	if q.Ref != "" && err != nil {
		return nil, Invalidf("%w", err)
	}
	out := []ImageStatus{}
	for _, i := range s.ImageIndex.Images() {
		listed := q.Ref == "" && seesImage(p, i)
		requested := q.Ref != "" && i.Newest && i.Ref == r.Tagged()
		if listed || requested {
			i.UsedBy = seeApps(p, i.UsedBy)
			out = append(out, s.imageStatus(i))
		}
	}
	return out, nil
}

// locateTimeout limits how long a list of images waits for the other masters.
const locateTimeout = 2 * time.Second

// listAndLocateImages is like listImages, and sets Missing in a user's list of all images.
func (s *Service) listAndLocateImages(ctx context.Context, p auth.Principal, q ImagesQuery) ([]ImageStatus, error) {
	list, err := s.listImages(ctx, p, q)
	if q.Ref != "" || p.Kind == auth.KindNode {
		return list, err
	}
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	for n, i := range list {
		absentHere := i.Registry == "" && len(s.Blobs.Holders(ctx, i.Image, false)) == 0
		if absentHere && ctx.Err() == nil {
			list[n].Missing = len(s.Blobs.Holders(ctx, i.Image, true)) == 0
		}
	}
	return list, err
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

// ImageQuery selects an image.
type ImageQuery struct {
	ID string `path:"id"`
	// Here skips querying the other masters.
	Here bool `query:"here"`
}

// GetImage returns an image and the masters that have all of it.
var GetImage = op.Op[ImageQuery, ImageStatus]{
	ID: "getImage", Route: "GET /api/v1/images/{id}", Summary: "show an image",
	Needs: auth.ImagesList, On: op.Filtered[ImageQuery],
}

func (s *Service) getImage(ctx context.Context, p auth.Principal, q ImageQuery) (ImageStatus, error) {
	list, err := s.listImages(ctx, p, ImagesQuery{})
	if err != nil {
		return ImageStatus{}, err
	}
	for _, i := range list {
		if i.ID == q.ID {
			i.HeldBy = s.Blobs.Holders(ctx, i.Image, !q.Here)
			return i, nil
		}
	}
	return ImageStatus{}, noImage(q.ID, storeerr.ErrNotFound)
}

// PutImage tags an image. All of its blobs must be on this master; the other masters then fetch them.
var PutImage = op.Op[ImageRequest, ImageStatus]{
	ID: "putImage", Route: "PUT /api/v1/images", Summary: "tag an image",
	Needs: auth.ImagesPush, On: op.Filtered[ImageRequest],
	Audit: func(r ImageRequest) (string, string) { return "push image", r.Ref },
}

func (s *Service) putImage(ctx context.Context, p auth.Principal, r ImageRequest) (ImageStatus, error) {
	ref, err := imageref.Parse(r.Ref)
	if err == nil && ref.Tag == "" {
		err = errors.New("an image needs a tag, such as app:1")
	}
	if err != nil {
		return ImageStatus{}, Invalidf("push image: %w", err)
	}
	if !imageref.ValidDigest(r.Digest) {
		return ImageStatus{}, Invalidf("push image %s: invalid digest %q: must be sha256:…",
			ref.Tagged(), topology.Shorten(r.Digest))
	}
	if err := s.mayPush(ctx, p, ref); err != nil {
		return ImageStatus{}, err
	}
	i, err := s.Blobs.Describe(ref.Tagged(), r.Digest)
	if err != nil {
		return ImageStatus{}, err
	}
	for _, b := range i.Blobs {
		if u := s.Blobs.Upload(b.Digest); !u.Complete || u.Offset != b.Size {
			return ImageStatus{}, Conflictf("push image %s: blob %s is missing on this master", ref.Tagged(), b.Digest).
				WithHint("push the image again to resume the upload")
		}
	}
	i.By = p.String()
	i.ByOperator = p.Confined()
	i, changed, err := s.ImageIndex.PutImage(ctx, i)
	if err != nil {
		return ImageStatus{}, err
	}
	out := s.imageStatus(i)
	out.Changed = changed
	out.HeldBy = s.Blobs.Holders(ctx, i, false)
	out.Newest = true
	return out, nil
}

// RemoveImage removes an image that no retained app revision uses.
var RemoveImage = op.Op[string, op.None]{
	ID: "removeImage", Route: "DELETE /api/v1/images/{id}", Summary: "remove an image",
	Needs: auth.ImagesWrite, On: op.Filtered[string],
	Audit: func(id string) (string, string) { return "remove image", id },
}

func (s *Service) removeImage(ctx context.Context, _ auth.Principal, id string) error {
	return noImage(id, s.ImageIndex.RemoveImage(ctx, id))
}

// PruneImages removes and returns all images that no retained app revision uses.
var PruneImages = op.Op[op.None, []ImageStatus]{
	ID: "pruneImages", Route: "POST /api/v1/images/prune", Summary: "remove unused images",
	Needs: auth.ImagesWrite, On: op.Filtered[op.None],
	Audit: func(op.None) (string, string) { return "prune images", "prune" },
}

func (s *Service) pruneImages(ctx context.Context, _ auth.Principal, _ op.None) ([]ImageStatus, error) {
	list, err := s.ImageIndex.PruneImages(ctx)
	out := []ImageStatus{}
	for _, i := range list {
		out = append(out, s.imageStatus(i))
	}
	return out, err
}

// GetBlobUpload returns how much of a blob this node has.
var GetBlobUpload = op.Op[string, BlobUpload]{
	ID: "getBlobUpload", Route: "GET /api/v1/blobs/{digest}/upload", Summary: "show the progress of a blob",
	Needs: auth.ImagesList, On: op.Filtered[string], Flags: op.NoWait,
}

func (s *Service) getBlobUpload(_ context.Context, _ auth.Principal, digest string) (BlobUpload, error) {
	if err := checkDigest(digest); err != nil {
		return BlobUpload{}, err
	}
	return s.Blobs.Upload(digest), nil
}

// BlobChunk is part of a blob.
type BlobChunk struct {
	Digest string `path:"digest"`
	// Offset is the position of the body in the blob, in bytes.
	Offset int64 `query:"offset"`
	// Size is the size of the whole blob, in bytes.
	Size int64 `query:"size"`
	Body io.Reader
}

// WriteBlob writes part of a blob. If the upload is interrupted, the received data is kept. The digest is verified
// after the last byte.
var WriteBlob = op.Op[BlobChunk, BlobUpload]{
	ID: "writeBlob", Route: "PATCH /api/v1/blobs/{digest}", Summary: "upload a blob",
	Needs: auth.ImagesPush, On: op.Filtered[BlobChunk], Flags: op.NoWait, Audit: op.Unaudited[BlobChunk],
}

func (s *Service) writeBlob(_ context.Context, _ auth.Principal, r BlobChunk) (BlobUpload, error) {
	if err := checkDigest(r.Digest); err != nil {
		return BlobUpload{}, err
	}
	return s.Blobs.WriteBlob(r.Digest, r.Offset, r.Size, r.Body)
}

// GetBlob returns a blob that this node has. It supports the Range header.
var GetBlob = op.Op[string, io.ReadSeekCloser]{
	ID: "getBlob", Route: "GET /api/v1/blobs/{digest}", Summary: "download a blob",
	Needs: auth.ImagesRead, On: op.Filtered[string], Flags: op.NoWait,
}

func (s *Service) getBlob(_ context.Context, _ auth.Principal, digest string) (io.ReadSeekCloser, error) {
	if err := checkDigest(digest); err != nil {
		return nil, err
	}
	return s.Blobs.OpenBlob(digest)
}

// BlobSourcesQuery is a BlobSourcesRequest for a blob, with the source address of the request.
type BlobSourcesQuery struct {
	Digest  string             `path:"digest"`
	Request BlobSourcesRequest `body:"json"`
	From    netip.Addr
}

// GetBlobSources returns the peers from which the calling node should fetch a blob that this master has. Small blobs
// are served by the master itself.
var GetBlobSources = op.Op[BlobSourcesQuery, BlobSources]{
	ID: "getBlobSources", Route: "POST /api/v1/blobs/{digest}/sources", Summary: "find the sources of a blob",
	Needs: auth.ImagesRead, On: op.Filtered[BlobSourcesQuery], Flags: op.NoWait, Audit: op.Unaudited[BlobSourcesQuery],
}

func (s *Service) getBlobSources(_ context.Context, p auth.Principal, q BlobSourcesQuery) (BlobSources, error) {
	digest := q.Digest
	r := q.Request
	out := BlobSources{Nodes: []BlobNode{}}
	if err := checkDigest(digest); err != nil {
		return out, err
	}
	if p.Kind != auth.KindNode {
		return out, Invalidf("only nodes can request blob sources")
	}
	if r.Port < 0 || r.Port > 65535 || len(r.Not) > MaxBlobNot {
		return out, Invalidf("invalid port (%d) or too many excluded nodes (%d)", r.Port, len(r.Not))
	}
	u := s.Blobs.Upload(digest)
	if !u.Complete && !r.Registry {
		return out, NotFoundf("blob %s not found", digest)
	}
	nodes := s.Knowledge.Nodes()
	isCaller := func(n topology.Node) bool { return n.ID == p.ID }
	if i := slices.IndexFunc(nodes, isCaller); i >= 0 && (r.Registry || u.Offset >= sharedBlob) {
		out.Nodes = append(out.Nodes, s.Blobs.Near(digest, nodes[i], q.From, r)...)
	}
	return out, nil
}

// sharedBlob is the minimum size, in bytes, of a blob that is fetched from peers. A smaller blob downloads faster than
// a new connection opens.
const sharedBlob = 32 << 10

func checkDigest(digest string) error {
	if !imageref.ValidDigest(digest) {
		return Invalidf("invalid digest %q: must be sha256: followed by 64 hex digits", topology.Shorten(digest))
	}
	return nil
}

// noImage classifies the error for an image that is missing or in use. It returns nil for nil.
func noImage(id string, err error) error {
	switch {
	case errors.Is(err, storeerr.ErrNotFound):
		return NotFoundf("image %q not found", topology.Shorten(id)).
			WithHint("run `piccolo image ls` to list the images")
	case errors.Is(err, topology.ErrTransition):
		return Conflictf("%w", err).
			WithHint("remove those apps, or redeploy them with another image until no retained revision uses this one")
	}
	return classified(err)
}

func (s *Service) serveImages() {
	op.Handle(s.Router, ListImages, s.listAndLocateImages)
	op.Handle(s.Router, GetImage, s.getImage)
	op.Handle(s.Router, PutImage, s.putImage)
	op.HandleAction(s.Router, RemoveImage, s.removeImage)
	op.Handle(s.Router, PruneImages, s.pruneImages)
	op.Handle(s.Router, GetBlobUpload, s.getBlobUpload)
	op.Handle(s.Router, WriteBlob, s.writeBlob)
	op.Handle(s.Router, GetBlob, s.getBlob)
	op.Handle(s.Router, GetBlobSources, s.getBlobSources)
}
