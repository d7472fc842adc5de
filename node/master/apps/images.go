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
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// imageGrace is how long an image stays that no kept revision of an app uses.
	imageGrace = 7 * 24 * time.Hour
	// foundGrace is how long at least one stays that a new leader finds unused: since
	// when it is so is written nowhere. It is short for boards that are switched off
	// each evening.
	foundGrace = time.Hour
)

// Images lists the images that are in the cluster by name, the newest of a name
// first.
func (m *Manager) Images() []workload.Image {
	out := []workload.Image{}
	for _, r := range m.imageRecords() {
		out = append(out, r.Value)
	}
	return out
}

// imageRecords are the Images with their revisions in the store.
func (m *Manager) imageRecords() []store.Record[workload.Image] {
	out := m.images.All()
	slices.SortFunc(out, func(a, b store.Record[workload.Image]) int {
		return cmp.Or(strings.Compare(a.Value.Ref, b.Value.Ref), newer(b.Value, a.Value))
	})
	for n := range out {
		out[n].Value.Newest = n == 0 || out[n-1].Value.Ref != out[n].Value.Ref
		out[n].Value.UsedBy = m.appsWith(out[n].Value)
	}
	return out
}

func newer(a, b workload.Image) int {
	return cmp.Or(a.PushedAt.Compare(b.PushedAt), strings.Compare(a.Digest, b.Digest))
}

// FindImage returns what a name with its tag means now.
func (m *Manager) FindImage(ref string) (found workload.Image, ok bool) {
	for _, r := range m.images.All() {
		if r.Value.Ref == ref && (!ok || newer(r.Value, found) > 0) {
			found, ok = r.Value, true
		}
	}
	return found, ok
}

// appsWith are the apps of which a kept revision uses an image. One that names no
// content uses the newest.
func (m *Manager) appsWith(i workload.Image) []string {
	var out []string
	for _, r := range m.revisions.All() {
		for _, s := range r.Value.Services {
			ref, err := workload.ParseImageRef(s.Spec.Image)
			if err == nil && (ref.Digest == i.Digest || ref.Digest == "" && ref.Tagged() == i.Ref && i.Newest) && !slices.Contains(out, r.Value.Name) {
				out = append(out, r.Value.Name)
			}
		}
	}
	slices.Sort(out)
	return out
}

