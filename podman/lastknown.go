package podman

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
)

// lastKnown keeps the latest inspection of each container in a file, for a process that starts while Podman hangs on
// that container. Its errors are ignored: without a file, that process only waits for Podman.
type lastKnown struct {
	dir string // empty to keep nothing
	mu  sync.Mutex
}

// knownContainer encodes a whole Container, including the fields that its own JSON omits.
type knownContainer struct {
	Container Container
	Writable  []string
	LogFile   string
	Networks  []string
	NetNS     string
	Addresses []netip.Addr
}

func (k *lastKnown) save(c Container) {
	if k.dir == "" || !isID(c.ID) {
		return
	}
	text, _ := json.Marshal(knownContainer{c, c.Writable, c.LogFile, c.Networks, c.NetNS, c.Addresses})
	k.mu.Lock()
	defer k.mu.Unlock()
	_ = os.Mkdir(k.dir, 0o700)
	_ = os.WriteFile(filepath.Join(k.dir, c.ID), text, 0o600)
}

// load returns the last known state of a container, or only its ID.
func (k *lastKnown) load(id string) Container {
	unknown := Container{ID: id, State: StateUnknown}
	if k.dir == "" {
		return unknown
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	var saved knownContainer
	text, _ := os.ReadFile(filepath.Join(k.dir, id))
	if json.Unmarshal(text, &saved) != nil {
		return unknown
	}
	c := saved.Container
	c.Writable = saved.Writable
	c.LogFile = saved.LogFile
	c.Networks = saved.Networks
	c.NetNS = saved.NetNS
	c.Addresses = saved.Addresses
	return c
}

func (k *lastKnown) ids() []string { return idsIn(k.dir) }

func (k *lastKnown) remove(id string) { _ = os.Remove(filepath.Join(k.dir, id)) }

// idsIn returns the entries of a directory that are container IDs.
func idsIn(dir string) (ids []string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if isID(entry.Name()) {
			ids = append(ids, entry.Name())
		}
	}
	return ids
}

// firstList is relist for a watcher that has no current state. It continues without a locked container if its last
// state is known, or if the caller does not manage it. It waits for any other, because a list without it would
// make the caller believe that it is gone.
func (w *watcher) firstList(ctx context.Context) error {
	e := w.engine
	if len(e.Locked()) == 0 {
		if err := w.relist(ctx, e.limits.Call); !errors.Is(err, ErrTimeout) {
			return err
		}
	}
	w.findLocked(ctx)
	for _, c := range e.Locked() {
		if c.Name != "" {
			w.remember(c, rowKey{}, w.known[c.ID].at)
		} else if e.mayBeManaged(c.ID) {
			if err := e.containerLocks.await(ctx, "inspect container "+c.ID, c.ID, e.limits.Act); err != nil {
				return err
			}
		}
	}
	if err := w.relist(ctx, e.limits.Act); err != nil {
		return err
	}
	if len(e.Locked()) > 0 {
		e.findLockedVolumes(ctx)
	}
	return nil
}

// mayBeManaged applies Options.Managed to the name that Podman's storage has for a container, which needs no lock.
func (e *Engine) mayBeManaged(id string) bool {
	for _, file := range []string{"containers.json", "volatile-containers.json"} {
		text, _ := os.ReadFile(filepath.Join(e.root, e.storageDir(), "overlay-containers", file))
		stored, _ := decodeJSON[[]storedContainer](text)
		for _, c := range stored {
			if c.ID == id && len(c.Names) > 0 && e.managed != nil {
				return e.managed(c.Names[0])
			}
		}
	}
	return true
}

// storedContainer is an entry in the list of Podman's storage library.
type storedContainer struct {
	ID    string   `json:"id"`
	Names []string `json:"names"`
}

// findLockedVolumes looks for locked volumes before any list has shown which of them are shares. They are known only
// from their directories.
func (e *Engine) findLockedVolumes(ctx context.Context) {
	candidates := map[string]Volume{}
	entries, _ := os.ReadDir(filepath.Join(e.root, e.storageDir(), "volumes")) // best effort
	for _, entry := range entries {
		if name := entry.Name(); entry.IsDir() {
			candidates[name] = Volume{Name: name, Anonymous: isID(name)}
		}
	}
	e.volumeLocks.find(ctx, e, "/volumes/%s/json", candidates)
}
