package readiness

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// feature is how a kernel has something.
type feature int

const (
	featureUnknown feature = iota
	featureAbsent
	featureModule // as a module that isn't loaded
	featureOn
)

func (c *Checker) checkOverlay(context.Context, Gate) finding {
	if hasFilesystem(c.read("/proc/filesystems"), "overlay") {
		return ok("overlay is there")
	}
	if c.module("overlay", "CONFIG_OVERLAY_FS") == featureModule {
		return warn("modprobe overlay", "overlay is a module that is not loaded").with(FixLoadOverlay)
	}
	return fail("boot a kernel with CONFIG_OVERLAY_FS, such as your distribution's; without it every container is a full copy of its image",
		"the kernel has no overlay file system")
}

// hasFilesystem reads the form of /proc/filesystems: "nodev\toverlay".
func hasFilesystem(text, name string) bool {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 0 && f[len(f)-1] == name {
			return true
		}
	}
	return false
}

func (c *Checker) checkFirewall(context.Context, Gate) finding {
	nft, iptables := c.module("nf_tables", "CONFIG_NF_TABLES"), c.module("ip_tables", "CONFIG_IP_NF_IPTABLES")
	if nft == featureAbsent && iptables == featureAbsent {
		return fail("boot a kernel with CONFIG_NF_TABLES, such as your distribution's", "the kernel has neither nf_tables nor ip_tables; only containers with the host's network would work")
	}
	switch {
	case nft > featureAbsent:
		return ok("nf_tables in the kernel")
	case iptables > featureAbsent:
		return ok("ip_tables in the kernel")
	}
	return ok("the kernel does not tell what it has")
}

// module looks for a feature among the loaded modules, in the lists of what
// is built in and what can be loaded, and in the kernel's configuration.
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

// listsModule reads modules.dep ("path/name.ko.xz: needs…") and
// modules.builtin ("path/name.ko").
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
	z, err := gzip.NewReader(bytes.NewReader([]byte(text)))
	if err != nil {
		return ""
	}
	out, err := io.ReadAll(io.LimitReader(z, maxFile))
	if err != nil {
		return ""
	}
	return string(out)
}

// board is what the architecture check compares the binary with.
type board struct {
	machine  string // uname -m
	userland int    // 32 or 64 bits, 0 if unknown
	pageSize int    // bytes
}

const maxPageSize = 64 * 1024 // what Go's arm64 binaries are aligned for

func (c *Checker) checkArchitecture(context.Context, Gate) finding {
	machine, err := c.probe.machine()
	if err != nil {
		return warn("", "the kernel does not tell its architecture: %v", err)
	}
	return judgeArchitecture(c.probe.goarch, c.probe.goarm, board{machine, c.userland(), c.probe.pageSize})
}

