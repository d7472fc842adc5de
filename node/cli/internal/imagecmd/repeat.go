package imagecmd

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
)

// pushAgain pushes an engine's image without exporting it, if its name in the cluster already refers to that image. ok
// is false if it does not, or after any error, which a full push then meets too.
func (p *Pusher) pushAgain(ctx context.Context, e Engine, arg string) (status api.ImageStatus, ok bool) {
	names, err := p.names(archive.Image{}, arg)
	if err != nil || p.platform != "" {
		return status, false
	}
	known, err := p.Conn.Images(ctx, names[0])
	if err != nil || len(known) == 0 || !isPushOf(known[0].Image, e.ID(ctx, arg)) {
		return status, false
	}
	if status, err = p.Conn.PutImage(ctx, names[0], known[0].Digest); err != nil { // the master may lack a blob
		return status, false
	}
	p.finish(ctx, names[0], &status, 0, status.Size)
	return status, true
}

// isPushOf reports whether a stored image is the one with an engine's ID. That ID is the digest of the image's
// configuration, which lists the digests of its layers. The cluster does not compare the layers with that list, so an
// operator's image does not count: it must not become an administrator's unless that user's own layers are the same.
func isPushOf(stored workload.Image, id string) bool {
	hasConfig := slices.ContainsFunc(stored.Blobs, func(b workload.Blob) bool { return b.Digest == id })
	return hasConfig && len(stored.Platforms) == 1 && !stored.ByOperator
}
