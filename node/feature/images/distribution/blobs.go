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

// Upload tells how much is here of a blob. One that is whole stays for the image
// that is being pushed.
func (k *Images) Upload(digest string) api.BlobUpload {
	coming := k.fetch.Coming(digest) // asked first: what does not come any more is there
	if size, ok := k.store.Claim(digest); ok {
		return api.BlobUpload{Digest: digest, Offset: size, Complete: true}
	}
	return api.BlobUpload{Digest: digest, Offset: k.store.Partial(digest), Coming: coming}
}

// WriteBlob takes a piece of a blob.
func (k *Images) WriteBlob(digest string, offset, size int64, r io.Reader) (api.BlobUpload, error) {
	_, err := k.store.Write(digest, offset, size, r)
	return k.Upload(digest), blobError(err)
}

// OpenBlob opens a blob that is here.
func (k *Images) OpenBlob(digest string) (io.ReadSeekCloser, error) {
	f, _, err := k.store.Open(digest)
	if err != nil {
		return nil, blobError(err)
	}
	return f, nil
}

// Hold keeps blobs that belong to no image, until release is called.
func (k *Images) Hold(digests ...string) (release func()) { return k.store.Hold(digests...) }

// Fetch brings a blob that is held from the other nodes, and returns its file.
func (k *Images) Fetch(ctx context.Context, digest string) (path string, err error) {
	k.store.Verify(digest) // one that the card has damaged comes again
	if err := k.fetch.Fetch(ctx, digest, nil); err != nil {
		return "", err
	}
	k.Wake() // it is to be removed a day after its last use
	f, _, err := k.store.Open(digest)
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// Describe tells what an image is made of.
func (k *Images) Describe(ref, digest string) (workload.Image, error) {
	i, err := images.Describe(k.store, ref, digest)
	if err != nil && !errors.Is(err, images.ErrNotFound) {
		return i, api.Invalidf("%w", err)
	}
	return i, blobError(err)
}

// blobError gives an error of the store its kind.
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
		return (&api.Error{Kind: api.KindTooLarge, Message: err.Error(), Err: err}).WithHint("`piccolo image prune` removes the images that no app uses; `podman image prune --all` frees the disk")
	}
	return err
}

// Holders are the masters that have all of an image.
func (k *Images) Holders(ctx context.Context, i workload.Image, deep bool) []string {
	var out []string
	if i.Registry != "" {
		return nil
	}
	if !slices.ContainsFunc(i.Blobs, func(b workload.Blob) bool { _, ok := k.store.Size(b.Digest); return !ok }) {
		out = append(out, k.opts.Self.Name)
	}
	if !deep {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, holderTime)
	defer cancel()
	others := k.masters()
	said := make(chan []string, len(others))
	for _, s := range others {
		go func() {
			c, err := k.link(s.address, "")
			if err != nil {
				said <- nil
				return
			}
			there, err := c.Image(ctx, i.ID(), true)
			if err != nil {
				k.opts.Logger.Debug("a master does not say whether it has an image", "node", s.node.Name, "error", err)
			}
			said <- there.HeldBy
		}()
	}
	for range others {
		out = append(out, <-said...)
	}
	slices.Sort(out)
	return out
}

var _ api.Blobs = (*Images)(nil)

const (
	// doorConnections at a time are served by a sub, and doorPerIP of one address.
	// The masters send three nodes to each; the rest waits.
	doorConnections = 16
	doorPerIP       = 8
	// doorRetry is how long a port that could not be had is left alone.
	doorRetry = time.Hour
)

// blobDoor is where a sub serves the blobs of images to its neighbours. It is open
// while the sub has blobs or fetches some, and while the console shares it. A master's door is its API.
type blobDoor struct {
	k    *Images
	port int

	mu sync.Mutex
	// ctx is the life of the part that the door belongs to, nil outside of it.
	ctx    context.Context
	failed time.Time
	cancel context.CancelFunc
	closed chan struct{}
}

// begin allows the door to be open until ctx ends.
func (d *blobDoor) begin(ctx context.Context) {
	d.mu.Lock()
	d.ctx = ctx
	d.mu.Unlock()
	if len(d.k.store.Digests()) > 0 { // others may have been told
		d.open()
	}
}

// open opens the door, and tells at which port it is; 0 where it is not.
func (d *blobDoor) open() int {
	if d.k.opts.Self.Role == topology.RoleMaster {
		return d.k.opts.Self.APIPort
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx == nil || d.ctx.Err() != nil {
		return 0
	}
	if d.cancel != nil {
		return d.port
	}
	if !d.failed.IsZero() && time.Since(d.failed) < doorRetry {
		return 0
	}
	if err := d.serve(); err != nil {
		d.failed = time.Now()
		d.k.opts.Logger.Warn("this node serves no console, and does not pass images on to its neighbours, which fetch them from a master", "port", d.port, "error", err)
		return 0
	}
	return d.port
}

func (d *blobDoor) serve() error {
	var h http.Handler
	h, err := rest.NewBlobsHandler(rest.BlobsOptions{Upload: d.k.Upload, Open: d.k.OpenBlob, Member: d.k.member, Logger: d.k.opts.Logger})
	if err != nil {
		return err
	}
	if d.k.opts.Console != nil {
		h = d.k.opts.Console(h)
	}
	server, err := rest.New(rest.Options{
		Handler: h, Listen: machine.AnyAddress(uint16(d.port)).String(), TLS: pki.ServerTLS(d.k.opts.Source, d.k.opts.Clock),
		MaxConnections: doorConnections, MaxConnectionsPerIP: doorPerIP, Logger: d.k.opts.Logger,
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(d.ctx)
	closed := make(chan struct{})
	d.cancel, d.closed = cancel, closed
	go func() {
		defer close(closed)
		if err := server.Run(ctx); err != nil {
			d.k.opts.Logger.Warn("images are not passed on to neighbours any more", "error", err)
		}
	}()
	return nil
}

// tidy opens the door for the console, unless a container may need the port, and closes it when there is nothing behind it.
func (d *blobDoor) tidy() {
	d.k.mu.Lock()
	free := d.k.known && !d.k.portClaimed
	d.k.mu.Unlock()
	if d.k.opts.Console != nil && free {
		d.open()
	} else if len(d.k.store.Digests()) == 0 && !d.k.fetch.Busy() {
		d.shut()
	}
}

// end closes it for good.
func (d *blobDoor) end() {
	d.mu.Lock()
	d.ctx = nil
	d.mu.Unlock()
	d.shut()
}

// shut waits until the port is free again; the server ends within seconds.
func (d *blobDoor) shut() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cancel != nil {
		d.cancel()
		<-d.closed
		d.cancel, d.closed = nil, nil
	}
}

// member reports whether a node belongs to the cluster, as far as this one knows.
func (k *Images) member(id string) bool {
	for _, n := range k.opts.View().Nodes {
		if n.ID == id {
			return n.Status != topology.StatusPending && n.Status != topology.StatusTerminating
		}
	}
	return false
}
