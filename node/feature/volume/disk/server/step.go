package server

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// The units are written below /run, so a board has them only while its daemon has disks, and an older release never
// finds them after a reboot.
const (
	unitDir     = "/run/systemd/system/"
	serviceName = "piccolo-disk.service"
	mountsName  = "piccolo-disk-mounts.service"
	// unitTimeout limits starting or stopping the units. It exceeds their own timeouts.
	unitTimeout = 2 * time.Minute
)

//go:embed piccolo-disk.service
var serviceText string

//go:embed piccolo-disk-mounts.service
var mountsText string

//go:embed piccolo-disk-dirsync.socket
var dirSyncSocketText string

//go:embed piccolo-disk-dirsync.service
var dirSyncText string

// unitTexts returns the templates of the units, by name.
func unitTexts() map[string]string {
	return map[string]string{
		serviceName: serviceText, mountsName: mountsText,
		"piccolo-disk-dirsync.socket": dirSyncSocketText, "piccolo-disk-dirsync@.service": dirSyncText,
	}
}

// step is the argument of the privileged command.
type step struct {
	Do   string `json:"do"`
	ID   string `json:"id,omitempty"`
	Dirs []Dir  `json:"dirs,omitempty"`
	// Force allows a repair that loses files.
	Force bool `json:"force,omitempty"`
	// Device is the device that the Client last saw. It only distinguishes a new step from a repeated one.
	Device  string          `json:"-"`
	Options *installOptions `json:"options,omitempty"`
}

const (
	doInstall   = "install"
	doUninstall = "uninstall"
	doMount     = "mount"
	doUnmount   = "unmount"
	doSync      = "sync"
	doDirSync   = "dirsync"
)

type installOptions struct {
	Node    string `json:"node"`
	DataDir string `json:"data_dir"`
	Program string `json:"program"`
	Restart bool   `json:"restart"`
}

// mount describes a mounted disk. The steps keep it in a file next to the mount point, so that the daemon never has to
// read from the disk.
type mount struct {
	Device string `json:"device"`
	// Size is the size of the device when the file system was last grown to fill it.
	Size      int64             `json:"size"`
	Dirs      []string          `json:"dirs"`
	SyncEvery topology.Duration `json:"sync_every"`
	// Errors is the result of hasErrors.
	Errors bool `json:"-"`
}

func mountFile(id string) string { return MountDir(id) + ".json" }

// readMount returns the zero value if the disk is not mounted.
func readMount(id string) (m mount) {
	text, err := os.ReadFile(mountFile(id))
	if err != nil || usageOf(id).total == 0 || json.Unmarshal(text, &m) != nil {
		return mount{}
	}
	m.Errors = hasErrors(id)
	return m
}

// unitsInstalled reports whether the units are installed for this data directory. Another node may run on the same
// machine.
func unitsInstalled(dataDir string) bool {
	text, _ := os.ReadFile(unitDir + serviceName) // usually does not exist
	return strings.Contains(string(text), unit.Quote(DiskDir(dataDir, ""), false))
}

// Stop unmounts the disks of the node in dataDir, kills the containers that still use them, and removes the units. It
// deletes no data.
func Stop(ctx context.Context, dataDir string) error {
	if !unitsInstalled(dataDir) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()
	command := []string{"/usr/bin/env", "systemctl", "stop", mountsName, serviceName}
	if err := unit.RunOnce(ctx, "piccolo-disk-stop", "Stop Piccolo's disks", dataDir, command); err != nil {
		return fmt.Errorf("stop %s: %w", serviceName, err)
	}
	return nil
}

// install writes the units and starts them.
func install(ctx context.Context, o installOptions) error {
	var hidden []string
	for _, name := range []string{
		pki.CAKeyFile, datadir.StoreKeyFile, datadir.AdminTokenFile, datadir.RecoveryKeyFile, datadir.GossipFile,
		datadir.EtcdDir, datadir.SnapshotsDir, datadir.CacheDir, datadir.OldKeysDir,
	} {
		hidden = append(hidden, unit.Quote("-"+o.DataDir+"/"+name, false))
	}
	fill := strings.NewReplacer(
		"@PROGRAM@", unit.Quote(o.Program, true),
		"@NODE@", unit.Quote(o.Node, true),
		"@DATA@", unit.Quote(o.DataDir, true),
		"@DISKS@", unit.Quote(DiskDir(o.DataDir, ""), false), "@HIDDEN@", strings.Join(hidden, " "))
	err := errors.Join(
		os.MkdirAll(DiskDir(o.DataDir, ""), 0o700),
		os.MkdirAll(mountRoot, 0o700),
		disk.SyncDir(o.DataDir),
	)
	changed := o.Restart
	for name, text := range unitTexts() {
		text = fill.Replace(text)
		if old, _ := os.ReadFile(unitDir + name); string(old) != text {
			changed = true
			err = errors.Join(err, os.WriteFile(unitDir+name, []byte(text), 0o644))
		}
	}
	// On Debian 12, a reload resets the count of starts. The daemon calls this during a crash loop, which
	// would never end.
	if err == nil && changed {
		err = unit.Reload(ctx)
	}
	if err != nil {
		return fmt.Errorf("install %s: %w", serviceName, err)
	}
	if o.Restart {
		return command(ctx, "systemctl", "restart", serviceName)
	}
	return command(ctx, "systemctl", "start", serviceName)
}

// command runs a program. If it fails, the error has the start of its output.
func command(ctx context.Context, program string, args ...string) error {
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		line, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("%s failed (%w): %.300s", program, err, line)
	}
	return nil
}
