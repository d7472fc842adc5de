package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology/lean"
)

// askTime is the timeout for resolving an image name at the masters.
const askTime = 10 * time.Second

// Engine is the part of Podman that Local uses.
type Engine interface {
	Image(ctx context.Context, ref string) (podman.Image, error)
	Images(ctx context.Context) ([]podman.Image, error)
	Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(line string)) (podman.Image, error)
	Tag(ctx context.Context, ref, name string) error
	RemoveImage(ctx context.Context, ref string) error
	CheckImageWithProgress(ctx context.Context, ref string, progress func(line string)) error
}

// LocalOptions configures a Local. Fields without a stated default are required.
type LocalOptions struct {
	Engine Engine
	Store  *Store
	// Fetcher downloads blobs into Store.
	Fetcher *Fetcher
	// Resolve asks the masters which cluster image a name currently refers to.
	Resolve func(ctx context.Context, ref string) (i workload.Image, found bool, err error)
	// Known returns the references, with digests, of images that may be present. It is used when Podman cannot list
	// images.
	Known func(ctx context.Context) []string
	// Login returns the credentials for a registry, or empty strings if there are none.
	Login func(ctx context.Context, host string) (user, password string, err error)
	// Registries returns the hosts that an image is pulled from.
	Registries func(imageref.Ref) []string
	// Sharing returns nil unless the layers of a registry's image should be shared with neighbors. Origin then reaches
	// the registry.
	Sharing func(ref string) NearFunc
	Origin  Origin
	// Export, if not nil, writes another node's export of an image; see the function Export. It returns ErrNotFound if
	// no node has the image.
	Export func(ctx context.Context, ref string, platform podman.Platform, w io.Writer) error
	// Flush writes Podman's storage to disk.
	Flush func(context.Context) error
	// Platform is this node's platform.
	Platform podman.Platform
	// Now defaults to time.Now.
	Now    func() time.Time
	Logger *slog.Logger
}

// Local loads images into this node's Podman, from the cluster or from their registries. A reference with a digest
// identifies exact content; imageref.Local gives its name in Podman.
type Local struct {
	opts LocalOptions
	// unused records when Prune first found each name unused.
	unused map[string]time.Time
	// verifying is full while an interrupted pull is verified, so that replicas do not repeat the work. Capacity 1.
	verifying chan struct{}
}

// NewLocal returns a Local.
func NewLocal(o LocalOptions) *Local {
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Local{opts: o, unused: map[string]time.Time{}, verifying: make(chan struct{}, 1)}
}

// Image returns the local image for ref. Errors come from the engine.
func (l *Local) Image(ctx context.Context, ref string) (podman.Image, error) {
	name := imageref.Local(ref)
	image, err := l.opts.Engine.Image(ctx, name)
	if name == ref || !errors.Is(err, podman.ErrImageNotFound) {
		return image, err
	}
	// The image may have been pulled outside Piccolo.
	if image, err = l.opts.Engine.Image(ctx, registryRef(ref)); err != nil {
		return image, err
	}
	return image, l.opts.Engine.Tag(ctx, image.ID, name)
}

