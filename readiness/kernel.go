package readiness

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// feature is the availability of a kernel feature.
type feature int

const (
	featureUnknown feature = iota
	featureAbsent
	featureModule // available as a module, but not loaded
	featureOn
)

func (c *Checker) checkOverlay(context.Context, Gate) finding {
	if hasFilesystem(c.read("/proc/filesystems"), "overlay") {
		return ok("overlay is available")
	}
	if c.module("overlay", "CONFIG_OVERLAY_FS") == featureModule {
		return warn("modprobe overlay", "the overlay module is not loaded").with(FixLoadOverlay)
	}
	return fail("boot a kernel with CONFIG_OVERLAY_FS, such as your distribution's; "+
		"without it every container is a full copy of its image",
		"the kernel has no overlay file system")
}

// hasFilesystem reports whether name is listed in the text of /proc/filesystems, which has lines like "nodev\toverlay".
func hasFilesystem(text, name string) bool {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 0 && f[len(f)-1] == name {
			return true
		}
	}
	return false
}

func (c *Checker) checkFirewall(context.Context, Gate) finding {
	nft := c.module("nf_tables", "CONFIG_NF_TABLES")
	iptables := c.module("ip_tables", "CONFIG_IP_NF_IPTABLES")
	switch {
	case nft == featureAbsent && iptables == featureAbsent:
		return fail("boot a kernel with CONFIG_NF_TABLES, such as your distribution's",
			"the kernel has neither nf_tables nor ip_tables; only containers on the host network would work")
	case nft > featureAbsent:
		return ok("nf_tables in the kernel")
	case iptables > featureAbsent:
		return ok("ip_tables in the kernel")
	}
	return ok("cannot determine the kernel's firewall support")
}

// module looks up a feature in the loaded modules, the lists of built-in and loadable modules, and the kernel config.
func (c *Checker) module(name, config string) feature {
	for line := range strings.Lines(c.read("/proc/modules")) {
		if f := strings.Fields(line); len(f) > 0 && f[0] == name {
			return featureOn
		}
	}
	release := strings.TrimSpace(c.read("/proc/sys/kernel/osrelease"))
	known := false
	for _, dir := range []string{"/lib/modules", "/usr/lib/modules"} {
		builtin := c.read(filepath.Join(dir, release, "modules.builtin"))
		if listsModule(builtin, name) {
			return featureOn
		}
		loadable := c.read(filepath.Join(dir, release, "modules.dep"))
		if listsModule(loadable, name) {
			return featureModule
		}
		known = known || (builtin != "" && loadable != "")
	}
	for _, text := range []string{gunzip(c.read("/proc/config.gz")), c.read("/boot/config-" + release)} {
		if text == "" {
			continue
		}
		if slices.Contains(strings.Split(text, "\n"), config+"=y") {
			return featureOn
		}
		known = true
	}
	if known {
		return featureAbsent
	}
	return featureUnknown
}

// listsModule reports whether name is listed in the text of modules.dep ("path/name.ko.xz: deps...") or modules.builtin
// ("path/name.ko").
func listsModule(text, name string) bool {
	for line := range strings.Lines(text) {
		file, _, _ := strings.Cut(strings.TrimSpace(line), ":")
		base, _, found := strings.Cut(filepath.Base(file), ".ko")
		if found && strings.ReplaceAll(base, "-", "_") == name {
			return true
		}
	}
	return false
}

func gunzip(text string) string {
	z, err := gzip.NewReader(strings.NewReader(text))
	if err != nil {
		return ""
	}
	return readAll(z)
}

// board holds the properties that the architecture check compares with the binary.
type board struct {
	machine  string // uname -m
	userland int    // 32 or 64 bits, 0 if unknown
	pageSize int    // bytes
}

const maxPageSize = 64 * 1024 // the segment alignment of Go's arm64 binaries

func (c *Checker) checkArchitecture(context.Context, Gate) finding {
	machine, err := c.probe.machine()
	if err != nil {
		return warn("", "cannot determine the kernel's architecture: %v", err)
	}
	return judgeArchitecture(c.probe.goarch, c.probe.goarm, board{machine, c.userland(), c.probe.pageSize})
}

