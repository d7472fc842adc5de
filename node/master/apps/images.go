package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// imageGrace is how long an image is kept after no stored revision uses it.
	imageGrace = 7 * 24 * time.Hour
	// foundGrace is the minimum time an image is kept when a new leader finds it unused, since the time it became
	// unused is not stored. It is short so that pruning also works on boards that are turned off every evening.
	foundGrace = time.Hour
)

// Images returns the cluster's images sorted by name, newest first within a name.
func (m *Manager) Images() []workload.Image {
	out := []workload.Image{}
	for _, r := range m.imageRecords() {
		out = append(out, r.Value)
	}
	return out
}

// imageRecords is like Images but includes the store revisions.
func (m *Manager) imageRecords() []store.Record[workload.Image] {
	out := m.images.All()
	usersOf := m.imageUsers()
	lean.SortFunc(out, func(a, b store.Record[workload.Image]) int {
		return cmp.Or(strings.Compare(a.Value.Ref, b.Value.Ref), newer(b.Value, a.Value))
	})
	for n := range out {
		out[n].Value.Newest = n == 0 || out[n-1].Value.Ref != out[n].Value.Ref
		out[n].Value.UsedBy = usersOf(out[n].Value)
	}
	return out
}

func newer(a, b workload.Image) int {
	return cmp.Or(a.PushedAt.Compare(b.PushedAt), strings.Compare(a.Digest, b.Digest))
}

// FindImage returns the image that a tagged name currently refers to.
func (m *Manager) FindImage(ref string) (found workload.Image, ok bool) {
	for _, r := range m.images.All() {
		if r.Value.Ref == ref && (!ok || newer(r.Value, found) > 0) {
			found = r.Value
			ok = true
		}
	}
	return found, ok
}

// imageUsers returns a function that lists the apps that use an image in a stored revision. A reference without a
// digest uses the newest image.
func (m *Manager) imageUsers() func(workload.Image) []string {
	byImage := map[string][]string{}
	layered := map[string][]string{}
	for _, r := range m.revisions.All() {
		for _, s := range r.Value.Services {
			for _, image := range s.Spec.Images() {
				byImage[image] = append(byImage[image], r.Value.Name)
			}
			for _, u := range s.Spec.Secrets {
				if image := u.Layers(r.Value.Name); image != "" {
					layered[image] = append(layered[image], r.Value.Name)
				}
			}
		}
	}
	byDigest := map[string][]string{}
	byTag := map[string][]string{}
	for image, apps := range byImage {
		if ref, err := imageref.Parse(image); err == nil && ref.Digest != "" {
			byDigest[ref.Digest] = append(byDigest[ref.Digest], apps...)
		} else if err == nil {
			byTag[ref.Tagged()] = append(byTag[ref.Tagged()], apps...)
		}
	}
	return func(i workload.Image) []string {
		out := slices.Concat(byDigest[i.Digest], layered[i.Ref])
		if i.Newest {
			out = append(out, byTag[i.Ref]...)
		}
		for _, users := range m.Hooks.ImageUsers {
			out = append(out, users(i.Digest)...)
		}
		slices.Sort(out)
		return slices.Compact(out)
	}
}

// PutImage points a name at an image whose blobs are on this master or in a registry, and reports whether the name
// changed its target. Repeating the call has no effect, except that local blobs take precedence over a registry and an
// unused image gets a new push time.
func (m *Manager) PutImage(ctx context.Context, i workload.Image) (workload.Image, bool, error) {
	return m.putImage(ctx, i)
}

