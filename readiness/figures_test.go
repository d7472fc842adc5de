package readiness

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

// shows replaces a file of the board; "" removes it.
func shows(files map[string]string) func(*Options, *probe) {
	return func(o *Options, _ *probe) {
		for name, text := range files {
			path := filepath.Join(o.Root, name)
			os.Remove(path)
			if text != "" {
				os.MkdirAll(filepath.Dir(path), 0o755)
				os.WriteFile(path, []byte(text), 0o644)
			}
		}
	}
}

func TestMetricsDecideTheSeverity(t *testing.T) {
	const e, w, fine = SeverityError, SeverityWarning, SeverityOK
	mem := func(total, available string) func(*Options, *probe) {
		return shows(map[string]string{"proc/meminfo": "MemTotal: " + total + " kB\nMemAvailable: " + available + " kB\n"})
	}
	const v1 = "cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n"
	off := "memory 0 1 0\n"
	both := func(a, b func(*Options, *probe)) func(*Options, *probe) {
		return func(o *Options, p *probe) { a(o, p); b(o, p) }
	}
	old := func(_ *Options, p *probe) {
		p.netavark = func(context.Context, string) []byte { return []byte(`{"version": "1.4.0"}`) }
	}
	cni := func(o *Options, _ *probe) {
		o.PodmanNetwork = func(context.Context) (string, error) { return "cni", nil }
	}
	for _, tt := range []one{
		{"256 MB", "memory_size", mem("243000", "150000"), e, "237 MiB", "gpu_mem=16 in /boot/firmware/config.txt"},
		{"400 MB", "memory_size", mem("400000", "150000"), fine, "390 MiB", ""},
		{"unknown", "memory_size", shows(map[string]string{"proc/meminfo": ""}), w, "cannot read", "/proc"},
		{"unknown", "memory_available", shows(map[string]string{"proc/meminfo": ""}), w, "cannot read", "/proc"},
		{"little", "memory_available", mem("426068", "40000"), e, "at least 64 MiB", "ps"},
		{"tight", "memory_available", mem("426068", "90000"), w, "87 MiB", "ps"},
		{"busy", "cpu_load", shows(map[string]string{"proc/loadavg": "80.0 80.0 80.0 1/1 1"}), w, "20.00 per core", "top"},
		{"v1 without it", "memory_cgroup", shows(map[string]string{"proc/self/mounts": v1, "proc/cgroups": off, "boot/firmware/cmdline.txt": "rootwait"}), e, "is disabled", "/boot/firmware/cmdline.txt"},
		{"before Debian 12", "memory_cgroup", shows(map[string]string{"proc/self/mounts": v1, "proc/cgroups": off, "boot/firmware/cmdline.txt": "", "boot/cmdline.txt": "rootwait"}), e, "is disabled", "single line in /boot/cmdline.txt"},
		{"needs the reboot", "memory_cgroup", shows(map[string]string{"proc/self/mounts": v1, "proc/cgroups": off}), e, "is disabled", "reboot: /boot/firmware/cmdline.txt already has the options"},
		{"another board", "memory_cgroup", shows(map[string]string{"proc/self/mounts": v1, "proc/cgroups": off, "proc/device-tree/model": ""}), e, "is disabled", "GRUB"},
		{"nothing mounted", "memory_cgroup", shows(map[string]string{"proc/self/mounts": "/dev/x / ext4 rw 0 0\n"}), e, "no cgroup file system", "systemd"},
		{"unknown", "kernel_overlay", shows(map[string]string{"proc/filesystems": "nodev\ttmpfs\n"}), e, "no overlay", "CONFIG_OVERLAY_FS"},
		{"built without", "kernel_firewall", shows(map[string]string{"proc/modules": "", "boot/config-6.12.47+rpt-rpi-v8": "# CONFIG_NF_TABLES is not set\n"}), e, "neither nf_tables", "CONFIG_NF_TABLES"},
		{"built in", "kernel_firewall", shows(map[string]string{"proc/modules": "", "boot/config-6.12.47+rpt-rpi-v8": "CONFIG_NF_TABLES=y\n"}), fine, "nf_tables in the kernel", ""},
		{"old", "kernel_firewall", shows(map[string]string{"proc/modules": "ip_tables 1 0 - Live 0x0\n"}), fine, "ip_tables in the kernel", ""},
		{"silent kernel", "kernel_firewall", shows(map[string]string{"proc/modules": ""}), fine, "cannot determine", ""},
		{"Debian 12 without iptables", "podman_network", both(old, shows(map[string]string{"usr/sbin/iptables": ""})), e, "not installed: iptables", "apt-get install -y iptables"},
		{"Debian 12 without nft", "podman_network", both(old, shows(map[string]string{"usr/sbin/nft": ""})), e, "not installed: nftables", "apt-get install -y nftables"},
		{"Debian 13 without nft", "podman_network", shows(map[string]string{"usr/sbin/nft": ""}), e, "not installed: nftables", "apt-get install -y nftables"},
		{"without names", "podman_network", shows(map[string]string{"usr/lib/podman/aardvark-dns": ""}), w, "resolve each other's names", "apt-get install -y aardvark-dns"},
		{"a bare Debian 12", "podman_network", shows(map[string]string{"usr/lib/podman/netavark": "", "usr/lib/podman/aardvark-dns": "", "usr/sbin/iptables": "", "etc/os-release": "ID=debian\nVERSION_ID=\"12\"\n"}), e,
			"not installed: netavark, iptables", "apt-get install -y netavark iptables aardvark-dns"},
		{"CNI", "podman_network", both(cni, shows(map[string]string{"usr/lib/podman/netavark": "", "usr/lib/podman/aardvark-dns": ""})), e, "Podman uses CNI", "apt-get install -y netavark aardvark-dns; mkdir"},
		{"CNI kept", "podman_network", cni, e, "Podman uses CNI", `network_backend = "netavark"`},
		{"broken sensor", "temperature", shows(map[string]string{"sys/class/thermal/thermal_zone0/temp": "65535000"}), fine, "no temperature", ""},
		{"now", "under_voltage", shows(map[string]string{"sys/class/hwmon/hwmon1/name": "rpi_volt\n", "sys/class/hwmon/hwmon1/in0_lcrit_alarm": "1\n"}), w, "now", "power supply"},
	} {
		tt.run(t)
	}
}

