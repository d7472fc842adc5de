package readiness

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// withFiles adds files to a board, as pairs of a name and a content.
func withFiles(t *testing.T, files ...string) func(*Options, *probe) {
	return func(o *Options, p *probe) {
		for f := range slices.Chunk(files, 2) {
			path := filepath.Join(o.Root, f[0])
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(f[1]), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		p.connect = func(context.Context, string) error { return syscall.ECONNREFUSED }
		p.savesPower = func(context.Context, string, string) bool { return true }
	}
}

var onWiFi = []string{"sys/class/net/wlan0/phy80211", "", "sys/class/net/wlan0/operstate", "up\n", "usr/sbin/iw", ""}

func TestSystemChecksReportProblemAndRemedy(t *testing.T) {
	const e, w, fine = SeverityError, SeverityWarning, SeverityOK
	const overlay = "overlayroot / overlay rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/work 0 0\n"
	for _, tt := range []one{
		{"missing", "dbus", withFiles(t, "usr/bin/crun", ""), e, "not installed", "apt-get install -y dbus"},
		{"stopped", "dbus", withFiles(t, "usr/bin/crun", "", "usr/lib/systemd/system/dbus.socket", ""), e, "connection refused", "systemctl start"},
		{"unconfigured", "network_manager", withFiles(t, "run/NetworkManager/devices", ""), w, "may detach containers", "--fix"},
		{"saving", "wifi_power", withFiles(t, onWiFi...), w, "wlan0 saves power", "--fix"},
		{"without iw", "wifi_power", withFiles(t, onWiFi[:4]...), w, "cannot read", "install -y iw"},
		{"disconnected", "wifi_power", withFiles(t, onWiFi[:2]...), fine, "no Wi-Fi", ""},
		{"read-only root", "persistence", withFiles(t, "proc/self/mounts", "tmpfs-root /media/root-rw tmpfs rw 0 0\n"+overlay), e, "overlay in memory", "raspi-config"},
		{"overlay on a disk", "persistence", withFiles(t, "proc/self/mounts", "/dev/sda1 /media/root-rw ext4 rw 0 0\n"+overlay), fine, "", ""},
		{"tmpfs", "persistence", withFiles(t, "proc/self/mounts", "tmpfs / tmpfs rw 0 0\n"), w, "is in memory", "mount a disk"},
		{"/var/log in memory", "journal", withFiles(t, "proc/self/mounts", "tmpfs /var/log tmpfs rw 0 0\n"), w, "only in memory", "/etc/fstab"},
		{"unused", "journal", func(o *Options, p *probe) {
			withFiles(t, "run/log/journal/0123456789abcdef0123456789abcdef/system.journal", "")(o, p)
			o.LogsInMemory = true
		}, fine, "log_storage", ""},
	} {
		tt.run(t)
	}
}

func TestSystemFixesConfigureWiFiAndStartDBus(t *testing.T) {
	const off = "/usr/sbin/iw dev wlan0 set power_save off"
	for _, c := range []struct {
		files            []string
		file, part, want string
	}{
		{onWiFi, wifiRuleFile, "iw dev $name set power_save off", off},
		{append([]string{"run/NetworkManager/devices", ""}, onWiFi...), networkManagerFile, "wifi.powersave=2", "systemctl try-reload-or-restart NetworkManager.service; " + off},
		{[]string{"usr/bin/crun", "", "usr/lib/systemd/system/dbus.socket", ""}, "", "", "systemctl start dbus.socket dbus.service"},
	} {
		r := &recorder{}
		checker := boardChecker(t, "pi-zero-2", func(o *Options, p *probe) { withFiles(t, c.files...)(o, p); o.System = r })
		checker.Fix(t.Context(), checker.Run(t.Context(), GateJoin))
		if got := strings.Join(r.commands, "; "); got != c.want || !strings.Contains(checker.read(c.file), c.part) {
			t.Errorf("ran %q, want %q; %s has %q", got, c.want, c.file, checker.read(c.file))
		}
	}
}

func TestBootFileFollowsPrefix(t *testing.T) {
	const config = "[all]\nos_prefix=current/\n[tryboot]\nos_prefix=new/\n[all]\narm_64bit=1\n"
	c := boardChecker(t, "pi-3", withFiles(t, "boot/firmware/config.txt", config, "boot/firmware/current/cmdline.txt", "root=LABEL=writable\n"))
	if _, _, err := c.fixMemoryCgroup(t.Context()); err != nil || !strings.Contains(c.read("/boot/firmware/current/cmdline.txt"), cgroupOptions) {
		t.Errorf("current/cmdline.txt is unchanged: %v", err)
	}
	if got := c.bootFile("config.txt"); got != "/boot/firmware/config.txt" {
		t.Errorf("bootFile = %s, want /boot/firmware/config.txt", got)
	}
}