func (m *Manager) putImage(
	ctx context.Context,
	i workload.Image,
	opts ...store.WriteOption,
) (out workload.Image, changed bool, err error) {
	err = loop.Retry(func() (err error) {
		out, changed, err = m.tryPutImage(ctx, i, opts)
		return err
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
	return out, changed, err
}

func (m *Manager) tryPutImage(
	ctx context.Context,
	i workload.Image,
	opts []store.WriteOption,
) (workload.Image, bool, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return i, false, err
	}
	i, ops, changed, err := m.imageOps(i, opts...)
	if len(ops) == 0 {
		return i, false, err
	}
	if err := m.images.Commit(ctx, ops...); err != nil {
		return i, false, fmt.Errorf("store image %s: %w", i.Ref, err)
	}
	return i, changed, nil
}

// imageOps returns the image as PutImage stores it, and the write for that, if one is needed.
func (m *Manager) imageOps(
	i workload.Image,
	opts ...store.WriteOption,
) (_ workload.Image, ops []store.Op, changed bool, err error) {
	now, known := m.FindImage(i.Ref)
	same := known && now.Digest == i.Digest && (now.Registry == "" || i.Registry != "")
	if same {
		now.Newest = true
		if len(m.imageUsers()(now)) > 0 {
			return now, nil, false, nil
		}
		now.By = i.By
		now.ByOperator = i.ByOperator
		i = now // rewrite it so that a concurrent removal fails
	}
	have, exists := m.images.Get(i.ID())
	if !exists && len(m.images.All()) >= workload.MaxImages {
		return i, nil, false, fmt.Errorf(
			"store image %s: %w: the limit of %d images is reached: run `piccolo image prune` to remove unused images",
			i.Ref, topology.ErrTransition, workload.MaxImages)
	}
	i.PushedAt = m.opts.Now().UTC()
	i.Newest = false
	i.UsedBy = nil
	if known && !i.PushedAt.After(now.PushedAt) {
		// The name must refer to the latest push, even though masters' clocks differ and a board without a real-time
		// clock runs behind after a power cut.
		i.PushedAt = now.PushedAt.Add(1)
	}
	return i, []store.Op{m.images.OpPut(i.ID(), have.Revision, i, opts...)}, !same, nil
}

// moveTags returns the writes for Change.Tags, and images without the records that they write.
func (m *Manager) moveTags(
	tags []workload.Image,
	images []store.Record[workload.Image],
) ([]store.Op, []store.Record[workload.Image], error) {
	var all []store.Op
	for _, i := range tags {
		_, ops, _, err := m.imageOps(i)
		if err != nil {
			return nil, nil, err
		}
		all = append(all, ops...)
		images = slices.DeleteFunc(images, func(r store.Record[workload.Image]) bool {
			return len(ops) > 0 && r.Key == i.ID()
		})
	}
	return all, images, nil
}

// RemoveImage deletes an image that no stored revision uses.
func (m *Manager) RemoveImage(ctx context.Context, id string) error {
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	for _, r := range m.imageRecords() {
		if r.Key == id {
			return m.forgetImage(ctx, r)
		}
	}
	return fmt.Errorf("remove image %q: %w", topology.Shorten(id), store.ErrNotFound)
}

// forgetImage deletes an image. It returns ErrTransition if a stored revision uses the image or it was pushed again
// since r was read.
func (m *Manager) forgetImage(ctx context.Context, r store.Record[workload.Image], fence ...store.Op) error {
	i := r.Value
	for try := 1; ; try++ {
		seen := m.revisions.Seen() // read before the usage check, so that any later deploy is a conflict
		if now, ok := m.images.Get(r.Key); ok && now.Revision != r.Revision {
			return fmt.Errorf("remove image %s: %w: it was just pushed again", i.Ref, topology.ErrTransition)
		}
		if used := m.imageUsers()(i); len(used) > 0 {
			return fmt.Errorf("remove image %s: %w: in use by revisions of these apps: %s",
				i.Ref, topology.ErrTransition,
				strings.Join(used, ", "))
		}
		ops := append(fence, m.images.Collection.OpDelete(r.Key, r.Revision), m.revisions.Collection.OpCheckAll(seen))
		revision, err := m.opts.Store.Commit(ctx, ops...)
		if err == nil {
			m.opts.Logger.Info("image removed", "image", i.Ref, "digest", i.Digest)
			return m.images.Wait(ctx, revision)
		}
		if try == loop.Tries || !errors.Is(err, store.ErrConflict) {
			return fmt.Errorf("remove image %s: %w", i.Ref, err)
		}
		if err := m.opts.Fresh(ctx); err != nil {
			return err
		}
	}
}

// PruneImages deletes all images that no stored revision uses. It skips images that are deployed or pushed again
// concurrently.
func (m *Manager) PruneImages(ctx context.Context) ([]workload.Image, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return nil, err
	}
	out := []workload.Image{}
	for _, r := range m.imageRecords() {
		err := m.forgetImage(ctx, r)
		if errors.Is(err, topology.ErrTransition) {
			continue
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return out, err
		}
		out = append(out, r.Value)
	}
	return out, nil
}