// userland returns the word size of the distribution's binaries, including Podman: 32, 64, or 0 if unknown.
func (c *Checker) userland() int {
	// Check /bin/sh first, because a multiarch system has both dynamic loaders.
	if sh, err := os.Open(c.path("/bin/sh")); err == nil {
		defer sh.Close()
		var head [5]byte // ELF's magic number and class
		if _, err := sh.Read(head[:]); err == nil && string(head[:4]) == "\x7fELF" {
			return 32 * int(head[4])
		}
	}
	for _, loader := range []string{"/lib/ld-linux-aarch64.so.1", "/lib64/ld-linux-x86-64.so.2"} {
		if _, err := os.Lstat(c.path(loader)); err == nil {
			return 64
		}
	}
	for _, loader := range []string{"/lib/ld-linux-armhf.so.3", "/lib/ld-linux.so.2"} {
		if _, err := os.Lstat(c.path(loader)); err == nil {
			return 32
		}
	}
	return 0
}

// machines maps the output of 'uname -m' to the matching release architecture.
var machines = map[string]string{
	"x86_64": "amd64", "i686": "386", "i586": "386", "aarch64": "arm64", "arm64": "arm64",
	"armv6l": "armv6", "armv7l": "armv7", "armv8l": "armv7", "riscv64": "riscv64",
}

// judgeArchitecture checks that the binary is compatible with the board.
func judgeArchitecture(goarch, goarm string, b board) finding {
	release := goarch
	if goarch == "arm" {
		release = "armv" + cmp.Or(goarm, "7")
	}
	suits := cmp.Or(machines[b.machine], b.machine)
	if suits == "arm64" && b.userland == 32 {
		suits = "armv7"
	}
	found := fmt.Sprintf("%s binary on %s, %d KiB pages", release, b.machine, b.pageSize/1024)
	if b.userland != 0 {
		found += fmt.Sprintf(", %d-bit userland", b.userland)
	}
	take := fmt.Sprintf("install the %s tarball", suits)
	switch {
	case b.pageSize > maxPageSize:
		return fail("boot a kernel with a page size of 4, 16 or 64 KiB", "%s: the page size is too large", found)
	// SystemCallArchitectures=native in piccolo.service allows only the system calls of systemd's own architecture.
	case release == "arm64" && b.machine == "aarch64" && b.userland == 32:
		return fail("install a 64-bit system, or the armv7 tarball",
			"%s: systemd would kill the service (SIGSYS)", found)
	case isArm(release) && suits == "arm64" && b.userland == 64:
		return fail(take, "%s: systemd would kill the service (SIGSYS)", found)
	case release == "armv7" && suits == "armv6":
		return fail(take, "%s: the processor lacks instructions that the binary needs", found)
	case release != suits && isArm(release) && (isArm(suits) || suits == "arm64"):
		return warn(take, "%s: works, but is slower than a matching binary", found)
	case release != suits && !(release == "386" && suits == "amd64"):
		return fail(take, "%s: built for a different processor", found)
	case isArm(release) && b.pageSize > 4096:
		return warn("boot the kernel with 4 KiB pages (Raspberry Pi 5: kernel=kernel8.img in config.txt) "+
			"or install a 64-bit system",
			"%s: many 32-bit programs in containers fail to start with this page size", found)
	case b.pageSize > 4096:
		return ok("%s (an image that fails with \"unsupported system page size\" needs kernel=kernel8.img in config.txt)",
			found)
	}
	return ok("%s", found)
}

func isArm(release string) bool {
	return release == "armv5" || release == "armv6" || release == "armv7"
}

// checkMemoryCgroup looks for the memory controller in the mounted hierarchies. Since Linux 6.12, /proc/cgroups may
// omit v2 controllers, so it is used only to explain a failure.
func (c *Checker) checkMemoryCgroup(context.Context, Gate) finding {
	version, mounted := c.memoryController()
	if version != "" {
		return ok("memory controller enabled (cgroup %s)", version)
	}
	if !mounted {
		return fail("boot with systemd, or mount the cgroup file systems", "no cgroup file system is mounted")
	}
	known, enabled := parseCgroups(c.read("/proc/cgroups"))
	cmdline := c.read("/proc/cmdline")
	if known && enabled && !memoryDisabled(cmdline) {
		return fail("let systemd mount it: "+
			"remove systemd.legacy_systemd_cgroup_controller and similar options from the kernel command line, "+
			"then reboot",
			"the kernel has the memory cgroup, but it is neither mounted (v1) nor in cgroup.controllers (v2)")
	}
	if !c.raspberry() {
		return fail("remove cgroup_disable=memory from the kernel command line "+
			"(GRUB: GRUB_CMDLINE_LINUX in /etc/default/grub, then update-grub), "+
			"add "+cgroupOptions+" if that option was not set, and reboot",
			"the memory cgroup is disabled")
	}
	return c.raspberryRemedy()
}

