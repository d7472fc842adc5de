package hostpath

import (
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
)

// MissingError says why an instance has to wait for its data.
type MissingError struct{ reason string }

func (e *MissingError) Error() string { return e.reason }

func missing(format string, args ...any) error { return &MissingError{fmt.Sprintf(format, args...)} }

// Memory is what has to outlive the daemon.
type Memory struct {
	// Had are the paths and volumes that instances of the plan have had on this board.
	Had []string `json:"had,omitempty"`
	// Mounts are the mount points below which data of apps have been, without those that the
	// board's configuration names.
	Mounts []string `json:"mounts,omitempty"`
}

// volumeDelay is the time that Podman has to list a volume after it has made its directory.
const volumeDelay = 5 * time.Second

// maxMounts bounds Memory.Mounts; the oldest go first.
const maxMounts = 100

// Options of Paths. All fields without a stated default are needed.
type Options struct {
	// Memory is what Keep was given last, nil where it never was: then an earlier release
	// has run Plan, and its instances have had all that they mount.
	Memory *Memory
	Plan   []workload.Instance
	// Keep writes to the disk what is to be remembered.
	Keep func(Memory) error
	// Volumes is the directory in which Podman keeps named volumes.
	Volumes string
	// Cleared are directories that the system empties by itself. Default: /tmp, /var/tmp
	// and /run.
	Cleared []string
	// Etc has the board's configuration. Default /etc.
	Etc string
	// Mountinfo is the kernel's list of mounts. Default /proc/self/mountinfo.
	Mountinfo string
	Logger    *slog.Logger
}

// Paths are the files of a board. Its methods may be called by several goroutines; a nil
// one misses nothing.
type Paths struct {
	opts    Options
	changed chan struct{}
	later   *time.Timer // notifies volumeDelay after the last change

	mu     sync.Mutex
	memory Memory
	unkept bool // it is not on the disk
	// folders tell of what comes to awaited; nil while Run does not work.
	folders *machine.FolderEvents
	awaited []string
}

// New starts nothing.
func New(opts Options) *Paths {
	if opts.Etc == "" {
		opts.Etc = "/etc"
	}
	if opts.Cleared == nil {
		opts.Cleared = []string{"/tmp", "/var/tmp", "/run"}
	}
	if opts.Mountinfo == "" {
		opts.Mountinfo = "/proc/self/mountinfo"
	}
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	p := &Paths{opts: opts, changed: make(chan struct{}, 1)}
	p.later = time.AfterFunc(volumeDelay, p.notify)
	p.later.Stop() // until Run
	if opts.Memory != nil {
		p.memory = *opts.Memory
		return p
	}
	p.adopt(opts.Plan)
	return p
}

// adopt takes what the instances of a plan mount for what they have had.
func (p *Paths) adopt(plan []workload.Instance) {
	table, err := readMounts(p.opts.Mountinfo)
	if err != nil {
		p.opts.Logger.Warn("which files of the board apps have had is not known", "error", err)
		return
	}
	var found Memory
	for _, i := range plan {
		for _, s := range sourcesOf(i) {
			if path, err := p.resolve(s); err == nil && !p.neverMade(s, path) {
				p.addFound(&found, s, path, table)
			}
		}
	}
	p.memory, p.unkept = found, true // Run writes it, also where it is empty: the next daemon is not the first
}

// neverMade reports whether a source is a volume that Podman has not made: its instance may
// still wait for its image. Where all volumes are missing, their disk is.
func (p *Paths) neverMade(s source, path string) bool {
	if s.volume == "" {
		return false
	}
	_, err := os.Stat(path)
	_, all := os.Stat(p.opts.Volumes)
	return errors.Is(err, fs.ErrNotExist) && all == nil
}

// addFound adds that a source has been at a path, unless what lies there does not last.
func (p *Paths) addFound(found *Memory, s source, path string, table mountTable) {
	point, kind := table.over(path)
	if slices.Contains(volatile, kind) || slices.ContainsFunc(p.opts.Cleared, func(dir string) bool { return within(path, dir) }) {
		return
	}
	found.Had = union(found.Had, []string{s.key()})
	if point != "/" {
		found.Mounts = union(found.Mounts, []string{point})
	}
}

// Changed gets a value when what was missing may have come.
func (p *Paths) Changed() <-chan struct{} {
	if p == nil {
		return nil
	}
	return p.changed
}

