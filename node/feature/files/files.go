package files

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/files/sealedfiles"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// Options configures Files. All fields are required.
type Options struct {
	// Dir is the directory for the plaintext files. It must be in RAM.
	Dir string
	// Directories holds the read-only directories of projects. It is on the disk, because Dir is emptied when the
	// daemon stops, and running containers would lose their files.
	Directories string
	// Fill creates a host path from an archive, unless it exists.
	Fill func(ctx context.Context, path string, archive io.Reader) error
	// Deliver updates a host path to a version of the project's files; see transfer.Node.Deliver.
	Deliver func(ctx context.Context, path string, d transfer.Delivery, archive io.Reader) (skipped string, err error)
	// Hold keeps blobs on this node until release is called. Fetch downloads a held blob, and returns its path.
	Hold  func(digests ...string) (release func())
	Fetch func(ctx context.Context, digest string) (path string, err error)
	// User returns the user of a container, or podman.ErrNotFound.
	User func(ctx context.Context, container string) (uid, gid int, err error)
	// Warn records a warning about an app. It must not block.
	Warn func(app, message string)
	// Node is this node's ID.
	Node string
	// Kept stores the node's encrypted copies.
	Kept *sealedfiles.Store
	// Master returns the master that the node is attached to, or nil if there is none.
	Master func() Master
	// Older reports whether the applied plan may be older than the node's latest plan.
	Older func() bool
	// Containers lists all containers on this machine, as described by their labels (see workload.Labelled).
	Containers func(ctx context.Context) ([]workload.Instance, error)
	// Registries returns the hosts that an image is pulled from.
	Registries func(imageref.Ref) []string
	// Tell notifies the user of a damaged copy. It must not block.
	Tell   func(kind, message string)
	Logger *slog.Logger
}

// Files provides secrets and configs to this node's instances in a directory in RAM. It reads them from the node's
// encrypted copies or fetches them from a master. The copies let an instance start after a reboot without a master.
type Files struct {
	opts Options
	// changed signals a new plan or a newly attached master. Its capacity is 1.
	changed chan struct{}
	// unpacking serializes the changes to project files. It is taken before mu. layering is taken before it, and lets
	// one large directory at a time be unpacked without delaying the others.
	unpacking, layering sync.Mutex

	mu        sync.Mutex
	instances []workload.Instance
	hosts     []workload.Web
	plan      int             // number of plans applied
	reported  map[string]bool // damaged copies already reported
	whole     bool            // every file in use has a local copy
}

// New returns the Files of a node. Call Run to maintain the local copies.
func New(o Options) *Files {
	return &Files{opts: o, changed: make(chan struct{}, 1), reported: map[string]bool{}}
}

// Master serves secrets, configs and certificates.
type Master interface {
	// File returns the latest version of a file and its content. NAME@VERSION selects a replaced version.
	File(
		ctx context.Context,
		node string,
		kind workload.FileKind,
		name string,
	) (version string, content []byte, err error)
}

// filesAgain is the retry interval for files that could not be fetched.
const filesAgain = time.Minute

// fileUse is a file that an instance uses.
type fileUse struct {
	kind workload.FileKind
	workload.SecretUse
}

func websiteFiles(hosts []workload.Web) []fileUse {
	var out []fileUse
	for _, w := range hosts {
		if kind, use := w.CertificateFile(); use.Version != "" {
			out = append(out, fileUse{kind, use})
		}
		if w.Access.Version != "" {
			out = append(out, passwordsOf(w.Access))
		}
	}
	return out
}

// Certificate returns a host's certificate and key in PEM format.
func (f *Files) Certificate(ctx context.Context, w workload.Web) ([]byte, error) {
	kind, use := w.CertificateFile()
	return f.content(ctx, fileUse{kind, use})
}

func passwordsOf(a workload.WebAccess) fileUse {
	return fileUse{workload.KindSecret, workload.SecretUse{Name: a.BasicAuth, Version: a.Version}}
}

