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

// Images is the index of the images in the cluster. Only masters have it.
type Images interface {
	// Images lists them by name, the newest of a name first.
	Images() []workload.Image
	PutImage(ctx context.Context, i workload.Image) (workload.Image, bool, error)
	RemoveImage(ctx context.Context, id string) error
	// PruneImages removes those that no kept revision of an app uses.
	PruneImages(ctx context.Context) ([]workload.Image, error)
}

// Blobs is what this node keeps of images. Errors are those of this package.
type Blobs interface {
	// Upload tells how much is here of a blob.
	Upload(digest string) BlobUpload
	// WriteBlob takes what comes from offset on of a blob of size bytes.
	WriteBlob(digest string, offset, size int64, r io.Reader) (BlobUpload, error)
	OpenBlob(digest string) (io.ReadSeekCloser, error)
	// Describe tells what an image is made of whose blobs are all here.
	Describe(ref, digest string) (workload.Image, error)
	// Holders are the masters that have all of an image, by name. With deep the
	// other ones are asked.
	Holders(ctx context.Context, i workload.Image, deep bool) []string
	// Near notes that a node is about to fetch a blob, and names the nodes in its
	// own place to try first: those that asked before it. from is the address that
	// it asks from.
	Near(digest string, n topology.Node, from netip.Addr, r BlobSourcesRequest) []BlobNode
}

// BlobSourcesRequest is a node's question whom to fetch a blob from.
type BlobSourcesRequest struct {
	// Port at which the node serves blobs to others; 0 where it does not.
	Port int `json:"port"`
	// Not are the ids of nodes that it does not want to be named, at most
	// MaxBlobNot.
	Not []string `json:"not,omitempty"`
}

// MaxBlobNot bounds BlobSourcesRequest.Not.
const MaxBlobNot = 200

// BlobSources are the nodes to fetch a blob from, the best first. None: the
// answering master is the one to fetch it from.
type BlobSources struct {
	Nodes []BlobNode `json:"nodes"`
}

// BlobNode has a blob, or is getting it.
type BlobNode struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// Address of the port for blobs, host:port.
	Address string `json:"address"`
}

// BlobUpload is how much a node has of a blob.
type BlobUpload struct {
	Digest string `json:"digest"`
	// Offset in bytes where the upload goes on.
	Offset int64 `json:"offset"`
	// Complete: the blob is there.
	Complete bool `json:"complete"`
	// Coming: the node fetches the rest of it just now.
	Coming bool `json:"coming,omitempty"`
}

// ImageRequest gives an image of which all blobs are uploaded its name.
type ImageRequest struct {
	Ref    string `json:"ref"`
	Digest string `json:"digest"`
}

// ImageStatus is one image, where it lies and where it does not run.
type ImageStatus struct {
	workload.Image
	// ID in the API.
	ID string `json:"id"`
	// HeldBy are the masters that have all of it, where that was asked.
	HeldBy []string `json:"held_by,omitempty"`
	// Unfit are the nodes that it is not made for.
	Unfit []string `json:"unfit,omitempty"`
	// Changed is false where the name meant this content already.
	Changed bool `json:"changed,omitempty"`
}

// ListImages lists the images in the cluster; for a ref, only what that name means
// now.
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

// ShowImage returns one image with the masters that have all of it. With deep the
// other masters are asked too.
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

// PutImage gives an image its name. All its blobs must be on this master.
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
		return ImageStatus{}, Invalidf("push image %s: digest %q is not sha256:…", ref.Tagged(), topology.Shorten(r.Digest))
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
			return ImageStatus{}, Conflictf("push image %s: its blob %s is not here", ref.Tagged(), b.Digest).WithHint("push it again: what has come is kept")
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

// RemoveImage forgets an image that no kept revision of an app uses.
func (s *Service) RemoveImage(ctx context.Context, p auth.Principal, id string) (err error) {
	ctx, record := s.audit(ctx, p, auth.ImagesWrite, "remove image", id)
	defer record(&err)
	if err := s.authorizeImages(p, auth.ImagesWrite); err != nil {
		return err
	}
	return noImage(id, s.ImageIndex.RemoveImage(ctx, id))
}

// PruneImages forgets all images that no kept revision of an app uses.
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

// BlobUpload tells how much of a blob is on this node.
func (s *Service) BlobUpload(p auth.Principal, digest string) (BlobUpload, error) {
	if err := s.authorizeBlob(p, auth.ImagesList, digest); err != nil {
		return BlobUpload{}, err
	}
	return s.Blobs.Upload(digest), nil
}

// WriteBlob takes a piece of a blob; see Blobs.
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

// BlobSources tells a node whom to fetch a blob from that this master has. What
// costs no more than the question is the master's to give.
func (s *Service) BlobSources(p auth.Principal, digest string, from netip.Addr, r BlobSourcesRequest) (BlobSources, error) {
	out := BlobSources{Nodes: []BlobNode{}}
	if err := s.authorizeBlob(p, auth.ImagesRead, digest); err != nil {
		return out, err
	}
	if p.Kind != auth.KindNode {
		return out, Invalidf("only a node is told whom to fetch a blob from")
	}
	if r.Port < 0 || r.Port > 65535 || len(r.Not) > MaxBlobNot {
		return out, Invalidf("port %d or the list of %d nodes is out of bounds", r.Port, len(r.Not))
	}
	u := s.Blobs.Upload(digest)
	if !u.Complete {
		return out, NotFoundf("blob %s is not here", digest)
	}
	nodes := s.Knowledge.Nodes()
	if i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == p.ID }); i >= 0 && u.Offset >= sharedBlob {
		out.Nodes = append(out.Nodes, s.Blobs.Near(digest, nodes[i], from, r)...)
	}
	return out, nil
}

// sharedBlob in bytes is what a blob must have for neighbours to be asked for it:
// a smaller one is had sooner than another connection.
const sharedBlob = 32 << 10

func (s *Service) authorizeBlob(p auth.Principal, action auth.Action, digest string) error {
	if err := s.authorizeImages(p, action); err != nil {
		return err
	}
	if !workload.ValidDigest(digest) {
		return Invalidf("digest %q is not sha256: and 64 hex digits", topology.Shorten(digest))
	}
	return nil
}

// authorizeImages also refuses a node that was removed: its certificate lives on
// for a while.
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

// noImage says which image is not there, or is used; nil for nil.
func noImage(id string, err error) error {
	switch {
	case errors.Is(err, store.ErrNotFound):
		return NotFoundf("there is no image %q", topology.Shorten(id)).WithHint("`piccolo image ls` lists them")
	case errors.Is(err, topology.ErrTransition):
		return Conflictf("%w", err).WithHint("remove those apps, or deploy them with another image often enough that no kept revision has it")
	}
	return classified(err)
}