// Check reports what an instance would miss, as a MissingError. volumes are those that
// Podman has, by name, each with its directory or "" where that need not be there; nil where
// the container is there and holds them. What is found is remembered: the instance never
// starts without it again on this board.
func (p *Paths) Check(i workload.Instance, volumes map[string]string) error {
	if p == nil {
		return nil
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
	had, points := slices.Clone(p.memory.Had), union(plannedMounts(p.opts.Etc), p.memory.Mounts)
	p.mu.Unlock()
	var found Memory
	for _, s := range sources {
		path, err := p.resolve(s)
		if err != nil {
			return err
		}
		if point := table.lacking(path, points); point != "" {
			p.await(mountConfig(p.opts.Etc)...) // the disk may be taken out of it
			return missing("%s is not mounted", point)
		}
		switch there, err := p.exists(s, path, volumes); {
		case err != nil:
			return err
		case there:
			p.addFound(&found, s, path, table)
		case slices.Contains(had, s.key()):
			return s.gone()
		case s.volume == "" && i.DataOn != "":
			return missing("%s was on %s, which was removed: copy it here, or `mkdir -p %s` on this board lets it start empty", s.path, i.DataOn, s.path)
		}
	}
	p.remember(found)
	return nil
}

// resolve is where a source lies, also one that is not there, without symbolic links.
func (p *Paths) resolve(s source) (string, error) {
	path := s.path
	if s.volume != "" {
		path = filepath.Join(p.opts.Volumes, s.volume)
	}
	real, err := securejoin.SecureJoin("/", path)
	if err != nil {
		return "", fmt.Errorf("find %s: %w", path, err)
	}
	return real, nil
}

// exists reports whether a source is there. For one that is not, Changed tells when it
// comes.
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
		return false, missing("the files of volume %s are gone: mount their disk, or `mkdir -p %s` on the board lets it start empty", s.volume, dir)
	}
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		p.await(filepath.Dir(path))
		_, err = os.Stat(path) // it may have come before it was awaited
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// VolumeDirs are the names of the directories of Podman's volumes, sorted. Changed tells from
// then on when one is made or removed.
func (p *Paths) VolumeDirs() []string {
	if p == nil {
		return nil
	}
	p.await(p.opts.Volumes)
	entries, _ := os.ReadDir(p.opts.Volumes) // without the directory there is none
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// await has Changed tell when something comes into a folder, or into the nearest one above
// it that is there, or when a file is written.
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
	defer p.mu.Unlock()
	p.awaited = union(p.awaited, paths)
	if p.folders != nil && p.folders.Follow(p.awaited) {
		p.later.Reset(volumeDelay) // a volume may have come before it was awaited
	}
}

// remember adds what was found, without the mount points that the board's configuration has:
// who takes a disk out of it means it.
func (p *Paths) remember(found Memory) {
	planned := plannedMounts(p.opts.Etc)
	p.mu.Lock()
	defer p.mu.Unlock()
	next := Memory{union(p.memory.Had, found.Had), union(p.memory.Mounts, found.Mounts)}
	next.Mounts = slices.DeleteFunc(next.Mounts, func(point string) bool { return slices.Contains(planned, point) })
	next.Mounts = next.Mounts[max(0, len(next.Mounts)-maxMounts):]
	p.keep(next)
}

// keep replaces the memory, and has it on the disk before anything is done by it. A disk
// that takes nothing is no reason to start nothing: then it is tried again with the next
// check. The caller holds mu.
func (p *Paths) keep(next Memory) {
	if !p.unkept && slices.Equal(next.Had, p.memory.Had) && slices.Equal(next.Mounts, p.memory.Mounts) {
		return
	}
	p.memory = next
	err := p.opts.Keep(next)
	if p.unkept = err != nil; p.unkept {
		p.opts.Logger.Warn("which files of the board apps have had is not known after a restart", "error", err)
	}
}

// Retain forgets what no instance of the plan has any more: who removes such a directory
// means it. Mount points stay known.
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
	next := Memory{Mounts: p.memory.Mounts}
	for _, key := range p.memory.Had {
		if used[key] {
			next.Had = append(next.Had, key)
		}
	}
	p.keep(next)
}

// Run tells of changes until ctx ends. Nothing is asked for periodically.
func (p *Paths) Run(ctx context.Context) error {
	if p == nil {
		return nil
	}
	p.remember(Memory{})
	stop, err := watchMounts(p.opts.Mountinfo, p.notify)
	if err != nil {
		p.opts.Logger.Warn("a disk that is mounted late is not noticed: restart the app that waits for it", "error", err)
	} else {
		defer stop()
	}
	folders, err := machine.WatchFolders()
	if err != nil {
		p.opts.Logger.Warn("a directory that is made by hand is not noticed: restart the app that waits for it", "error", err)
		<-ctx.Done()
		return nil
	}
	follow := func(f *machine.FolderEvents) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.folders = f; f != nil {
			f.Follow(p.awaited)
		}
	}
	follow(folders)
	defer folders.Close()
	defer p.later.Stop()
	defer follow(nil)
	for { // at first, too: something may have come before it was watched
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

// source is something of the board that an instance mounts: a path, or a named volume by
// Podman's name.
type source struct{ path, volume string }

// sourcesOf an instance are those that may have data.
func sourcesOf(i workload.Instance) []source {
	var out []source
	for _, m := range i.Spec.Mounts {
		path := ""
		switch {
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

// key by which the source is remembered.
func (s source) key() string {
	if s.volume != "" {
		return "volume " + s.volume
	}
	return s.path
}

// gone is the error for a source that an instance has had.
func (s source) gone() error {
	if s.volume != "" {
		return missing("volume %s is gone: `podman volume create %s` on the board lets it start empty", s.volume, s.volume)
	}
	return missing("%s is gone: mount its disk, or `mkdir -p %s` on the board lets it start empty", s.path, s.path)
}
