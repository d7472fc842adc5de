package server

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// runDir belongs to the service. systemd deletes its contents, so nothing may be mounted below it.
	runDir     = "/run/piccolo-disk"
	socketPath = runDir + "/control.sock"
	mountRoot  = "/run/piccolo-volumes"
)

// BytesPerFile is the share of a new disk's size for which its file system gets one inode.
const BytesPerFile = 16 << 10

// Disk is a disk that the node must keep.
type Disk struct {
	Record state.Record `json:"record"`
	// Addresses has the [Address] of each other node of the disk, by node ID.
	Addresses map[string]string `json:"addresses,omitempty"`
	// Dirs are the directories that the writer creates if they are missing. It never replaces or deletes one.
	Dirs []Dir `json:"dirs,omitempty"`
	// StopGrace is the longest time that a container which uses the disk on this node may take to stop.
	StopGrace topology.Duration `json:"stop_grace,omitempty"`
	// Unmount makes the writer unmount the disk and send its last writes, as for a move. The record does not change.
	Unmount bool `json:"unmount,omitempty"`
	// Remove deletes the node's image and history. Only Record.ID matters then.
	Remove bool `json:"remove,omitempty"`
}

// Dir is a directory in the root of a disk.
type Dir struct {
	Name string `json:"name"`
	// From is the host path to copy. If it is empty, so is the directory.
	From string `json:"from,omitempty"`
}

// MountDir returns where the writer mounts a disk. The path exists only while the disk is mounted.
func MountDir(id string) string { return filepath.Join(mountRoot, id) }

// DiskDir returns the directory with a disk's image and history.
func DiskDir(dataDir, id string) string { return filepath.Join(dataDir, datadir.DisksDir, id) }

// Address returns the address of a node's disk service, or "" if it is unknown. Like gossip, it uses the tunnel for a
// node behind a router.
func Address(n topology.Node) string {
	if ip := n.GossipAddress().Addr(); ip.IsValid() {
		return netip.AddrPortFrom(ip, config.DiskPort).String()
	}
	return ""
}

// Unsupported returns why this node cannot hold disks, or "" if it can.
func Unsupported() string {
	if !unit.Booted() || os.Getenv("INVOCATION_ID") == "" {
		return "the daemon does not run as a systemd service"
	}
	for _, d := range [][2]string{{"fuse", "/dev/fuse"}, {"loop", "/dev/loop-control"}} {
		if !exists(d[1]) {
			return fmt.Sprintf("%s is missing: run `modprobe %s`", d[1], d[0])
		}
	}
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		return "mkfs.ext4 is missing: run `apt-get install e2fsprogs`"
	}
	return ""
}

var validID = lean.Regexp(`^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$`)

func checkID(id string) error {
	if !validID.MatchString(id) {
		return fmt.Errorf("invalid disk ID %q", topology.Shorten(id))
	}
	return nil
}

// checkName accepts the name of a [Dir]. Names with a leading dot are reserved for unfinished copies.
func checkName(name string) error {
	if name == "" || name[0] == '.' || name == "lost+found" || strings.Contains(name, "/") {
		return fmt.Errorf("invalid directory name %q", topology.Shorten(name))
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
