package readiness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/shirou/gopsutil/v3/cpu"
	"github.com/shirou/gopsutil/v3/host"
	"github.com/shirou/gopsutil/v3/load"
	"github.com/shirou/gopsutil/v3/mem"

	"piccolo.io/piccolo/topology"
)

func mib(bytes uint64) string { return fmt.Sprintf("%d MiB", bytes/MiB) }

func (b Band) mib() string {
	return fmt.Sprintf("raised ≤ %.0f MiB, cleared ≥ %.0f MiB", b.Enter/MiB, b.Leave/MiB)
}

// checkMemorySize checks MemTotal, which is less than the board's nominal memory.
func (c *Checker) checkMemorySize(ctx context.Context, _ Gate) finding {
	m, err := mem.VirtualMemoryWithContext(c.env(ctx))
	if err != nil || m.Total == 0 {
		return warn("mount /proc", "cannot read the total memory: %v", err)
	}
	if m.Total >= memorySize {
		return ok("%s", mib(m.Total))
	}
	remedy := "use a board with at least 512 MB"
	if c.raspberry() {
		remedy += fmt.Sprintf("; if this one has 512 MB, reduce the GPU's share: set gpu_mem=16 in %s, then reboot",
			c.bootFile("config.txt"))
	}
	return fail(remedy, "%s, less than the %s that Linux reports on a 512 MB board", mib(m.Total), mib(memorySize))
}

func (c *Checker) checkMemoryAvailable(ctx context.Context, gate Gate) finding {
	m, err := mem.VirtualMemoryWithContext(c.env(ctx))
	if err != nil || m.Total == 0 {
		return warn("mount /proc", "cannot read the available memory: %v", err).
			raising("", zoneHold)
	}
	const remedy = "stop unneeded processes; list the largest with 'ps -eo rss,args --sort -rss | head'"
	z := memoryPressure.of(float64(m.Available))
	found := fmt.Sprintf("%s of %s available", mib(m.Available), mib(m.Total))
	switch {
	case gate != GateRunning && m.Available < memoryJoin:
		return fail(remedy, "%s, at least %s are needed", found, mib(memoryJoin))
	case gate == GateRunning && z == zoneOver:
		return fail(remedy, "%s, limit %.0f MiB", found, memoryPressure.Enter/MiB).
			raising(topology.ReasonMemoryPressure, z)
	case m.Available < memoryWarn || z != zoneClear:
		return warn(remedy, "%s", found).raising(topology.ReasonMemoryPressure, z)
	}
	return ok("%s", found)
}

// checkLoad uses the 1-minute load average when joining and the 5-minute average otherwise, so that short bursts do not
// toggle the warning, which costs a write on every master. It raises no condition, because a slow node still works and
// moving its containers would overload the other nodes.
func (c *Checker) checkLoad(ctx context.Context, gate Gate) finding {
	avg, err := load.AvgWithContext(c.env(ctx))
	if err != nil {
		return warn("mount /proc", "cannot read the load average: %v", err)
	}
	cores, err := cpu.CountsWithContext(c.env(ctx), true)
	if err != nil || cores < 1 {
		cores = 1
	}
	one := avg.Load1 / float64(cores)
	five := avg.Load5 / float64(cores)
	busy := one
	if gate != GateJoin { // the daemon often starts right after packages were installed
		busy = five
	}
	found := fmt.Sprintf("%.2f per core (5 min: %.2f, %d cores)", one, five, cores)
	if busy >= loadWarn {
		return warn("find the busy processes with 'top' (state D means waiting for the disk); "+
			"move work to another node", "%s", found)
	}
	return ok("%s", found)
}

// Hottest returns the board's hottest sensor, or the zero value if no sensor reports a temperature.
func Hottest(ctx context.Context) (hottest host.TemperatureStat) {
	sensors, _ := host.SensorsTemperaturesWithContext(ctx) // an error only means that some sensors could not be read
	for _, s := range sensors {
		// Disconnected sensors report bogus values such as -274 or 65535.
		if s.Temperature > hottest.Temperature && s.Temperature < 200 {
			hottest = s
		}
	}
	return hottest
}