// Pull ensures that an image is present for the wanted platform, subject to the pull policy. It prefers the cluster's
// copy to the registry. If progress is not nil, it is called for each step. Errors come from the engine.
func (l *Local) Pull(
	ctx context.Context, ref string, o podman.PullOptions, progress func(line string),
) (podman.Image, error) {
	if progress == nil {
		progress = func(string) {}
	}
	r, err := imageref.Parse(ref)
	if err != nil {
		return podman.Image{}, fmt.Errorf("pull image: %w: %w", podman.ErrBadSpec, err)
	}
	want, err := l.wanted(o)
	if err != nil {
		return podman.Image{}, fmt.Errorf("pull image %s: %w", ref, err)
	}
	pulls := l.opts.Store.pulls
	interrupted := l.Unverified(ref)
	if interrupted {
		o.Suspect, err = l.repairInterrupted(ctx, ref, progress)
	} else if o.Suspect {
		o.Suspect, err = l.repair(ctx, ref, o.Policy, progress)
	}
	if err != nil {
		return podman.Image{}, err
	}
	here, err := l.Image(ctx, ref)
	switch {
	// An interrupted pull has left it under another name.
	case o.Policy != podman.PullNever && (o.Suspect || podman.Unreadable(err)):
	case err != nil && !errors.Is(err, podman.ErrImageNotFound):
		return here, err
	case o.Policy == podman.PullNever && err != nil && o.FromCluster && r.Digest != "":
	case o.Policy == podman.PullNever && err != nil:
		return here, fmt.Errorf("%w %s on this node, and the pull policy is never", podman.ErrImageNotFound, ref)
	case err == nil && want.Runs(here.Platform()) && (o.Policy != podman.PullAlways || r.Digest != ""):
		return here, nil // content referenced by digest never changes
	case o.Policy == podman.PullNever:
		return here, wrongPlatform(ref, []string{here.Platform().String()}, want)
	}
	if err := pulls.begin(ref); err != nil {
		l.opts.Logger.Warn("cannot record a pull; damage from a power cut may go unnoticed", "image", ref, "error", err)
	}
	o.Suspect = o.Suspect || interrupted
	here, err = l.download(ctx, ref, r, o, want, progress)
	pulls.end(ref, err == nil)
	return here, err
}

// download gets an image from the cluster, through neighbors or from its registry.
func (l *Local) download(
	ctx context.Context,
	ref string,
	r imageref.Ref,
	o podman.PullOptions,
	want podman.Platform,
	progress func(string),
) (podman.Image, error) {
	image, found, inCluster := l.resolve(ctx, r)
	if found && image.Registry == "" {
		got, err := l.provide(ctx, ref, image, o, want, progress)
		if err == nil || !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrUnreached) {
			return got, err
		}
		inCluster = err
	}
	if o.Policy == podman.PullNever {
		return podman.Image{}, fmt.Errorf("image %s is not on this node, and the pull policy is never; "+
			"fetching it from the cluster failed: %w", ref, inCluster)
	}
	if strings.HasPrefix(ref, "localhost/") && inCluster == nil {
		return podman.Image{}, fmt.Errorf("%w %s: it is neither on this node nor in the cluster, "+
			"and localhost/ is not a registry; try: piccolo image push %s on the machine that built it",
			podman.ErrImageNotFound, ref, ref)
	}
	got, err := l.fromOrigin(ctx, ref, r, o, want, progress)
	if err != nil && found && inCluster != nil && l.wasPushed(ctx, r) { // the registry never had it
		const lost = "%w on any reachable master: %w; after a restore, try: piccolo image push %s"
		return got, fmt.Errorf(lost, podman.ErrImageNotFound, inCluster, r.Tagged())
	}
	if err != nil && inCluster != nil {
		err = fmt.Errorf("%w; fetching it from the cluster also failed: %w", err, inCluster)
	}
	return got, err
}

// wasPushed reports whether the masters list r as an image that a user has pushed.
func (l *Local) wasPushed(ctx context.Context, r imageref.Ref) bool {
	listed, found, _ := l.resolve(ctx, imageref.Ref{Name: r.Name, Tag: r.Tag}) // not found after an error
	return found && listed.Registry == "" && (r.Digest == "" || r.Digest == listed.Digest)
}

