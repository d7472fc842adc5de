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
)

const (
	// maxDevices bounds the paths that are told, maxDeviceDepth how far below /dev
	// they are looked for, and maxDeviceDirs the folders that are watched.
	maxDevices     = 500
	maxDeviceDepth = 3
	maxDeviceDirs  = 100
	// folderSettle is how long a change of folders may go on before it is looked at:
	// what is plugged in makes several names.
	folderSettle = 300 * time.Millisecond
)

// noDevice are folders and names below /dev that are no device for a container,
// or change all the time. A name that ends in * stands for all that begin so.
var noDevice = []string{
	"block", "bsg", "char", "console", "core", "fd", "hugepages", "initctl", "log", "loop*", "mqueue",
	"ptmx", "pts", "shm", "stderr", "stdin", "stdout", "tty?*", "vcs*", "ram*", "dm-*",
	"autofs", "cuse", "zram*", "snapshot", "userfaultfd",
	"vga_arbiter", "btrfs-control", "loop-control", "cpu_dma_latency", ".*",
}

// wholeFolders are told as they are, and not what is in them: a device on the USB
// has another number each time that it is plugged in, and a disk has many names.
var wholeFolders = []string{"bus/usb", "disk/by-uuid", "disk/by-partuuid", "disk/by-partlabel", "disk/by-path", "disk/by-diskseq", "disk/by-loop-inode", "disk/by-loop-ref"}

// wantedTTY are the serial lines among the terminals.
var wantedTTY = []string{"ttyUSB*", "ttyACM*", "ttyAMA*", "ttyS*", "ttyTHS*", "ttymxc*", "ttyO*", "ttySC*", "ttyGS*", "ttyrpmsg*"}

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		ok, err := filepath.Match(p, name)
		return ok && err == nil
	})
}

// devices finds what containers may ask for below a folder such as /dev: device
// nodes, links to them, and the folders of both, such as /dev/snd.
type devices struct {
	dir    string
	logger *slog.Logger
	mu     sync.Mutex
	paths  []string
}

// known lists the paths, as they are named below /dev, sorted.
func (d *devices) known() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.paths
}

// rescan lists the paths again, and the folders that they are in. It reports
// whether they have changed.
func (d *devices) rescan() (dirs []string, changed bool) {
	paths, folders := []string{}, map[string]bool{}
	err := filepath.WalkDir(d.dir, func(path string, e fs.DirEntry, err error) error {
		rel, relErr := filepath.Rel(d.dir, path)
		switch {
		case err != nil || relErr != nil:
			return nil //nolint:nilerr // it went away, or is nobody's business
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
		d.logger.Warn("the board's devices cannot be listed", "error", err)
	}
	for rel := range folders {
		paths = append(paths, "/dev/"+rel)
	}
	slices.Sort(paths)
	d.mu.Lock()
	defer d.mu.Unlock()
	changed = !slices.Equal(paths, d.paths)
	d.paths = paths
	return dirs, changed
}

// isDevice reports whether a path is a device or leads to one.
func isDevice(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeDevice != 0
}

// watch calls onChange whenever the paths have changed, until ctx ends. Where the
// kernel gives no events they stay as they were at the start.
func (d *devices) watch(ctx context.Context, onChange func()) error {
	if _, err := os.Stat(d.dir); errors.Is(err, fs.ErrNotExist) {
		return nil // nothing would ever tell that it has come
	}
	events, err := machine.WatchFolders()
	if err != nil {
		d.logger.Warn("changes of the board's devices are not seen", "error", err)
		if _, changed := d.rescan(); changed {
			onChange()
		}
		return nil
	}
	return eachChange(ctx, events, func() {
		dirs, changed := d.rescan()
		if events.Follow(dirs) { // a folder may have changed before it was watched
			_, again := d.rescan()
			changed = changed || again
		}
		if changed {
			onChange()
		}
	})
}

// eachChange calls look at once, and when the folders that it has the events follow have changed and settled, until
// ctx ends. It closes the events.
func eachChange(ctx context.Context, events *machine.FolderEvents, look func()) error {
	defer events.Close()
	for {
		look()
		select {
		case <-events.C:
		case <-ctx.Done():
			return nil
		}
		if wait(ctx, folderSettle) != nil {
			return nil
		}
	}
}

// NetworksReloaded is to be called after Podman has attached its containers again, which drops their routes.
func (a *Agent) NetworksReloaded() { a.work.NetworksChanged() }

// watchNetworks has Podman's networks listed again when a file of one has come or gone, until
// ctx ends. Podman itself tells nobody, and is not to be woken without need.
func (a *Agent) watchNetworks(ctx context.Context) error {
	if len(a.opts.NetworkDirs) == 0 {
		return nil
	}
	events, err := machine.WatchFolders()
	if err != nil {
		a.opts.Logger.Warn("a network that is made by hand is not noticed before Podman starts again", "error", err)
		return nil
	}
	var dirs []string
	for _, dir := range a.opts.NetworkDirs { // Podman makes it with the first network
		dirs = append(dirs, filepath.Dir(dir), dir)
	}
	return eachChange(ctx, events, func() {
		events.Follow(dirs)
		a.work.NetworksChanged()
	})
}
