package readiness

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/topology"
)

// finding is the raw output of a check, which spec.result converts to a Result.
type finding struct {
	severity Severity
	found    string
	remedy   string
	fix      FixID
	reboot   bool
	// reason and zone apply only at GateRunning. zoneHold without a reason means that the check was inconclusive, so
	// all of its reasons keep their state.
	reason topology.Reason
	zone   zone
}

func ok(format string, args ...any) finding {
	return finding{severity: SeverityOK, found: fmt.Sprintf(format, args...)}
}

// skip returns the finding of a check that lacked the input to run.
func skip(format string, args ...any) finding {
	return finding{severity: SeveritySkipped, found: fmt.Sprintf(format, args...)}
}

func warn(remedy, format string, args ...any) finding {
	return finding{severity: SeverityWarning, found: fmt.Sprintf(format, args...), remedy: remedy}
}

func fail(remedy, format string, args ...any) finding {
	return finding{severity: SeverityError, found: fmt.Sprintf(format, args...), remedy: remedy}
}

// with returns f with a remedy that Fix can apply.
func (f finding) with(fix FixID) finding { f.fix = fix; return f }

// raising returns f with a condition. A finding that holds or raises a condition is at least a warning.
func (f finding) raising(reason topology.Reason, z zone) finding {
	f.reason = reason
	f.zone = z
	return f
}

// spec is one row of the table of checks.
type spec struct {
	name string
	// asks, limits and remedy describe the check's purpose, thresholds and remedy in docs/readiness.md.
	asks   string
	limits string
	remedy string
	// join, start and running are the maximum severity at each gate. Empty means that the gate does not run the check.
	join, start, running Severity
	// reasons are the conditions that the check may raise at GateRunning.
	reasons topology.Reasons
	// hangRaises makes a timeout raise the check's reason, as for Podman. Otherwise a timeout leaves the conditions
	// unchanged.
	hangRaises bool
	// computes marks a check that decompresses and searches large files. Its timeout only means that the board is busy.
	computes bool
	timeout  time.Duration
	run      func(*Checker, context.Context, Gate) finding
}

// limit returns the maximum severity at gate, or "" if the gate does not run the check.
func (s spec) limit(gate Gate) Severity {
	switch gate {
	case GateJoin:
		return s.join
	case GateStart:
		return s.start
	case GateRunning:
		return s.running
	}
	return ""
}

// result converts a finding to a Result for gate.
func (s spec) result(gate Gate, f finding) Result {
	r := Result{
		Check: s.name, Severity: f.severity.atMost(s.limit(gate)),
		Found: f.found, Mend: f.remedy, Fix: f.fix, RebootNeeded: f.reboot,
	}
	if gate != GateRunning || f.zone == zoneClear {
		return r
	}
	r.Condition = f.reason
	r.Hold = f.zone == zoneHold
	if r.Hold {
		r.Severity = SeverityWarning
	}
	return r
}

// hung returns the finding of a check that timed out.
func (s spec) hung(after time.Duration, why string) finding {
	if s.computes {
		return warn("run 'piccolo check' again when the board is less busy",
			"timed out after %s", after.Round(time.Millisecond))
	}
	if s.running == SeverityWarning && s.join == SeverityWarning && len(s.reasons) == 0 {
		// A warning would raise an alert with the check's name, such as under_voltage, for a board that is only busy.
		return skip("no result after %s: %s", after.Round(time.Millisecond), why)
	}
	remedy := "the board is busy: run 'piccolo check' again; " +
		"if it also times out on an idle board, check 'dmesg | tail' for disk and mount errors"
	if s.hangRaises {
		remedy = podmanHangs
	}
	f := fail(remedy, "no result after %s: %s", after.Round(time.Millisecond), why)
	switch {
	case len(s.reasons) == 0:
		return f
	case s.hangRaises:
		return f.raising(s.reasons[0], zoneOver)
	}
	return f.raising("", zoneHold)
}

// coveredBy returns the reasons that the named check may raise.
func coveredBy(check string) topology.Reasons {
	for _, s := range table() {
		if s.name == check {
			return s.reasons
		}
	}
	return nil
}

const (
	quick = 2 * time.Second // for checks that read a few kernel files
	slow  = 4 * time.Second // for checks that wait for a disk, a daemon or another board
)