// PutImage makes a name mean an image whose blobs this master has, or which a registry
// has, and reports whether it meant something else. The same again changes nothing, but
// that blobs are better than a registry, and that an unused image counts as pushed now.
func (m *Manager) PutImage(ctx context.Context, i workload.Image) (out workload.Image, changed bool, err error) {
	err = loop.Retry(func() (err error) {
		out, changed, err = m.tryPutImage(ctx, i)
		return err
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
	return out, changed, err
}

func (m *Manager) tryPutImage(ctx context.Context, i workload.Image) (workload.Image, bool, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return i, false, err
	}
	now, known := m.FindImage(i.Ref)
	same := known && now.Digest == i.Digest && (now.Registry == "" || i.Registry != "")
	if same {
		now.Newest = true
		if len(m.appsWith(now)) > 0 {
			return now, false, nil
		}
		now.By, now.ByOperator = i.By, i.ByOperator
		i = now // written again, so that whoever is about to remove it leaves it
	}
	have, exists := m.images.Get(i.ID())
	if !exists && len(m.images.All()) >= workload.MaxImages {
		return i, false, fmt.Errorf("keep image %s: %w: there are %d images, which is the most: `piccolo image prune` removes those that no app uses", i.Ref, topology.ErrTransition, workload.MaxImages)
	}
	i.PushedAt, i.Newest, i.UsedBy = m.opts.Now().UTC(), false, nil
	if known && !i.PushedAt.After(now.PushedAt) {
		// A board without a clock of its own is in the past after a power cut, and
		// masters' clocks differ: the name means what was pushed last anyway.
		i.PushedAt = now.PushedAt.Add(1)
	}
	if err := m.images.Commit(ctx, m.images.OpPut(i.ID(), have.Revision, i)); err != nil {
		return i, false, fmt.Errorf("keep image %s: %w", i.Ref, err)
	}
	return i, !same, nil
}

// RemoveImage forgets an image that no kept revision of an app uses.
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

// forgetImage removes an image as it was read. ErrTransition: a kept revision of an app
// uses it, or it was pushed again since.
func (m *Manager) forgetImage(ctx context.Context, r store.Record[workload.Image], fence ...store.Op) error {
	i := r.Value
	for try := 1; ; try++ {
		seen := m.revisions.Seen() // before it is asked who uses it: a deployment from here on is a conflict
		if now, ok := m.images.Get(r.Key); ok && now.Revision != r.Revision {
			return fmt.Errorf("remove image %s: %w: it was pushed again just now", i.Ref, topology.ErrTransition)
		}
		if used := m.appsWith(i); len(used) > 0 {
			return fmt.Errorf("remove image %s: %w: revisions of these apps use it: %s", i.Ref, topology.ErrTransition, strings.Join(used, ", "))
		}
		revision, err := m.opts.Store.Commit(ctx, append(fence, m.images.Collection.OpDelete(r.Key, r.Revision), m.revisions.Collection.OpCheckAll(seen))...)
		if err == nil {
			m.opts.Logger.Info("image is removed", "image", i.Ref, "digest", i.Digest)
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

// PruneImages forgets all images that no kept revision of an app uses. What is deployed
// or pushed again meanwhile stays.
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

// checkImages refuses an app's new revision once one of its images is removed that was
// there when images were read.
func (m *Manager) checkImages(images []store.Record[workload.Image], app workload.App) []store.Op {
	var out []store.Op
	for _, r := range images {
		exact := r.Value.Ref + "@" + r.Value.Digest
		if slices.ContainsFunc(app.Services, func(s workload.Service) bool { return s.Spec.Image == exact }) {
			out = append(out, m.images.Collection.OpCheck(r.Key, store.AnyRevision))
		}
	}
	return out
}

// withImages is resolveImages that refuses an image that runs on none of the nodes, or is
// not trusted: nothing has been stopped yet.
func (m *Manager) withImages(app workload.App) (workload.App, error) {
	app, unfit, untrusted := m.resolveImages(app)
	if len(unfit) > 0 {
		return app, topology.Invalidf("deploy %s: image %s: push one that is made for them", app.Name, strings.Join(unfit, "; image "))
	}
	return app, untrusted
}

// resolveImages names the content of an app's images that are in the cluster. It tells which
// run on none of the nodes, and of one that this app must not get by its name.
func (m *Manager) resolveImages(app workload.App) (_ workload.App, unfit []string, untrusted error) {
	var archs []string
	for _, n := range m.opts.Nodes.All() {
		if a := n.Value.Platform.Arch; a != "" && !slices.Contains(archs, a) {
			archs = append(archs, a)
		}
	}
	slices.Sort(archs)
	find := m.finder(app)
	app, unfit = app.WithImages(func(ref string) (workload.Image, bool) {
		i, ok := find(ref)
		// A pushed image takes the place of a registry's of the same name.
		if ok && i.ByOperator && app.HostAccess() != "" {
			untrusted = topology.Invalidf("deploy %s: it reaches into the board, and %s has pushed its image %s: push your own, or write %s@%s if you trust this one",
				app.Name, topology.Shorten(i.By), i.Ref, i.Ref, i.Digest)
		}
		return i, ok
	}, archs)
	return app, unfit, untrusted
}

// pruneImages is the leader's loop: it forgets images that were not used for
// imageGrace, nor pushed again.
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

// forgetUnused looks at all images once. unused is since when those count as unused
// that were so at the last look, nil at the first one of a term. It returns the same as
// of now, and after how long to look again. No image goes within imageGrace of its push:
// it may wait for its deployment.
func (o *leaderTerm) forgetUnused(ctx context.Context, unused map[string]time.Time, now time.Time) (map[string]time.Time, time.Duration) {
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
			if err := o.m.forgetImage(ctx, r, o.term.Fence()); err != nil && !errors.Is(err, topology.ErrTransition) && ctx.Err() == nil {
				o.m.opts.Logger.Warn("an unused image was not removed", "image", r.Value.Ref, "error", err)
			}
			left = time.Hour
		}
		next = min(next, left)
	}
	return still, next
}

// imagesChanged tells this node's store of blobs, and the loop that prunes.
func (m *Manager) imagesChanged() {
	wake.Up(m.imagesUsed)
	m.opts.OnImages()
}

const (
	// maxAsked registries are asked at a time.
	maxAsked = 8
	// pinTime bounds all questions of a deployment together: whoever asked for it waits
	// 15 s for the answer.
	pinTime = 6 * time.Second
)

// pin notes for the names of an app's images that are in registries what content
// they mean now, so that all nodes run the same and a restart elsewhere does, too.
// A name means in the whole cluster what it meant when it was first deployed, until
// the policy always has it asked for again. What cannot be found out stays as it
// is: the nodes take what they have, or what the name means when they pull it.
func (m *Manager) pin(ctx context.Context, app workload.App, by string) error {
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
			if i.Digest == known.Digest { // the registry has only confirmed it
				i.Platforms = known.Platforms
			}
			if err != nil {
				m.opts.Logger.Warn("the content of an image is not noted", "app", app.Name, "image", text, "error", err)
				m.opts.Watchers.Log("ImageNotFixed", app.Name, err.Error()+"; the nodes take what they have, or what the name means when they pull it")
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
		i.By = by
		if _, _, err := m.PutImage(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// unknown are the names of an app's images, as they are written, that a registry is
// to be asked for.
func (m *Manager) unknown(app workload.App) map[string]workload.ImageRef {
	out := map[string]workload.ImageRef{}
	loose := m.loose(app.Name)
	for _, s := range app.Services {
		text, policy := s.Spec.Image, s.Spec.PullPolicy
		r, err := workload.ParseImageRef(text)
		if err != nil || r.Digest != "" || policy == workload.PullNever || strings.HasPrefix(text, "localhost/") {
			continue
		}
		i, known := m.FindImage(r.Tagged())
		if known && i.Registry == "" || policy != workload.PullAlways && (known || loose[text]) {
			continue
		}
		out[text] = r
	}
	return out
}

// loose are the images of an app's kept revisions whose content is not noted. They
// stay so while nobody asks for another content: the same file again restarts
// nothing.
func (m *Manager) loose(app string) map[string]bool {
	out := map[string]bool{}
	for _, a := range m.Revisions(app) {
		for _, s := range a.Services {
			if r, err := workload.ParseImageRef(s.Spec.Image); err == nil && r.Digest == "" {
				out[s.Spec.Image] = true
			}
		}
	}
	return out
}

// finder tells which image of the cluster, or which noted content, a name of an app
// means.
func (m *Manager) finder(app workload.App) func(ref string) (workload.Image, bool) {
	loose, left := m.loose(app.Name), map[string]bool{}
	for _, s := range app.Services {
		if r, err := workload.ParseImageRef(s.Spec.Image); err == nil && loose[s.Spec.Image] && s.Spec.PullPolicy != workload.PullAlways {
			left[r.Tagged()] = true
		}
	}
	return func(ref string) (workload.Image, bool) {
		i, ok := m.FindImage(ref)
		return i, ok && (i.Registry == "" || !left[ref])
	}
}
