package files

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/files/sealedfiles"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

// Options of Files. All fields are needed.
type Options struct {
	// Dir is in RAM.
	Dir string
	// Node is this one's id.
	Node string
	// Kept are the node's own sealed copies.
	Kept *sealedfiles.Store
	// Master is the one that is attached to, nil between two.
	Master func() Master
	// Older reports whether the plan in force may be older than the node's newest.
	Older func() bool
	// Containers tells of all that this machine has by their labels (workload.Labelled).
	Containers func(ctx context.Context) ([]workload.Instance, error)
	// Registries are the hosts that an image is pulled from.
	Registries func(workload.ImageRef) []string
	// Tell says what a person should know of: a damaged copy. It must not block.
	Tell   func(kind, message string)
	Logger *slog.Logger
}

// Files gives this node's instances their secrets and configs: in a directory in
// RAM, from the node's own sealed copies or from the masters. The copies let an
// instance start after a reboot with no master.
type Files struct {
	opts Options
	// changed: another plan, or a master is there; capacity 1.
	changed chan struct{}

	mu        sync.Mutex
	instances []workload.Instance
	hosts     []workload.Web
	plan      int             // counts them; 0 before the first
	told      map[string]bool // damaged copies that were told of
	whole     bool            // all that is used is kept
}

// New makes a node's Files; Run looks after the copies.
func New(o Options) *Files {
	return &Files{opts: o, changed: make(chan struct{}, 1), told: map[string]bool{}}
}

// Master gives files.
type Master interface {
	// File gives the newest content of a file and its version.
	File(ctx context.Context, node string, kind workload.FileKind, name string) (version string, content []byte, err error)
}

// filesAgain is the pause before what a master did not give is asked for again.
const filesAgain = time.Minute

// fileUse is a file that an instance uses.
type fileUse struct {
	kind workload.FileKind
	workload.SecretUse
}

// certificatesOf are those that are there.
func certificatesOf(hosts []workload.Web) []fileUse {
	var out []fileUse
	for _, w := range hosts {
		if kind, use := w.CertificateFile(); use.Version != "" {
			out = append(out, fileUse{kind, use})
		}
	}
	return out
}

// Certificate gives that of a host with its key, in PEM.
func (f *Files) Certificate(ctx context.Context, w workload.Web) ([]byte, error) {
	kind, use := w.CertificateFile()
	return f.content(ctx, fileUse{kind, use})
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

// entry is the name of the node's own copy.
func (u fileUse) entry() string {
	return fmt.Sprintf("%s-%s-%s", u.kind, u.Name, filepath.Base(u.Version))
}

// Path names a file by what is in it and who may read it, so that another content
// is another file.
func (f *Files) Path(kind workload.FileKind, u workload.SecretUse) (string, error) {
	if err := workload.ValidateFileName(u.Name); err != nil {
		return "", err
	}
	return filepath.Join(f.opts.Dir, fmt.Sprintf("%s-%d-%d-%o", fileUse{kind, u}.entry(), u.UID, u.GID, u.Mode)), nil
}

// Provide puts in place what is not there.
func (f *Files) Provide(ctx context.Context, i workload.Instance) error {
	for _, u := range usesOf(i) {
		path, err := f.Path(u.kind, u.SecretUse)
		if err == nil {
			err = f.place(ctx, path, u)
		}
		if err != nil {
			return fmt.Errorf("provide %s %s: %w", u.kind, u.Name, err)
		}
	}
	return nil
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
	defer func() { _ = os.Remove(temp.Name()) }() // fails if it has its name
	_, err = temp.Write(content)
	// The daemon may give files away, and not change those of others: its service lacks CAP_FOWNER.
	if err := errors.Join(err, temp.Chmod(os.FileMode(u.Mode).Perm()), temp.Chown(u.UID, u.GID), temp.Close()); err != nil {
		return err
	}
	return os.Rename(temp.Name(), path)
}

// content is the node's own copy, or else what the masters give, which is kept.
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

// fetch asks the masters for what this node has no copy of, for the reason lost.
func (f *Files) fetch(ctx context.Context, u fileUse, lost error) ([]byte, error) {
	link := f.opts.Master()
	if link == nil {
		return nil, fmt.Errorf("%w, and no master is reached that would give it", lost)
	}
	version, content, err := link.File(ctx, f.opts.Node, u.kind, u.Name)
	if err != nil {
		return nil, err
	}
	if version != u.Version {
		return nil, errSuperseded
	}
	return content, nil
}

var (
	errNoCopy      = errors.New("this node has no copy of it")
	errSuperseded  = errors.New("the masters have another content now: a newer plan is on its way")
	errUnconfirmed = errors.New("no master has said yet that the plan is the newest")
	// errOlder: all that the plan needs is kept, and perhaps more.
	errOlder = errors.New("containers of an earlier plan may use others")
)

// copy is the node's own. A damaged one is told of once.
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
	first := !f.told[entry]
	f.told[entry] = true
	f.mu.Unlock()
	if first {
		f.opts.Logger.Error("this node's copy of a file is damaged; it is asked for again as soon as a master is reached", "kind", u.kind, "name", u.Name, "error", err)
		f.opts.Tell("FileDamaged", fmt.Sprintf("this node's copy of %s %s is damaged: it is asked for again as soon as a master is reached", u.kind, u.Name))
	}
	return nil, fmt.Errorf("this node's copy of it is %w", sealedfiles.ErrDamaged)
}

