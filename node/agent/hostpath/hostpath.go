package hostpath

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
)

// MissingError explains why an instance must wait for its data.
type MissingError struct{ reason string }

func (e *MissingError) Error() string { return e.reason }

func missing(format string, args ...any) error { return &MissingError{fmt.Sprintf(format, args...)} }

// Memory is the state that must survive a daemon restart.
type Memory struct {
	// Had lists the paths and volumes that the plan's instances have used on this node.
	Had []string `json:"had,omitempty"`
	// Mounts lists the mount points that have held app data, except those in the node's mount configuration.
	Mounts []string `json:"mounts,omitempty"`
}

// volumeDelay is the time allowed for Podman to list a volume after creating its directory.
const volumeDelay = 5 * time.Second

// maxMounts limits Memory.Mounts. The oldest entries are dropped first.
const maxMounts = 100

// Options configures Paths. Fields without a stated default are required.
type Options struct {
	// Memory is the value last passed to Keep. If it is nil, an earlier release is assumed to have run Plan, and
	// everything that its instances mount counts as used.
	Memory *Memory
	Plan   []workload.Instance
	// Host returns the node's address for hints. By default, they have a placeholder.
	Host func() string
	// Keep saves the Memory to disk.
	Keep func(Memory) error
	// Volumes is the directory of Podman's named volumes.
	Volumes string
	// Cleared lists directories that the system empties automatically. Default: /tmp, /var/tmp and /run.
	Cleared []string
	// Etc is the system configuration directory. Default: /etc.
	Etc string
	// Mountinfo is the kernel's mount table. Default: /proc/self/mountinfo.
	Mountinfo string
	// Proc has the mount tables of other processes. Default: /proc.
	Proc   string
	Logger *slog.Logger
}

// Paths checks the host paths and volumes that instances mount. It is safe for concurrent use. A nil *Paths accepts
// everything.
type Paths struct {
	opts    Options
	guard   *Guard
	changed chan struct{}
	later   *time.Timer // fires volumeDelay after the last change
	// intact holds the processes in which Stale found nothing while the host had these disks.
	intact map[int]bool
	disks  map[device]string

	mu      sync.Mutex
	memory  Memory
	unsaved bool // memory has not been saved
	// folders watches the awaited paths. It is nil unless Run is running.
	folders *machine.FolderEvents
}

// New returns a Paths. Call Run to watch for changes.
func New(opts Options) *Paths {
	opts.Etc = cmp.Or(opts.Etc, "/etc")
	opts.Mountinfo = cmp.Or(opts.Mountinfo, "/proc/self/mountinfo")
	opts.Proc = cmp.Or(opts.Proc, "/proc")
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	if opts.Host == nil {
		opts.Host = func() string { return sshhint.AnyHost }
	}
	if opts.Cleared == nil {
		opts.Cleared = []string{"/tmp", "/var/tmp", "/run"}
	}
	p := &Paths{opts: opts, changed: make(chan struct{}, 1)}
	p.guard = newGuard(opts.Mountinfo, p.notify)
	p.later = time.AfterFunc(volumeDelay, p.notify)
	p.later.Stop() // until Run
	if opts.Memory != nil {
		p.memory = *opts.Memory
		return p
	}
	p.adopt(opts.Plan)
	return p
}

// adopt marks everything that the plan's instances mount as used.
func (p *Paths) adopt(plan []workload.Instance) {
	table, err := readMounts(p.opts.Mountinfo)
	if err != nil {
		p.opts.Logger.Warn("cannot determine the host paths used by apps", "error", err)
		return
	}
	var found Memory
	for _, i := range plan {
		for _, s := range sourcesOf(i) {
			if path, err := p.resolve(s, table); err == nil && !p.neverMade(s, path) {
				p.addFound(&found, s, path, table)
			}
		}
	}
	p.memory = found
	p.unsaved = true // Run saves it even if empty, so that the next daemon does not adopt again
}