func (c *Checker) checkTemperature(ctx context.Context, _ Gate) finding {
	const remedy = "add a heat sink or a fan, or improve the airflow; the CPU throttles when it is too hot"
	hottest := Hottest(c.env(ctx))
	found := "the kernel reports no temperature"
	if hottest.Temperature > 0 {
		found = fmt.Sprintf("%.0f °C (%s)", hottest.Temperature, hottest.SensorKey)
	}
	if hottest.Temperature >= temperatureWarn {
		return warn(remedy, "%s, limit %.0f °C", found, temperatureWarn)
	}
	return ok("%s", found)
}

// diskLimits holds the thresholds for one file system.
type diskLimits struct {
	join, warn uint64
	pressure   Band
	remedy     string
}

// String describes the thresholds for the documentation.
func (l diskLimits) String() string {
	return fmt.Sprintf("join: error < %s or ≤ %g %% inodes free; warning < %s or < %d %% inodes; running: %s; "+
		"inodes raised ≤ %g %%, cleared ≥ %g %%; read-only: error",
		mib(l.join), inodesPressure.Enter, mib(l.warn), inodesWarn,
		l.pressure.mib(), inodesPressure.Enter, inodesPressure.Leave)
}

func (c *Checker) checkDataDisk(ctx context.Context, gate Gate) finding {
	return c.checkDisk(ctx, gate, c.opts.DataDir, dataDisk)
}

func (c *Checker) checkPodmanDisk(ctx context.Context, gate Gate) finding {
	return c.checkDisk(ctx, gate, c.opts.PodmanRoot, podmanDisk)
}

// checkDisk checks the file system that contains path, or will contain it once it is created.
func (c *Checker) checkDisk(ctx context.Context, gate Gate, path string, l diskLimits) finding {
	at, err := existing(path)
	if err != nil {
		return fail("check the disk: 'dmesg | tail'", "%s: %v", path, err).raising("", zoneHold)
	}
	readOnly, err := c.probe.readOnly(at)
	if err != nil {
		return fail("check the disk: 'dmesg | tail'", "file system of %s: %v", at, err).raising("", zoneHold)
	}
	if readOnly {
		return fail(fmt.Sprintf("find the cause with 'dmesg | grep -i remount' (the SD card may be failing), "+
			"then run 'mount -o remount,rw $(findmnt -no TARGET -T %s)'", at),
			"the file system of %s is read-only", at).raising(topology.ReasonReadinessFailed, zoneOver)
	}
	u, err := c.probe.usage(ctx, at)
	if err != nil {
		return fail("check the disk: 'dmesg | tail'", "file system of %s: %v", at, err).raising("", zoneHold)
	}
	inodes := 100.0 // btrfs and some other file systems report no inodes
	if u.InodesTotal > 0 {
		inodes = 100 * float64(u.InodesFree) / float64(u.InodesTotal)
	}
	found := fmt.Sprintf("%s of %s free, %.0f %% of inodes free, at %s", mib(u.Free), mib(u.Total), inodes, at)
	return judgeDisk(gate, found, u.Free, inodes, l)
}

func judgeDisk(gate Gate, found string, free uint64, inodes float64, l diskLimits) finding {
	z := max(l.pressure.of(float64(free)), inodesPressure.of(inodes))
	switch {
	case gate != GateRunning && free < l.join:
		return fail(l.remedy, "%s: at least %s are needed", found, mib(l.join))
	case gate != GateRunning && inodes <= inodesPressure.Enter:
		return fail(l.remedy+"; many small files use up the inodes",
			"%s: more than %g %% of inodes must be free", found, inodesPressure.Enter)
	case gate == GateRunning && z == zoneOver:
		return fail(l.remedy, "%s: limit %.0f MiB and %g %% of inodes",
			found, l.pressure.Enter/MiB, inodesPressure.Enter).
			raising(topology.ReasonDiskPressure, z)
	case free < l.warn || inodes < inodesWarn || z != zoneClear:
		return warn(l.remedy, "%s", found).raising(topology.ReasonDiskPressure, z)
	}
	return ok("%s", found)
}

