package card

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// File names on the boot partition, and the script's path on the running board.
const (
	// Folder is the directory that holds all added files.
	Folder = "piccolo-firstboot"
	// StatusFile is the file in which a board records why it has not joined.
	StatusFile = "piccolo-status.txt"

	cmdlineFile  = "cmdline.txt"
	firstrunFile = "firstrun.sh"
	userDataFile = "user-data"
	scriptFile   = "firstboot.sh"
	boardScript  = "/boot/firmware/" + Folder + "/" + scriptFile
)

// Kind is the mechanism that makes the card's operating system run the script.
type Kind string

const (
	// Firstrun adds a line to Raspberry Pi Imager's firstrun.sh, which cmdline.txt refers to.
	Firstrun Kind = "firstrun.sh"
	// CloudInit adds a bootcmd to user-data.
	CloudInit Kind = "cloud-init"
	// Cmdline adds systemd.run to cmdline.txt, which works on any system with systemd.
	Cmdline Kind = "cmdline.txt"
)

// Card describes the boot partition of an SD card.
type Card struct {
	Dir string
	// System is the display name of the operating system.
	System string
	Kind   Kind
	// Arches lists the architectures that the system may need, best first. It is empty if they cannot be detected.
	Arches []string
	// Booted is set if the partition shows that the system has booted before.
	Booted bool
	// NoUser is set for a Raspberry Pi OS that will prompt on its screen to create a user.
	NoUser bool
	// edits maps the system files that must change to their new content.
	edits map[string]string
}

// partition maps the top-level names on a boot partition to their content. Only boot configuration files are read.
type partition map[string]string

func (p partition) has(pattern string) bool {
	for name := range p {
		if ok, _ := filepath.Match(pattern, name); ok {
			return true
		}
	}
	return false
}

// Inspect reads the boot partition that is mounted at dir. It writes nothing.
func Inspect(dir string) (*Card, error) {
	p, err := readPartition(dir)
	if err != nil {
		return nil, err
	}
	cmdline := readiness.OSPrefix(p["config.txt"]) + cmdlineFile
	if text, err := readText(filepath.Join(dir, cmdline)); err == nil {
		p[cmdlineFile] = text
	} else {
		cmdline = cmdlineFile // the firmware ignores a prefix without files too
	}
	c, err := identify(p)
	if err != nil {
		return nil, topology.Invalidf("%s: %w", dir, err)
	}
	if text, edited := c.edits[cmdlineFile]; edited {
		delete(c.edits, cmdlineFile)
		c.edits[cmdline] = text
	}
	c.Dir = dir
	return c, nil
}

// maxText is the size limit for a boot configuration file, far above any real one.
const maxText = 4 << 20

func readPartition(dir string) (partition, error) {
	if info, err := os.Stat(dir); err != nil {
		return nil, topology.Invalidf("%s: %w: specify the directory where the card's boot partition is mounted; "+
			"if Raspberry Pi Imager ejected the card, reinsert it", dir, errors.Unwrap(err))
	} else if !info.IsDir() {
		return nil, topology.Invalidf("%s is not a directory: "+
			"mount the first partition of the card or image and specify its mount point", dir)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, topology.Invalidf("%w", err)
	}
	p := partition{}
	for _, e := range entries {
		name := strings.ToLower(e.Name()) // FAT is case-insensitive
		p[name] = ""
		if slices.Contains([]string{cmdlineFile, firstrunFile, userDataFile, "config.txt", "issue.txt"}, name) {
			if p[name], err = readText(filepath.Join(dir, e.Name())); err != nil {
				return nil, topology.Invalidf("%w", err)
			}
		}
	}
	return p, nil
}

func readText(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() || info.Size() > maxText {
		return "", fmt.Errorf("%s is too large or is not a regular file", path)
	}
	b, err := os.ReadFile(path)
	if err == nil && slices.Contains(b, 0) {
		err = &fs.PathError{Op: "read", Path: path, Err: errors.New("unsupported text encoding: save it as UTF-8")}
	}
	return string(b), err
}