// neverMade reports whether s is a volume that Podman has not created yet, perhaps because its instance is waiting for
// an image. If the whole volumes directory is missing, its disk is assumed to be unmounted instead.
func (p *Paths) neverMade(s source, path string) bool {
	if s.volume == "" {
		return false
	}
	_, err := os.Stat(path)
	_, all := os.Stat(p.opts.Volumes)
	return errors.Is(err, fs.ErrNotExist) && all == nil
}

// addFound records s and its mount point in found, unless path is on temporary storage.
func (p *Paths) addFound(found *Memory, s source, path string, table mountTable) {
	point, kind := table.over(path)
	containsPath := func(dir string) bool { return within(path, dir) }
	if slices.Contains(volatile, kind) || slices.ContainsFunc(p.opts.Cleared, containsPath) {
		return
	}
	found.Had = union(found.Had, []string{s.key()})
	if point != "/" {
		found.Mounts = union(found.Mounts, []string{point})
	}
}

// Changed returns a channel that receives a value when a missing path may have appeared.
func (p *Paths) Changed() <-chan struct{} {
	if p == nil {
		return nil
	}
	return p.changed
}

// Check returns a *MissingError if data that the instance mounts is missing or does not respond. It records the
// sources that exist, and requires them from then on.
//
// volumes maps the names of Podman's volumes to their directories, or to "" if the directory need not exist. It is nil
// if the container already exists and holds its volumes.
func (p *Paths) Check(i workload.Instance, volumes map[string]string) error {
	if p == nil {
		return nil
	}
	return waitIfSilent(p.check(i, volumes))
}

// waitIfSilent turns a *SilentError into a reason to wait. Changed fires when the file system responds again.
func waitIfSilent(err error) error {
	if silent, ok := errors.AsType[*SilentError](err); ok {
		return missing("%v", silent)
	}
	return err
}

func (p *Paths) check(i workload.Instance, volumes map[string]string) error {
	for _, h := range i.Homes {
		if h.Dir == "" {
			continue
		}
		there, err := Call(p.guard, h.Dir, func() (bool, error) { return p.exists(source{path: h.Dir}, h.Dir, nil) })
		if err != nil || !there {
			return missing("waiting for the disk with its data to be mounted")
		}
	}
	sources := sourcesOf(i)
	if len(sources) == 0 {
		return nil
	}
	table, err := readMounts(p.opts.Mountinfo)
	if err != nil {
		return err
	}
	p.mu.Lock()
	had := slices.Clone(p.memory.Had)
	points := union(plannedMounts(p.opts.Etc), p.memory.Mounts)
	p.mu.Unlock()
	var found Memory
	for _, s := range sources {
		path, err := p.resolve(s, table)
		if err == nil && s.volume != "" {
			err = p.reachSharesBelow(path, table)
		}
		if err != nil {
			return err
		}
		point, err := p.lacking(path, table, points)
		if err != nil {
			return err
		}
		if point != "" {
			p.await(mountConfig(p.opts.Etc)...) // the user may remove the disk from the configuration
			return missing("%s is not mounted", point)
		}
		there, err := callAt(p.files(table), path, func() (bool, error) { return p.exists(s, path, volumes) })
		switch {
		case err != nil:
			return err
		case there:
			p.addFound(&found, s, path, table)
		case slices.Contains(had, s.key()):
			return s.gone(p.opts.Host())
		case i.DataOn != "" && fillsPath(i, s.path): // a directory from mkdir would stay empty until the next deploy
			return missing("%s was on removed node %s: copy it to %s, or %s, which delivers the project's files",
				s.path, i.DataOn, p.opts.Host(), workload.StartEmptyHint(i.App))
		case s.volume == "" && i.DataOn != "":
			return missing("%s was on removed node %s: copy it to %s, or run %s to start with an empty directory",
				s.path, i.DataOn, p.opts.Host(), sshhint.Command(p.opts.Host(), "mkdir", "-p", s.path))
		}
	}
	p.remember(found)
	return nil
}

