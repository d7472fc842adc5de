package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// maxLockProbes limits the concurrent requests that look for locked objects.
const maxLockProbes = 16

// locks tracks the containers or volumes that Podman keeps locked, as it does while it mounts a share that does not
// respond. A list takes the lock of each object in turn, so it must leave these out. The zero value is ready to use.
type locks[T any] struct {
	mu   sync.Mutex
	held map[string]*heldLock[T] // by ID or name
}

// heldLock is a locked object, with the one request that waits for it.
type heldLock[T any] struct {
	last     T // the object's last known state
	cancel   context.CancelFunc
	released chan struct{}
}

// find inspects the candidates at the given API path, and records those for which Podman does not respond. Their
// requests stay open: each further one would block another thread of Podman's service.
func (l *locks[T]) find(ctx context.Context, e *Engine, path string, candidates map[string]T) {
	var probes errgroup.Group
	probes.SetLimit(maxLockProbes)
	for key, last := range candidates {
		if ctx.Err() != nil || l.released(key) != nil {
			continue
		}
		probes.Go(func() error {
			l.probe(ctx, e, path, key, last)
			return nil
		})
	}
	_ = probes.Wait() // always nil
}

func (l *locks[T]) probe(ctx context.Context, e *Engine, path, key string, last T) {
	waiting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		if resp, err := e.send(waiting, request{path: path, values: []string{key}}); err == nil {
			resp.Body.Close()
		}
	}()
	select {
	case <-answered:
	case <-ctx.Done():
	case <-time.After(e.limits.Call):
		if l.add(key, &heldLock[T]{last: last, cancel: cancel, released: make(chan struct{})}) {
			e.log.Warn("podman hangs on a container or volume; continuing without it", "name", key)
			go func() {
				<-answered
				l.remove(key)
				wake(e.unlocked)
			}()
			return
		}
	}
	cancel()
}

// add records a lock, and reports whether it is new.
func (l *locks[T]) add(key string, lock *heldLock[T]) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held[key] != nil {
		return false
	}
	if l.held == nil {
		l.held = map[string]*heldLock[T]{}
	}
	l.held[key] = lock
	return true
}

func (l *locks[T]) remove(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held[key].cancel()
	close(l.held[key].released)
	delete(l.held, key)
}

// stop ends the waiting requests.
func (l *locks[T]) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, lock := range l.held {
		lock.cancel()
	}
}

// released returns a channel that is closed when an object is no longer locked, or nil if it is not locked now.
func (l *locks[T]) released(key string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lock := l.held[key]; lock != nil {
		return lock.released
	}
	return nil
}

// await waits up to limit while an object is locked, in place of a request that would block in Podman.
func (l *locks[T]) await(ctx context.Context, op, key string, limit time.Duration) error {
	released := l.released(key)
	if released == nil {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case <-released:
		return nil
	case <-bounded.Done():
		return classify(ctx, op, bounded.Err())
	}
}

// exclude returns the locked objects, and a list query that leaves them out with the given filter.
func (l *locks[T]) exclude(filter string) (map[string]T, url.Values) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.held) == 0 {
		return nil, nil
	}
	locked := map[string]T{}
	for key, lock := range l.held {
		locked[key] = lock.last
	}
	pattern := "^" + noneOf(slices.Collect(maps.Keys(locked)))
	filters, _ := json.Marshal(map[string][]string{filter: {pattern}}) // cannot fail
	return locked, url.Values{"filters": {string(filters)}}
}

// noneOf returns a regular expression that matches the start of any string except the given ASCII names. Podman has no
// negated filter for IDs or names.
func noneOf(names []string) string {
	rests := map[string][]string{} // by first character
	for _, name := range names {
		if name != "" {
			rests[name[:1]] = append(rests[name[:1]], name[1:])
		}
	}
	var choices []string
	if !slices.Contains(names, "") {
		choices = append(choices, "$")
	}
	firsts := `\n` // a class must not be empty
	for _, first := range slices.Sorted(maps.Keys(rests)) {
		quoted := strings.ReplaceAll(regexp.QuoteMeta(first), "-", `\-`)
		firsts += quoted
		choices = append(choices, quoted+noneOf(rests[first]))
	}
	choices = append(choices, "[^"+firsts+"]")
	return "(?:" + strings.Join(choices, "|") + ")"
}

// Locked returns the containers on which Watch has found an operation of Podman to hang, sorted by name. They have
// their last known state, as in List and in snapshots. One that was never inspected has only its ID.
func (e *Engine) Locked() []Container {
	locked, _ := e.containerLocks.exclude("id")
	all := slices.Collect(maps.Values(locked))
	sortByName(all)
	return all
}

// findLocked looks for the containers that block the list. New ones are known only from their files.
func (w *watcher) findLocked(ctx context.Context) {
	e := w.engine
	candidates := map[string]Container{}
	stored := idsIn(filepath.Join(e.root, e.storageDir(), "overlay-containers"))
	for _, id := range append(stored, e.lastKnown.ids()...) {
		candidates[id] = e.lastKnown.load(id)
	}
	for id, seen := range w.known {
		candidates[id] = seen.container
	}
	e.containerLocks.find(ctx, e, "/containers/%s/json", candidates)
}

// storageDir returns Podman's storage directory, or the default until Info has succeeded.
func (e *Engine) storageDir() string {
	dir, _ := e.graphRoot.Load().(string)
	return cmp.Or(dir, defaultRoot)
}

// Volumes returns all volumes, sorted by name. A share that Podman is still trying to mount has its last known state.
func (e *Engine) Volumes(ctx context.Context) ([]Volume, error) {
	shares := map[string]Volume{}
	for name, v := range e.shares.Range {
		shares[name.(string)] = v.(Volume)
	}
	if len(shares) > 0 {
		all, err := e.listVolumes(ctx, e.limits.Call)
		if !errors.Is(err, ErrTimeout) {
			return all, err
		}
		e.volumeLocks.find(ctx, e, "/volumes/%s/json", shares)
	}
	return e.listVolumes(ctx, e.limits.Act)
}

// rememberShare remembers a volume if mounting it can hang.
func (e *Engine) rememberShare(v Volume) {
	if !slices.Contains([]string{"", "none", "bind", "tmpfs"}, v.Options["type"]) {
		e.shares.Store(v.Name, v)
	}
}
