package readiness

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/renameio/v2"
)

// FixID names a remedy that Fix can apply.
type FixID string

const (
	// FixMemoryCgroup edits cmdline.txt on a Raspberry Pi. It requires a reboot.
	FixMemoryCgroup FixID = "enable_memory_cgroup"
	// FixPodmanSocket enables and starts podman.socket.
	FixPodmanSocket FixID = "enable_podman_socket"
	// FixTimeService enables and starts systemd-timesyncd.
	FixTimeService FixID = "enable_time_service"
	// FixCreateDataDir creates the data directory with mode 0700.
	FixCreateDataDir FixID = "create_data_directory"
	// FixRestrictDataDir sets the data directory's mode to 0700.
	FixRestrictDataDir FixID = "restrict_data_directory"
	// FixLoadOverlay loads the overlay module, now and at every boot.
	FixLoadOverlay FixID = "load_overlay"
	// FixSystemBus starts D-Bus.
	FixSystemBus FixID = "start_dbus"
	// FixNetworkManager makes NetworkManager leave the containers' interfaces alone.
	FixNetworkManager FixID = "configure_network_manager"
	// FixWiFiPower turns Wi-Fi power saving off, now and at every boot.
	FixWiFiPower FixID = "disable_wifi_power_saving"
)

// Outcome is the result of a fix.
type Outcome string

const (
	// OutcomeApplied means that the fix was applied.
	OutcomeApplied Outcome = "applied"
	// OutcomeUnchanged means that the fix was already in place.
	OutcomeUnchanged Outcome = "unchanged"
	// OutcomeFailed means that the fix failed. Detail explains why.
	OutcomeFailed Outcome = "failed"
	// OutcomeManual means that the user must act. Detail explains how.
	OutcomeManual Outcome = "manual"
)

// FixResult describes how Fix handled one result of a report.
type FixResult struct {
	// Check and Fix are copied from the report's result.
	Check string `json:"check"`
	Fix   FixID  `json:"fix,omitempty"`
	// Outcome is the result of the fix.
	Outcome Outcome `json:"outcome"`
	// Detail describes what was done, why it failed, or what remains to be done.
	Detail string `json:"detail"`
	// RebootNeeded is set if the fix takes effect only after a reboot.
	RebootNeeded bool `json:"reboot_needed,omitempty"`
}

// fixTimeout is the timeout for one fix. Starting a unit may load modules from a slow SD card.
const fixTimeout = 30 * time.Second

// remedies maps each FixID to its implementation, which returns a description and whether it changed anything.
func (c *Checker) remedies() map[FixID]func(context.Context) (detail string, changed bool, err error) {
	return map[FixID]func(context.Context) (string, bool, error){
		FixMemoryCgroup:    c.fixMemoryCgroup,
		FixPodmanSocket:    c.command("systemctl", "enable", "--now", "podman.socket"),
		FixTimeService:     c.command("systemctl", "enable", "--now", "systemd-timesyncd.service"),
		FixCreateDataDir:   c.fixCreateDataDir,
		FixRestrictDataDir: c.fixRestrictDataDir,
		FixLoadOverlay:     c.fixLoadOverlay,
		FixSystemBus:       c.command("systemctl", "start", "dbus.socket", "dbus.service"),
		FixNetworkManager:  c.fixNetworkManager,
		FixWiFiPower:       c.fixWiFi,
	}
}

// Fix applies the safe remedies of report in order, and returns one entry per result that needs fixing. It never
// installs packages, deletes files or reboots, and returns instructions for those steps instead. It is idempotent.
func (c *Checker) Fix(ctx context.Context, report Report) []FixResult {
	out := []FixResult{}
	for _, r := range report.Results {
		remedy, known := c.remedies()[r.Fix]
		switch {
		case known:
			out = append(out, c.apply(ctx, r, remedy))
		case r.Severity.Bad() && r.Mend != "":
			out = append(out, FixResult{
				Check:        r.Check,
				Outcome:      OutcomeManual,
				Detail:       r.Mend,
				RebootNeeded: r.RebootNeeded,
			})
		}
	}
	return out
}

func (c *Checker) apply(ctx context.Context, r Result, remedy func(context.Context) (string, bool, error)) FixResult {
	ctx, cancel := context.WithTimeout(ctx, fixTimeout)
	defer cancel()
	res := FixResult{Check: r.Check, Fix: r.Fix, Outcome: OutcomeFailed}
	if err := ctx.Err(); err != nil {
		res.Detail = fmt.Sprintf("not attempted: %v", err)
		return res
	}
	detail, changed, err := remedy(ctx)
	if err != nil {
		res.Detail = fmt.Sprintf("%v; to fix it manually: %s", err, r.Mend)
		return res
	}
	res.Outcome = OutcomeUnchanged
	res.Detail = detail
	res.RebootNeeded = r.RebootNeeded
	if changed {
		res.Outcome = OutcomeApplied
	}
	c.opts.Logger.Info("readiness fix", "check", r.Check, "fix", r.Fix, "outcome", res.Outcome, "detail", res.Detail)
	return res
}

