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
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store"
)

const (
	// unusedImages and unusedBlobs are how long a node keeps an image that nothing
	// in its plan uses, and a blob that it only fetched for itself or others.
	unusedImages = 24 * time.Hour
	unusedBlobs  = 24 * time.Hour
	// fetchAgain is the pause before a master tries again to get what it should
	// have of an image.
	fetchAgain = 30 * time.Second
	// holderTime bounds the question to another master whether it has an image.
	holderTime = 3 * time.Second
	// knowTime bounds the question to the masters what images there are.
	knowTime = 10 * time.Second
)

// Options of a node's Images. All fields but Console are needed.
type Options struct {
	Self datadir.Membership
	// Dir is the folder of the blobs. With KeepAll nothing in it is removed before
	// the Master is there, who knows what must stay.
	Dir     string
	KeepAll bool
	// Port at which a sub passes blobs on to its neighbours.
	Port int
	// Console keeps that port open, and serves browsers there in front of the handler that it is given.
	Console func(http.Handler) http.Handler
	Engine  *podman.Engine
	Source  *pki.Source
	Clock   *pki.Clock
	// View is the cluster as this node knows it, and Attached the API address of
	// the master that it is attached to.
	View     func() workload.View
	Attached func() string
	// Secret gives one with a registry's credentials, nil where there is none.
	Secret func(ctx context.Context, name string) ([]byte, error)
	// Registries are the hosts that an image is pulled from.
	Registries func(workload.ImageRef) []string
	Logger     *slog.Logger
}

// Master is this node's control plane, which knows what images there are.
type Master interface {
	// Ready is closed once it does.
	Ready() <-chan struct{}
	Images() []workload.Image
	FindImage(ref string) (workload.Image, bool)
	// File is a secret or a config; store.ErrNotFound where there is none.
	File(kind workload.FileKind, name string) (workload.File, error)
}

// Images are this node's: its blobs, those of other nodes, and Podman's.
type Images struct {
	opts  Options
	store *images.Store
	local *images.Local
	fetch *images.Fetcher
	// master is nil on a sub.
	master Master
	// shares is what this node, as a master, tells others whom to fetch from.
	shares *images.Shares
	door   *blobDoor
	// changed: other images are wanted here than before; capacity 1.
	changed chan struct{}

	mu    sync.Mutex
	refs  []string // of the plan's instances
	known bool     // refs is of a plan
	// portClaimed: one of its instances may need the port at which a sub serves.
	portClaimed bool
	links       map[string]*client.HTTP
}

// Engine is Podman as the agent uses it, with images out of the cluster.
type Engine struct {
	*podman.Engine
	local *images.Local
}

// Image gives the image that an instance names.
func (e Engine) Image(ctx context.Context, ref string) (podman.Image, error) {
	return e.local.Image(ctx, ref)
}

// Pull brings it.
func (e Engine) Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(string)) (podman.Image, error) {
	return e.local.Pull(ctx, ref, o, progress)
}

// Create makes a container of it.
func (e Engine) Create(ctx context.Context, s podman.Spec) (string, error) {
	s.Image = workload.LocalImage(s.Image)
	return e.Engine.Create(ctx, s)
}

// New opens what is on the disk.
func New(o Options) (*Images, error) {
	k := &Images{opts: o, shares: images.NewShares(), changed: make(chan struct{}, 1), links: map[string]*client.HTTP{}}
	k.door = &blobDoor{k: k, port: o.Port}
	var err error
	if k.store, err = images.Open(images.Options{Dir: o.Dir, Logger: o.Logger}); err != nil {
		return nil, err
	}
	if o.KeepAll {
		k.keep(k.store.Digests())
	}
	k.fetch = images.NewFetcher(k.store, k.sources, o.Logger)
	p := machine.Platform()
	k.local = images.NewLocal(images.LocalOptions{
		Engine: o.Engine, Store: k.store, Fetcher: k.fetch, Resolve: k.resolve, Known: k.knows, Login: k.login, Registries: o.Registries,
		Platform: podman.Platform{OS: p.OS, Architecture: p.Arch, Variant: p.Variant}, Logger: o.Logger,
	})
	return k, nil
}

// Serve makes these the images of a master. It is called before anything runs.
func (k *Images) Serve(m Master) { k.master = m }

// Engine is Podman with images out of the cluster.
func (k *Images) Engine() Engine { return Engine{k.opts.Engine, k.local} }

func (k *Images) keep(digests []string) {
	set := map[string]bool{}
	for _, d := range digests {
		set[d] = true
	}
	k.store.Keep(set)
}

