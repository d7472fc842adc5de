package distribution

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/textfile"
)

const (
	// unusedImages is how long a node keeps an image that its plan does not use. unusedBlobs is how long it keeps an
	// unused cached blob.
	unusedImages = 24 * time.Hour
	unusedBlobs  = 24 * time.Hour
	// crowdedImages replaces unusedImages while Podman's storage has less free space than lowSpace or a fifth of its
	// size. It is long enough for a failed rollout to be rolled back.
	crowdedImages = 10 * time.Minute
	lowSpace      = 2 << 30
	// fetchAgain is the delay before a master retries fetching missing blobs.
	fetchAgain = 30 * time.Second
	// holderTime is the timeout for asking another master whether it has an image.
	holderTime = 3 * time.Second
	// knowTime is the timeout for fetching the image list from the masters.
	knowTime = 10 * time.Second
)

// Options configures Images. All fields except Console are required.
type Options struct {
	Self datadir.Membership
	// Dir is the blob directory. KeepAll prevents any removal from it until the Master is ready and can list the blobs
	// to keep.
	Dir     string
	KeepAll bool
	// Port is the port on which a sub shares blobs with its neighbors.
	Port int
	// Console, if set, keeps Port open and wraps the blob handler to serve the web console.
	Console func(http.Handler) http.Handler
	Engine  *podman.Engine
	// PodmanRoot is Podman's storage directory.
	PodmanRoot string
	Source     *pki.Source
	Clock      *pki.Clock
	// View returns this node's view of the cluster. Attached returns the API address of the attached master.
	View     func() workload.View
	Attached func() string
	// Secret returns the secret with a registry's credentials, or nil if there is none.
	Secret func(ctx context.Context, name string) ([]byte, error)
	// Registries returns the hosts that an image is pulled from.
	Registries func(imageref.Ref) []string
	// Origin reaches the registries. Its Login is not used.
	Origin images.Origin
	// Report is feature.Node.Report.
	Report func(name string, value any)
	Logger *slog.Logger
}

// Master is this node's control plane, which holds the image index.
type Master interface {
	// Ready returns a channel that is closed once the index is loaded.
	Ready() <-chan struct{}
	Images() []workload.Image
	FindImage(ref string) (workload.Image, bool)
	// File returns a secret or config, or store.ErrNotFound.
	File(kind workload.FileKind, name string) (workload.File, error)
}

// Images manages a node's images: its blob store, transfers to and from other nodes, and the images in Podman.
type Images struct {
	opts  Options
	store *images.Store
	local *images.Local
	fetch *images.Fetcher
	// master is nil on a sub.
	master Master
	// shares is used on a master to direct nodes to neighbors that have a blob.
	shares *images.Shares
	blobs  *blobServer
	// changed signals that the set of wanted images has changed. Capacity 1.
	changed chan struct{}
	// standbyChanged wakes FetchStandby, and standbyTurn is full during a standby pull. Both have capacity 1.
	standbyChanged, standbyTurn chan struct{}
	// pruned is owned by Run.
	pruned pruning

	mu    sync.Mutex
	refs  []string // images of the plan's instances, sorted and unique
	known bool     // true once a plan has set refs
	// shared lists the images that other nodes need too.
	shared []string
	// applied is closed and replaced with each plan.
	applied chan struct{}
	// standby maps the images of the plan's standby services to their platforms. It is replaced, never modified.
	standby map[string]string
	// portClaimed is true if an instance in the plan may need opts.Port.
	portClaimed bool
	links       map[string]*client.HTTP
}

// Engine extends the agent's Podman engine with images stored in the cluster.
type Engine struct {
	*podman.Engine
	local *images.Local
}

// Image returns the local image for an instance's image reference.
func (e Engine) Image(ctx context.Context, ref string) (podman.Image, error) {
	return e.local.Image(ctx, ref)
}

// Pull fetches an image from the cluster or from its registry.
func (e Engine) Pull(
	ctx context.Context, ref string, o podman.PullOptions, progress func(string),
) (podman.Image, error) {
	return e.local.Pull(ctx, ref, o, progress)
}

// Create creates a container, translating the image reference to its local name.
func (e Engine) Create(ctx context.Context, s podman.Spec) (string, error) {
	s.Image = imageref.Local(s.Image)
	return e.Engine.Create(ctx, s)
}