// checkImages returns operations that fail the transaction if one of the app's images has been removed since images was
// read.
func (m *Manager) checkImages(images []store.Record[workload.Image], app workload.App) []store.Op {
	var out []store.Op
	for _, r := range images {
		exact := r.Value.Ref + "@" + r.Value.Digest
		usesImage := func(s workload.Service) bool { return slices.Contains(s.Spec.Images(), exact) }
		if slices.ContainsFunc(app.Services, usesImage) {
			out = append(out, m.images.Collection.OpCheck(r.Key, store.AnyRevision))
		}
	}
	return out
}

// withImages is like resolveImages but returns an error for an image that is untrusted or runs on no node. It runs
// before any container is stopped.
func (m *Manager) withImages(app workload.App) (workload.App, error) {
	app, unfit, untrusted := m.resolveImages(app)
	if len(unfit) > 0 {
		return app, topology.Invalidf("deploy %s: image %s: push an image built for the nodes' architecture",
			app.Name,
			strings.Join(unfit, "; image "))
	}
	return app, untrusted
}

// architectures returns the sorted architectures of the nodes.
func (m *Manager) architectures() (archs []string) {
	for _, n := range m.opts.Nodes.All() {
		if a := n.Value.Platform.Arch; a != "" && !slices.Contains(archs, a) {
			archs = append(archs, a)
		}
	}
	slices.Sort(archs)
	return archs
}

// resolveImages pins an app's images to the digests known to the cluster. unfit lists the images that run on no node.
// untrusted is set if the app must not use an image by name.
func (m *Manager) resolveImages(app workload.App) (_ workload.App, unfit []string, untrusted error) {
	find := m.finder(app)
	app, unfit = app.WithImages(func(ref string) (workload.Image, bool) {
		i, ok := find(ref)
		// A pushed image overrides a registry image with the same name.
		if ok && i.ByOperator && app.HostAccess() != "" {
			untrusted = topology.Invalidf("deploy %s: the app has host access, and %s pushed its image %s: "+
				"push your own image, or specify %s@%s if you trust this one",
				app.Name, topology.Shorten(i.By), i.Ref, i.Ref, i.Digest)
		}
		return i, ok
	}, m.architectures())
	return app, unfit, untrusted
}

// pruneImages is the leader's loop that deletes images neither used nor pushed for imageGrace.
func (o *leaderTerm) pruneImages(ctx context.Context) error {
	var unused map[string]time.Time
	for {
		var next time.Duration
		unused, next = o.forgetUnused(ctx, unused, time.Now())
		if !loop.Wait(ctx, o.m.imagesUsed, next) {
			return nil
		}
	}
}

// forgetUnused makes one pass over all images. unused holds the time since which each image has been unused, and is nil
// on the first pass of a term. It returns the updated map and the delay until the next pass. An image is always kept
// for imageGrace after its push, because it may be about to be deployed.
func (o *leaderTerm) forgetUnused(
	ctx context.Context,
	unused map[string]time.Time,
	now time.Time,
) (map[string]time.Time, time.Duration) {
	next := imageGrace
	still := map[string]time.Time{}
	for _, r := range o.m.imageRecords() {
		if len(r.Value.UsedBy) > 0 {
			continue
		}
		since, known := unused[r.Key]
		switch {
		case unused == nil:
			since = now.Add(foundGrace - imageGrace)
		case !known:
			since = now
		}
		still[r.Key] = since
		left := imageGrace - min(now.Sub(since), o.m.opts.Now().Sub(r.Value.PushedAt))
		if left <= 0 {
			err := o.m.forgetImage(ctx, r, o.term.Fence())
			if err != nil && !errors.Is(err, topology.ErrTransition) && ctx.Err() == nil {
				o.m.opts.Logger.Warn("cannot remove unused image", "image", r.Value.Ref, "error", err)
			}
			left = time.Hour
		}
		next = min(next, left)
	}
	return still, next
}