// Passwords returns the secret with a website's users.
func (f *Files) Passwords(ctx context.Context, a workload.WebAccess) ([]byte, error) {
	return f.content(ctx, passwordsOf(a))
}

func usesOf(i workload.Instance) []fileUse {
	var out []fileUse
	for _, u := range i.Spec.Secrets {
		out = append(out, fileUse{workload.KindSecret, u})
	}
	for _, u := range i.Spec.Configs {
		out = append(out, fileUse{workload.KindConfig, u})
	}
	return out
}

// entry returns the name of the local copy.
func (u fileUse) entry() string {
	return fmt.Sprintf("%s-%s-%s", u.kind, u.Name, filepath.Base(u.Version))
}

// Path returns the path of a file in RAM. The name includes the version, owner and mode, so changing any of them
// creates a new file.
func (f *Files) Path(kind workload.FileKind, u workload.SecretUse) (string, error) {
	if err := workload.ValidateFileName(u.Name); err != nil {
		return "", err
	}
	if u.SingleFile() {
		return filepath.Join(f.opts.Directories, fileUse{kind, u}.entry(), workload.SingleFileName), nil
	}
	if u.Directory {
		return filepath.Join(f.opts.Directories, fileUse{kind, u}.entry()), nil
	}
	return filepath.Join(f.opts.Dir, fmt.Sprintf("%s-%d-%d-%o", fileUse{kind, u}.entry(), u.UID, u.GID, u.Mode)), nil
}

// Provide creates any missing secret and config files of an instance, and updates its project files.
func (f *Files) Provide(ctx context.Context, i workload.Instance) error {
	for _, u := range usesOf(i) {
		path, err := f.Path(u.kind, u.SecretUse)
		switch {
		case err != nil:
		case u.Directory:
			err = f.unpack(ctx, u)
		case u.Fills != "":
			err = f.fill(ctx, i, u)
		default:
			err = f.place(ctx, path, u)
		}
		if err != nil {
			return fmt.Errorf("provide %s %s: %w", u.kind, u.Name, err)
		}
	}
	if err := f.deliver(ctx, i, false); err != nil {
		return err
	}
	return f.giveToUser(ctx, i)
}

func (f *Files) place(ctx context.Context, path string, u fileUse) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	content, err := f.content(ctx, u)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(f.opts.Dir, 0o700); err != nil {
		return err
	}
	temp, err := os.CreateTemp(f.opts.Dir, ".new-*") // 0600
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp.Name()) }() // fails after a successful rename
	_, err = temp.Write(content)
	// Chmod must precede Chown: the service lacks CAP_FOWNER, so it cannot change another user's file.
	err = errors.Join(err, temp.Chmod(os.FileMode(u.Mode).Perm()), temp.Chown(u.UID, u.GID), temp.Close())
	if err != nil {
		return err
	}
	return os.Rename(temp.Name(), path)
}

// content returns the local copy, or else fetches the file from a master and caches it.
func (f *Files) content(ctx context.Context, u fileUse) ([]byte, error) {
	content, lost := f.copy(u)
	if lost == nil {
		return content, nil
	}
	content, err := f.fetch(ctx, u, lost)
	if err == nil {
		f.tryKeep(u, content)
	}
	return content, err
}

// fetch gets a file from a master. lost is the reason why the local copy cannot be used.
func (f *Files) fetch(ctx context.Context, u fileUse, lost error) ([]byte, error) {
	link := f.opts.Master()
	if link == nil {
		return nil, fmt.Errorf("%w, and %w", lost, runner.ErrNoMaster)
	}
	version, content, err := link.File(ctx, f.opts.Node, u.kind, u.Name)
	if err != nil {
		return nil, masterError(err)
	}
	if version != u.Version {
		version, content, err = link.File(ctx, f.opts.Node, u.kind, u.Name+"@"+u.Version)
		if err != nil && !slices.Contains([]api.Kind{api.KindNotFound, api.KindConflict}, api.Classify(err).Kind) {
			return nil, masterError(err)
		}
	}
	if version != u.Version {
		return nil, errSuperseded
	}
	return content, nil
}