// New opens the blob store on disk.
func New(o Options) (*Images, error) {
	k := &Images{opts: o, shares: images.NewShares(), changed: make(chan struct{}, 1), links: map[string]*client.HTTP{}}
	k.blobs = &blobServer{k: k}
	k.applied = make(chan struct{})
	k.standbyChanged = make(chan struct{}, 1)
	k.standbyTurn = make(chan struct{}, 1)
	var err error
	if k.store, err = images.Open(images.Options{Dir: o.Dir, Logger: o.Logger}); err != nil {
		return nil, err
	}
	if o.KeepAll {
		k.keep(k.store.Digests())
	}
	k.fetch = images.NewFetcher(k.store, k.sources, o.Logger)
	p := machine.Platform()
	o.Origin.Login = k.login
	k.local = images.NewLocal(images.LocalOptions{
		Sharing: k.sharing, Origin: o.Origin, Export: k.export,
		// /etc/containers holds the networks.
		Flush:      func(ctx context.Context) error { return machine.Settle(ctx, o.PodmanRoot, "/etc/containers") },
		Engine:     o.Engine,
		Store:      k.store,
		Fetcher:    k.fetch,
		Resolve:    k.resolve,
		Known:      k.knows,
		Login:      k.login,
		Registries: o.Registries,
		Platform:   podman.Platform{OS: p.OS, Architecture: p.Arch, Variant: p.Variant}, Logger: o.Logger,
	})
	return k, nil
}

// Serve sets the control plane on a master. Call it before anything runs.
func (k *Images) Serve(m Master) { k.master = m }

// Sync flushes Podman's storage to disk.
func (k *Images) Sync(ctx context.Context) error { return k.local.Sync(ctx) }

// Unverified reports whether a power cut may have damaged an image.
func (k *Images) Unverified(ref string) bool { return k.local.Unverified(ref) }

// Engine returns a Podman engine that can use images stored in the cluster.
func (k *Images) Engine() Engine { return Engine{k.opts.Engine, k.local} }

func (k *Images) keep(digests []string) {
	set := map[string]bool{}
	for _, d := range digests {
		set[d] = true
	}
	k.store.Keep(set)
}

// Apply records the images that a plan uses.
func (k *Images) Apply(p workload.Plan) {
	k.setStandby(p.Standby)
	var refs []string
	for _, i := range slices.Concat(p.Instances, p.Standby) {
		refs = append(refs, i.Spec.Images()...)
	}
	slices.Sort(refs)
	k.mu.Lock()
	k.refs = slices.Compact(refs)
	k.shared = sharedImages(p)
	k.known = true
	close(k.applied)
	k.applied = make(chan struct{})
	k.portClaimed = slices.ContainsFunc(p.Instances, func(i workload.Instance) bool {
		return mayListen(i.Spec, k.opts.Port)
	})
	k.mu.Unlock()
	k.Wake()
}

// mayListen reports whether a container may bind a TCP port on the host. With host networking, it may bind any port.
func mayListen(s workload.ContainerSpec, port int) bool {
	publishesPort := func(p workload.PublishedPort) bool { return p.HostPort == port && p.Protocol == "tcp" }
	return s.NetworkMode == "host" || slices.ContainsFunc(s.Ports, publishesPort)
}

// Wake signals Run that the set of images has changed.
func (k *Images) Wake() { wake.Up(k.changed) }

// resolve looks up a reference in the cluster's image index.
func (k *Images) resolve(ctx context.Context, ref string) (workload.Image, bool, error) {
	if k.master != nil {
		if !k.ready() {
			return workload.Image{}, false, errors.New("this master has not loaded the image index yet")
		}
		i, ok := k.master.FindImage(ref)
		return i, ok, nil
	}
	list, err := k.ask(ctx, ref)
	if err != nil || len(list) == 0 {
		return workload.Image{}, false, err
	}
	return list[0].Image, true, nil
}

// ask lists the images that match ref, or all images if ref is empty, from the first master that responds.
func (k *Images) ask(ctx context.Context, ref string) (list []api.ImageStatus, err error) {
	err = errors.New("no master is known")
	for _, s := range k.masters() {
		var c *client.HTTP
		if c, err = k.link(s.address, ""); err == nil {
			list, err = c.Images(ctx, ref)
		}
		if err == nil {
			return list, nil
		}
	}
	return nil, err
}

// knows returns the references, with digests, of all images in the plan or the cluster's index. Piccolo has pulled no
// others.
func (k *Images) knows(ctx context.Context) []string {
	k.mu.Lock()
	out := slices.Clone(k.refs)
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, knowTime)
	defer cancel()
	var all []workload.Image
	if k.master != nil {
		all = k.master.Images()
	}
	if len(all) == 0 {
		list, err := k.ask(ctx, "")
		if err != nil {
			k.opts.Logger.Debug("cannot get the image list from any master", "error", err)
		}
		for _, i := range list {
			all = append(all, i.Image)
		}
	}
	for _, i := range all {
		out = append(out, i.Ref+"@"+i.Digest)
	}
	return out
}

// login returns a registry's credentials, or empty strings if there are none.
func (k *Images) login(ctx context.Context, host string) (user, password string, err error) {
	content, err := k.opts.Secret(ctx, imageref.RegistrySecret(host))
	if err != nil || content == nil {
		return "", "", err
	}
	return readLogin(host, content)
}

