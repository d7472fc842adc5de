package images

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// askTime bounds the question to the masters what a name means.
const askTime = 10 * time.Second

// Engine is what is needed of Podman on the node.
type Engine interface {
	Image(ctx context.Context, ref string) (podman.Image, error)
	Images(ctx context.Context) ([]podman.Image, error)
	Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(line string)) (podman.Image, error)
	Tag(ctx context.Context, ref, name string) error
	RemoveImage(ctx context.Context, ref string) error
	CheckImage(ctx context.Context, ref string) error
}

// LocalOptions of a Local. All fields without a stated default are needed.
type LocalOptions struct {
	Engine Engine
	Store  *Store
	// Fetcher brings blobs into Store.
	Fetcher *Fetcher
	// Resolve asks the masters which image of the cluster a name means now.
	Resolve func(ctx context.Context, ref string) (i workload.Image, found bool, err error)
	// Known are the names of images that may be here, each with its content, where
	// Podman cannot list them.
	Known func(ctx context.Context) []string
	// Login gives the credentials for a registry, two empty strings for none.
	Login func(ctx context.Context, host string) (user, password string, err error)
	// Registries are the hosts that an image is pulled from.
	Registries func(workload.ImageRef) []string
	// Platform of this node.
	Platform podman.Platform
	// Now is time.Now where nil.
	Now    func() time.Time
	Logger *slog.Logger
}

// Local brings images into this node's Podman: those of the cluster out of the
// cluster, others from their registries. A name with a digest means that very
// content; its name in Podman is workload.LocalImage.
type Local struct {
	opts LocalOptions
	// unused is since when Prune has found a name unused.
	unused map[string]time.Time
}

// NewLocal starts nothing.
func NewLocal(o LocalOptions) *Local {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return &Local{opts: o, unused: map[string]time.Time{}}
}

// Image gives the image that a service names, if it is here. Errors are the
// engine's.
func (l *Local) Image(ctx context.Context, ref string) (podman.Image, error) {
	name := workload.LocalImage(ref)
	image, err := l.opts.Engine.Image(ctx, name)
	if name == ref || !errors.Is(err, podman.ErrImageNotFound) {
		return image, err
	}
	// Somebody else may have brought it.
	if image, err = l.opts.Engine.Image(ctx, registryRef(ref)); err != nil {
		return image, err
	}
	return image, l.opts.Engine.Tag(ctx, image.ID, name)
}

// Pull makes sure that an image is here and made for the wanted platform, as the
// policy says: from the cluster where it has the image, else from the registry
// that the name means. progress, which may be nil, hears of every step. Errors are
// the engine's.
func (l *Local) Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(line string)) (podman.Image, error) {
	if progress == nil {
		progress = func(string) {}
	}
	r, err := workload.ParseImageRef(ref)
	if err != nil {
		return podman.Image{}, fmt.Errorf("pull image: %w: %w", podman.ErrBadSpec, err)
	}
	want, err := l.wanted(o)
	if err != nil {
		return podman.Image{}, fmt.Errorf("pull image %s: %w", ref, err)
	}
	if o.Suspect {
		if err := l.repair(ctx, ref, o.Policy, progress); err != nil {
			return podman.Image{}, err
		}
		o.Suspect = false
	}
	here, err := l.Image(ctx, ref)
	switch {
	case err != nil && !errors.Is(err, podman.ErrImageNotFound):
		return here, err
	case o.Policy == podman.PullNever && err != nil:
		return here, fmt.Errorf("%w %s on this node, and the policy never forbids to pull it", podman.ErrImageNotFound, ref)
	case err == nil && want.Runs(here.Platform()) && (o.Policy != podman.PullAlways || r.Digest != ""):
		return here, nil // what a digest names never changes
	case o.Policy == podman.PullNever:
		return here, wrongPlatform(ref, []string{here.Platform().String()}, want)
	}
	image, found, inCluster := l.resolve(ctx, r)
	if found && image.Registry == "" {
		got, err := l.provide(ctx, ref, image, o, want, progress)
		if err == nil || !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrUnreached) {
			return got, err
		}
		inCluster = err
	}
	if strings.HasPrefix(ref, "localhost/") && inCluster == nil {
		return here, fmt.Errorf("%w %s: it is neither on this node nor in the cluster, and localhost/ is no registry; try: piccolo image push %s where it was built", podman.ErrImageNotFound, ref, ref)
	}
	got, err := l.fromRegistry(ctx, ref, r, o, progress)
	if err != nil && inCluster != nil {
		err = fmt.Errorf("%w; nor did it come from the cluster: %w", err, inCluster)
	}
	return got, err
}