// raspberryRemedy describes the required edit for a Raspberry Pi, whose firmware prepends cgroup_disable=memory to the
// kernel command line.
func (c *Checker) raspberryRemedy() finding {
	file := c.bootFile("cmdline.txt")
	f := fail(fmt.Sprintf("add '%s' to the end of the single line in %s, then reboot", cgroupOptions, file),
		"the memory cgroup is disabled (the Raspberry Pi default)")
	f.reboot = true
	edited, err := EnableMemoryCgroup(c.read(file))
	switch {
	case err != nil:
		f.remedy += fmt.Sprintf(" (edit it manually: %v)", err)
	case edited == c.read(file):
		f.remedy = "reboot: " + file + " already has the options. " +
			"If you have already rebooted, the kernel was booted from another partition"
	default:
		f.fix = FixMemoryCgroup
	}
	return f
}

// bootFile returns the path from which the Raspberry Pi firmware reads a file: /boot/firmware since Debian 12, and
// /boot before. Debian 12 leaves a placeholder of the same name in /boot.
func (c *Checker) bootFile(name string) string {
	prefixed := OSPrefix(c.read("/boot/firmware/config.txt")) + name
	return cmp.Or(
		c.find(prefixed, "/boot/firmware"),
		c.find(name, "/boot/firmware", "/boot"),
		filepath.Join("/boot/firmware", name),
	)
}

// OSPrefix returns what a Raspberry Pi's config.txt puts before the names of the kernel and cmdline.txt in a normal
// boot, such as "current/" on Ubuntu.
func OSPrefix(config string) (prefix string) {
	trial := false
	for line := range strings.Lines(config) {
		line = strings.TrimSpace(line)
		trial = line == "[tryboot]" || trial && line != "[all]"
		if value, found := strings.CutPrefix(line, "os_prefix="); found && !trial && !strings.Contains(value, "..") {
			prefix = strings.TrimPrefix(value, "/")
		}
	}
	return prefix
}

// memoryController returns the version ("v1" or "v2") of the hierarchy that has the memory controller, or "". It also
// reports whether any hierarchy is mounted.
func (c *Checker) memoryController() (version string, mounted bool) {
	for _, m := range parseCgroupMounts(c.read("/proc/self/mounts")) {
		mounted = true
		if !m.v2 && slices.Contains(m.options, "memory") {
			return "v1", true
		}
		if m.v2 && slices.Contains(strings.Fields(c.read(filepath.Join(m.point, "cgroup.controllers"))), "memory") {
			return "v2", true
		}
	}
	return "", mounted
}

// cgroupMount is one mounted hierarchy.
type cgroupMount struct {
	point   string
	v2      bool
	options []string
}

// parseCgroupMounts returns the cgroup mounts in the text of /proc/self/mounts. See fstab(5).
func parseCgroupMounts(text string) []cgroupMount {
	var out []cgroupMount
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 4 || (f[2] != "cgroup" && f[2] != "cgroup2") {
			continue
		}
		out = append(out, cgroupMount{point: f[1], v2: f[2] == "cgroup2", options: strings.Split(f[3], ",")})
	}
	return out
}

// parseCgroups parses the memory line of /proc/cgroups, whose fields are name, hierarchy, number of groups and enabled.
func parseCgroups(text string) (known, enabled bool) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) == 4 && f[0] == "memory" {
			return true, f[3] == "1"
		}
	}
	return false, false
}

// cgroupOptions enable the memory cgroup. Raspberry Pi kernels have supported one or the other over the years, and
// ignore the one they do not support (raspberrypi/linux issues 1198 and 1950, and the k3s installation requirements).
const cgroupOptions = "cgroup_enable=memory cgroup_memory=1"

// ErrCmdline is wrapped by EnableMemoryCgroup's errors.
var ErrCmdline = errors.New("cmdline.txt is not a valid kernel command line")