// Obey takes the images of a plan.
func (k *Images) Obey(p workload.Plan) {
	var refs []string
	for _, i := range p.Instances {
		refs = append(refs, i.Spec.Image)
	}
	k.mu.Lock()
	k.refs, k.known = refs, true
	k.portClaimed = slices.ContainsFunc(p.Instances, func(i workload.Instance) bool { return mayListen(i.Spec, k.opts.Port) })
	k.mu.Unlock()
	k.Wake()
}

// mayListen reports whether a container may want a TCP port of its board. Of one in the board's network nobody knows.
func mayListen(s workload.ContainerSpec, port int) bool {
	return s.NetworkMode == "host" || slices.ContainsFunc(s.Ports, func(p workload.PublishedPort) bool { return p.HostPort == port && p.Protocol == "tcp" })
}

// Wake has what is here looked after: there are other images than before.
func (k *Images) Wake() { wake.Up(k.changed) }

// resolve asks what a name means in the cluster.
func (k *Images) resolve(ctx context.Context, ref string) (workload.Image, bool, error) {
	if k.master != nil {
		if !k.ready() {
			return workload.Image{}, false, errors.New("this master does not know yet what there is")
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

// ask has one master after the other tell which images there are of a name, or in all for an empty one.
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

// knows are the names, with their contents, of all images that the plan has or the
// masters know: others piccolo has not brought here.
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
			k.opts.Logger.Debug("no master says what images there are", "error", err)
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

// login is a registry's credentials, empty where there are none.
func (k *Images) login(ctx context.Context, host string) (user, password string, err error) {
	content, err := k.opts.Secret(ctx, workload.RegistrySecret(host))
	if err != nil || content == nil {
		return "", "", err
	}
	return readLogin(host, content)
}

// MasterLogin is a registry's credentials on a master, which has all secrets;
// empty where there are none.
func (k *Images) MasterLogin(_ context.Context, host string) (user, password string, err error) {
	f, err := k.master.File(workload.KindSecret, workload.RegistrySecret(host))
	if errors.Is(err, store.ErrNotFound) {
		return "", "", nil
	}
	if err != nil {
		return "", "", err
	}
	return readLogin(host, f.Content)
}

func readLogin(host string, content []byte) (user, password string, err error) {
	user, password, ok := strings.Cut(strings.TrimSpace(string(content)), ":")
	if !ok || user == "" {
		return "", "", fmt.Errorf("secret %s is not USER:PASSWORD", workload.RegistrySecret(host))
	}
	return user, password, nil
}

// Run gets what a master must have, and removes what nobody needs, until ctx ends.
func (k *Images) Run(ctx context.Context) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	k.door.begin(ctx)
	defer k.door.end()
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

// tidy tells when it is to be called again, zero for never.
func (k *Images) tidy(ctx context.Context) (next time.Time) {
	sooner := func(t time.Time) {
		if !t.IsZero() && (next.IsZero() || t.Before(next)) {
			next = t
		}
	}
	if k.master != nil && !k.gather(ctx) {
		sooner(time.Now().Add(fetchAgain))
	}
	_, at := k.store.Sweep(unusedBlobs)
	sooner(at)
	k.door.tidy()
	k.mu.Lock()
	refs, known := k.refs, k.known
	k.mu.Unlock()
	if known {
		_, at, err := k.local.Prune(ctx, refs, unusedImages)
		sooner(at)
		if err != nil && ctx.Err() == nil {
			k.opts.Logger.Debug("unused images were not removed", "error", err)
			sooner(time.Now().Add(time.Hour))
		}
	}
	return next
}

// gather makes this master have all images of the index, and reports whether it
// has those that were there when it began.
func (k *Images) gather(ctx context.Context) bool {
	all := k.keepIndex()
	fetched := make(chan bool, 1)
	go func() { fetched <- k.fetchAll(ctx, all) }()
	for others := false; ; {
		select {
		case whole := <-fetched:
			if others {
				k.Wake() // they are to be fetched, too
			}
			return whole
		case <-k.changed:
			// The fetches may take hours, and must not remove what is pushed meanwhile.
			k.keepIndex()
			others = true
		}
	}
}

// keepIndex has the blobs of all images of the index stay, and gives the images.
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

// fetchAll fetches what is missing of images, and reports whether all of it came.
func (k *Images) fetchAll(ctx context.Context, all []workload.Image) bool {
	whole := true
	for _, i := range all {
		for _, b := range i.Blobs {
			if err := k.fetch.Fetch(ctx, b.Digest, nil); err != nil {
				if ctx.Err() == nil {
					k.opts.Logger.Warn("this master has not all of an image yet", "image", i.Ref, "error", err)
				}
				whole = false
				break
			}
		}
	}
	return whole
}