// userland tells by the dynamic loader for what the distribution's programs,
// Podman among them, were built.
func (c *Checker) userland() int {
	// A multiarch system has both loaders.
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

// machines maps 'uname -m' to the release that suits it.
var machines = map[string]string{
	"x86_64": "amd64", "i686": "386", "i586": "386", "aarch64": "arm64", "arm64": "arm64",
	"armv6l": "armv6", "armv7l": "armv7", "armv8l": "armv7", "riscv64": "riscv64",
}

// judgeArchitecture is pure: a table of what goes together.
func judgeArchitecture(goarch, goarm string, b board) finding {
	release := goarch
	if goarch == "arm" {
		release = "armv" + goarm
		if goarm == "" {
			release = "armv7"
		}
	}
	suits, known := machines[b.machine]
	if !known {
		suits = b.machine
	}
	if suits == "arm64" && b.userland == 32 {
		suits = "armv7"
	}
	says := fmt.Sprintf("%s binary on %s, %d KiB pages", release, b.machine, b.pageSize/1024)
	if b.userland != 0 {
		says += fmt.Sprintf(", %d-bit userland", b.userland)
	}
	take := fmt.Sprintf("install the %s tarball", suits)
	switch {
	case b.pageSize > maxPageSize:
		return fail("boot a kernel with pages of 4, 16 or 64 KiB", "%s: the pages are too large", says)
	// SystemCallArchitectures=native in piccolo.service allows only the system calls of systemd's own architecture.
	case release == "arm64" && b.machine == "aarch64" && b.userland == 32:
		return fail("install a 64-bit system, or the armv7 tarball", "%s: systemd would kill the service (SIGSYS)", says)
	case isArm(release) && suits == "arm64" && b.userland == 64:
		return fail(take, "%s: systemd would kill the service (SIGSYS)", says)
	case release == "armv7" && suits == "armv6":
		return fail(take, "%s: the processor lacks what the binary needs", says)
	case release != suits && isArm(release) && (isArm(suits) || suits == "arm64"):
		return warn(take, "%s: it works, but slower than it could", says)
	case release != suits && !(release == "386" && suits == "amd64"):
		return fail(take, "%s: made for another processor", says)
	case isArm(release) && b.pageSize > 4096:
		return warn("boot the kernel with 4 KiB pages (Raspberry Pi 5: kernel=kernel8.img in config.txt) or install a 64-bit system", "%s: many 32-bit programs in containers don't start with such pages", says)
	case b.pageSize > 4096:
		return ok("%s (an image that fails with \"unsupported system page size\" needs kernel=kernel8.img in config.txt)", says)
	}
	return ok("%s", says)
}

func isArm(release string) bool {
	return release == "armv5" || release == "armv6" || release == "armv7"
}

// checkMemoryCgroup looks for the memory controller where containers would
// find it. /proc/cgroups isn't enough: since Linux 6.12 it may leave out the
// controllers of v2, so it only explains what is missing.
func (c *Checker) checkMemoryCgroup(context.Context, Gate) finding {
	version, mounted := c.memoryController()
	if version != "" {
		return ok("memory controller on (cgroup %s)", version)
	}
	if !mounted {
		return fail("boot with systemd, or mount the cgroup file systems", "no cgroup file system is mounted")
	}
	known, enabled := parseCgroups(c.read("/proc/cgroups"))
	cmdline := c.read("/proc/cmdline")
	if known && enabled && !memoryDisabled(cmdline) {
		return fail("let systemd mount it: remove systemd.legacy_systemd_cgroup_controller and similar options from the kernel's command line, then reboot",
			"the kernel has the memory cgroup, but it is neither mounted (v1) nor in cgroup.controllers (v2)")
	}
	if c.raspberry() == "" {
		return fail("remove cgroup_disable=memory from the kernel's command line (GRUB: GRUB_CMDLINE_LINUX in /etc/default/grub, then update-grub), add "+cgroupOptions+" if it was not there, and reboot",
			"the memory cgroup is switched off")
	}
	return c.mendRaspberry()
}

// mendRaspberry tells the exact edit for a Raspberry Pi, whose firmware puts
// cgroup_disable=memory in front of the command line.
func (c *Checker) mendRaspberry() finding {
	file := c.bootFile("cmdline.txt")
	f := fail(fmt.Sprintf("add '%s' to the end of the one line in %s, then reboot", cgroupOptions, file),
		"the memory cgroup is switched off (Raspberry Pi's default)")
	f.reboot = true
	edited, err := EnableMemoryCgroup(c.read(file))
	switch {
	case err != nil:
		f.mend += fmt.Sprintf(" (by hand: %v)", err)
	case edited == c.read(file):
		f.mend = "reboot: " + file + " has the options already. If that is done, the kernel was booted from another partition"
	default:
		f.fix = FixMemoryCgroup
	}
	return f
}

// bootFile returns where the Raspberry Pi's firmware reads the file:
// /boot/firmware since Debian 12, /boot before. Debian 12 leaves a file of the
// same name in /boot that only says that it has moved.
func (c *Checker) bootFile(name string) string {
	if path := filepath.Join("/boot/firmware", name); c.exists(path) || !c.exists(filepath.Join("/boot", name)) {
		return path
	}
	return filepath.Join("/boot", name)
}

// memoryController returns "v1" or "v2" if a mounted hierarchy has it, and
// whether there is any hierarchy.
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

// parseCgroupMounts reads the form of /proc/self/mounts (fstab(5)).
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

// parseCgroups reads the memory line of /proc/cgroups: name, hierarchy,
// number of groups, enabled.
func parseCgroups(text string) (known, enabled bool) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) == 4 && f[0] == "memory" {
			return true, f[3] == "1"
		}
	}
	return false, false
}