// MasterLogin returns a registry's credentials from the master's own secrets, or empty strings if there are none.
func (k *Images) MasterLogin(_ context.Context, host string) (user, password string, err error) {
	f, err := k.master.File(workload.KindSecret, imageref.RegistrySecret(host))
	if errors.Is(err, store.ErrNotFound) {
		return "", "", nil
	}
	if err != nil {
		return "", "", err
	}
	return readLogin(host, f.Content)
}

func readLogin(host string, content []byte) (user, password string, err error) {
	user, password, ok := strings.Cut(strings.TrimSpace(textfile.Decode(string(content))), ":")
	if !ok || user == "" {
		return "", "", fmt.Errorf("secret %s must have the form USER:PASSWORD", imageref.RegistrySecret(host))
	}
	return user, password, nil
}

// Run removes unused images and blobs and, on a master, fetches missing blobs. It returns when ctx is done.
func (k *Images) Run(ctx context.Context) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	k.blobs.begin(ctx)
	defer k.blobs.end()
	for {
		var next time.Time
		if k.master == nil || k.ready() {
			next = k.tidy(ctx)
		}
		wait := 24 * time.Hour
		if !next.IsZero() {
			wait = max(time.Second, time.Until(next))
		}
		timer.Reset(wait)
		select {
		case <-k.changed:
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (k *Images) ready() bool {
	select {
	case <-k.master.Ready():
		return true
	default:
		return false
	}
}

// tidy runs one pass of Run and returns when the next is due, or zero if none is.
func (k *Images) tidy(ctx context.Context) (next time.Time) {
	sooner := func(t time.Time) {
		if !t.IsZero() && (next.IsZero() || t.Before(next)) {
			next = t
		}
	}
	if k.master != nil && !k.gather(ctx) {
		sooner(time.Now().Add(fetchAgain))
	}
	sooner(k.store.Sweep(unusedBlobs))
	k.blobs.tidy()
	k.mu.Lock()
	refs := k.refs
	known := k.known
	k.mu.Unlock()
	if known {
		sooner(k.prune(ctx, refs, imageGrace(disk.Space(k.opts.PodmanRoot))))
	}
	return next
}

// pruning holds the arguments of the last prune, and the time when the next one is due.
type pruning struct {
	refs  []string
	grace time.Duration
	due   time.Time
}

// prune removes unused images from Podman and returns when it is next due. Until then it does nothing unless its
// arguments change, because a deploy changes the plan of every node, and listing images starts Podman's service.
func (k *Images) prune(ctx context.Context, refs []string, grace time.Duration) time.Time {
	if last := k.pruned; slices.Equal(refs, last.refs) && grace == last.grace && time.Now().Before(last.due) {
		return last.due
	}
	due, err := k.local.Prune(ctx, refs, grace)
	if err != nil && ctx.Err() == nil {
		k.opts.Logger.Debug("cannot remove unused images", "error", err)
	}
	limit := time.Hour // the disk may fill up before a removal is due
	if due.IsZero() && err == nil {
		limit = unusedImages
	}
	if due.IsZero() || time.Until(due) > limit {
		due = time.Now().Add(limit)
	}
	k.pruned = pruning{refs: refs, grace: grace, due: due}
	return due
}

// imageGrace returns how long to keep an unused image, given the result of disk.Space.
func imageGrace(free, size int64, err error) time.Duration {
	if err == nil && free < max(lowSpace, size/5) {
		return crowdedImages
	}
	return unusedImages
}

// gather fetches all images in the index to this master. It reports whether the images listed at the start are
// complete.
func (k *Images) gather(ctx context.Context) bool {
	all := k.keepIndex()
	fetched := make(chan bool, 1)
	go func() { fetched <- k.fetchAll(ctx, all) }()
	for others := false; ; {
		select {
		case whole := <-fetched:
			if others {
				k.Wake() // fetch the new images next
			}
			return whole
		case <-k.changed:
			// Fetching can take hours and must not evict blobs pushed in the meantime.
			k.keepIndex()
			others = true
		}
	}
}

// keepIndex protects the blobs of all indexed images from eviction and returns the images.
func (k *Images) keepIndex() []workload.Image {
	all := k.master.Images()
	var digests []string
	for _, i := range all {
		for _, b := range i.Blobs {
			digests = append(digests, b.Digest)
		}
	}
	k.keep(digests)
	return all
}

// fetchAll fetches the missing blobs of the images and reports whether it got them all.
func (k *Images) fetchAll(ctx context.Context, all []workload.Image) bool {
	whole := true
	for _, i := range all {
		for _, b := range i.Blobs {
			if err := k.fetch.Fetch(ctx, b.Digest, nil); err != nil {
				if ctx.Err() == nil {
					k.opts.Logger.Warn("image is still incomplete on this master", "image", i.Ref, "error", err)
				}
				whole = false
				break
			}
		}
	}
	return whole
}