// fromOrigin gets a registry's image. If the registry fails, it copies a digest from another node's Podman, which costs
// both nodes more disk writes than a pull.
func (l *Local) fromOrigin(
	ctx context.Context,
	ref string,
	r imageref.Ref,
	o podman.PullOptions,
	want podman.Platform,
	progress func(string),
) (got podman.Image, err error) {
	var places []podman.Source
	if l.opts.Export != nil && r.Digest != "" {
		places, _ = l.opts.Origin.unrestricted(r) // Podman reports the error
	}
	var uncopied error
	copied := func() bool {
		if len(places) == 0 || uncopied != nil {
			return false
		}
		if got, uncopied = l.fromNode(ctx, r, ref, o, want, progress); uncopied == nil {
			l.opts.Logger.Info("copied an image from another node, because its registry failed", "image", ref)
		}
		return uncopied == nil
	}
	// Podman can take minutes to give up on a registry that does not answer or is at its pull limit.
	unavailable := l.opts.Origin.probe(ctx, places)
	if unavailable != nil && copied() {
		return got, nil
	}
	limited := errors.Is(unavailable, errRateLimit)
	if near := l.opts.Sharing(ref); near != nil && r.Digest != "" && !o.Suspect {
		if got, err = l.share(ctx, r, o, near, progress); err == nil || ctx.Err() != nil {
			return got, err
		}
		limited = limited || errors.Is(err, errRateLimit)
		if limited && copied() {
			return got, nil
		}
		l.opts.Logger.Info("pulling an image without sharing its layers", "image", ref, "error", err)
	}
	// Podman tries even at the limit, because the node's own `podman login` may have a higher one.
	if got, err = l.fromRegistry(ctx, ref, r, o, progress); err == nil {
		return got, nil
	}
	ownFault := errors.Is(err, podman.ErrDown) || errors.Is(err, podman.ErrNoSpace) ||
		errors.Is(err, podman.ErrWrongPlatform)
	if limited && !ownFault && !errors.Is(err, podman.ErrPullLimit) {
		err = fmt.Errorf("pull image %s: %w; try: %s",
			r.Tagged(), podman.ErrPullLimit, podman.Hint(podman.ErrPullLimit))
	}
	if !ownFault && ctx.Err() == nil && copied() {
		return got, nil
	}
	if uncopied != nil && !errors.Is(uncopied, ErrNotFound) {
		err = fmt.Errorf("%w; copying it from another node also failed: %s", err, uncopied.Error())
	}
	return got, err
}

// resolve looks up a reference in the cluster. A reference with a digest resolves without a master.
func (l *Local) resolve(ctx context.Context, r imageref.Ref) (i workload.Image, found bool, err error) {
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
	return fmt.Errorf("use image %s: %w: found %s, need %s; try: "+
		"push an image for this platform too, or deploy to other nodes",
		ref, podman.ErrWrongPlatform, strings.Join(are, ", "), want)
}

// provide loads an image that is stored in the cluster.
func (l *Local) provide(
	ctx context.Context,
	ref string,
	i workload.Image,
	o podman.PullOptions,
	want podman.Platform,
	progress func(string),
) (podman.Image, error) {
	fetch := func(ctx context.Context, digest string) error { return l.opts.Fetcher.Fetch(ctx, digest, progress) }
	defer l.opts.Store.Hold(i.Digest)()
	g := &registry{
		store: l.opts.Store,
		fetch: fetch,
		root:  i.Digest,
		manifest: func(ctx context.Context, digest string) ([]byte, error) {
			defer l.opts.Store.Hold(digest)()
			if err := fetch(ctx, digest); err != nil {
				return nil, err
			}
			return l.opts.Store.Read(digest, workload.MaxManifest)
		},
	}
	platforms, err := readPlatforms(i.Digest, func(digest string) ([]byte, error) { return g.manifest(ctx, digest) })
	if err != nil {
		return podman.Image{}, fmt.Errorf("fetch image %s: %w", ref, err)
	}
	if !slices.ContainsFunc(platforms, want.Runs) {
		var are []string
		for _, p := range platforms {
			are = append(are, p.String())
		}
		return podman.Image{}, wrongPlatform(ref, are, want)
	}
	return l.load(ctx, ref, imageref.Local(i.Ref+"@"+i.Digest), g, o, progress)
}

