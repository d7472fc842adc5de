package update

import (
	"context"
	"errors"
	"time"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store"
)

const (
	// askEvery is the minimum interval between scheduled requests for a tag.
	askEvery = 15 * time.Minute
	// maxJitter bounds the random delay that keeps clusters with the same schedule from asking at the same instant.
	maxJitter = 10 * time.Second
)

// sighting is the stored record of the image that a tag refers to in its registry.
type sighting struct {
	Image workload.Image `json:"image"`
	// Since is when the leader first saw the tag with this content.
	Since time.Time `json:"since"`
	// Rejected lists the services, as APP/SERVICE, that were rolled back from the image. It outlasts their revisions.
	Rejected []string `json:"rejected,omitempty"`
}

// request is the outcome of the last request for a tag.
type request struct {
	err error
	// next is the earliest time of another scheduled request.
	next time.Time
}

func keyOf(tag string) string { return workload.ImageID(tag, "") }

// latest returns the sighting of a tag. It returns false if there is none, or if a deploy has since resolved the tag to
// another digest, which may be newer.
func (u *updater) latest(tag string) (sighting, bool) {
	row, ok := u.seen.Get(keyOf(tag))
	pinned, _ := u.h.Images().FindImage(tag)
	return row.Value, ok && (u.h.Images().SameImage(pinned, row.Value.Image) || !pinned.PushedAt.After(row.Value.Since))
}

// ask refreshes the sighting of a tag, unless the last request was too recent. It downloads the manifest and writes to
// the store only if the digest has changed. The caller must hold u.mu.
func (u *updater) ask(ctx context.Context, w records.Writer, ref imageref.Ref, manual bool) error {
	tag := ref.Tagged()
	start := time.Now()
	last := u.asked[tag]
	if !manual && start.Before(last.next) {
		return last.err
	}
	row, _ := u.seen.Get(keyOf(tag))
	image, err := u.lookup(ctx, ref)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	next := start.Add(askEvery - maxJitter) // so that `every: 15m` asks each time, whatever the jitter
	if retry, ok := errors.AsType[*images.RetryError](err); ok {
		next = time.Now().Add(retry.After)
	}
	if have, ok := u.latest(tag); err == nil && (!ok || have.Image.Digest != image.Digest) {
		seen := sighting{Image: image, Since: u.h.Now().UTC()}
		if u.h.Images().SameImage(have.Image, image) {
			seen.Rejected = have.Rejected
			if ok {
				seen.Since = have.Since
			}
		}
		put := u.seen.Put(keyOf(tag), row.Revision, seen)
		if err := w.Commit(store.WithInterceptor(ctx, nil), put); err != nil { // the audit entry is for the revision
			return err
		}
	}
	u.asked[tag] = request{err, next}
	return err
}
