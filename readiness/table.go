package readiness

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/topology"
)

// finding is what a check itself says; the table makes a Result of it.
type finding struct {
	severity Severity
	found    string
	mend     string
	fix      FixID
	reboot   bool
	// reason and zone count at GateRunning only. zoneHold without a reason
	// means that nothing is known: all the check's reasons stay as they were.
	reason topology.Reason
	zone   zone
}

func ok(format string, args ...any) finding {
	return finding{severity: SeverityOK, found: fmt.Sprintf(format, args...)}
}

// skip is the finding of a check that had nothing to look at.
func skip(format string, args ...any) finding {
	return finding{severity: SeveritySkipped, found: fmt.Sprintf(format, args...)}
}

func warn(mend, format string, args ...any) finding {
	return finding{severity: SeverityWarning, found: fmt.Sprintf(format, args...), mend: mend}
}

func fail(mend, format string, args ...any) finding {
	return finding{severity: SeverityError, found: fmt.Sprintf(format, args...), mend: mend}
}

// with returns f with a remedy that Fix can apply.
func (f finding) with(fix FixID) finding { f.fix = fix; return f }

// raising returns f with a condition. What holds or raises one is at least a
// warning.
func (f finding) raising(reason topology.Reason, z zone) finding {
	f.reason, f.zone = reason, z
	return f
}

// spec is one row of the table of checks.
type spec struct {
	name string
	// asks is what the check asks, limits what it compares with and remedy
	// what to do, all for docs/readiness.md.
	asks   string
	limits string
	remedy string
	// join, start and running are the worst severity at that gate; empty
	// where the gate does not run the check.
	join, start, running Severity
	// reasons are what the check may raise at GateRunning.
	reasons topology.Reasons
	// hangRaises: no answer is as bad as a bad answer (Podman). Otherwise no
	// answer leaves the conditions as they are.
	hangRaises bool
	// computes: the check unpacks and searches large files. No answer means a busy board, not an unfit one.
	computes bool
	timeout  time.Duration
	run      func(*Checker, context.Context, Gate) finding
}

// limit returns the worst severity at gate, or "" where it isn't run.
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

// result turns a finding into what the gate reports.
func (s spec) result(gate Gate, f finding) Result {
	r := Result{
		Check: s.name, Severity: f.severity.atMost(s.limit(gate)),
		Found: f.found, Mend: f.mend, Fix: f.fix, RebootNeeded: f.reboot,
	}
	if gate != GateRunning || f.zone == zoneClear {
		return r
	}
	r.Condition, r.Hold = f.reason, f.zone == zoneHold
	if r.Hold {
		r.Severity = SeverityWarning
	}
	return r
}

// hung is the finding of a check that gave no answer.
func (s spec) hung(after time.Duration, why string) finding {
	if s.computes {
		return warn("run 'piccolo check' again when the board is less busy", "no answer after %s", after.Round(time.Millisecond))
	}
	mend := "the board is busy: run 'piccolo check' again; if an idle board does not answer either, 'dmesg | tail' shows disk and mount errors"
	if s.hangRaises {
		mend = podmanHangs
	}
	f := fail(mend, "no answer after %s: %s", after.Round(time.Millisecond), why)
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
	quick = 2 * time.Second // reads a few files of the kernel
	slow  = 4 * time.Second // asks a disk, a daemon or another board
)