// keep makes a sealed copy.
func (f *Files) keep(u fileUse, content []byte) error {
	_, err := f.opts.Kept.Put(u.entry(), content)
	if err == nil {
		f.mu.Lock()
		delete(f.told, u.entry())
		f.mu.Unlock()
	}
	return err
}

// tryKeep is keep for what is used in any case: without a copy the instance needs a
// master after the next reboot.
func (f *Files) tryKeep(u fileUse, content []byte) {
	if err := f.keep(u, content); err != nil {
		f.opts.Logger.Warn("no copy of a file is kept: what uses it will not start after a reboot without a master", "kind", u.kind, "name", u.Name, "error", err)
	}
}

// credentials of a registry have no version in a plan: the newest count.
func credentials(secret string) fileUse {
	return fileUse{workload.KindSecret, workload.SecretUse{Name: secret, Version: "newest"}}
}

// Login is a registry's credentials, nil for none. Without a master it is what this
// node was given last.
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
	var answer *api.Error
	// A master that pulls this node's images from elsewhere does not give it.
	if errors.As(err, &answer) && (answer.Kind == api.KindNotFound || answer.Kind == api.KindConflict) {
		return nil, nil
	}
	if err == nil {
		f.tryKeep(u, content)
	}
	return content, err
}

// Obey takes the instances that the node is to run, and the hosts that it is to answer for. It
// removes from RAM what no instance uses.
func (f *Files) Obey(instances []workload.Instance, hosts []workload.Web) error {
	f.mu.Lock()
	f.instances, f.hosts, f.plan, f.whole = instances, hosts, f.plan+1, false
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

// Wake has the copies looked after, if that is not done already.
func (f *Files) Wake() {
	f.mu.Lock()
	whole := f.whole
	f.mu.Unlock()
	if whole {
		return
	}
	wake.Up(f.changed)
}

// Run keeps copies of all that the plan's instances and the containers use, and of
// nothing else, until ctx ends: also for those that wait for their image, or run already.
func (f *Files) Run(ctx context.Context) error {
	for {
		var again <-chan time.Time
		if err := f.gather(ctx); err != nil && ctx.Err() == nil && f.opts.Master() != nil { // Wake tells of a master
			if !errors.Is(err, errOlder) {
				f.opts.Logger.Info("not all secrets and configs are kept on this node yet", "error", err)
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

// secure makes sure that this node has a copy.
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

// mounted adds to names what containers have that the plan has not, and reports whether
// there is any: until what replaces them can run, they may have to start again.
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

// gather removes nothing while no master is reached, nor before that has given the newest
// plan: one that is older than what is kept may be in force, because the newest is damaged.
func (f *Files) gather(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, filesAgain)
	defer cancel()
	f.mu.Lock()
	instances, hosts, plan := f.instances, f.hosts, f.plan
	f.mu.Unlock()
	if plan == 0 { // the node has lost its plan; the masters' may need what is kept
		return nil
	}
	var missing error
	names, uses := map[string]bool{}, certificatesOf(hosts)
	for _, i := range instances {
		if r, err := workload.ParseImageRef(i.Spec.Image); err == nil {
			for _, host := range f.opts.Registries(r) {
				names[credentials(workload.RegistrySecret(host)).entry()] = true
			}
		}
		uses = append(uses, usesOf(i)...)
	}
	for _, u := range uses {
		if names[u.entry()] {
			continue
		}
		names[u.entry()] = true
		if err := f.secure(ctx, u); err != nil && !errors.Is(err, errSuperseded) {
			missing = errors.Join(missing, fmt.Errorf("%s %s: %w", u.kind, u.Name, err))
		}
	}
	if missing != nil {
		return missing
	}
	if f.opts.Master() == nil || f.opts.Older() {
		return errUnconfirmed
	}
	older, err := f.mounted(ctx, names)
	if err != nil {
		return fmt.Errorf("%w: %w", errOlder, err)
	}
	if err := f.opts.Kept.Keep(names); err != nil {
		return err
	}
	if older {
		return errOlder
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.whole = f.plan == plan // another one may have come meanwhile
	return nil
}