// table returns all checks in report order. It alone defines which gates run a check, and the maximum severity at each.
func table() []spec {
	disk := topology.Reasons{topology.ReasonDiskPressure, topology.ReasonReadinessFailed}
	return []spec{
		{
			name:    "architecture",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkArchitecture,
			limits:  "binary, kernel and userland match; page size 4 to 64 KiB",
			asks:    "Does the binary match the processor, the page size and the userland?",
			remedy:  "install the tarball for this board",
		},
		{
			name:    "memory_size",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkMemorySize,
			limits:  "error < " + mib(memorySize) + " (as Linux reports 512 MB)",
			asks:    "Does the board have at least 512 MB?",
			remedy:  "a smaller `gpu_mem` in `config.txt`, or a larger board",
		},
		{
			name:    "memory_available",
			join:    SeverityError,
			start:   SeverityWarning,
			running: SeverityError,
			reasons: topology.Reasons{topology.ReasonMemoryPressure},
			timeout: quick,
			run:     (*Checker).checkMemoryAvailable,
			limits: fmt.Sprintf("join: error < %s; warning < %s; running: %s",
				mib(memoryJoin), mib(memoryWarn), memoryPressure.mib()),
			asks:   "Is enough memory available for the agent and Podman?",
			remedy: "stop unneeded processes",
		},
		{
			name:    "cpu_load",
			join:    SeverityWarning,
			start:   SeverityWarning,
			running: SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkLoad,
			limits:  fmt.Sprintf("warning ≥ %.1f per core (joining 1 min, else 5 min)", loadWarn),
			asks:    "Is the CPU or the disk overloaded?",
			remedy:  "find the cause with `top`; move work to another node",
		},
		{
			name:    "data_directory",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkDataDir,
			limits:  "a directory, mode 0700, owned by the user who runs piccolo",
			asks:    "Does the data directory have the right owner and mode?",
			remedy:  "`piccolo check --fix`",
		},
		{
			name:    "data_disk",
			join:    SeverityError,
			start:   SeverityWarning,
			running: SeverityError,
			reasons: disk,
			timeout: quick,
			run:     (*Checker).checkDataDisk,
			limits:  dataDisk.String(),
			asks:    "Is the data directory's file system writable, with free space and inodes?",
			remedy:  "free up space; check the SD card",
		},
		{
			name:    "podman_disk",
			join:    SeverityError,
			start:   SeverityWarning,
			running: SeverityError,
			reasons: disk,
			timeout: quick,
			run:     (*Checker).checkPodmanDisk,
			limits:  podmanDisk.String(),
			asks:    "The same for Podman's storage",
			remedy:  "`podman image prune --all`",
		},
		{
			name:    "persistence",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkPersistence,
			limits:  "error on an overlay in memory; warning on a tmpfs",
			asks:    "Do the data directory and Podman's storage survive a reboot?",
			remedy:  "turn the read-only overlay off, or mount a disk there",
		},
		{
			name:    "fsync_latency",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkFsync,
			limits:  fmt.Sprintf("warning > %s (median of %d writes)", fsyncWarn, fsyncWrites),
			asks:    "How long does a small synced write take?",
			remedy:  "a faster SD card (A2) or an SSD",
		},
		{
			name:       "podman",
			join:       SeverityError,
			start:      SeverityWarning,
			running:    SeverityError,
			reasons:    topology.Reasons{topology.ReasonPodmanDown},
			hangRaises: true,
			timeout:    slow,
			run:        (*Checker).checkPodman,
			limits:     fmt.Sprintf("Podman ≥ %d.0, its socket responds", minPodman),
			asks:       "Is Podman installed, recent enough and responding?",
			remedy:     "`apt-get install -y podman`; `systemctl enable --now podman.socket`",
		},
		{
			name:    "dbus",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkBus,
			limits:  "with systemd and crun, the system bus accepts connections",
			asks:    "Can the container runtime reach systemd?",
			remedy:  "`apt-get install -y dbus`; `piccolo check --fix`",
		},
		{
			name:    "memory_cgroup",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkMemoryCgroup,
			limits:  "the memory controller is enabled (cgroup v1 or v2)",
			asks:    "Can the kernel limit a container's memory?",
			remedy:  "`" + cgroupOptions + "` on the single line of `cmdline.txt`, then reboot; `piccolo check --fix` does it",
		},
		{
			name:     "kernel_overlay",
			join:     SeverityError,
			start:    SeverityWarning,
			computes: true,
			timeout:  quick,
			run:      (*Checker).checkOverlay,
			limits:   "overlay in `/proc/filesystems`, or loadable",
			asks:     "Does the kernel have the overlay file system?",
			remedy:   "`modprobe overlay`",
		},
		{
			name:     "kernel_firewall",
			join:     SeverityError,
			start:    SeverityWarning,
			computes: true,
			timeout:  quick,
			run:      (*Checker).checkFirewall,
			limits:   "nf_tables or ip_tables in the kernel",
			asks:     "Does the kernel have the firewall support that container networking needs?",
			remedy:   "your distribution's kernel",
		},
		{
			name:    "podman_network",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkPodmanNetwork,
			limits:  "netavark; `nft`, and on Debian 12 `iptables`; aardvark-dns (warning); not CNI",
			asks:    "Can Podman set up container networks?",
			remedy:  "`apt-get install -y netavark aardvark-dns iptables nftables`",
		},
		{
			name:    "cluster_network",
			join:    SeverityWarning,
			start:   SeverityWarning,
			running: SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkClusterNetwork,
			limits: "WireGuard or TUN in the kernel; after joining: " +
				"no local address or route overlaps the cluster network's range, " +
				"and no routing rule diverts that range",
			asks:   "Can the board join [the cluster network](network.md)?",
			remedy: "[network.md](reference/network.md#ports-and-firewalls)",
		},
		{
			name:    "dependencies",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkDependencies,
			limits:  "kernel settings, bridges, containers' links and Podman's DNS server are as Piccolo needs them",
			asks:    "Has other software changed [what the node depends on](repairs.md)?",
			remedy:  "nothing: the daemon repairs it, or raises an alert",
		},
		{
			name:    "network_manager",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkNetworkManager,
			limits:  "if it is in use, `" + networkManagerFile + "` exists",
			asks:    "Does NetworkManager leave the containers' interfaces alone?",
			remedy:  "`piccolo check --fix`",
		},
		{
			name:    "wifi_power",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkWiFi,
			limits:  "`iw` reports it off on every connected interface",
			asks:    "Is Wi-Fi power saving off?",
			remedy:  "`piccolo check --fix`",
		},
		{
			name:    "clock",
			join:    SeverityError,
			start:   SeverityWarning,
			running: SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkClock,
			limits: fmt.Sprintf("not more than %d min before the build or %d years after it; "+
				"not more than %[1]d min off the master's", clockSkew/time.Minute, clockHorizon/year),
			asks:   "Is the clock plausible?",
			remedy: "`date -s`, then a time service",
		},
		{
			name:    "time_service",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkTimeService,
			limits:  "timesyncd, chrony, ntpsec or openntpd is running, or the kernel clock is synchronized",
			asks:    "Is the clock kept synchronized?",
			remedy:  "`systemctl enable --now systemd-timesyncd`",
		},
		{
			name:    "journal",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkJournal,
			limits:  "the system journal is not in memory, unless `log_storage` keeps the logs in memory anyway",
			asks:    "Do container logs in the journal survive a reboot?",
			remedy:  "`Storage=persistent` for journald, at the cost of writes to the card",
		},
		{
			name:    "hostname",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkHostname,
			limits: fmt.Sprintf("RFC 1123, at most %d characters, not localhost, not another node's",
				topology.MaxNameLength),
			asks:   "Is the name valid and unique?",
			remedy: "`hostnamectl set-hostname NAME`, or `--name`",
		},
		{
			name:    "ports",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkPorts,
			limits:  "each port can be bound",
			asks:    "Are the node's ports free?",
			remedy:  "stop the process that uses the port, or choose another port",
		},
		{
			name:    "master",
			join:    SeverityError,
			start:   SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkMaster,
			limits:  fmt.Sprintf("a TCP connection within %s", dialTimeout),
			asks:    "Does the master's API port (7443) respond?",
			remedy:  "check address, network and firewall",
		},
		{
			name:    "gossip",
			join:    SeverityWarning,
			start:   SeverityWarning,
			timeout: slow,
			run:     (*Checker).checkGossip,
			limits:  fmt.Sprintf("a UDP reply within %s", dialTimeout),
			asks:    "Does gossip (7946) work over UDP? Only `piccolo join` checks this",
			remedy:  "open 7946 tcp and udp both ways",
		},
		{
			name:    "temperature",
			join:    SeverityWarning,
			start:   SeverityWarning,
			running: SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkTemperature,
			limits:  fmt.Sprintf("warning ≥ %.0f °C", temperatureWarn),
			asks:    "Is the board too hot?",
			remedy:  "heat sink, fan, airflow",
		},
		{
			name:    "under_voltage",
			join:    SeverityWarning,
			start:   SeverityWarning,
			running: SeverityWarning,
			timeout: quick,
			run:     (*Checker).checkVoltage,
			limits:  "no alarm now or since piccolo started",
			asks:    "Does the power supply hold its voltage?",
			remedy:  "the board's official power supply and a short cable",
		},
	}
}