// table returns all checks in the order of the report. It is the only place
// that says which gate runs what, and how bad it can get there.
func table() []spec {
	const e, w = SeverityError, SeverityWarning
	disk := topology.Reasons{topology.ReasonDiskPressure, topology.ReasonReadinessFailed}
	return []spec{
		{name: "architecture", join: e, start: w, timeout: quick, run: (*Checker).checkArchitecture, limits: "binary, kernel and userland of one kind; page size 4 to 64 KiB",
			asks: "Does the binary suit the processor, the page size and the userland?", remedy: "install the tarball for this board"},
		{name: "memory_size", join: e, start: w, timeout: quick, run: (*Checker).checkMemorySize, limits: "error < " + mib(memorySize) + " (what Linux shows of 512 MB)",
			asks: "Has the board the 512 MB it needs?", remedy: "a smaller `gpu_mem` in `config.txt`, or a larger board"},
		{name: "memory_available", join: e, start: w, running: e, reasons: topology.Reasons{topology.ReasonMemoryPressure}, timeout: quick, run: (*Checker).checkMemoryAvailable, limits: fmt.Sprintf("join: error < %s; warning < %s; running: %s", mib(memoryJoin), mib(memoryWarn), memoryPressure.mib()),
			asks: "Is memory left for the agent and Podman?", remedy: "stop what isn't needed"},
		{name: "cpu_load", join: w, start: w, running: w, timeout: quick, run: (*Checker).checkLoad, limits: fmt.Sprintf("warning ≥ %.1f per core (joining 1 min, else 5 min)", loadWarn),
			asks: "Is the processor, or what waits for the disk, overloaded?", remedy: "find it with `top`; move work to another node"},
		{name: "data_directory", join: e, start: w, timeout: quick, run: (*Checker).checkDataDir, limits: "a directory, mode 0700, owned by the user who runs piccolo",
			asks: "Is the data directory there, private and ours?", remedy: "`piccolo check --fix`"},
		{name: "data_disk", join: e, start: w, running: e, reasons: disk, timeout: quick, run: (*Checker).checkDataDisk, limits: dataDisk.String(),
			asks: "Has the data directory's file system space and inodes, and can it be written?", remedy: "free space; check the card"},
		{name: "podman_disk", join: e, start: w, running: e, reasons: disk, timeout: quick, run: (*Checker).checkPodmanDisk, limits: podmanDisk.String(),
			asks: "The same for Podman's storage", remedy: "`podman image prune --all`"},
		{name: "fsync_latency", join: w, start: w, timeout: slow, run: (*Checker).checkFsync, limits: fmt.Sprintf("warning > %s (median of %d writes)", fsyncWarn, fsyncWrites),
			asks: "How long does a small safe write take?", remedy: "a better card (A2) or an SSD"},
		{name: "podman", join: e, start: w, running: e, reasons: topology.Reasons{topology.ReasonPodmanDown}, hangRaises: true, timeout: slow, run: (*Checker).checkPodman, limits: fmt.Sprintf("Podman ≥ %d.0, its socket answers", minPodman),
			asks: "Is Podman there, new enough and answering?", remedy: "`apt-get install -y podman`; `systemctl enable --now podman.socket`"},
		{name: "memory_cgroup", join: e, start: w, timeout: quick, run: (*Checker).checkMemoryCgroup, limits: "the memory controller is on (cgroup v1 or v2)",
			asks: "Can the kernel limit a container's memory?", remedy: "`" + cgroupOptions + "` on the one line of `cmdline.txt`, then reboot; `piccolo check --fix` does it"},
		{name: "kernel_overlay", join: e, start: w, computes: true, timeout: quick, run: (*Checker).checkOverlay, limits: "overlay in `/proc/filesystems`, or loadable",
			asks: "Does the kernel have the overlay file system?", remedy: "`modprobe overlay`"},
		{name: "kernel_firewall", join: e, start: w, computes: true, timeout: quick, run: (*Checker).checkFirewall, limits: "nf_tables or ip_tables in the kernel",
			asks: "Does the kernel have a firewall, by which containers are reached?", remedy: "your distribution's kernel"},
		{name: "podman_network", join: e, start: w, timeout: slow, run: (*Checker).checkPodmanNetwork, limits: "netavark; `nft`, and on Debian 12 `iptables`; aardvark-dns (warning); not CNI",
			asks: "Can Podman connect containers?", remedy: "`apt-get install -y netavark aardvark-dns iptables nftables`"},
		{name: "cluster_network", join: w, start: w, running: w, timeout: quick, run: (*Checker).checkClusterNetwork, limits: "WireGuard or TUN in the kernel; once the board is a node: none of its addresses and routes lies in the range of the cluster's network, and no routing rule diverts that range",
			asks: "Can the board take part in [the cluster's network](network.md)?", remedy: "[network.md](network.md#ports-and-firewalls)"},
		{name: "clock", join: e, start: w, running: w, timeout: slow, run: (*Checker).checkClock, limits: fmt.Sprintf("not more than %s before the build or %d years after it; not more than %s off the master's", shortTime(clockSkew), clockHorizon/year, shortTime(clockSkew)),
			asks: "Is the clock plausible?", remedy: "`date -s`, then a time service"},
		{name: "time_service", join: w, start: w, timeout: quick, run: (*Checker).checkTimeService, limits: "timesyncd, chrony, ntpsec or openntpd runs, or the kernel's clock is synchronised",
			asks: "Does something keep the clock right?", remedy: "`systemctl enable --now systemd-timesyncd`"},
		{name: "hostname", join: e, start: w, timeout: slow, run: (*Checker).checkHostname, limits: fmt.Sprintf("RFC 1123, at most %d characters, not localhost, not another node's", topology.MaxNameLength),
			asks: "Is the name valid and the only one of its kind?", remedy: "`hostnamectl set-hostname NAME`, or `--name`"},
		{name: "ports", join: e, start: w, timeout: quick, run: (*Checker).checkPorts, limits: "each port can be bound",
			asks: "Are the node's ports free?", remedy: "stop what holds it, or choose another port"},
		{name: "master", join: e, start: w, timeout: slow, run: (*Checker).checkMaster, limits: fmt.Sprintf("a TCP connection within %s", dialTimeout),
			asks: "Does the master's API port (7443) answer?", remedy: "check address, network and firewall"},
		{name: "gossip", join: w, start: w, timeout: slow, run: (*Checker).checkGossip, limits: fmt.Sprintf("an answer by UDP within %s", dialTimeout),
			asks: "Does gossip (7946) pass by UDP? Only `piccolo join` asks", remedy: "open 7946 tcp and udp both ways"},
		{name: "temperature", join: w, start: w, running: w, timeout: quick, run: (*Checker).checkTemperature, limits: fmt.Sprintf("warning ≥ %.0f °C", temperatureWarn),
			asks: "Is the board too hot?", remedy: "heat sink, fan, air"},
		{name: "under_voltage", join: w, start: w, running: w, timeout: quick, run: (*Checker).checkVoltage, limits: "no alarm now or since piccolo started",
			asks: "Does the power supply hold its voltage?", remedy: "the board's own power supply and a short cable"},
	}
}

