package images

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"piccolo.io/piccolo/node/host/disk"
)

// unsyncedPulls keeps an empty marker file for each image, from before its pull until Podman's storage has been synced.
// A power cut in between can leave an image with empty files that causes no error: an empty script just exits.
type unsyncedPulls struct {
	dir string

	mu sync.Mutex
	// markers is keyed by the file's path.
	markers map[string]pullMarker
	// due is set when a pull succeeds. Until then the markers of failed pulls stay, so that retries write nothing.
	due bool
}

type pullMarker struct {
	started, ended int
	// inherited means that an earlier process left the marker, and that the image has not been verified since.
	inherited bool
}

func openUnsyncedPulls(dir string) (*unsyncedPulls, error) {
	u := &unsyncedPulls{dir: dir, markers: map[string]pullMarker{}}
	files, err := os.ReadDir(dir)
	for _, f := range files {
		u.markers[filepath.Join(dir, f.Name())] = pullMarker{inherited: true}
	}
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return u, err
}

func (u *unsyncedPulls) path(ref string) string {
	return filepath.Join(u.dir, fmt.Sprintf("%x", sha256.Sum256([]byte(ref))))
}

// Unverified reports whether a power cut may have damaged an image or its layers.
func (l *Local) Unverified(ref string) bool {
	u := l.opts.Store.pulls
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.markers[u.path(ref)].inherited
}

// begin marks an image. The caller must call end, even after an error.
func (u *unsyncedPulls) begin(ref string) error {
	u.mu.Lock()
	path := u.path(ref)
	m, exists := u.markers[path]
	m.started++
	u.markers[path] = m
	u.mu.Unlock()
	if exists {
		return nil
	}
	if os.Mkdir(u.dir, 0o700) == nil {
		_ = disk.SyncDir(filepath.Dir(u.dir)) // a failing disk is reported below
	}
	return errors.Join(os.WriteFile(path, nil, 0o600), disk.SyncDir(u.dir))
}

// end records the end of a pull or verification. intact means that the image only needs a sync.
func (u *unsyncedPulls) end(ref string, intact bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	m := u.markers[u.path(ref)]
	m.ended++
	if intact {
		m.inherited = false
		u.due = true
	}
	u.markers[u.path(ref)] = m
}

// Unsynced reports whether an image has been pulled since the last Sync.
func (l *Local) Unsynced() bool {
	u := l.opts.Store.pulls
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.due
}

// Sync flushes Podman's storage to disk. Images that were pulled before the call then need no verification
// after a restart.
func (l *Local) Sync(ctx context.Context) error {
	u := l.opts.Store.pulls
	finished := map[string]pullMarker{}
	u.mu.Lock()
	for path, m := range u.markers {
		if u.due && m.started == m.ended && !m.inherited {
			finished[path] = m
		}
	}
	u.due = false
	u.mu.Unlock()
	err := l.opts.Flush(ctx)
	if len(finished) == 0 {
		return err
	}
	u.mu.Lock()
	u.due = u.due || err != nil
	for path, m := range finished {
		if err == nil && u.markers[path] == m { // not pulled again meanwhile
			delete(u.markers, path)
			_ = os.Remove(path) // a marker that stays costs one verification
		}
	}
	u.mu.Unlock()
	return errors.Join(err, disk.SyncDir(u.dir))
}