// maxCmdline is the maximum length of an edited command line. The kernel's COMMAND_LINE_SIZE is 1024 on arm and 2048 on
// arm64, and also has to hold the options that the firmware prepends.
const maxCmdline = 1024

// EnableMemoryCgroup returns the text of a Raspberry Pi's cmdline.txt with the memory cgroup enabled. It removes
// options that disable the cgroup, and preserves all other options, the whitespace and the line ending. New options are
// inserted before a lone "--", because anything after it is passed to init. The function is idempotent.
//
// If the text is empty, has several lines or an unclosed quote, or would become too long for the kernel, it is returned
// unchanged with an error that wraps ErrCmdline.
func EnableMemoryCgroup(text string) (string, error) {
	line := strings.TrimRight(text, "\r\n")
	end := text[len(line):]
	switch {
	case strings.TrimSpace(line) == "":
		return text, fmt.Errorf("%w: it is empty", ErrCmdline)
	case strings.ContainsAny(line, "\r\n\x00"):
		return text, fmt.Errorf("%w: it has several lines", ErrCmdline)
	case strings.Count(line, `"`)%2 != 0:
		return text, fmt.Errorf("%w: it has an unclosed quote", ErrCmdline)
	}
	tokens := splitCmdline(line)
	own := len(tokens) // index of the first option for init
	if i := slices.IndexFunc(tokens, func(t token) bool { return t.word == "--" }); i >= 0 {
		own = i
	}
	head := make([]token, 0, own+2)
	for _, t := range tokens[:own] {
		if t.word = withoutDisable(t.word); t.word != "" {
			head = append(head, t)
		}
	}
	for option := range strings.FieldsSeq(cgroupOptions) {
		if !slices.ContainsFunc(head, func(t token) bool { return t.word == option }) {
			head = append(head, token{space: " ", word: option})
		}
	}
	tail := slices.Clone(tokens[own:])
	if len(tail) > 0 && tail[0].space == "" { // a line that begins with "--"
		tail[0].space = " "
	}
	out := joinCmdline(head) + joinCmdline(tail) + line[len(joinCmdline(tokens)):]
	if out != line && len(out) > maxCmdline {
		return text, fmt.Errorf("%w: with the new options it would be %d bytes long, but the kernel's limit is %d",
			ErrCmdline, len(out), maxCmdline)
	}
	return out + end, nil
}

// withoutDisable removes "memory" from a cgroup_disable option and drops a cgroup_memory option that is not 1. It
// returns other options unchanged.
func withoutDisable(word string) string {
	if value, found := strings.CutPrefix(word, "cgroup_memory="); found && value != "1" {
		return ""
	}
	value, found := strings.CutPrefix(word, "cgroup_disable=")
	if !found {
		return word
	}
	left := slices.DeleteFunc(strings.Split(value, ","), func(n string) bool { return n == "memory" })
	if len(left) == 0 {
		return ""
	}
	return "cgroup_disable=" + strings.Join(left, ",")
}

// memoryDisabled reports whether the last relevant option on a kernel command line disables the memory cgroup.
func memoryDisabled(cmdline string) bool {
	off := false
	for _, t := range splitCmdline(strings.TrimRight(cmdline, "\r\n")) {
		switch {
		case t.word == "--":
			return off
		case t.word != withoutDisable(t.word):
			off = true
		case t.word == "cgroup_enable=memory" || t.word == "cgroup_memory=1":
			off = false
		}
	}
	return off
}

// token is one option and the whitespace before it.
type token struct{ space, word string }

// splitCmdline splits like the kernel's next_arg: at whitespace outside double quotes. Trailing whitespace is dropped.
func splitCmdline(line string) []token {
	var out []token
	for rest := line; ; {
		word := strings.TrimLeft(rest, " \t\v\f")
		space := rest[:len(rest)-len(word)]
		if word == "" {
			return out
		}
		end := 0
		quoted := false
		for end < len(word) && (quoted || !strings.ContainsRune(" \t\v\f", rune(word[end]))) {
			if word[end] == '"' {
				quoted = !quoted
			}
			end++
		}
		out = append(out, token{space, word[:end]})
		rest = word[end:]
	}
}

func joinCmdline(tokens []token) string {
	var b strings.Builder
	for _, t := range tokens {
		b.WriteString(t.space)
		b.WriteString(t.word)
	}
	return b.String()
}