// MiB is 2^20 bytes.
const MiB = 1 << 20

// Band is a limit with hysteresis for what must not become too little: a
// condition rises at Enter and falls at Leave, which is higher.
type Band struct {
	Enter, Leave float64
}

// zone is where a figure lies in relation to a Band.
type zone int

const (
	zoneClear zone = iota // beyond Leave: no condition
	zoneHold              // between the limits: as it was
	zoneOver              // at or beyond Enter: condition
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

// The limits that the checks compare with.
const (
	// loadWarn is the load average of one minute per core that is worth a
	// warning.
	loadWarn = 2.0

	// memorySize is the least memory, in bytes as Linux counts it
	// (MemTotal), of a board that was sold with 512 MB. The GPU's share and
	// the kernel are gone from it: a Raspberry Pi Zero 2 W shows 426068 kB
	// (raspberrypi/picamera2 issue 1358) and after one firmware update about
	// 400 MB (raspberrypi/linux issue 5975), a Model B Rev 2 448996 kB. A
	// board with 256 MB shows at most 240 MB.
	memorySize = 384 * MiB
	// memoryJoin is the available memory (MemAvailable, bytes) without which
	// a board can't join: the agent takes 30 MiB, Podman's service 35.
	memoryJoin = 64 * MiB
	// memoryWarn is the available memory, in bytes, worth a warning.
	memoryWarn = 128 * MiB

	// inodesWarn is the share of free inodes in percent that is worth a
	// warning.
	inodesWarn = 10

	// fsyncWarn is the median time of one small write with fsync above which
	// a card is called slow. etcd recommends 10 ms at the 99th percentile
	// for servers; a good SD card needs 5 to 20 ms.
	fsyncWarn = 50 * time.Millisecond
	// clockSkew is how far the clock may lie before the build time or away
	// from the master's time.
	clockSkew = 5 * time.Minute
	// clockHorizon is how far the clock may lie after the build time.
	clockHorizon = 10 * year
	year         = 365 * 24 * time.Hour
	// temperatureWarn is in degrees Celsius. A Raspberry Pi throttles from
	// 80 °C on and hard at 85 °C (Raspberry Pi documentation, "frequency
	// management and thermal control").
	temperatureWarn = 80.0
)

var (
	// memoryPressure raises MemoryPressure by the available memory in bytes.
	memoryPressure = Band{Enter: 32 * MiB, Leave: 48 * MiB}
	// inodesPressure raises DiskPressure by the share of free inodes in
	// percent, and its Enter blocks joining.
	inodesPressure = Band{Enter: 2, Leave: 4}
	// dataDisk is for the data directory, podmanDisk for the file system on
	// which Podman keeps its images.
	dataDisk = diskLimits{256 * MiB, 1024 * MiB, Band{Enter: 128 * MiB, Leave: 192 * MiB},
		"free space: 'journalctl --vacuum-size=50M', 'apt-get clean', 'podman image prune --all'"}
	podmanDisk = diskLimits{512 * MiB, 2048 * MiB, Band{Enter: 256 * MiB, Leave: 384 * MiB},
		"free space: 'podman image prune --all' removes the images that no container uses"}
)
