package readiness

import (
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

// checkMemorySize compares MemTotal, not what the board was sold with.
func (c *Checker) checkMemorySize(ctx context.Context, _ Gate) finding {
	m, err := mem.VirtualMemoryWithContext(c.env(ctx))
	if err != nil || m.Total == 0 {
		return warn("mount /proc", "the kernel does not tell how much memory there is: %v", err)
	}
	if m.Total >= memorySize {
		return ok("%s", mib(m.Total))
	}
	mend := "use a board with at least 512 MB"
	if c.raspberry() != "" {
		mend = fmt.Sprintf("use a board with at least 512 MB; if this one has them, give the GPU less: gpu_mem=16 in %s, then reboot", c.bootFile("config.txt"))
	}
	return fail(mend, "%s, fewer than the %s that Linux shows of a board with 512 MB", mib(m.Total), mib(memorySize))
}

func (c *Checker) checkMemoryAvailable(ctx context.Context, gate Gate) finding {
	m, err := mem.VirtualMemoryWithContext(c.env(ctx))
	if err != nil || m.Total == 0 {
		return warn("mount /proc", "the kernel does not tell how much memory is available: %v", err).
			raising("", zoneHold)
	}
	const mend = "stop what isn't needed: 'ps -eo rss,args --sort -rss | head'"
	z := memoryPressure.of(float64(m.Available))
	found := fmt.Sprintf("%s of %s available", mib(m.Available), mib(m.Total))
	switch {
	case gate != GateRunning && m.Available < memoryJoin:
		return fail(mend, "%s, at least %s are needed", found, mib(memoryJoin))
	case gate == GateRunning && z == zoneOver:
		return fail(mend, "%s, limit %.0f MiB", found, memoryPressure.Enter/MiB).raising(topology.ReasonMemoryPressure, z)
	case m.Available < memoryWarn || z != zoneClear:
		return warn(mend, "%s", found).raising(topology.ReasonMemoryPressure, z)
	}
	return ok("%s", found)
}

// checkLoad warns by the average of one minute, or of five on a member: no
// warning comes and goes with a short burst, each time for a write to every master. It
// raises no condition: a board that is slow still does its work, and taking its
// containers away would put their load on the others.
func (c *Checker) checkLoad(ctx context.Context, gate Gate) finding {
	avg, err := load.AvgWithContext(c.env(ctx))
	if err != nil {
		return warn("mount /proc", "the kernel does not tell the load: %v", err)
	}
	cores, err := cpu.CountsWithContext(c.env(ctx), true)
	if err != nil || cores < 1 {
		cores = 1
	}
	one, five := avg.Load1/float64(cores), avg.Load5/float64(cores)
	busy := one
	if gate != GateJoin { // which starts soon after packages were installed
		busy = five
	}
	found := fmt.Sprintf("%.2f per core (5 min: %.2f, %d cores)", one, five, cores)
	if busy >= loadWarn {
		return warn("find what works or waits with 'top' (state D waits for the disk); move work to another node", "%s", found)
	}
	return ok("%s", found)
}

// Hottest is the board's hottest sensor; the zero value where none tells a temperature.
func Hottest(ctx context.Context) (hottest host.TemperatureStat) {
	sensors, _ := host.SensorsTemperaturesWithContext(ctx) // an error only says that single ones could not be read
	for _, s := range sensors {
		// Sensors without a probe report nonsense such as -274 or 65535.
		if s.Temperature > hottest.Temperature && s.Temperature < 200 {
			hottest = s
		}
	}
	return hottest
}

func (c *Checker) checkTemperature(ctx context.Context, _ Gate) finding {
	const mend = "give it a heat sink, a fan or more air; it slows itself down to survive"
	hottest := Hottest(c.env(ctx))
	found := "the kernel shows no temperature"
	if hottest.Temperature > 0 {
		found = fmt.Sprintf("%.0f °C (%s)", hottest.Temperature, hottest.SensorKey)
	}
	if hottest.Temperature >= temperatureWarn {
		return warn(mend, "%s, limit %.0f °C", found, temperatureWarn)
	}
	return ok("%s", found)
}

// diskLimits are the limits of one file system.
type diskLimits struct {
	join, warn uint64
	pressure   Band
	mend       string
}

// String is what the documentation says of them.
func (l diskLimits) String() string {
	return fmt.Sprintf("join: error < %s or ≤ %g %% inodes free; warning < %s or < %d %% inodes; running: %s; inodes raised ≤ %g %%, cleared ≥ %g %%; read-only: error",
		mib(l.join), inodesPressure.Enter, mib(l.warn), inodesWarn, l.pressure.mib(), inodesPressure.Enter, inodesPressure.Leave)
}

func (c *Checker) checkDataDisk(ctx context.Context, gate Gate) finding {
	return c.checkDisk(ctx, gate, c.opts.DataDir, dataDisk)
}

func (c *Checker) checkPodmanDisk(ctx context.Context, gate Gate) finding {
	return c.checkDisk(ctx, gate, c.opts.PodmanRoot, podmanDisk)
}

// checkDisk judges the file system on which path lies, or will lie.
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
		return fail(fmt.Sprintf("look why with 'dmesg | grep -i remount' (a failing card?), then 'mount -o remount,rw $(findmnt -no TARGET -T %s)'", at),
			"the file system of %s is read-only", at).raising(topology.ReasonReadinessFailed, zoneOver)
	}
	u, err := c.probe.usage(ctx, at)
	if err != nil {
		return fail("check the disk: 'dmesg | tail'", "file system of %s: %v", at, err).raising("", zoneHold)
	}
	inodes := 100.0 // btrfs and others count none
	if u.InodesTotal > 0 {
		inodes = 100 * float64(u.InodesFree) / float64(u.InodesTotal)
	}
	found := fmt.Sprintf("%s of %s free, %.0f %% of the inodes, at %s", mib(u.Free), mib(u.Total), inodes, at)
	return judgeDisk(gate, found, u.Free, inodes, l)
}