// cgroupOptions switch the memory cgroup on. Over the years Raspberry Pi's
// kernels have known one or the other (raspberrypi/linux issues 1198 and 1950,
// k3s' installation requirements); each ignores what it doesn't know.
const cgroupOptions = "cgroup_enable=memory cgroup_memory=1"

// ErrCmdline is wrapped by EnableMemoryCgroup's errors.
var ErrCmdline = errors.New("cmdline.txt is not one line of kernel options")

// maxCmdline is the longest command line that arm and arm64 kernels take
// (COMMAND_LINE_SIZE, 2048 on arm64, 1024 on arm), with room for what the
// firmware puts in front.
const maxCmdline = 1024

// EnableMemoryCgroup returns the text of a Raspberry Pi's cmdline.txt with the
// memory cgroup switched on. Applied twice it is as if applied once; every
// other option, the spaces between them and the end of the line stay as they
// are. An option that switches it off is taken out. Options after a lone "--"
// belong to init, so the new ones go before it.
//
// A text that is empty, has more than one line or an open quotation mark, or
// becomes too long for the kernel is refused with ErrCmdline and returned unchanged.
func EnableMemoryCgroup(text string) (string, error) {
	line := strings.TrimRight(text, "\r\n")
	end := text[len(line):]
	switch {
	case strings.TrimSpace(line) == "":
		return text, fmt.Errorf("%w: it is empty", ErrCmdline)
	case strings.ContainsAny(line, "\r\n\x00"):
		return text, fmt.Errorf("%w: it has several lines", ErrCmdline)
	case strings.Count(line, `"`)%2 != 0:
		return text, fmt.Errorf("%w: a quotation mark is left open", ErrCmdline)
	}
	tokens := splitCmdline(line)
	own := len(tokens) // where init's options begin
	if i := slices.IndexFunc(tokens, func(t token) bool { return t.word == "--" }); i >= 0 {
		own = i
	}
	head := make([]token, 0, own+2)
	for _, t := range tokens[:own] {
		if t.word = withoutDisable(t.word); t.word != "" {
			head = append(head, t)
		}
	}
	for _, option := range strings.Fields(cgroupOptions) {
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
		return text, fmt.Errorf("%w: with the new options it has %d bytes, more than the kernel's %d", ErrCmdline, len(out), maxCmdline)
	}
	return out + end, nil
}

// withoutDisable takes "memory" out of a cgroup_disable option and drops a
// cgroup_memory option that isn't 1. Other words come back unchanged.
func withoutDisable(word string) string {
	if value, found := strings.CutPrefix(word, "cgroup_memory="); found && value != "1" {
		return ""
	}
	value, found := strings.CutPrefix(word, "cgroup_disable=")
	if !found {
		return word
	}
	names := strings.Split(value, ",")
	left := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == "memory" })
	switch len(left) {
	case len(names):
		return word
	case 0:
		return ""
	}
	return "cgroup_disable=" + strings.Join(left, ",")
}

// memoryDisabled reports whether the last word of a kernel's command line on
// the memory cgroup switches it off.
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

// token is one option with the white space before it.
type token struct{ space, word string }

// splitCmdline splits as the kernel's next_arg does: at white space, except
// between double quotes. White space at the end belongs to no token.
func splitCmdline(line string) []token {
	var out []token
	for rest := line; ; {
		word := strings.TrimLeft(rest, " \t\v\f")
		space := rest[:len(rest)-len(word)]
		if word == "" {
			return out
		}
		end, quoted := 0, false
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
