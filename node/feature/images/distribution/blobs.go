package distribution

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Upload returns the upload state of a blob. It claims a complete blob for the image being pushed.
func (k *Images) Upload(digest string) api.BlobUpload {
	coming := k.fetch.Coming(digest) // check first, so that a fetch that has just finished is seen as complete
	if size, ok := k.store.Claim(digest); ok {
		return api.BlobUpload{Digest: digest, Offset: size, Complete: true}
	}
	return api.BlobUpload{Digest: digest, Offset: k.store.Partial(digest), Coming: coming}
}

// WriteBlob stores a chunk of a blob.
func (k *Images) WriteBlob(digest string, offset, size int64, r io.Reader) (api.BlobUpload, error) {
	_, err := k.store.Write(digest, offset, size, r)
	return k.Upload(digest), blobError(err)
}

// OpenBlob opens a local blob.
func (k *Images) OpenBlob(digest string) (io.ReadSeekCloser, error) {
	f, _, err := k.store.Open(digest)
	if err != nil {
		return nil, blobError(err)
	}
	return f, nil
}

// followBlob is like OpenBlob, but also opens a blob that is still being downloaded.
func (k *Images) followBlob(digest string) (io.ReadSeekCloser, error) {
	if f, _, err := k.store.Follow(digest); err == nil {
		return f, nil
	}
	return k.OpenBlob(digest)
}

// Hold prevents eviction of blobs that belong to no image, until release is called.
func (k *Images) Hold(digests ...string) (release func()) { return k.store.Hold(digests...) }

// Fetch downloads a held blob from other nodes and returns its path.
func (k *Images) Fetch(ctx context.Context, digest string) (path string, err error) {
	k.store.Verify(digest) // removes a corrupt copy so that it is fetched again
	if err := k.fetch.Fetch(ctx, digest, nil); err != nil {
		return "", err
	}
	k.Wake() // schedules removal a day after the last use
	f, _, err := k.store.Open(digest)
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// Describe returns the blobs and platforms of an image.
func (k *Images) Describe(ref, digest string) (workload.Image, error) {
	i, err := images.Describe(k.store, ref, digest)
	if err != nil && !errors.Is(err, images.ErrNotFound) {
		return i, api.Invalidf("%w", err)
	}
	return i, blobError(err)
}

func blobError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, images.ErrNotFound):
		return api.NotFoundf("%w", err)
	case errors.Is(err, images.ErrDigest):
		return api.Invalidf("%w", err)
	case errors.Is(err, images.ErrOffset), errors.Is(err, images.ErrBusy):
		return api.Conflictf("%w", err)
	case errors.Is(err, images.ErrFull):
		return (&api.Error{Kind: api.KindTooLarge, Message: err.Error(), Err: err}).
			WithHint("run `piccolo image prune` to remove unused images, " +
				"or `podman image prune --all` to free disk space")
	}
	return err
}

// Holders returns the names of the masters that have all blobs of an image. It queries other masters only if deep is
// true.
func (k *Images) Holders(ctx context.Context, i workload.Image, deep bool) []string {
	var out []string
	if i.Registry != "" {
		return nil
	}
	isMissing := func(b workload.Blob) bool {
		_, ok := k.store.Size(b.Digest)
		return !ok
	}
	if !slices.ContainsFunc(i.Blobs, isMissing) {
		out = append(out, k.opts.Self.Name)
	}
	if !deep {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, holderTime)
	defer cancel()
	others := k.masters()
	replies := make(chan []string, len(others))
	for _, s := range others {
		go func() {
			c, err := k.link(s.address, "")
			if err != nil {
				replies <- nil
				return
			}
			there, err := c.Image(ctx, i.ID(), true)
			if err != nil {
				k.opts.Logger.Debug("cannot check whether a master has an image", "node", s.node.Name, "error", err)
			}
			replies <- there.HeldBy
		}()
	}
	for range others {
		out = append(out, <-replies...)
	}
	slices.Sort(out)
	return out
}

var _ api.Blobs = (*Images)(nil)

