package readiness

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const systemBus = "/run/dbus/system_bus_socket"

// checkBus looks for D-Bus, which Debian's podman package only recommends. crun asks systemd for each container's
// cgroup through it.
func (c *Checker) checkBus(ctx context.Context, _ Gate) finding {
	if !c.exists("/run/systemd/system") || !c.program("crun") {
		return ok("not needed without systemd and crun")
	}
	err := c.probe.connect(ctx, c.path(systemBus))
	if err == nil {
		return ok("the system bus is listening")
	}
	if c.find("dbus.socket", "/usr/lib/systemd/system", "/lib/systemd/system") == "" {
		return fail("apt-get install -y dbus", "D-Bus is not installed, so no container can start")
	}
	return fail("systemctl unmask dbus.socket dbus.service; systemctl start dbus.socket dbus.service",
		"no container can start without D-Bus: %v", err).with(FixSystemBus)
}

func connectSocket(ctx context.Context, path string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return err
	}
	return conn.Close()
}

// networkManagerFile is also written by install.sh.
const networkManagerFile = "/etc/NetworkManager/conf.d/90-piccolo.conf"

//go:embed networkmanager.conf
var networkManagerConfig string

func (c *Checker) usesNetworkManager() bool { return c.exists("/run/NetworkManager") }

func (c *Checker) checkNetworkManager(context.Context, Gate) finding {
	switch {
	case !c.usesNetworkManager():
		return ok("not in use")
	case !c.exists(networkManagerFile):
		return warn("piccolo check --fix", "NetworkManager may detach containers from their networks, "+
			"because %s is missing", networkManagerFile).with(FixNetworkManager)
	}
	return ok("configured by %s", networkManagerFile)
}

func (c *Checker) fixNetworkManager(ctx context.Context) (string, bool, error) {
	if err := c.install(networkManagerFile, networkManagerConfig); err != nil {
		return "", false, err
	}
	detail, _, err := c.command("systemctl", "try-reload-or-restart", "NetworkManager.service")(ctx)
	return "wrote " + networkManagerFile + "; " + detail, true, err
}

// install writes a configuration file, and creates its directory if necessary.
func (c *Checker) install(file, content string) error {
	err := c.opts.System.MkdirAll(filepath.Dir(c.path(file)), 0o755)
	if err == nil || errors.Is(err, fs.ErrExist) {
		err = c.opts.System.WriteFile(c.path(file), []byte(content), 0o644)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	return nil
}

func (c *Checker) iw() string { return c.find("iw", "/usr/sbin", "/sbin", "/usr/bin") }

// radios returns the connected Wi-Fi interfaces, and those among them that save power.
func (c *Checker) radios(ctx context.Context) (all, saving []string) {
	for _, path := range c.glob("sys/class/net/*/phy80211") {
		dir := filepath.Dir(path)
		if strings.TrimSpace(c.read(dir+"/operstate")) != "up" {
			continue
		}
		all = append(all, filepath.Base(dir))
		if c.iw() != "" && c.probe.savesPower(ctx, c.path(c.iw()), filepath.Base(dir)) {
			saving = append(saving, filepath.Base(dir))
		}
	}
	return all, saving
}

func savesPower(ctx context.Context, iw, device string) bool {
	// The command fails if the driver has no power saving.
	out, _ := exec.CommandContext(ctx, iw, "dev", device, "get", "power_save").Output()
	return strings.Contains(string(out), "Power save: on")
}

func (c *Checker) checkWiFi(ctx context.Context, _ Gate) finding {
	switch all, saving := c.radios(ctx); {
	case len(all) == 0:
		return ok("no Wi-Fi connection")
	case c.iw() == "":
		return warn("apt-get install -y iw",
			"cannot read the power saving mode of %s without iw", strings.Join(all, ", "))
	case len(saving) > 0:
		return warn("piccolo check --fix, or until the next boot: iw dev "+saving[0]+" set power_save off",
			"%s saves power, which can delay packets until the node counts as lost", strings.Join(saving, ", ")).
			with(FixWiFiPower)
	}
	return ok("power saving is off")
}

// wifiRuleFile turns power saving off at boot on a system without NetworkManager.
const wifiRuleFile = "/etc/udev/rules.d/90-piccolo-wifi.rules"

func (c *Checker) fixWiFi(ctx context.Context) (string, bool, error) {
	_, saving := c.radios(ctx)
	for _, device := range saving {
		if _, _, err := c.command(c.iw(), "dev", device, "set", "power_save", "off")(ctx); err != nil {
			return "", false, err
		}
	}
	file := networkManagerFile
	content := networkManagerConfig
	if !c.usesNetworkManager() {
		file = wifiRuleFile
		content = `ACTION=="add", SUBSYSTEM=="net", ENV{DEVTYPE}=="wlan", ` +
			`RUN+="` + c.iw() + ` dev $name set power_save off"` + "\n"
	}
	if !c.exists(file) {
		if err := c.install(file, content); err != nil {
			return "", false, err
		}
	}
	return "turned Wi-Fi power saving off; " + file + " does so at every boot", len(saving) > 0, nil
}

// checkPersistence looks for storage in memory. A tmpfs is the user's choice for one directory, but an
// overlay looks like a disk.
func (c *Checker) checkPersistence(context.Context, Gate) finding {
	mounts := c.read("/proc/self/mounts")
	result := ok("not in memory")
	for _, dir := range []string{c.opts.PodmanRoot, c.opts.DataDir} {
		if real, err := filepath.EvalSymlinks(dir); err == nil {
			dir = real
		}
		kind, options := mountOf(mounts, dir)
		if kind == "overlay" {
			_, upper, _ := strings.Cut(options, "upperdir=")
			upper, _, _ = strings.Cut(upper, ",")
			if below, _ := mountOf(mounts, upper); inMemory(below) {
				return fail("turn the overlay off ('raspi-config nonint disable_overlayfs' on a Raspberry Pi) and reboot, "+
					"or mount a disk at "+dir,
					"%s is on an overlay in memory: a reboot erases it", dir)
			}
		} else if inMemory(kind) {
			result = warn("mount a disk at "+dir, "%s is in memory: a reboot erases it", dir)
		}
	}
	return result
}

func inMemory(fileSystem string) bool { return slices.Contains([]string{"tmpfs", "ramfs"}, fileSystem) }

// mountOf returns the type and options of the file system that contains path.
func mountOf(mounts, path string) (kind, options string) {
	longest := 0
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line)
		if len(f) >= 4 && len(f[1]) >= longest && strings.HasPrefix(path+"/", strings.TrimSuffix(f[1], "/")+"/") {
			kind = f[2]
			options = f[3]
			longest = len(f[1])
		}
	}
	return kind, options
}