func judgeDisk(gate Gate, found string, free uint64, inodes float64, l diskLimits) finding {
	z := max(l.pressure.of(float64(free)), inodesPressure.of(inodes))
	switch {
	case gate != GateRunning && free < l.join:
		return fail(l.mend, "%s: at least %s are needed", found, mib(l.join))
	case gate != GateRunning && inodes <= inodesPressure.Enter:
		return fail(l.mend+"; many small files use up the inodes", "%s: more than %g %% of the inodes are needed", found, inodesPressure.Enter)
	case gate == GateRunning && z == zoneOver:
		return fail(l.mend, "%s: limit %.0f MiB and %g %% of the inodes", found, l.pressure.Enter/MiB, inodesPressure.Enter).
			raising(topology.ReasonDiskPressure, z)
	case free < l.warn || inodes < inodesWarn || z != zoneClear:
		return warn(l.mend, "%s", found).raising(topology.ReasonDiskPressure, z)
	}
	return ok("%s", found)
}

// existing returns path, or the nearest directory above it that exists.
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

// checkDataDir judges the directory itself; its file system is data_disk's.
func (c *Checker) checkDataDir(context.Context, Gate) finding {
	dir := c.opts.DataDir
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ok("%s is not there yet; it will be made", dir).with(FixCreateDataDir)
	case err != nil:
		return fail("run this as root", "%v", err)
	case !info.IsDir():
		return fail(fmt.Sprintf("move %s away, or choose another --data-dir", dir), "%s is not a directory", dir)
	}
	if owner, known := info.Sys().(*syscall.Stat_t); known && int(owner.Uid) != os.Geteuid() {
		return fail(fmt.Sprintf("run this as root, or: chown %d %s", os.Geteuid(), dir),
			"%s belongs to user %d, but this is user %d", dir, owner.Uid, os.Geteuid())
	}
	if info.Mode().Perm()&0o077 != 0 {
		return warn("chmod 0700 "+dir, "%s has mode %#o: others can read the node's keys", dir, info.Mode().Perm()).with(FixRestrictDataDir)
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
		return fail("free space: 'podman image prune --all', 'journalctl --vacuum-size=50M'", "%s is full: not even %d bytes could be written", dir, fsyncBytes)
	case errors.Is(err, syscall.EROFS):
		return fail("look why with 'dmesg | grep -i remount', then remount it for writing", "%s is read-only", dir)
	case err != nil:
		return fail("run this as root; if it is root already, check the disk with 'dmesg | tail'", "write in %s: %v", dir, err)
	}
	slices.Sort(took)
	median := took[len(took)/2]
	found := fmt.Sprintf("%s for a safe write of %d bytes (median of %d, worst %s) in %s",
		roundTime(median), fsyncBytes, len(took), roundTime(took[len(took)-1]), dir)
	if median > fsyncWarn {
		return warn("use a card of application class A2, or an SSD, for the data directory; a master on this disk will be slow", "%s, over %s", found, fsyncWarn)
	}
	return ok("%s", found)
}

func roundTime(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }

// timeWrites appends small blocks to a new file in dir, makes each safe and
// removes the file. If ctx ends after the first block, what was measured
// counts. The file has its name until the end, because some file systems need
// not make a nameless file safe.
func timeWrites(ctx context.Context, dir string) (took []time.Duration, err error) {
	f, err := os.CreateTemp(dir, ".piccolo-check-*")
	if err != nil {
		return nil, err
	}
	defer func() {
		f.Close()
		if gone := os.Remove(f.Name()); gone != nil && err == nil {
			err = gone
		}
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
