package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"
	"github.com/shirou/gopsutil/v3/cpu"
	"github.com/shirou/gopsutil/v3/disk"
	"github.com/shirou/gopsutil/v3/host"
	"github.com/shirou/gopsutil/v3/load"
	"github.com/shirou/gopsutil/v3/mem"
	"github.com/shirou/gopsutil/v3/net"
	"github.com/shirou/gopsutil/v3/process"

	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

const mib = 1 << 20

// boardStats collects the node's resources and usage. A metric that is unavailable is left zero and is never an error.
type boardStats struct {
	dataDir string
	// written lists the directories that the daemon, Podman and the journal write to.
	written []string
	now     func() time.Time
	started time.Time
	// base is the number of bytes written as of baseAt, after startup. The write rate is measured from there.
	mu      sync.Mutex
	base    uint64
	baseAt  time.Time
	process *process.Process
	onCard  bool
	// memory caches the result of programMemory as of memoryAt.
	memory   map[string]uint64
	memoryAt time.Time
	// disks caches the disks that hold written, as of disksAt.
	disks   []string
	disksAt time.Time
}

const (
	// settleTime is the time after startup that is excluded from the write rate.
	settleTime = 30 * time.Second
	// paceTime is the minimum period over which the write rate is measured. A single early write would otherwise look
	// like heavy SD card wear.
	paceTime = 10 * time.Minute
	// scanTime is how long the results of scanning all processes or all mounts are cached.
	scanTime = time.Minute
)

func newBoardStats(dataDir, podmanRoot string, now func() time.Time) *boardStats {
	p, err := process.NewProcess(int32(os.Getpid()))
	if err != nil {
		p = nil
	}
	return &boardStats{
		dataDir: dataDir,
		written: []string{dataDir, cmp.Or(podmanRoot, dataDir), journalDir},
		now:     now,
		started: time.Now(),
		process: p,
		onCard:  OnCard(),
	}
}

// Resources returns the node's logical CPUs, its memory in MiB, and the size in GiB of the file system that contains
// dir. Values that cannot be read are 0.
func Resources(ctx context.Context, dir string) topology.Resources {
	var r topology.Resources
	if n, err := cpu.CountsWithContext(ctx, true); err == nil {
		r.CPU = n
	}
	if m, err := mem.VirtualMemoryWithContext(ctx); err == nil {
		r.Memory = int(m.Total / mib)
	}
	if d, err := disk.UsageWithContext(ctx, dir); err == nil {
		r.Disk = int(d.Total / (1 << 30))
	}
	return r
}

func (f *boardStats) usage(ctx context.Context) topology.Usage {
	u := topology.Usage{At: f.now(), OnCard: f.onCard}
	if p, err := cpu.PercentWithContext(ctx, 0, false); err == nil && len(p) == 1 {
		u.CPUPercent = roundTenths(p[0])
	}
	if l, err := load.AvgWithContext(ctx); err == nil {
		u.Load1 = l.Load1
	}
	if m, err := mem.VirtualMemoryWithContext(ctx); err == nil {
		u.MemoryAvailable = int(m.Available / mib)
		u.MemoryUsed = int((m.Total - m.Available) / mib)
	}
	if d, err := disk.UsageWithContext(ctx, f.dataDir); err == nil {
		u.DiskUsedPercent = roundTenths(d.UsedPercent)
	}
	if up, err := host.UptimeWithContext(ctx); err == nil {
		u.UptimeSeconds = up
	}
	if hottest := readiness.Hottest(ctx); hottest.Temperature > 0 {
		u.Temperature = &hottest.Temperature
	}
	if counters, err := net.IOCountersWithContext(ctx, true); err == nil {
		for _, c := range counters {
			if c.Name != "lo" {
				u.NetworkReceived += c.BytesRecv
				u.NetworkSent += c.BytesSent
			}
		}
	}
	u.DeviceWritten = f.diskWritten()
	u.FlashMBPerDay = f.FlashMBPerDay(ctx)
	u.MemoryOverhead = f.memoryOverhead()
	return u
}

// diskWritten returns the bytes written since boot to the disks that the cluster uses.
func (f *boardStats) diskWritten() uint64 {
	f.mu.Lock()
	found := f.disks
	stale := time.Since(f.disksAt) > scanTime
	f.mu.Unlock()
	if stale { // without the lock, because resolving a path may wait for the card
		mounts, err := mountinfo.GetMounts(nil)
		if err != nil {
			return 0
		}
		found = disks("/sys", mounts, f.written...)
		f.mu.Lock()
		f.disks = found
		f.disksAt = time.Now()
		f.mu.Unlock()
	}
	return diskWritten(found)
}

// programMemory returns memory usage that is at most scanTime old.
func (f *boardStats) programMemory() map[string]uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.memory == nil || time.Since(f.memoryAt) > scanTime {
		f.memory = programMemory("/proc")
		f.memoryAt = time.Now()
	}
	return f.memory
}

func (f *boardStats) memoryOverhead() int {
	sum := uint64(0)
	for _, bytes := range f.programMemory() {
		sum += bytes
	}
	return int(sum / mib)
}