// fillsPath reports whether the instance has the project's files for a host path, and so can create it.
func fillsPath(i workload.Instance, path string) bool {
	return slices.ContainsFunc(i.Spec.Secrets, func(u workload.SecretUse) bool {
		return u.Fills != "" && workload.PathWithin(path, workload.OwnPath(i.App, u.Fills))
	})
}

// CheckBound returns a *MissingError unless dir is bind-mounted on point.
func (p *Paths) CheckBound(dir, point string) error {
	if p == nil {
		return nil
	}
	want, err := Call(p.guard, dir, func() (os.FileInfo, error) { return os.Stat(dir) })
	if err != nil {
		return waitIfSilent(err)
	}
	if got, err := os.Stat(point); err == nil && os.SameFile(want, got) {
		return nil
	}
	return missing("%s was unmounted outside Podman, so the volume would be empty: "+
		"run `piccolo app restart` for the app, or reboot the node", point)
}

func (p *Paths) files(table mountTable) guardedFiles {
	return guardedFiles{guard: p.guard, table: table}
}

// lacking is mountTable.lacking with a deadline, because an automount waits for its server.
func (p *Paths) lacking(path string, table mountTable, points []string) (string, error) {
	return callAt(p.files(table), path, func() (string, error) { return table.lacking(path, points), nil })
}

// resolve returns the path of s with symlinks resolved. The path need not exist.
func (p *Paths) resolve(s source, table mountTable) (string, error) {
	path := s.path
	if s.volume != "" {
		path = filepath.Join(p.opts.Volumes, s.volume)
	}
	real, err := securejoin.SecureJoinVFS("/", path, p.files(table))
	if err != nil {
		return "", fmt.Errorf("resolve %s: %w", path, err)
	}
	return real, nil
}

