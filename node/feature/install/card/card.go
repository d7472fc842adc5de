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

	"piccolo.io/piccolo/topology"
)

// Names on the boot partition, and where the board has it.
const (
	// Folder holds all that is added.
	Folder = "piccolo-firstboot"
	// StatusFile is where a board that has not joined leaves the reason.
	StatusFile = "piccolo-status.txt"

	cmdlineFile  = "cmdline.txt"
	firstrunFile = "firstrun.sh"
	userDataFile = "user-data"
	scriptFile   = "firstboot.sh"
	boardScript  = "/boot/firmware/" + Folder + "/" + scriptFile
)

// Kind is the way in which a card's system is made to run the script.
type Kind string

const (
	// Firstrun is a line in the firstrun.sh of Raspberry Pi Imager, which cmdline.txt names.
	Firstrun Kind = "firstrun.sh"
	// CloudInit is a bootcmd in user-data.
	CloudInit Kind = "cloud-init"
	// Cmdline is systemd.run in cmdline.txt, which every system with systemd obeys.
	Cmdline Kind = "cmdline.txt"
)

// Card is what was found on a boot partition.
type Card struct {
	Dir string
	// System is the operating system, for a person.
	System string
	Kind   Kind
	// Arches are the tarballs that the system may need, the better one first. Empty: it does not show.
	Arches []string
	// Booted: the system has run before, as far as the partition shows.
	Booted bool
	// NoUser: it is a Raspberry Pi OS that will ask for a user on its screen.
	NoUser bool
	// edits are the system's own files that change, with their new content.
	edits map[string]string
}

// partition is the names at the top of a boot partition, with the text of the files that say how it boots.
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
	c, err := identify(p)
	if err != nil {
		return nil, topology.Invalidf("%s: %w", dir, err)
	}
	c.Dir = dir
	return c, nil
}

// maxText is far more than any of the files that say how a card boots.
const maxText = 4 << 20

func readPartition(dir string) (partition, error) {
	if info, err := os.Stat(dir); err != nil {
		return nil, topology.Invalidf("%s: %w: name the folder where the card's boot partition is mounted; Raspberry Pi Imager ejects a card, so put it in again", dir, errors.Unwrap(err))
	} else if !info.IsDir() {
		return nil, topology.Invalidf("%s is not a folder: mount the first partition of the card or image, and name that folder", dir)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, topology.Invalidf("%w", err)
	}
	p := partition{}
	for _, e := range entries {
		name := strings.ToLower(e.Name()) // as FAT does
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
		return "", fmt.Errorf("%s is too large, or no regular file", path)
	}
	b, err := os.ReadFile(path)
	if err == nil && slices.Contains(b, 0) {
		err = &fs.PathError{Op: "read", Path: path, Err: errors.New("it is no text that the board can read: save it as UTF-8")}
	}
	return string(b), err
}

// identify decides what a card is, and how its files change.
func identify(p partition) (*Card, error) {
	switch {
	case p.has("etc") && p.has("usr"):
		return nil, errors.New("this is a system's root partition: name the card's small FAT partition, bootfs")
	case !p.has(cmdlineFile) || !p.has("config.txt"):
		return nil, errors.New("this is not the boot partition of a Raspberry Pi: it has no cmdline.txt and config.txt")
	}
	// Without what an earlier run has added, which may have been another way.
	clean := map[string]string{cmdlineFile: unhookCmdline(p[cmdlineFile]), firstrunFile: unhook(p[firstrunFile]), userDataFile: unhook(p[userDataFile])}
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

// firstTrixie is the date of the first Raspberry Pi OS of Debian 13. None before it has cloud-init.
const firstTrixie = "2025-10-01"

// identifySystem sets System and Booted, and reports whether cloud-init will read user-data.
func (c *Card) identifySystem(p partition, cmdline []string) (cloudInit bool, err error) {
	cloudInit = p.has(userDataFile) && p.has("meta-data") && !slices.Contains(cmdline, "cloud-init=disabled")
	issue := regexp.MustCompile(`Raspberry Pi reference (\d{4}-\d\d-\d\d)`).FindStringSubmatch(p["issue.txt"])
	switch {
	case issue == nil && p.has("vmlinuz-[45].*") && !p.has("vmlinuz-[6-9].*") && !cloudInit:
		return false, errors.New("this Debian is 11 or older, whose Podman is too old: write a newer one to the card")
	case issue == nil && (p.has("sysconf.txt") || p.has("vmlinuz-*")):
		c.System = "Debian"
		return cloudInit, nil
	case issue == nil && cloudInit:
		c.System = "a system with cloud-init"
		return true, nil
	case issue == nil:
		return false, errors.New("the system on this card is not known: it is not Raspberry Pi OS or Debian, and has no cloud-init; use `piccolo install` over SSH")
	case !p.has("initramfs*") && !strings.Contains(p["config.txt"], "auto_initramfs"):
		return false, fmt.Errorf("this Raspberry Pi OS of %s is Bullseye or older, whose Podman is too old: write a newer one to the card", issue[1])
	}
	// Both words make the first boot grow the root partition, and are then removed.
	trixie, bookworm := slices.Contains(cmdline, "resize"), slices.Contains(cmdline, "init=/usr/lib/raspberrypi-sys-mods/firstboot")
	c.Booted = !trixie && !bookworm
	c.NoUser = !c.Booted && !slices.ContainsFunc([]string{firstrunFile, "userconf*", "*.toml"}, p.has) && !regexp.MustCompile(`(?m)^users?:`).MatchString(p[userDataFile])
	switch {
	case bookworm || issue[1] < firstTrixie:
		c.System, cloudInit = "Raspberry Pi OS Bookworm", false
	case trixie || cloudInit:
		c.System = "Raspberry Pi OS Trixie or newer"
	default:
		c.System = "Raspberry Pi OS"
	}
	c.System += " (" + issue[1] + ")"
	// After its first boot cloud-init goes by its own copy of user-data.
	return cloudInit && !c.Booted, nil
}

// arches goes by the kernels' names. A 32-bit Raspberry Pi OS has the 64-bit kernel too.
func arches(p partition) []string {
	switch {
	case p.has("kernel.img"):
		return []string{"armv7", "armv6"}
	case p.has("kernel7*.img"), p.has("vmlinuz-*-armmp*"):
		return []string{"armv7"}
	case p.has("vmlinuz-*-rpi"):
		return []string{"armv6"}
	case p.has("kernel8.img"), p.has("kernel_2712.img"), p.has("vmlinuz-*-arm64*"), regexp.MustCompile(`(?m)^arm_64bit=1`).MatchString(p["config.txt"]):
		return []string{"arm64"}
	}
	return nil
}