// TestMetricsRaiseAndHoldReasons: this applies while the node runs.
func TestMetricsRaiseAndHoldReasons(t *testing.T) {
	load := func(five string) func(*Options, *probe) {
		return shows(map[string]string{"proc/loadavg": "0.1 " + five + " 1.0 1/1 1"})
	}
	mem := func(available string) func(*Options, *probe) {
		return shows(map[string]string{"proc/meminfo": "MemTotal: 426068 kB\nMemAvailable: " + available + " kB\n"})
	}
	for _, tt := range []struct {
		check  string
		change func(*Options, *probe)
		want   Severity
		reason topology.Reason
		hold   bool
	}{
		{"cpu_load", load("400.0"), SeverityWarning, "", false}, // a slow board does its work
		{"cpu_load", load("8.0"), SeverityWarning, "", false},   // 4 cores
		{"cpu_load", load("7.9"), SeverityOK, "", false},
		{"cpu_load", shows(map[string]string{"proc/loadavg": "99.9 7.9 1.0 1/1 1"}), SeverityOK, "", false}, // a short burst
		{"memory_available", mem("32768"), SeverityError, topology.ReasonMemoryPressure, false},
		{"memory_available", mem("40000"), SeverityWarning, topology.ReasonMemoryPressure, true},
		{"memory_available", mem("60000"), SeverityWarning, "", false},
		{"memory_available", shows(map[string]string{"proc/meminfo": ""}), SeverityWarning, "", true},
		{"podman", podmanSays("3.0.1", nil), SeverityError, topology.ReasonPodmanDown, false},
	} {
		res := find(t, boardChecker(t, "pi-zero-2", tt.change).Run(t.Context(), GateRunning), tt.check)
		if res.Severity != tt.want || res.Condition != tt.reason || res.Hold != tt.hold {
			t.Errorf("%+v\nwant %s %q %v", res, tt.want, tt.reason, tt.hold)
		}
	}
}

// TestFailedCommandReturnsBothOutputStreams runs what the recorder of the other tests leaves out.
func TestFailedCommandReturnsBothOutputStreams(t *testing.T) {
	if out, err := (machineSystem{}).Run(t.Context(), "sh", "-c", "echo out; echo err >&2; exit 3"); err == nil || !strings.Contains(out, "out\nerr") {
		t.Errorf("Run = %q, %v, want both output streams and an error", out, err)
	}
}

// TestVoltageAlarmIsRemembered: the kernel's own is over in seconds.
func TestVoltageAlarmIsRemembered(t *testing.T) {
	c := boardChecker(t, "pi-4", nil)
	alarm := func(now, want string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(c.opts.Root, "sys/class/hwmon/hwmon1/in0_lcrit_alarm"), []byte(now), 0o644); err != nil {
			t.Fatal(err)
		}
		if res := find(t, c.Run(t.Context(), GateRunning), "under_voltage"); !strings.Contains(res.Found, want) {
			t.Errorf("alarm %s: %+v, want %s", now, res, want)
		}
	}
	alarm("0", "no alarm")
	alarm("1", "too low now")
	alarm("0", "too low since piccolo started")
}

// TestShortVoltageDipIsDetected: an alarm between two checks is seen.
func TestShortVoltageDipIsDetected(t *testing.T) {
	c := boardChecker(t, "pi-4", nil)
	file := filepath.Join(c.opts.Root, "sys/class/hwmon/hwmon1/in0_lcrit_alarm")
	if err := os.WriteFile(file, []byte("0\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	c.probe.await = awaitContent
	if c.AwaitVoltageAlarm(ended) {
		t.Error("the end of the wait counts as an alarm")
	}
	c.probe.await = func(_ context.Context, path string, wanted func(string) bool) error {
		if path != file || wanted("0\n") || !wanted("1\n") {
			t.Errorf("waits at %s, for 0: %t, for 1: %t", path, wanted("0\n"), wanted("1\n"))
		}
		return nil
	}
	if !c.AwaitVoltageAlarm(t.Context()) {
		t.Error("the dip is not seen")
	}
	if res := find(t, c.Run(t.Context(), GateRunning), "under_voltage"); !strings.Contains(res.Found, "too low since piccolo started") {
		t.Errorf("after the dip: %+v", res)
	}
}