// identify detects the card's operating system and computes the edits to its files.
func identify(p partition) (*Card, error) {
	switch {
	case p.has("etc") && p.has("usr"):
		return nil, errors.New("this is a root partition: specify the card's small FAT partition, bootfs")
	case !p.has(cmdlineFile) || !p.has("config.txt"):
		return nil, errors.New("this is not the boot partition of a Raspberry Pi: cmdline.txt or config.txt is missing")
	}
	// Remove hooks added by an earlier run, which may have used a different Kind.
	clean := map[string]string{
		cmdlineFile:  unhookCmdline(p[cmdlineFile]),
		firstrunFile: unhook(p[firstrunFile]),
		userDataFile: unhook(p[userDataFile]),
	}
	words := strings.Fields(clean[cmdlineFile])
	c := &Card{Arches: arches(p), edits: map[string]string{}}
	cloudInit, err := c.identifySystem(p, words)
	if err != nil {
		return nil, err
	}
	if clean, err = c.hook(clean, words, cloudInit); err != nil {
		return nil, err
	}
	for name, text := range clean {
		if text != p[name] {
			c.edits[name] = text
		}
	}
	return c, nil
}

// firstTrixie is the date of the first Raspberry Pi OS based on Debian 13. Earlier releases have no cloud-init.
const firstTrixie = "2025-10-01"

// identifySystem sets System and Booted, and reports whether cloud-init will read user-data.
func (c *Card) identifySystem(p partition, cmdline []string) (cloudInit bool, err error) {
	cloudInit = p.has(userDataFile) && p.has("meta-data") && !slices.Contains(cmdline, "cloud-init=disabled")
	issue := regexp.MustCompile(`Raspberry Pi reference (\d{4}-\d\d-\d\d)`).FindStringSubmatch(p["issue.txt"])
	switch {
	case issue == nil && p.has("vmlinuz-[45].*") && !p.has("vmlinuz-[6-9].*") && !cloudInit:
		return false, errors.New("this is Debian 11 or older, whose Podman is too old: " +
			"write a newer release to the card")
	case issue == nil && (p.has("sysconf.txt") || p.has("vmlinuz-*")):
		c.System = "Debian"
		return cloudInit, nil
	case issue == nil && cloudInit:
		c.System = "a system with cloud-init"
		return true, nil
	case issue == nil:
		return false, errors.New("unsupported operating system on this card: " +
			"expected Raspberry Pi OS, Debian or a system with cloud-init; use `piccolo install` over SSH")
	case !p.has("initramfs*") && !strings.Contains(p["config.txt"], "auto_initramfs"):
		return false, fmt.Errorf("this Raspberry Pi OS (%s) is Bullseye or older, whose Podman is too old: "+
			"write a newer release to the card", issue[1])
	}
	// Either parameter makes the first boot grow the root partition, and is removed afterward.
	trixie := slices.Contains(cmdline, "resize")
	bookworm := slices.Contains(cmdline, "init=/usr/lib/raspberrypi-sys-mods/firstboot")
	c.Booted = !trixie && !bookworm
	c.NoUser = !c.Booted &&
		!slices.ContainsFunc([]string{firstrunFile, "userconf*", "*.toml"}, p.has) &&
		!regexp.MustCompile(`(?m)^users?:`).MatchString(p[userDataFile])
	switch {
	case bookworm || issue[1] < firstTrixie:
		c.System = "Raspberry Pi OS Bookworm"
		cloudInit = false
	case trixie || cloudInit:
		c.System = "Raspberry Pi OS Trixie or newer"
	default:
		c.System = "Raspberry Pi OS"
	}
	c.System += " (" + issue[1] + ")"
	// After the first boot, cloud-init uses its cached copy of user-data.
	return cloudInit && !c.Booted, nil
}

// arches infers the architectures from the kernel file names. A 32-bit Raspberry Pi OS also has the 64-bit kernel.
func arches(p partition) []string {
	switch {
	case p.has("kernel.img"):
		return []string{"armv7", "armv6"}
	case p.has("kernel7*.img"), p.has("vmlinuz-*-armmp*"):
		return []string{"armv7"}
	case p.has("vmlinuz-*-rpi"):
		return []string{"armv6"}
	case p.has("kernel8.img"), p.has("kernel_2712.img"), p.has("vmlinuz-*-arm64*"),
		regexp.MustCompile(`(?m)^arm_64bit=1`).MatchString(p["config.txt"]):
		return []string{"arm64"}
	}
	return nil
}