// FlashMBPerDay implements Agent.FlashMBPerDay. If the kernel has no statistics for the disks, it counts only this
// process's writes.
func (f *boardStats) FlashMBPerDay(ctx context.Context) float64 {
	written := f.diskWritten()
	if written == 0 && f.process != nil {
		if io, err := f.process.IOCountersWithContext(ctx); err == nil {
			written = io.WriteBytes
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.baseAt.IsZero() {
		if time.Since(f.started) > settleTime {
			f.base = written
			f.baseAt = time.Now()
		}
		return 0
	}
	span := time.Since(f.baseAt)
	if span < paceTime || written < f.base {
		return 0
	}
	return roundTenths(float64(written-f.base) / 1e6 * float64(24*time.Hour) / float64(span))
}

// roundTenths rounds to one decimal place; further digits are noise.
func roundTenths(x float64) float64 { return math.Round(x*10) / 10 }

// journalDir is where systemd stores a persistent journal.
const journalDir = "/var/log/journal"

// OnCard reports whether the board keeps its system logs on an SD card or eMMC.
func OnCard() bool {
	mounts, _ := mountinfo.GetMounts(nil)
	return hasCard(disks("/sys", mounts, journalDir))
}

func hasCard(disks []string) bool {
	isSDCard := func(disk string) bool { return strings.HasPrefix(filepath.Base(disk), "mmcblk") }
	return slices.ContainsFunc(disks, isSDCard)
}

// below returns the mount that contains dir. mounts must be in mount order.
func below(mounts []*mountinfo.Info, dir string) *mountinfo.Info {
	on := &mountinfo.Info{}
	for _, m := range mounts {
		rel, err := filepath.Rel(m.Mountpoint, dir)
		if err == nil && filepath.IsLocal(rel) && len(m.Mountpoint) >= len(on.Mountpoint) {
			on = m
		}
	}
	return on
}

// disks returns the sysfs directories of the physical disks that hold dirs, without duplicates.
func disks(sys string, mounts []*mountinfo.Info, dirs ...string) []string {
	found := map[string]bool{}
	for _, dir := range dirs {
		m := below(mounts, dir)
		if m.FSType == "overlay" { // writes go to the upper directory
			_, rest, _ := strings.Cut(m.VFSOptions, "upperdir=")
			upper, _, _ := strings.Cut(rest, ",")
			m = below(mounts, strings.ReplaceAll(upper, `\040`, " "))
		}
		device := filepath.Join(sys, "dev/block", fmt.Sprintf("%d:%d", m.Major, m.Minor))
		if m.Major == 0 { // btrfs uses anonymous device numbers
			if !strings.HasPrefix(m.Source, "/dev/") {
				continue
			}
			device = filepath.Join(sys, "class/block", filepath.Base(m.Source))
		}
		physical(device, found)
	}
	return slices.Sorted(maps.Keys(found))
}

// physical adds the disks underlying a partition or stacked device to found.
func physical(device string, found map[string]bool) {
	device, err := filepath.EvalSymlinks(device)
	if err != nil {
		return
	}
	if _, err := os.Stat(filepath.Join(device, "partition")); err == nil {
		device = filepath.Dir(device)
	}
	parts, _ := os.ReadDir(filepath.Join(device, "slaves")) // LUKS, LVM, RAID
	for _, p := range parts {
		physical(filepath.Join(device, "slaves", p.Name()), found)
	}
	if len(parts) == 0 {
		found[device] = true
	}
}

// diskWritten returns the bytes written to disks since boot.
func diskWritten(disks []string) (bytes uint64) {
	for _, disk := range disks {
		text, err := os.ReadFile(filepath.Join(disk, "stat"))
		if fields := strings.Fields(string(text)); err == nil && len(fields) > 6 {
			sectors, _ := strconv.ParseUint(fields[6], 10, 64)
			bytes += sectors * 512 // regardless of the disk's sector size
		}
	}
	return bytes
}

// programs lists the processes that count as cluster overhead: the daemon, the Podman service, the container monitors
// and the containers' DNS server.
var programs = []string{"piccolo", "podman", "conmon", "aardvark-dns"}

// programMemory returns the memory used by each of programs, in bytes. File-backed memory shared by processes of the
// same name is counted once.
func programMemory(proc string) map[string]uint64 {
	own := map[string]uint64{}
	shared := map[string]uint64{}
	entries, _ := os.ReadDir(proc)
	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err != nil {
			continue
		}
		name, err := os.ReadFile(filepath.Join(proc, entry.Name(), "comm"))
		program := strings.TrimSpace(string(name))
		if err != nil || !slices.Contains(programs, program) {
			continue
		}
		status, err := os.ReadFile(filepath.Join(proc, entry.Name(), "status"))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(status)) {
			var kb uint64
			key, value, _ := strings.Cut(line, ":")
			if _, err := fmt.Sscan(value, &kb); err != nil {
				continue
			}
			switch key {
			case "RssAnon", "RssShmem":
				own[program] += kb << 10
			case "RssFile":
				shared[program] = max(shared[program], kb<<10)
			}
		}
	}
	for program, bytes := range shared {
		own[program] += bytes
	}
	return own
}