// load makes Podman pull the image ref from g, and gives it the local name. Layers that Podman already
// has are not fetched.
func (l *Local) load(
	ctx context.Context, ref, name string, g *registry, o podman.PullOptions, progress func(string),
) (podman.Image, error) {
	lent, end, err := g.lend(l.opts.Logger)
	if err != nil {
		return podman.Image{}, err
	}
	defer end()
	// The registry is this process, so TLS is not needed.
	options := podman.PullOptions{
		Policy:    podman.PullAlways,
		Platform:  o.Platform,
		Suspect:   o.Suspect,
		TLSVerify: new(false),
	}
	image, err := l.opts.Engine.Pull(ctx, lent, options, progress)
	if err != nil && ctx.Err() == nil && g.interrupted.Load() {
		image, err = l.opts.Engine.Pull(ctx, lent, options, progress)
	}
	if err != nil {
		for digest := range g.requested.Range { // removes corrupt blobs, so that they are fetched again
			l.opts.Store.Verify(digest.(string))
		}
		return image, fmt.Errorf("fetch image %s: %w", ref, err)
	}
	if err = l.opts.Engine.Tag(ctx, image.ID, name); err == nil && imageref.Local(ref) == ref {
		err = l.claim(ctx, image.ID, ref)
	}
	if err = errors.Join(err, l.opts.Engine.RemoveImage(ctx, lent)); err != nil {
		return image, fmt.Errorf("tag image %s: %w", ref, err)
	}
	return l.opts.Engine.Image(ctx, name)
}

// claim tags an image with ref and with a marker tag showing that Piccolo added it.
func (l *Local) claim(ctx context.Context, id, ref string) error {
	return errors.Join(l.opts.Engine.Tag(ctx, id, ref), l.opts.Engine.Tag(ctx, id, imageref.LocalMark(ref)))
}