// masterError marks the error of a master that is unavailable, so that it does not fail a rollout.
func masterError(err error) error {
	if err != nil && api.Classify(err).Kind == api.KindUnavailable {
		return fmt.Errorf("%w: %w", runner.ErrNoMaster, err)
	}
	return err
}

var (
	errNoCopy      = errors.New("this node has no local copy")
	errSuperseded  = errors.New("the content has changed on the masters: waiting for a newer plan")
	errUnconfirmed = errors.New("no master has confirmed yet that the plan is current")
	// errOlder means that every file of the plan is cached, but files of an earlier plan cannot be removed yet.
	errOlder = errors.New("containers of an earlier plan may still use other files")
)

// copy returns the local copy of a file. It reports each damaged copy once.
func (f *Files) copy(u fileUse) ([]byte, error) {
	entry := u.entry()
	content, err := f.opts.Kept.Get(entry)
	switch {
	case err == nil:
		return content, nil
	case errors.Is(err, sealedfiles.ErrNotFound):
		return nil, errNoCopy
	case !errors.Is(err, sealedfiles.ErrDamaged):
		return nil, err
	}
	f.mu.Lock()
	first := !f.reported[entry]
	f.reported[entry] = true
	f.mu.Unlock()
	if first {
		f.opts.Logger.Error("local copy of a file is damaged; it will be fetched again when a master is reachable",
			"kind", u.kind, "name", u.Name, "error", err)
		f.opts.Tell("FileDamaged", fmt.Sprintf("this node's copy of %s %s is damaged: "+
			"it will be fetched again when a master is reachable", u.kind, u.Name))
	}
	return nil, fmt.Errorf("this node's copy is %w", sealedfiles.ErrDamaged)
}

// keep stores an encrypted copy.
func (f *Files) keep(u fileUse, content []byte) error {
	_, err := f.opts.Kept.Put(u.entry(), content)
	if err == nil {
		f.mu.Lock()
		delete(f.reported, u.entry())
		f.mu.Unlock()
	}
	return err
}

// tryKeep is like keep but only logs a failure. The instance can still start, but needs a master after the next reboot.
func (f *Files) tryKeep(u fileUse, content []byte) {
	if err := f.keep(u, content); err != nil {
		f.opts.Logger.Warn("cannot cache file: instances that use it will need a master to start after a reboot",
			"kind", u.kind, "name", u.Name, "error", err)
	}
}

// credentials returns the fileUse for the credentials of a registry or broker. Plans do not version them, so
// the latest are used.
func credentials(secret string) fileUse {
	return fileUse{workload.KindSecret, workload.SecretUse{Name: secret, Version: "newest"}}
}

// Login returns the credentials of a registry or MQTT broker, or nil if there are none. Without a master it returns the
// cached copy.
func (f *Files) Login(ctx context.Context, secret string) ([]byte, error) {
	u := credentials(secret)
	link := f.opts.Master()
	if link == nil {
		content, err := f.copy(u)
		if errors.Is(err, errNoCopy) {
			return nil, nil
		}
		return content, err
	}
	_, content, err := link.File(ctx, f.opts.Node, workload.KindSecret, secret)
	// A master that pulls this node's images from another registry withholds the credentials.
	if e, ok := errors.AsType[*api.Error](err); ok && (e.Kind == api.KindNotFound || e.Kind == api.KindConflict) {
		return nil, nil
	}
	if err == nil {
		f.tryKeep(u, content)
	}
	return content, masterError(err)
}