const (
	// serverConnections and serverPerIP limit a sub's concurrent connections, in total and per IP address.
	// Masters direct three nodes to each sub. Each needs two connections for every layer that it follows;
	// excess connections are closed.
	serverConnections = 32
	serverPerIP       = 8
	// serverRetry is the delay before retrying a port that could not be opened.
	serverRetry = time.Hour
)

// blobServer is the server from which a sub shares blobs with its neighbors. It runs while the sub has or is fetching
// blobs, or while the console uses it. A master serves blobs through its API instead.
type blobServer struct {
	k *Images

	mu sync.Mutex
	// ctx is the context of Images.Run, or nil outside Run.
	ctx    context.Context
	failed time.Time
	cancel context.CancelFunc
	closed chan struct{}
}

// begin allows the server to run until ctx is done.
func (d *blobServer) begin(ctx context.Context) {
	d.mu.Lock()
	d.ctx = ctx
	d.mu.Unlock()
	if len(d.k.store.Digests()) > 0 { // other nodes may already have been directed here
		d.open()
	}
}

// open starts the server if necessary and returns its port, or 0 if it is not running.
func (d *blobServer) open() int {
	if d.k.opts.Self.Role == topology.RoleMaster {
		return d.k.opts.Self.APIPort
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx == nil || d.ctx.Err() != nil {
		return 0
	}
	if d.cancel != nil {
		return d.k.opts.Port
	}
	if !d.failed.IsZero() && time.Since(d.failed) < serverRetry {
		return 0
	}
	if err := d.serve(); err != nil {
		d.failed = time.Now()
		d.k.opts.Logger.Warn("cannot serve the console or share images; neighbors will fetch images from a master",
			"port", d.k.opts.Port, "error", err)
		return 0
	}
	return d.k.opts.Port
}

func (d *blobServer) serve() error {
	var h http.Handler
	h, err := rest.NewBlobsHandler(rest.BlobsOptions{
		Upload: d.k.Upload,
		Open:   d.k.followBlob,
		Member: d.k.member,
		Logger: d.k.opts.Logger,
	})
	if err != nil {
		return err
	}
	if d.k.opts.Console != nil {
		h = d.k.opts.Console(h)
	}
	server, err := rest.New(rest.Options{
		Handler:        h,
		Listen:         machine.AnyAddress(uint16(d.k.opts.Port)).String(),
		TLS:            pki.ServerTLS(d.k.opts.Source, d.k.opts.Clock),
		MaxConnections: serverConnections, MaxConnectionsPerIP: serverPerIP, Logger: d.k.opts.Logger,
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(d.ctx)
	closed := make(chan struct{})
	d.cancel = cancel
	d.closed = closed
	go func() {
		defer close(closed)
		if err := server.Run(ctx); err != nil {
			d.k.opts.Logger.Warn("stopped sharing images with neighbors", "error", err)
		}
	}()
	return nil
}

// tidy starts the server for the console, unless a container may need the port. It stops the server when there is
// nothing to serve.
func (d *blobServer) tidy() {
	d.k.mu.Lock()
	free := d.k.known && !d.k.portClaimed
	d.k.mu.Unlock()
	if !free && d.k.master == nil {
		d.k.store.DropShared()
	}
	if d.k.opts.Console != nil && free {
		d.open()
	} else if len(d.k.store.Digests()) == 0 && !d.k.fetch.Busy() {
		d.shut()
	}
}

// end stops the server permanently.
func (d *blobServer) end() {
	d.mu.Lock()
	d.ctx = nil
	d.mu.Unlock()
	d.shut()
}

// shut stops the server and waits until the port is free, which takes seconds at most.
func (d *blobServer) shut() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cancel != nil {
		d.cancel()
		<-d.closed
		d.cancel = nil
		d.closed = nil
	}
}

// member reports whether a node is a cluster member according to the local view.
func (k *Images) member(id string) bool {
	for _, n := range k.opts.View().Nodes {
		if n.ID == id {
			return n.Status != topology.StatusPending && n.Status != topology.StatusTerminating
		}
	}
	return false
}