func readPlatforms(digest string, read func(digest string) ([]byte, error)) ([]podman.Platform, error) {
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

// registryRef returns ref in a form that Podman can pull: with a tag or a digest, but not both.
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

// hasDigest reports whether image id in before has the digest reference name.
func hasDigest(before []podman.Image, id, name string) bool {
	return slices.ContainsFunc(before, func(b podman.Image) bool {
		return b.ID == id && slices.ContainsFunc(b.Digests, func(d string) bool {
			return d == name || strings.HasSuffix(d, "/"+name)
		})
	})
}

// fromRegistry makes Podman pull an image from its registry.
func (l *Local) fromRegistry(
	ctx context.Context, ref string, r imageref.Ref, o podman.PullOptions, progress func(string),
) (podman.Image, error) {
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
	if name := imageref.Local(ref); name != ref {
		err = l.opts.Engine.Tag(ctx, image.ID, name)
		if err == nil && unlisted == nil && !hasDigest(before, image.ID, registryRef(ref)) {
			// The digest reference is hidden from listings and would keep the image forever.
			err = l.opts.Engine.RemoveImage(ctx, registryRef(ref))
		}
		return image, err
	}
	// Mark only a new image: one that may have existed before belongs to the user.
	if unlisted == nil && !slices.ContainsFunc(before, func(b podman.Image) bool { return b.ID == image.ID }) {
		err = l.opts.Engine.Tag(ctx, image.ID, imageref.LocalMark(ref))
	}
	return image, err
}

// lentName matches the temporary names from lend, which remain if the daemon is killed during a pull.
var lentName = lean.Regexp(`^127\.0\.0\.1:[0-9]+/[a-z0-9]{20,40}/image:lent$`)

// Prune removes the image names that Piccolo added to Podman and that refs has not included for the grace period. An
// image is deleted with its last name. Images used by a container and names added by the user are kept. Prune returns
// when the next removal is due, or zero if none is. It is not safe for concurrent use.
func (l *Local) Prune(ctx context.Context, refs []string, grace time.Duration) (next time.Time, err error) {
	images, err := l.opts.Engine.Images(ctx)
	if err != nil {
		return next, err
	}
	wanted := map[string]bool{}
	for _, r := range refs {
		wanted[imageref.Local(r)] = true
		wanted[imageref.LocalMark(r)] = true
	}
	now := l.opts.Now()
	seen := map[string]time.Time{}
	var errs error
	for _, i := range images {
		for _, name := range i.Names {
			if !imageref.IsLocal(name) && !lentName.MatchString(name) || wanted[name] {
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
			if !gone {
				seen[name] = now // retry after another grace period
			}
		}
	}
	l.unused = seen
	return next, errs
}

// repair removes an image that is corrupt on disk, so that it is pulled again, and reports whether it was
// corrupt. It does not remove an image that another container uses, or a tag that the user added. A digest can
// always be pulled again.
func (l *Local) repair(ctx context.Context, ref string, policy podman.PullPolicy, progress func(string)) (bool, error) {
	name := imageref.Local(ref)
	damage := l.opts.Engine.CheckImageWithProgress(ctx, name, progress)
	if errors.Is(damage, podman.ErrImageNotFound) && name != ref { // the pull did not get as far as the tag
		name = registryRef(ref)
		damage = l.opts.Engine.CheckImageWithProgress(ctx, name, progress)
	}
	if !errors.Is(damage, podman.ErrImageDamaged) {
		return false, nil // the pull reports any other error
	}
	names := []string{name}
	if !imageref.IsLocal(imageref.Local(ref)) {
		mark := imageref.LocalMark(ref)
		_, err := l.opts.Engine.Image(ctx, mark)
		if policy == podman.PullNever || errors.Is(err, podman.ErrImageNotFound) {
			return true, fmt.Errorf("%w; piccolo did not pull this image and will not remove it: load it again", damage)
		}
		names = append(names, mark)
	}
	l.opts.Logger.Warn("image is damaged on the disk; fetching it again", "image", ref, "error", damage)
	for _, n := range names {
		if err := l.opts.Engine.RemoveImage(ctx, n); err != nil {
			return true, fmt.Errorf("%w; cannot remove the image to fetch it again: %w", damage, err)
		}
	}
	l.repairOthers(ctx, progress)
	return true, nil
}

// repairInterrupted is like repair, for an image whose pull was not synced before the daemon started.
func (l *Local) repairInterrupted(ctx context.Context, ref string, progress func(string)) (bool, error) {
	select {
	case l.verifying <- struct{}{}:
		defer func() { <-l.verifying }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	pulls := l.opts.Store.pulls
	if !l.Unverified(ref) {
		return false, nil
	}
	_ = pulls.begin(ref) // the marker exists
	corrupt, err := l.repair(ctx, ref, podman.PullMissing, progress)
	_, missing := l.Image(ctx, ref)
	// An image that cannot be removed is reported once. Verifying it at each retry would wear the card.
	pulls.end(ref, missing == nil && (!corrupt || err != nil))
	return corrupt, err
}

// repairOthers removes the other corrupt images that Piccolo pulled, unless a container uses them. Images share layers,
// and Podman does not download a layer that another image has.
func (l *Local) repairOthers(ctx context.Context, progress func(string)) {
	all, err := l.opts.Engine.Images(ctx)
	if err != nil { // newer Podman versions list nothing if any image lacks a layer
		for _, ref := range l.opts.Known(ctx) {
			if name := imageref.Local(ref); imageref.IsLocal(name) {
				all = append(all, podman.Image{Names: []string{name}})
			}
		}
	}
	for _, i := range all {
		names := slices.DeleteFunc(slices.Clone(i.Names), func(n string) bool { return !imageref.IsLocal(n) })
		if len(names) == 0 {
			continue
		}
		err := l.opts.Engine.CheckImageWithProgress(ctx, names[0], progress)
		if !errors.Is(err, podman.ErrImageDamaged) {
			continue
		}
		for _, n := range names {
			if gone, err := l.unname(ctx, i, n); err != nil || !gone {
				l.opts.Logger.Warn("cannot remove a damaged image", "image", n, "in_use", !gone, "error", err)
			}
		}
	}
}

// unname removes one of Piccolo's names from an image. For a marker tag, it also removes the name that the tag marks.
func (l *Local) unname(ctx context.Context, i podman.Image, name string) (bool, error) {
	names := []string{name}
	for _, own := range i.Names {
		if !imageref.IsLocal(own) && imageref.LocalMark(own) == name {
			names = append([]string{own}, names...) // remove the marker last: it records ownership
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
	l.opts.Logger.Info("removed unused image", "image", name)
	return true, nil
}