// imagesChanged notifies this node's blob store and wakes pruneImages.
func (m *Manager) imagesChanged() {
	wake.Up(m.imagesUsed)
	m.opts.OnImages()
}

const (
	// maxAsked limits concurrent registry requests.
	maxAsked = 8
	// pinTime limits the total time for a deploy's registry requests. The client waits 15 s for the response.
	pinTime = 6 * time.Second
)

// pin records the current digests of an app's registry images, so that all nodes run the same content, even after an
// instance moves. A name keeps the digest from its first deploy across the cluster, until a deploy with pull policy
// "always" resolves it again. If a lookup fails, nodes use their local image or whatever the name refers to when they
// pull it.
func (m *Manager) pin(ctx context.Context, app workload.App, c Change) error {
	if m.opts.Origin == nil {
		return nil
	}
	var mu sync.Mutex
	var found []workload.Image
	asking, cancel := context.WithTimeout(ctx, pinTime)
	defer cancel()
	g, asking := errgroup.WithContext(asking)
	g.SetLimit(maxAsked)
	for text, r := range m.unknown(app) {
		g.Go(func() error {
			known, _ := m.FindImage(r.Tagged())
			r.Digest = known.Digest
			i, err := m.opts.Origin(asking, r)
			if i.Digest == known.Digest { // the registry only confirmed the digest
				i.Platforms = known.Platforms
			}
			if err != nil {
				m.opts.Logger.Warn("cannot pin image digest", "app", app.Name, "image", text, "error", err)
				m.opts.Watchers.Log(workload.Event{
					Kind: "ImageNotFixed", Node: app.Name, Severity: workload.SeverityWarning,
					Message: err.Error() +
						"; the image is not pinned, so each node uses its local copy or pulls the current tag",
				})
				return ctx.Err()
			}
			mu.Lock()
			defer mu.Unlock()
			found = append(found, i)
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, i := range found {
		i.By = c.By
		if _, _, err := m.putImage(ctx, i, c.Writer.Options()...); err != nil {
			return err
		}
	}
	return nil
}

// unknown returns the app's image references that need a registry lookup, keyed by their original text.
func (m *Manager) unknown(app workload.App) map[string]imageref.Ref {
	out := map[string]imageref.Ref{}
	loose := m.loose(app.Name)
	for _, s := range app.Services {
		for _, text := range s.Spec.Images() {
			r, err := imageref.Parse(text)
			neverPulled := s.Spec.PullPolicy == workload.PullNever || strings.HasPrefix(text, "localhost/")
			if err != nil || r.Digest != "" || neverPulled {
				continue
			}
			i, known := m.FindImage(r.Tagged())
			pushed := known && i.Registry == ""
			keepsCurrent := s.Spec.PullPolicy != workload.PullAlways && (known || loose[text])
			if pushed || keepsCurrent {
				continue
			}
			out[text] = r
		}
	}
	return out
}

// loose returns the images that have no digest in an app's stored revisions. They stay unpinned until new content is
// requested, so that redeploying the same file restarts nothing. An update rule is such a request.
func (m *Manager) loose(app string) map[string]bool {
	out := map[string]bool{}
	for _, a := range m.sharedRevisions(app) {
		for _, s := range a.Services {
			for _, image := range s.Spec.Images() {
				r, err := imageref.Parse(image)
				if err == nil && r.Digest == "" && (image != s.Spec.Image || !s.Does(workload.DoUpdate)) {
					out[image] = true
				}
			}
		}
	}
	return out
}

// finder returns a function that resolves an app's image name to a pushed image or a pinned digest.
func (m *Manager) finder(app workload.App) func(ref string) (workload.Image, bool) {
	loose := m.loose(app.Name)
	left := map[string]bool{}
	for _, s := range app.Services {
		for _, image := range s.Spec.Images() {
			r, err := imageref.Parse(image)
			if err == nil && loose[image] && s.Spec.PullPolicy != workload.PullAlways {
				left[r.Tagged()] = true
			}
		}
	}
	followed := m.followedImages(app)
	return func(ref string) (workload.Image, bool) {
		i, ok := m.FindImage(ref)
		if current, kept := followed[ref]; kept && i.Registry != "" {
			return current, true
		}
		return i, ok && (i.Registry == "" || !left[ref])
	}
}