// resolve tells what of the cluster a name means. Where the masters are not
// reached, a digest says enough.
func (l *Local) resolve(ctx context.Context, r workload.ImageRef) (i workload.Image, found bool, err error) {
	if r.Digest != "" {
		return workload.Image{Ref: r.Tagged(), Digest: r.Digest}, true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	if i, found, err = l.opts.Resolve(ctx, r.Tagged()); err != nil {
		return i, false, fmt.Errorf("ask the masters for image %s: %w", r.Tagged(), err)
	}
	return i, found, nil
}

func (l *Local) wanted(o podman.PullOptions) (podman.Platform, error) {
	if o.Platform == "" {
		return l.opts.Platform, nil
	}
	return podman.ParsePlatform(o.Platform)
}

func wrongPlatform(ref string, are []string, want podman.Platform) error {
	return fmt.Errorf("use image %s: %w: it is for %s, needed is %s; try: push one for this machine too, or deploy to other nodes", ref, podman.ErrWrongPlatform, strings.Join(are, ", "), want)
}

// provide has Podman pull an image of the cluster from this very process. What
// Podman has of it already is not brought again.
func (l *Local) provide(ctx context.Context, ref string, i workload.Image, o podman.PullOptions, want podman.Platform, progress func(string)) (podman.Image, error) {
	fetch := func(ctx context.Context, digest string) error { return l.opts.Fetcher.Fetch(ctx, digest, progress) }
	defer l.opts.Store.Hold(i.Digest)()
	platforms, err := l.platforms(ctx, fetch, i.Digest)
	if err != nil {
		return podman.Image{}, fmt.Errorf("bring image %s: %w", ref, err)
	}
	if !slices.ContainsFunc(platforms, func(p podman.Platform) bool { return want.Runs(p) }) {
		var are []string
		for _, p := range platforms {
			are = append(are, p.String())
		}
		return podman.Image{}, wrongPlatform(ref, are, want)
	}
	lent, end, err := lend(l.opts.Store, fetch, i.Digest, l.opts.Logger)
	if err != nil {
		return podman.Image{}, err
	}
	defer end()
	insecure := false // it is this process
	image, err := l.opts.Engine.Pull(ctx, lent, podman.PullOptions{Policy: podman.PullAlways, Platform: o.Platform, TLSVerify: &insecure}, progress)
	if err != nil {
		l.verify(i.Digest)
		return image, fmt.Errorf("bring image %s: %w", ref, err)
	}
	name := workload.LocalImage(i.Ref + "@" + i.Digest)
	if err = l.opts.Engine.Tag(ctx, image.ID, name); err == nil && workload.LocalImage(ref) == ref {
		err = l.claim(ctx, image.ID, ref)
	}
	if err = errors.Join(err, l.opts.Engine.RemoveImage(ctx, lent)); err != nil {
		return image, fmt.Errorf("name image %s: %w", ref, err)
	}
	return l.opts.Engine.Image(ctx, name)
}

// claim gives an image its own name, and marks that this was piccolo.
func (l *Local) claim(ctx context.Context, id, ref string) error {
	return errors.Join(l.opts.Engine.Tag(ctx, id, ref), l.opts.Engine.Tag(ctx, id, workload.LocalMark(ref)))
}

// platforms that an image is for.
func (l *Local) platforms(ctx context.Context, fetch Fetch, digest string) ([]podman.Platform, error) {
	read := func(digest string) ([]byte, error) {
		defer l.opts.Store.Hold(digest)()
		if err := fetch(ctx, digest); err != nil {
			return nil, err
		}
		return l.opts.Store.Read(digest, workload.MaxManifest)
	}
	b, err := read(digest)
	if err != nil {
		return nil, err
	}
	m, err := readManifest(b)
	if err != nil {
		return nil, err
	}
	all, err := m.platforms(read)
	var out []podman.Platform
	for _, p := range all {
		out = append(out, podman.Platform{OS: p.OS, Architecture: p.Architecture, Variant: p.Variant})
	}
	return out, err
}

// verify looks whether a failed pull was the fault of a blob that is damaged on
// this node's disk; such a one is removed, and comes again.
func (l *Local) verify(digest string) {
	all := []string{digest}
	for n := 0; n < len(all) && n < workload.MaxImageBlobs; n++ {
		b, err := l.opts.Store.Read(all[n], workload.MaxManifest)
		if err != nil {
			continue
		}
		m, err := readManifest(b)
		if err != nil {
			continue
		}
		if m.Config != nil {
			all = append(all, m.Config.Digest.String())
		}
		for _, d := range append(m.Layers, m.Manifests...) {
			all = append(all, d.Digest.String())
		}
	}
	l.opts.Store.Verify(all...)
}

// registryRef is a name as Podman pulls it: with a tag or a digest, not both.
func registryRef(ref string) string {
	name, digest, ok := strings.Cut(ref, "@")
	if !ok {
		return ref
	}
	if at := strings.LastIndexByte(name, ':'); at > strings.LastIndexByte(name, '/') {
		name = name[:at]
	}
	return name + "@" + digest
}

// hasDigest reports whether an image had a name with its digest before.
func hasDigest(before []podman.Image, id, name string) bool {
	return slices.ContainsFunc(before, func(b podman.Image) bool {
		return b.ID == id && slices.ContainsFunc(b.Digests, func(d string) bool { return d == name || strings.HasSuffix(d, "/"+name) })
	})
}

// fromRegistry has Podman pull from the registry that the name means.
func (l *Local) fromRegistry(ctx context.Context, ref string, r workload.ImageRef, o podman.PullOptions, progress func(string)) (podman.Image, error) {
	before, unlisted := l.opts.Engine.Images(ctx)
	if unlisted != nil && !errors.Is(unlisted, podman.ErrRejected) {
		return podman.Image{}, unlisted
	}
	o.Logins = map[string]podman.Login{}
	for _, host := range l.opts.Registries(r) {
		user, password, err := l.opts.Login(ctx, host)
		if err != nil {
			return podman.Image{}, fmt.Errorf("pull image %s: read the credentials for %s: %w", ref, host, err)
		}
		if user != "" {
			o.Logins[host] = podman.Login{Username: user, Password: password}
		}
	}
	o.Policy = podman.PullAlways
	image, err := l.opts.Engine.Pull(ctx, registryRef(ref), o, progress)
	if err != nil {
		return image, err
	}
	if name := workload.LocalImage(ref); name != ref {
		err = l.opts.Engine.Tag(ctx, image.ID, name)
		if err == nil && unlisted == nil && !hasDigest(before, image.ID, registryRef(ref)) {
			// The name with the digest, which no list shows, would keep the image for ever.
			err = l.opts.Engine.RemoveImage(ctx, registryRef(ref))
		}
		return image, err
	}
	// What may have been here before is somebody else's.
	if unlisted == nil && !slices.ContainsFunc(before, func(b podman.Image) bool { return b.ID == image.ID }) {
		err = l.opts.Engine.Tag(ctx, image.ID, workload.LocalMark(ref))
	}
	return image, err
}

// lentName is what lend has called an image, left by a daemon that was killed
// while Podman pulled.
var lentName = regexp.MustCompile(`^127\.0\.0\.1:[0-9]+/[a-z0-9]{20,40}/image:lent$`)

// Prune takes the names of images that piccolo has brought, and that none of refs
// means for grace, out of Podman. An image goes with its last name; one that a
// container uses stays, and so does every other name of it, which is somebody
// else's. It tells how many names went, and when the next one is due, zero for
// none. It is for one goroutine.
func (l *Local) Prune(ctx context.Context, refs []string, grace time.Duration) (removed int, next time.Time, err error) {
	images, err := l.opts.Engine.Images(ctx)
	if err != nil {
		return 0, next, err
	}
	wanted := map[string]bool{}
	for _, r := range refs {
		wanted[workload.LocalImage(r)], wanted[workload.LocalMark(r)] = true, true
	}
	now, seen := l.opts.Now(), map[string]time.Time{}
	var errs error
	for _, i := range images {
		for _, name := range i.Names {
			if !workload.IsLocalImage(name) && !lentName.MatchString(name) || wanted[name] {
				continue
			}
			since, known := l.unused[name]
			if !known {
				since = now
			}
			if due := since.Add(grace); now.Before(due) {
				seen[name] = since
				if next.IsZero() || due.Before(next) {
					next = due
				}
				continue
			}
			gone, err := l.unname(ctx, i, name)
			errs = errors.Join(errs, err)
			if gone {
				removed++
			} else {
				seen[name] = now // looked at again after the grace
			}
		}
	}
	l.unused = seen
	return removed, next, errs
}

// repair removes an image that is damaged on the disk, so that it comes again. One
// that is sound, or not here, stays as it is. Images that somebody else brought are
// not removed, nor those that another container uses.
func (l *Local) repair(ctx context.Context, ref string, policy podman.PullPolicy, progress func(string)) error {
	name := workload.LocalImage(ref)
	progress("looking whether the image is damaged on the disk")
	damage := l.opts.Engine.CheckImage(ctx, name)
	if !errors.Is(damage, podman.ErrImageDamaged) {
		return nil // what else there is to say the pull says
	}
	names := []string{name}
	if !workload.IsLocalImage(name) {
		mark := workload.LocalMark(ref)
		_, err := l.opts.Engine.Image(ctx, mark)
		if policy == podman.PullNever || errors.Is(err, podman.ErrImageNotFound) {
			return fmt.Errorf("%w; piccolo did not bring it, and leaves it as it is: load it again", damage)
		}
		names = append(names, mark)
	}
	l.opts.Logger.Warn("an image is damaged on the disk, and is fetched again", "image", ref, "error", damage)
	for _, n := range names {
		if err := l.opts.Engine.RemoveImage(ctx, n); err != nil {
			return fmt.Errorf("%w; it cannot be removed to be fetched again: %w", damage, err)
		}
	}
	l.repairOthers(ctx, progress)
	return nil
}

// repairOthers removes what else is damaged of what piccolo has brought: images
// share layers, and Podman fetches none that another image has. What a container
// uses stays.
func (l *Local) repairOthers(ctx context.Context, progress func(string)) {
	all, err := l.opts.Engine.Images(ctx)
	if err != nil { // newer ones list nothing while any image lacks a layer
		for _, ref := range l.opts.Known(ctx) {
			if name := workload.LocalImage(ref); workload.IsLocalImage(name) {
				all = append(all, podman.Image{Names: []string{name}})
			}
		}
	}
	for _, i := range all {
		names := slices.DeleteFunc(slices.Clone(i.Names), func(n string) bool { return !workload.IsLocalImage(n) })
		if len(names) == 0 {
			continue
		}
		progress("looking whether image " + names[0] + " is damaged on the disk too")
		if err := l.opts.Engine.CheckImage(ctx, names[0]); !errors.Is(err, podman.ErrImageDamaged) {
			continue
		}
		for _, n := range names {
			if gone, err := l.unname(ctx, i, n); err != nil || !gone {
				l.opts.Logger.Warn("a damaged image stays", "image", n, "in_use", !gone, "error", err)
			}
		}
	}
}

// unname takes one name of piccolo's from an image, and with a mark the own name
// of the image.
func (l *Local) unname(ctx context.Context, i podman.Image, name string) (bool, error) {
	names := []string{name}
	for _, own := range i.Names {
		if !workload.IsLocalImage(own) && workload.LocalMark(own) == name {
			names = append([]string{own}, names...) // the mark last: it says whose the name is
		}
	}
	for _, n := range names {
		err := l.opts.Engine.RemoveImage(ctx, n)
		if errors.Is(err, podman.ErrInUse) {
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("prune image %s: %w", n, err)
		}
	}
	l.opts.Logger.Info("an image that nothing uses any more is removed", "image", name)
	return true, nil
}