// MiB is 2^20 bytes.
const MiB = 1 << 20

// Band is a lower limit with hysteresis. A condition is raised at or below Enter, and cleared at or above Leave.
type Band struct {
	Enter, Leave float64
}

// zone is the position of a value relative to a Band.
type zone int

const (
	zoneClear zone = iota // at or above Leave: condition cleared
	zoneHold              // between the thresholds: condition unchanged
	zoneOver              // at or below Enter: condition raised
)

// of returns the zone of v. It is monotonic in v.
func (b Band) of(v float64) zone {
	switch {
	case v <= b.Enter:
		return zoneOver
	case v < b.Leave:
		return zoneHold
	}
	return zoneClear
}

// Thresholds of the checks.
const (
	// loadWarn is the load average per core at which to warn.
	loadWarn = 2.0

	// memorySize is the minimum MemTotal, in bytes, of a board with a nominal 512 MB. MemTotal excludes the memory of
	// the GPU and the kernel. A Raspberry Pi Zero 2 W reports 426068 kB (raspberrypi/picamera2 issue 1358), or about
	// 400 MB after one firmware update (raspberrypi/linux issue 5975), and a Model B Rev 2 reports 448996 kB. A 256 MB
	// board reports at most 240 MB.
	memorySize = 384 * MiB
	// memoryJoin is the minimum MemAvailable, in bytes, for joining. The agent uses 30 MiB and the Podman service 35
	// MiB.
	memoryJoin = 64 * MiB
	// memoryWarn is the available memory, in bytes, below which to warn.
	memoryWarn = 128 * MiB

	// inodesWarn is the percentage of free inodes below which to warn.
	inodesWarn = 10

	// fsyncWarn is the median latency of a small synced write above which to warn. etcd recommends 10ms at the 99th
	// percentile for servers, and a good SD card takes 5 to 20ms.
	fsyncWarn = 50 * time.Millisecond
	// clockSkew is how far the clock may be behind the build time, or differ from the master's time.
	clockSkew = 5 * time.Minute
	// clockHorizon is how far the clock may be ahead of the build time.
	clockHorizon = 10 * year
	year         = 365 * 24 * time.Hour
	// temperatureWarn is in degrees Celsius. A Raspberry Pi starts to throttle at 80 °C and throttles further at 85 °C
	// (Raspberry Pi documentation, "frequency management and thermal control").
	temperatureWarn = 80.0
)

var (
	// memoryPressure holds the MemoryPressure thresholds, in bytes of available memory.
	memoryPressure = Band{Enter: 32 * MiB, Leave: 48 * MiB}
	// inodesPressure holds the DiskPressure thresholds, in percent of free inodes. Its Enter also blocks joining.
	inodesPressure = Band{Enter: 2, Leave: 4}
	// dataDisk applies to the data directory, and podmanDisk to Podman's storage.
	dataDisk = diskLimits{256 * MiB, 1024 * MiB, Band{Enter: 128 * MiB, Leave: 192 * MiB},
		"free up space: 'journalctl --vacuum-size=50M', 'apt-get clean', 'podman image prune --all'"}
	podmanDisk = diskLimits{512 * MiB, 2048 * MiB, Band{Enter: 256 * MiB, Leave: 384 * MiB},
		"free up space: 'podman image prune --all' removes unused images, and 'piccolo volume ls' shows large volumes"}
)
