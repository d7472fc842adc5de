package agent

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// Limits on the number of reported paths, the search depth below /dev and the number of watched directories.
	maxDevices     = 500
	maxDeviceDepth = 3
	maxDeviceDirs  = 100
	// folderSettle debounces directory changes, because plugging in a device creates several names.
	folderSettle = 300 * time.Millisecond
)

// noDevice lists glob patterns for entries of /dev that are useless to containers or change constantly.
var noDevice = []string{
	"block", "bsg", "char", "console", "core", "fd", "hugepages", "initctl", "log", "loop*", "mqueue",
	"ptmx", "pts", "shm", "stderr", "stdin", "stdout", "tty?*", "vcs*", "ram*", "dm-*",
	"autofs", "cuse", "zram*", "snapshot", "userfaultfd",
	"vga_arbiter", "btrfs-control", "loop-control", "cpu_dma_latency", ".*",
}

// wholeFolders are reported without their contents: a USB device gets a new number each time it is plugged in, and a
// disk has many names.
var wholeFolders = []string{
	"bus/usb",
	"disk/by-uuid",
	"disk/by-partuuid",
	"disk/by-partlabel",
	"disk/by-path",
	"disk/by-diskseq",
	"disk/by-loop-inode",
	"disk/by-loop-ref",
}

// wantedTTY matches the terminals that are serial ports.
var wantedTTY = []string{
	"ttyUSB*", "ttyACM*", "ttyAMA*", "ttyS*", "ttyTHS*", "ttymxc*", "ttyO*", "ttySC*", "ttyGS*", "ttyrpmsg*",
}

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		ok, err := filepath.Match(p, name)
		return ok && err == nil
	})
}

// devices tracks the paths that containers can request below a directory such as /dev: device nodes, symlinks to them,
// and their parent directories, such as /dev/snd. It also tracks the device names that the files in cdiDirs define.
type devices struct {
	dir     string
	cdiDirs []string
	logger  *slog.Logger
	mu      sync.Mutex
	paths   []string
}

// known returns the sorted paths, each starting with /dev, and CDI names.
func (d *devices) known() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.paths
}

// rescan refreshes the paths. It returns the directories to watch and reports whether the paths changed.
func (d *devices) rescan() (dirs []string, changed bool) {
	paths, cdi := d.scanCDI()
	folders := map[string]bool{}
	err := filepath.WalkDir(d.dir, func(path string, e fs.DirEntry, err error) error {
		rel, relErr := filepath.Rel(d.dir, path)
		switch {
		case err != nil || relErr != nil:
			return nil //nolint:nilerr // skip entries that vanished or are unreadable
		case rel == ".":
			dirs = append(dirs, path)
			return nil
		}
		name := e.Name()
		top := !strings.Contains(rel, "/")
		skip := top && matches(noDevice, name) && !matches(wantedTTY, name)
		switch {
		case e.IsDir() && (skip || strings.Count(rel, "/") >= maxDeviceDepth || len(dirs) >= maxDeviceDirs):
			return fs.SkipDir
		case e.IsDir() && slices.Contains(wholeFolders, rel):
			folders[rel] = true
			return fs.SkipDir
		case e.IsDir():
			dirs = append(dirs, path)
		case skip || len(paths) >= maxDevices:
		case isDevice(path):
			paths = append(paths, "/dev/"+rel)
			for in := filepath.Dir(rel); in != "."; in = filepath.Dir(in) {
				folders[in] = true
			}
		}
		return nil
	})
	if err != nil {
		d.logger.Warn("cannot list devices", "error", err)
	}
	for rel := range folders {
		paths = append(paths, "/dev/"+rel)
	}
	slices.Sort(paths)
	d.mu.Lock()
	defer d.mu.Unlock()
	changed = !slices.Equal(paths, d.paths)
	d.paths = paths
	return append(dirs, cdi...), changed
}

// isDevice reports whether path is a device or a symlink to one.
func isDevice(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeDevice != 0
}

// watch calls onChange whenever the paths change, until ctx is done. If file system events are unavailable, it scans
// only once.
func (d *devices) watch(ctx context.Context, onChange func()) error {
	if _, err := os.Stat(d.dir); errors.Is(err, fs.ErrNotExist) {
		return nil // its creation cannot be watched
	}
	events, err := machine.WatchFolders()
	if err != nil {
		d.logger.Warn("cannot watch for device changes", "error", err)
		if _, changed := d.rescan(); changed {
			onChange()
		}
		return nil
	}
	return eachChange(ctx, events, func() {
		dirs, changed := d.rescan()
		if events.Follow(dirs) { // a directory may have changed before the watch began
			_, again := d.rescan()
			changed = changed || again
		}
		if changed {
			onChange()
		}
	})
}

// eachChange calls scan immediately and after each debounced event, until ctx is done. It closes events.
func eachChange(ctx context.Context, events *machine.FolderEvents, scan func()) error {
	defer events.Close()
	for {
		scan()
		select {
		case <-events.C:
		case <-ctx.Done():
			return nil
		}
		if !wake.Sleep(ctx, folderSettle) {
			return nil
		}
	}
}

// NetworksReloaded must be called after Podman reattaches its containers, which drops their routes.
func (a *Agent) NetworksReloaded() { a.work.NetworksChanged() }

// watchNetworks refreshes the list of Podman networks whenever a network file is created or removed, until ctx is done.
// Podman does not report these changes, and polling would keep waking it.
func (a *Agent) watchNetworks(ctx context.Context) error {
	if len(a.opts.NetworkDirs) == 0 {
		return nil
	}
	events, err := machine.WatchFolders()
	if err != nil {
		a.opts.Logger.Warn("cannot watch Podman networks; "+
			"manually created networks are not detected until Podman restarts", "error", err)
		return nil
	}
	var dirs []string
	for _, dir := range a.opts.NetworkDirs { // Podman creates dir with the first network
		dirs = append(dirs, filepath.Dir(dir), dir)
	}
	return eachChange(ctx, events, func() {
		events.Follow(dirs)
		a.work.NetworksChanged()
	})
}