// System abstracts the changes that Fix makes to the machine, so that tests can observe them.
type System interface {
	// Run runs a command and returns its output.
	Run(ctx context.Context, name string, args ...string) (output string, err error)
	// WriteFile replaces a file atomically and durably. perm applies only to a new file.
	WriteFile(path string, data []byte, perm fs.FileMode) error
	// MkdirAll creates a directory with mode perm, and any missing parents with mode 0755.
	MkdirAll(path string, perm fs.FileMode) error
	// Chmod changes the mode of path.
	Chmod(path string, perm fs.FileMode) error
}

// machineSystem implements System on the real machine.
type machineSystem struct{}

func (machineSystem) Run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (machineSystem) WriteFile(path string, data []byte, perm fs.FileMode) error {
	dir := filepath.Dir(path)
	// The temporary file must be in the same directory, because /boot/firmware is a separate file system.
	if err := renameio.WriteFile(path, data, perm, renameio.WithTempDir(dir)); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

func (machineSystem) MkdirAll(path string, perm fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.Mkdir(path, perm)
}

func (machineSystem) Chmod(path string, perm fs.FileMode) error { return os.Chmod(path, perm) }

// command returns a remedy that runs one idempotent command.
func (c *Checker) command(name string, args ...string) func(context.Context) (string, bool, error) {
	line := strings.Join(append([]string{name}, args...), " ")
	return func(ctx context.Context) (string, bool, error) {
		if out, err := c.opts.System.Run(ctx, name, args...); err != nil {
			return "", false, fmt.Errorf("run '%s': %w: %s", line, err, out)
		}
		return line, true, nil
	}
}

// backupSuffix is appended to the name of the copy that is made before the first edit.
const backupSuffix = ".before-piccolo"

func (c *Checker) fixMemoryCgroup(context.Context) (string, bool, error) {
	file := c.bootFile("cmdline.txt")
	path := c.path(file)
	old, err := os.ReadFile(path)
	if err != nil {
		return "", false, fmt.Errorf("edit the kernel command line: %w", err)
	}
	edited, err := EnableMemoryCgroup(string(old))
	if err != nil {
		return "", false, fmt.Errorf("edit %s: %w", file, err)
	}
	if edited == string(old) {
		return file + " already has the options; reboot to apply them", false, nil
	}
	backup := path + backupSuffix
	if _, err := os.Stat(backup); errors.Is(err, fs.ErrNotExist) {
		if err := c.opts.System.WriteFile(backup, old, 0o644); err != nil {
			return "", false, fmt.Errorf("back up %s: %w", file, err)
		}
	}
	if err := c.opts.System.WriteFile(path, []byte(edited), 0o644); err != nil {
		return "", false, fmt.Errorf("edit %s: %w", file, err)
	}
	detail := fmt.Sprintf("%s now has '%s' (backup: %s%s); reboot to apply it", file, cgroupOptions, file, backupSuffix)
	return detail, true, nil
}

func (c *Checker) fixCreateDataDir(context.Context) (string, bool, error) {
	err := c.opts.System.MkdirAll(c.opts.DataDir, 0o700)
	switch {
	case errors.Is(err, fs.ErrExist):
		return c.opts.DataDir + " already exists", false, nil
	case err != nil:
		return "", false, fmt.Errorf("create the data directory: %w", err)
	}
	return "created " + c.opts.DataDir + " with mode 0700", true, nil
}

func (c *Checker) fixRestrictDataDir(context.Context) (string, bool, error) {
	info, err := os.Stat(c.opts.DataDir)
	if err != nil {
		return "", false, fmt.Errorf("restrict the data directory: %w", err)
	}
	if !info.IsDir() {
		return "", false, fmt.Errorf("restrict the data directory: %s is not a directory", c.opts.DataDir)
	}
	if info.Mode().Perm() == 0o700 {
		return c.opts.DataDir + " already has mode 0700", false, nil
	}
	if err := c.opts.System.Chmod(c.opts.DataDir, 0o700); err != nil {
		return "", false, fmt.Errorf("restrict the data directory: %w", err)
	}
	return "set " + c.opts.DataDir + " to mode 0700", true, nil
}

// modulesFile makes systemd-modules-load(8) load overlay at boot.
const modulesFile = "/etc/modules-load.d/piccolo.conf"

func (c *Checker) fixLoadOverlay(ctx context.Context) (string, bool, error) {
	detail, _, err := c.command("modprobe", "overlay")(ctx)
	if err != nil {
		return "", false, err
	}
	if c.read(modulesFile) == "overlay\n" || !c.exists(filepath.Dir(modulesFile)) {
		return detail, true, nil
	}
	if err := c.opts.System.WriteFile(c.path(modulesFile), []byte("overlay\n"), 0o644); err != nil {
		return "", false, fmt.Errorf("load overlay at boot: %w", err)
	}
	return detail + "; " + modulesFile + " loads it at every boot", true, nil
}