// exists reports whether s exists. If it does not, Changed fires when it appears.
func (p *Paths) exists(s source, path string, volumes map[string]string) (bool, error) {
	if s.volume != "" {
		dir, there := volumes[s.volume]
		switch {
		case volumes == nil:
			return true, nil
		case !there:
			p.await(p.opts.Volumes)
			return false, nil
		case dir == "":
			return true, nil
		}
		if there, err := p.exists(source{path: dir}, dir, nil); there || err != nil {
			return there, err
		}
		return false, missing("the files of volume %s are missing: mount their disk, "+
			"or run %s to start with an empty volume",
			s.volume, sshhint.Command(p.opts.Host(), "mkdir", "-p", dir))
	}
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		p.await(filepath.Dir(path))
		_, err = os.Stat(path) // it may have appeared before the watch began
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// VolumeDirs returns the sorted names of Podman's volume directories. After the call, Changed fires when one is created
// or removed.
func (p *Paths) VolumeDirs() []string {
	if p == nil {
		return nil
	}
	p.await(p.opts.Volumes)
	entries, _ := os.ReadDir(p.opts.Volumes) // a missing directory means no volumes
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// await makes Changed fire when a file in paths is written or an entry is created in a directory in paths. For a
// missing path, it watches the nearest existing ancestor.
func (p *Paths) await(paths ...string) {
	for i, path := range paths {
		for path != "/" {
			if _, err := os.Stat(path); err == nil {
				break
			}
			path = filepath.Dir(path)
		}
		paths[i] = path
	}
	p.mu.Lock()
	folders := p.folders
	p.mu.Unlock()
	if folders == nil { // when Run begins, Changed fires, and the caller checks again
		return
	}
	for _, path := range paths {
		if folders.Add(path) { // without mu, because it can block on the path
			p.later.Reset(volumeDelay) // a volume may have appeared before the watch began
		}
	}
}

// remember adds found to the memory. It omits configured mount points, so that removing a disk from the configuration
// stops it from being required.
func (p *Paths) remember(found Memory) {
	planned := plannedMounts(p.opts.Etc)
	p.mu.Lock()
	defer p.mu.Unlock()
	next := Memory{Had: union(p.memory.Had, found.Had), Mounts: union(p.memory.Mounts, found.Mounts)}
	next.Mounts = slices.DeleteFunc(next.Mounts, func(point string) bool { return slices.Contains(planned, point) })
	next.Mounts = next.Mounts[max(0, len(next.Mounts)-maxMounts):]
	p.keep(next)
}

// keep replaces the memory and saves it before it is used. A failed save does not block containers; it is retried on
// the next check. The caller must hold mu.
func (p *Paths) keep(next Memory) {
	if !p.unsaved && slices.Equal(next.Had, p.memory.Had) && slices.Equal(next.Mounts, p.memory.Mounts) {
		return
	}
	p.memory = next
	err := p.opts.Keep(next)
	if p.unsaved = err != nil; p.unsaved {
		p.opts.Logger.Warn("cannot save the host paths used by apps", "error", err)
	}
}

// Retain forgets the sources that the plan no longer uses, so that the user can delete them. It keeps the mount points.
func (p *Paths) Retain(plan []workload.Instance) {
	if p == nil {
		return
	}
	used := map[string]bool{}
	for _, i := range plan {
		for _, s := range sourcesOf(i) {
			used[s.key()] = true
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	had := slices.DeleteFunc(slices.Clone(p.memory.Had), func(key string) bool { return !used[key] })
	p.keep(Memory{Had: had, Mounts: p.memory.Mounts})
}

// Run watches for changes until ctx is done. It does not poll.
func (p *Paths) Run(ctx context.Context) error {
	if p == nil {
		return nil
	}
	defer p.guard.stop()
	p.remember(Memory{})
	stop, err := watchMounts(p.opts.Mountinfo, p.notify)
	if err != nil {
		p.opts.Logger.Warn("cannot watch mounts; restart a waiting app after mounting its disk", "error", err)
	} else {
		defer stop()
	}
	folders, err := machine.WatchFolders()
	if err != nil {
		p.opts.Logger.Warn("cannot watch directories; restart a waiting app after creating its directory", "error", err)
		<-ctx.Done()
		return nil
	}
	follow := func(f *machine.FolderEvents) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.folders = f
	}
	follow(folders)
	defer folders.Close()
	defer p.later.Stop()
	defer follow(nil)
	for { // notify first: a path may have appeared before the watch began
		p.notify()
		p.later.Reset(volumeDelay)
		select {
		case <-folders.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *Paths) notify() {
	wake.Up(p.changed)
}

func union(have, more []string) []string {
	out := slices.Clone(have)
	for _, s := range more {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// source is a host path or Podman volume name that an instance mounts.
type source struct{ path, volume string }

// sourcesOf returns the sources of an instance that may hold data.
func sourcesOf(i workload.Instance) []source {
	var out []source
	for _, m := range i.Spec.Mounts {
		path := ""
		switch {
		case i.Homes[m.Source].Dir != "":
		case m.Type == workload.MountBind:
			path = m.Source
		case m.Type == workload.MountVolume && m.Source != "":
			v := i.Volumes[m.Source]
			out = append(out, source{volume: workload.VolumeName(i.App, m.Source, v)})
			path = v.Bound()
		}
		if path != "" && !workload.OnEveryBoard(path) {
			out = append(out, source{path: path})
		}
	}
	return out
}

// key identifies s in Memory.Had.
func (s source) key() string {
	if s.volume != "" {
		return "volume " + s.volume
	}
	return s.path
}

// gone returns the error for a previously used source that is now missing.
func (s source) gone(host string) error {
	if s.volume != "" {
		return missing("volume %s is missing: run %s to start with an empty volume",
			s.volume, sshhint.Command(host, "podman", "volume", "create", s.volume))
	}
	return missing("%s is missing: mount its disk, or run %s to start with an empty directory",
		s.path, sshhint.Command(host, "mkdir", "-p", s.path))
}
