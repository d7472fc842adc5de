package storage

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
)

// NodeDisk is a mounted file system with the state of its disk, or a disk that has none mounted.
type NodeDisk struct {
	// Device is the kernel's name of the partition or disk, such as sda1.
	Device string `json:"device"`
	// Kind is SD card, eMMC, NVMe, USB, SSD, HDD or virtual.
	Kind  string `json:"kind"`
	Model string `json:"model,omitempty"`
	// Size and Used are in bytes. Used includes the space that is reserved for root.
	Size  int64  `json:"size"`
	Used  int64  `json:"used,omitempty"`
	Mount string `json:"mount,omitempty"`
	// Storage is set if the node's data directory or Podman's storage is here.
	Storage bool `json:"storage,omitempty"`
	// FileSystemErrors counts ext4's errors since its last check, and IOErrors the reads and writes that have failed
	// in the last day.
	FileSystemErrors int64 `json:"file_system_errors,omitempty"`
	IOErrors         int64 `json:"io_errors,omitempty"`
	// Offline means that the kernel has given up on the disk.
	Offline bool `json:"offline,omitempty"`
	// Wear is the most that an eMMC has used of its life, in percent. WornOut means that it has used over 90% of that,
	// or 80% of its spare blocks.
	Wear    int64 `json:"wear,omitempty"`
	WornOut bool  `json:"worn_out,omitempty"`

	// wholeDisk is the kernel's name of the disk, and rejectedCommands its ioerr_cnt; see ioErrors.
	wholeDisk        string
	rejectedCommands int64
}

// String describes the disk in one line.
func (d NodeDisk) String() string {
	parts := []string{strings.TrimSpace(d.Kind + " " + d.Model), op.Bytes(d.Size).String(), "not mounted"}
	if d.Mount != "" {
		parts[2] = fmt.Sprintf("%d %% in use at %s", 100*d.Used/max(d.Size, 1), d.Mount)
	}
	if d.Storage {
		parts = append(parts, "holds the storage")
	}
	if d.Wear > 0 {
		parts = append(parts, fmt.Sprintf("up to %d %% worn", d.Wear))
	}
	return d.Device + ": " + strings.Join(append(parts, d.faults()...), ", ")
}

func (d NodeDisk) faults() (out []string) {
	if d.FileSystemErrors > 0 {
		out = append(out, fmt.Sprint("file system errors: ", d.FileSystemErrors))
	}
	if d.IOErrors > 0 {
		out = append(out, fmt.Sprint("I/O errors: ", d.IOErrors))
	}
	if d.Offline {
		out = append(out, "offline")
	}
	if d.WornOut {
		out = append(out, "worn out")
	}
	return out
}

// listDisks returns the disks in the sysfs at sys. storage lists the directories of the node's storage.
func listDisks(sys string, mounts []*mountinfo.Info, storage ...string) []NodeDisk {
	disks := []NodeDisk{}
	dirs, _ := filepath.Glob(sys + "/block/*") // the pattern is valid
	for _, dir := range dirs {
		whole := describe(dir)
		if whole.Size == 0 || strings.Contains(whole.Device, "ram") || strings.Contains(whole.Device, "boot") {
			continue
		}
		// Other loop devices are packages, or protected volumes, which have their own alerts.
		loop := strings.HasPrefix(whole.Device, "loop")
		before := len(disks)
		partitions, _ := filepath.Glob(dir + "/" + whole.Device + "*") // as above
		for _, partition := range append(partitions, dir) {
			d := whole
			d.Device = filepath.Base(partition)
			if d.findMount(read(partition, "dev"), mounts, storage) && (d.Storage || !loop) {
				d.FileSystemErrors = number(read(sys, "fs/ext4", d.Device, "errors_count"))
				disks = append(disks, d)
			}
		}
		if len(disks) == before && !loop {
			disks = append(disks, whole)
		}
	}
	return disks
}

// describe reads the facts about a whole disk from its directory in sysfs.
func describe(dir string) NodeDisk {
	const sector = 512
	d := NodeDisk{Device: filepath.Base(dir), Size: sector * number(read(dir, "size"))}
	if d.Size == 0 {
		return d
	}
	d.Model = cmp.Or(read(dir, "device/model"), read(dir, "device/name"))
	d.wholeDisk = d.Device
	d.rejectedCommands = number(read(dir, "device/ioerr_cnt"))
	d.Offline = slices.Contains([]string{"offline", "transport-offline", "dead"}, read(dir, "device/state"))
	for tenths := range strings.FieldsSeq(read(dir, "device/life_time")) {
		d.Wear = max(d.Wear, 10*number(tenths))
	}
	d.WornOut = d.Wear >= 100 || number(read(dir, "device/pre_eol_info")) >= 2
	bus, _ := os.Readlink(dir) // without it, the disk does not count as USB
	switch card := read(dir, "device/type"); {
	case card == "SD":
		d.Kind = "SD card"
	case card == "MMC":
		d.Kind = "eMMC"
	case strings.Contains(bus, "/usb"):
		d.Kind = "USB"
	case strings.HasPrefix(d.Device, "nvme"):
		d.Kind = "NVMe"
	case !strings.HasPrefix(d.Device, "sd"):
		d.Kind = "virtual"
	case read(dir, "queue/rotational") == "1":
		d.Kind = "HDD"
	default:
		d.Kind = "SSD"
	}
	return d
}

// findMount fills in the mount point of the device with the given numbers, and reports whether it is mounted.
func (d *NodeDisk) findMount(numbers string, mounts []*mountinfo.Info, storage []string) bool {
	var best *mountinfo.Info
	for _, m := range mounts {
		// Btrfs has device numbers of its own.
		otherNumbers := strconv.Itoa(m.Major)+":"+strconv.Itoa(m.Minor) != numbers
		if otherNumbers && (m.FSType != "btrfs" || filepath.Base(resolve(m.Source)) != d.Device) {
			continue
		}
		if best == nil || len(m.Root) < len(best.Root) {
			best = m
		}
		d.Storage = d.Storage || slices.ContainsFunc(storage, func(dir string) bool {
			return mountOf(mounts, dir) == m
		})
	}
	if best == nil {
		return false
	}
	d.Mount = best.Mountpoint
	return true
}

// measured returns d with the size and use of its file system, if that responds.
func (d NodeDisk) measured(guard *hostpath.Guard) NodeDisk {
	if d.Mount == "" {
		return d
	}
	out, err := hostpath.Call(guard, d.Mount, func() (NodeDisk, error) {
		free, size, err := disk.Space(d.Mount)
		out := d
		out.Size = size
		out.Used = size - free
		return out, err
	})
	if err != nil {
		return d
	}
	return out
}

// mountOf returns the topmost mount that contains path. It is empty if there is none.
func mountOf(mounts []*mountinfo.Info, path string) *mountinfo.Info {
	best := &mountinfo.Info{}
	for _, m := range mounts {
		if len(m.Mountpoint) >= len(best.Mountpoint) && workload.PathWithin(path, m.Mountpoint) {
			best = m
		}
	}
	return best
}

// resolve follows the symbolic links in a path, if it exists.
func resolve(path string) string {
	target, _ := filepath.EvalSymlinks(path)
	return cmp.Or(target, path)
}

// read returns the content of a small file, or "" if it cannot be read.
func read(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(text))
}

// number parses a decimal or hexadecimal number, and returns 0 for anything else.
func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 0, 64)
	return n
}