// existing returns path if it exists, and otherwise its nearest existing ancestor.
func existing(path string) (string, error) {
	for {
		_, err := os.Stat(path)
		if err == nil {
			return path, nil
		}
		parent := filepath.Dir(path)
		if !errors.Is(err, fs.ErrNotExist) || parent == path {
			return "", err
		}
		path = parent
	}
}

// checkDataDir checks the directory itself. The data_disk check covers its file system.
func (c *Checker) checkDataDir(context.Context, Gate) finding {
	dir := c.opts.DataDir
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ok("%s does not exist yet; it will be created", dir).with(FixCreateDataDir)
	case err != nil:
		return fail("run this as root", "%v", err)
	case !info.IsDir():
		return fail(fmt.Sprintf("move %s away, or choose another --data-dir", dir), "%s is not a directory", dir)
	}
	if owner, known := info.Sys().(*syscall.Stat_t); known && int(owner.Uid) != os.Geteuid() {
		return fail(fmt.Sprintf("run this as root, or: chown %d %s", os.Geteuid(), dir),
			"%s is owned by user %d, but piccolo is running as user %d", dir, owner.Uid, os.Geteuid())
	}
	if info.Mode().Perm()&0o077 != 0 {
		return warn("chmod 0700 "+dir, "%s has mode %#o: others can read the node's keys", dir, info.Mode().Perm()).
			with(FixRestrictDataDir)
	}
	return ok("%s, mode %#o", dir, info.Mode().Perm())
}

const (
	fsyncWrites = 3
	fsyncBytes  = 4096
)

func (c *Checker) checkFsync(ctx context.Context, _ Gate) finding {
	dir, err := existing(c.opts.DataDir)
	if err != nil {
		return fail("check the disk: 'dmesg | tail'", "%s: %v", c.opts.DataDir, err)
	}
	took, err := c.probe.fsync(ctx, dir)
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return fail("free up space: 'podman image prune --all', 'journalctl --vacuum-size=50M'",
			"%s is full: cannot write %d bytes", dir, fsyncBytes)
	case errors.Is(err, syscall.EROFS):
		return fail("find the cause with 'dmesg | grep -i remount', then remount it read-write", "%s is read-only", dir)
	case err != nil:
		return fail("run this as root; if you already are root, check the disk with 'dmesg | tail'",
			"write in %s: %v", dir, err)
	}
	slices.Sort(took)
	median := took[len(took)/2]
	found := fmt.Sprintf("%s for a synced write of %d bytes (median of %d, worst %s) in %s",
		roundTime(median), fsyncBytes, len(took), roundTime(took[len(took)-1]), dir)
	if median > fsyncWarn {
		return warn("use a class A2 SD card or an SSD for the data directory; a master on this disk will be slow",
			"%s, over %s", found, fsyncWarn)
	}
	return ok("%s", found)
}

func roundTime(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }

// timeWrites appends small blocks to a temporary file in dir and times each write with its fsync. If ctx is done, it
// returns the timings so far, and always at least one. The file is removed only at the end, because some file systems
// skip syncing an unlinked file.
func timeWrites(ctx context.Context, dir string) (took []time.Duration, err error) {
	f, err := os.CreateTemp(dir, ".piccolo-check-*")
	if err != nil {
		return nil, err
	}
	defer func() {
		f.Close()
		err = cmp.Or(err, os.Remove(f.Name()))
	}()
	block := make([]byte, fsyncBytes)
	for len(took) == 0 || (len(took) < fsyncWrites && ctx.Err() == nil) {
		began := time.Now()
		if _, err := f.Write(block); err != nil {
			return took, err
		}
		if err := f.Sync(); err != nil {
			return took, err
		}
		took = append(took, time.Since(began))
	}
	return took, nil
}
