package update

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// maxLookups limits the concurrent registry requests of one operation.
const maxLookups = 8

// answer is a registry's last response for a tag.
type answer struct {
	// image is from the last successful request.
	image workload.Image
	err   error
	// retryAt is the end of the pause that the registry has requested, or zero.
	retryAt time.Time
}

// lookup asks a registry which image a tag refers to, unless the registry has requested a pause.
//
// Docker Hub counts the download of a manifest as a pull, but not the confirmation of a digest. So lookup remembers
// each answer, and a new image costs one download, however often it is listed before it is deployed.
func (u *updater) lookup(ctx context.Context, ref imageref.Ref) (workload.Image, error) {
	tag := ref.Tagged()
	u.answersMu.Lock()
	last := u.answers[tag]
	u.answersMu.Unlock()
	if time.Now().Before(last.retryAt) {
		return workload.Image{}, last.err
	}

	known := last.image
	if known.Digest == "" {
		known = u.stored(tag)
	}
	ref.Digest = known.Digest
	image, err := u.resolve(ctx, ref)
	if err == nil && image.Digest == known.Digest { // the registry only confirmed the digest
		image.Platforms = known.Platforms
		image.Builds = known.Builds
	}

	next := answer{image: image, err: err}
	if err != nil {
		next.image = last.image
	}
	if retry, ok := errors.AsType[*images.RetryError](err); ok {
		next.retryAt = time.Now().Add(retry.After)
	}
	u.answersMu.Lock()
	defer u.answersMu.Unlock()
	u.answers[tag] = next
	return image, err
}

// stored returns the newest image that a rule or a deploy has recorded for a tag, or the zero value.
func (u *updater) stored(tag string) workload.Image {
	if seen, ok := u.latest(tag); ok {
		return seen.Image
	}
	pinned, _ := u.h.Images().FindImage(tag)
	return pinned
}

// lookupAll looks up several tags concurrently. Both maps are keyed by tag.
func (u *updater) lookupAll(ctx context.Context, refs map[string]imageref.Ref) map[string]answer {
	u.forgetUnusedAnswers()
	var (
		group   errgroup.Group
		mu      sync.Mutex
		answers = map[string]answer{}
	)
	group.SetLimit(maxLookups)
	for tag, ref := range refs {
		group.Go(func() error {
			image, err := u.lookup(ctx, ref)
			mu.Lock()
			defer mu.Unlock()
			answers[tag] = answer{image: image, err: err}
			return nil
		})
	}
	_ = group.Wait() // the errors are in the answers
	return answers
}

// forgetUnusedAnswers deletes the answers for tags that no service has.
func (u *updater) forgetUnusedAnswers() {
	used := map[string]bool{}
	for _, app := range u.h.Apps() {
		for _, s := range app.Services {
			ref, _ := imageref.Parse(s.Spec.Image)
			used[ref.Tagged()] = true
		}
	}
	u.answersMu.Lock()
	defer u.answersMu.Unlock()
	maps.DeleteFunc(u.answers, func(tag string, _ answer) bool { return !used[tag] })
}
