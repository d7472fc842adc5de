package anonymous

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
)

const (
	// maxWatched limits the files and directories of an unwritten volume. A larger one counts as written.
	maxWatched = 1000
	// checkPause is the minimum interval between the checks that events cause.
	checkPause = 50 * time.Millisecond
	// retryPause is the delay before a volume that could not be read or watched is checked again.
	retryPause = time.Minute
)

var (
	errTooLarge  = errors.New("too many files to watch")
	errUnwatched = errors.New("cannot watch a directory")
)

// writes is the state with which a keeper notices the first write to a volume.
//
// The masters decide on a failover when they can no longer ask the node. So a volume is reported as unwritten only
// while the kernel watches all its directories, and the first write is reported at once.
type writes struct {
	// suspected receives a value when a volume may have been written or added.
	suspected chan struct{}

	mu sync.Mutex
	// seeds holds the AnonymousVolume.Seed of the new volumes that the runner has not recorded yet, by name.
	seeds map[string]string
	// dirs is the last result of directories.
	dirs map[string]string
	// events watches the unwritten volumes. It is nil if there are none.
	events *machine.FolderEvents
}

// digest identifies the names, sizes and modification times of the files in a directory. It is empty if there are no
// files. Owners and modes do not count, because many images set them at every start. watch is called for each directory
// before it is read.
func digest(dir string, watch func(dir string) bool) (string, error) {
	hash := sha256.New()
	entries := 0
	files := 0
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		entries++
		switch {
		case err != nil:
			return err
		case entries > maxWatched:
			return errTooLarge
		case entry.IsDir() && !watch(path):
			return errUnwatched
		case !entry.Type().IsRegular() && entry.Type() != fs.ModeSymlink:
			return nil
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		files++
		fmt.Fprintf(hash, "%q %d %d\n", path[len(dir):], info.Size(), info.ModTime().UnixNano())
		return nil
	})
	if err != nil || files == 0 {
		return "", err
	}
	return fmt.Sprintf("%.8x", hash.Sum(nil)), nil
}

func withoutWatching(string) bool { return true }

// directories returns the directories of Podman's volumes, by name.
func (k *keeper) directories(ctx context.Context) (map[string]string, error) {
	volumes, err := k.Podman.Volumes(ctx)
	dirs := map[string]string{}
	for _, v := range volumes {
		dirs[v.Name] = v.Mountpoint
	}
	return dirs, err
}

// findDirectories updates writes.dirs if Podman answers. The caller must hold k.writes.mu.
func (k *keeper) findDirectories(ctx context.Context) {
	if dirs, err := k.directories(ctx); err == nil {
		k.writes.dirs = dirs
		maps.DeleteFunc(k.writes.seeds, func(name, _ string) bool { return dirs[name] == "" })
	}
}

// Seeded notes the files that an image has given to new volumes. If that fails, they count as written.
func (k *keeper) Seeded(ctx context.Context, volumes []string) {
	k.writes.mu.Lock()
	defer k.writes.mu.Unlock()
	k.findDirectories(ctx)
	for _, name := range volumes {
		if seed, _ := digest(k.writes.dirs[name], withoutWatching); seed != "" {
			k.writes.seeds[name] = seed
		}
	}
}

// undecided reports whether v is in use, or about to be, and is not known to be written.
func undecided(v runner.AnonymousVolume) bool { return !v.Written && (!v.Old() || v.Next) }

// CheckWrites records for each undecided volume whether it is written, and watches those that are not.
func (k *keeper) CheckWrites(ctx context.Context) { k.checkWrites(ctx) }

// checkWrites is CheckWrites, and reports whether it could decide on every volume.
func (k *keeper) checkWrites(ctx context.Context) (complete bool) {
	w := &k.writes
	w.mu.Lock()
	defer w.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(k.Runner.Anonymous()), func(v runner.AnonymousVolume) bool {
		return !undecided(v)
	})
	if len(list) == 0 {
		w.watchWith(nil)
		return true
	}
	// Podman is asked only for new volumes. Its service may be stopped, and a first write must not wait for it.
	if slices.ContainsFunc(list, func(v runner.AnonymousVolume) bool { return w.dirs[v.Name] == "" }) {
		k.findDirectories(ctx)
	}

	// A new watcher drops the watches of the volumes that have been written, whose events would never end. Recording a
	// write causes the next check.
	events, watchErr := machine.WatchWrites(w.suspected)
	watch := func(dir string) bool { return watchErr == nil && events.Add(dir) }
	complete = true
	for i := range list {
		v := &list[i]
		v.Seed = cmp.Or(v.Seed, w.seeds[v.Name])
		delete(w.seeds, v.Name)
		now, err := digest(w.dirs[v.Name], watch)
		v.Written = errors.Is(err, errTooLarge) || err == nil && now != v.Seed
		v.Unwritten = err == nil && !v.Written
		complete = complete && (v.Written || v.Unwritten)
	}

	// The runner logs a failure to save. After a restart, the files show again what has been written.
	_ = k.Runner.ChangeAnonymous(func(all runner.Anonymous) runner.Anonymous {
		for _, v := range list {
			if at := all.Index(v.Name); at >= 0 {
				all[at].Seed = v.Seed
				all[at].Written = v.Written
				all[at].Unwritten = v.Unwritten
			}
		}
		return all
	})
	w.watchWith(events)
	return complete
}

// watchWith replaces the watcher. The caller must hold w.mu.
func (w *writes) watchWith(events *machine.FolderEvents) {
	if w.events != nil {
		w.events.Close()
	}
	w.events = events
}

// watchWrites checks the volumes at the start, and whenever one may have been written.
func (k *keeper) watchWrites(ctx context.Context) error {
	w := &k.writes
	for {
		var retry time.Duration
		if !k.checkWrites(ctx) {
			retry = retryPause
		}
		if !wake.Sleep(ctx, checkPause) || !loop.Wait(ctx, w.suspected, retry) {
			break
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watchWith(nil)
	return nil
}

// holdsNothing reports whether an old copy has no file that a service has written.
func holdsNothing(v runner.AnonymousVolume, dir string) bool {
	if v.Written {
		return isEmpty(dir)
	}
	now, err := digest(dir, withoutWatching)
	return err == nil && now == v.Seed
}