// Apply sets the instances that the node runs and the hosts that it serves. It removes unused files from RAM.
func (f *Files) Apply(instances []workload.Instance, hosts []workload.Web) error {
	f.mu.Lock()
	f.instances = instances
	f.hosts = hosts
	f.plan++
	f.whole = false
	f.mu.Unlock()
	f.Wake()
	used := map[string]bool{}
	for _, i := range instances {
		for _, u := range usesOf(i) {
			if path, err := f.Path(u.kind, u.SecretUse); err == nil {
				used[path] = true
			}
		}
	}
	entries, err := os.ReadDir(f.opts.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(f.opts.Dir, e.Name())
		if !used[path] && !strings.HasPrefix(e.Name(), ".new-") {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// Wake makes Run update the local copies, unless they are already complete.
func (f *Files) Wake() {
	f.mu.Lock()
	whole := f.whole
	f.mu.Unlock()
	if !whole {
		wake.Up(f.changed)
	}
}

// Run caches every file used by the plan's instances or by existing containers, and removes all other copies, until ctx
// is done. This includes instances that are waiting for their image or are already running.
func (f *Files) Run(ctx context.Context) error {
	for {
		var again <-chan time.Time
		// Wake is called when a master is attached.
		if err := f.gather(ctx); err != nil && ctx.Err() == nil && f.opts.Master() != nil {
			if !errors.Is(err, errOlder) {
				f.opts.Logger.Info("some secrets or configs are not cached on this node yet", "error", err)
			}
			again = time.After(filesAgain)
		}
		select {
		case <-f.changed:
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

// secure fetches and caches a file unless the node already has a valid copy.
func (f *Files) secure(ctx context.Context, u fileUse) error {
	_, lost := f.copy(u)
	if lost == nil {
		return nil
	}
	content, err := f.fetch(ctx, u, lost)
	if err != nil {
		return err
	}
	return f.keep(u, content)
}

// mounted adds to names the files that existing containers use, and reports whether any of them is not in the plan.
// Such a container may have to restart before its replacement can run.
func (f *Files) mounted(ctx context.Context, names map[string]bool) (older bool, err error) {
	containers, err := f.opts.Containers(ctx)
	for _, i := range containers {
		for _, u := range usesOf(i) {
			older = older || !names[u.entry()]
			names[u.entry()] = true
		}
	}
	return older, err
}

// gather caches missing files and removes unused copies. It removes nothing until a master has confirmed that the plan
// is current, because the node may have fallen back to an older plan after the latest one was damaged.
func (f *Files) gather(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, filesAgain)
	defer cancel()
	f.mu.Lock()
	instances := f.instances
	hosts := f.hosts
	plan := f.plan
	f.mu.Unlock()
	if plan == 0 { // no plan yet, or it was lost; the next plan may need the copies
		return nil
	}
	var missing error
	names := map[string]bool{}
	uses := websiteFiles(hosts)
	for _, i := range instances {
		for _, image := range i.Spec.Images() {
			if r, err := imageref.Parse(image); err == nil {
				for _, host := range f.opts.Registries(r) {
					names[credentials(imageref.RegistrySecret(host)).entry()] = true
				}
			}
		}
		if i.BrokerSecret != "" {
			names[credentials(i.BrokerSecret).entry()] = true
		}
		uses = append(uses, usesOf(i)...)
		missing = errors.Join(missing, f.deliver(ctx, i, true)) // a rollback need not replace a container
	}
	for _, u := range uses {
		if names[u.entry()] {
			continue
		}
		names[u.entry()] = true
		err := f.secure(ctx, u)
		if err == nil && u.Directory && !u.layered() { // before the previous container stops
			err = f.unpack(ctx, u)
		}
		if err != nil && !errors.Is(err, errSuperseded) {
			missing = errors.Join(missing, fmt.Errorf("%s %s: %w", u.kind, u.Name, err))
		}
	}
	if missing != nil {
		return missing
	}
	if f.opts.Master() == nil || f.opts.Older() {
		return errUnconfirmed
	}
	if f.opts.Kept.HasOthers(names) { // checked first, because listing containers starts Podman's service
		older, err := f.mounted(ctx, names)
		if err != nil {
			return fmt.Errorf("%w: %w", errOlder, err)
		}
		if err := f.keepDirectories(names, plan); err != nil {
			return err
		}
		if err := f.opts.Kept.Keep(names); err != nil {
			return err
		}
		if older {
			return errOlder
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.whole = f.plan == plan // a newer plan may have arrived
	return nil
}
