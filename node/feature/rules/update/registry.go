package update

import (
	"cmp"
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
	// Pinned is the PushedAt of the image that the cluster had for the tag at that moment. Unlike Since, it precedes
	// that of every later deploy, whatever the clocks say. It is zero in the records of earlier releases.
	Pinned time.Time `json:"pinned,omitzero"`
	// Rejected lists the services, as APP/SERVICE, that were rolled back from the image. It outlasts their revisions.
	Rejected []string `json:"rejected,omitempty"`
}

// misdated reports whether Since is from a clock that has been corrected, so that a wait cannot count from it.
func (s sighting) misdated(now time.Time) bool {
	wasAhead := s.Since.After(now)
	wasBehind := s.Since.Before(s.Pinned) && now.After(s.Pinned)
	return wasAhead || wasBehind
}

// request is the outcome of the last request for a tag.
type request struct {
	err error
	// next is the earliest time of another scheduled request.
	next time.Time
}

func keyOf(tag string) string { return workload.ImageID(tag, "") }

// latest returns the sighting of a tag. It returns false if there is none, if it is misdated, or if a deploy has since
// resolved the tag to another digest, which may be newer.
func (u *updater) latest(tag string) (sighting, bool) {
	row, ok := u.seen.Get(keyOf(tag))
	pinned, _ := u.h.Images().FindImage(tag)
	seen := row.Value
	deployedSince := pinned.PushedAt.After(cmp.Or(seen.Pinned, seen.Since))
	superseded := deployedSince && !u.h.Images().SameImage(pinned, seen.Image)
	return seen, ok && !superseded && !seen.misdated(u.h.Now())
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
		pinned, _ := u.h.Images().FindImage(tag)
		seen := sighting{Image: image, Since: u.h.Now().UTC(), Pinned: pinned.PushedAt}
		if u.h.Images().SameImage(have.Image, image) {
			seen.Rejected = have.Rejected
			if ok {
				seen.Since = have.Since
				seen.Pinned = have.Pinned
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
