package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// spareBytes must remain free on the disk, so that the node passes its readiness checks there.
const spareBytes = 1 << 30

// suitable lists the local file systems that keep owners, modes, devices and hard links.
var suitable = []string{"ext4", "xfs", "btrfs", "f2fs"}

// CheckPath returns an error if path cannot be the mount point of a disk.
func CheckPath(path string) error {
	if !strings.HasPrefix(path, "/") || len(path) > 200 || strings.ContainsFunc(path, unicode.IsControl) {
		return api.Invalidf("invalid mount point %q", topology.Shorten(path)).
			WithHint("use an absolute path on the node, such as /mnt/ssd")
	}
	return nil
}

// facts describes a node, and the disk to which its storage is to move.
type facts struct {
	state  state
	mounts []*mountinfo.Info
	// disk is the mount point, and dirs has the directories to move.
	disk string
	dirs []string
	// configured is set if the disk is mounted at boot, and required if the boot fails without it.
	configured, required bool
	// nested names a mount unit below one of dirs.
	nested string
}

// judge returns the reason why the storage cannot move, or nil.
func (f facts) judge() error {
	m := mountOf(f.mounts, f.disk)
	options := strings.Split(m.Options, ",")
	line := "UUID=… " + strings.ReplaceAll(f.disk, " ", `\040`) + " " + m.FSType + " defaults,noatime,nofail 0 2"
	switch {
	case m.Mountpoint != f.disk:
		return api.Invalidf("no disk is mounted at %s", f.disk).
			WithHint("mount the disk on the node, and specify its mount point")
	case !slices.Contains(suitable, m.FSType):
		return api.Invalidf("%s has the file system %s, which cannot hold containers", f.disk, m.FSType).
			WithHint("use one of %s", strings.Join(suitable, ", "))
	case slices.Contains(options, "ro") || slices.Contains(options, "noexec"):
		return api.Invalidf("%s is mounted read-only or with noexec", f.disk).
			WithHint("remove ro, noexec and user from its options in /etc/fstab, and mount it again")
	case f.disk != "/" && !f.configured:
		return api.Invalidf("%s would not be mounted after a reboot", f.disk).
			WithHint("add it to /etc/fstab, with the UUID that `lsblk -f` shows: %s", line)
	case f.disk != "/" && f.required:
		return api.Invalidf("without the disk at %s, the node would stop booting before it has a network", f.disk).
			WithHint("add nofail to its options in /etc/fstab")
	case f.nested != "":
		return api.Conflictf("a move would hide %s, which is mounted inside the storage", f.nested).
			WithHint("mount that file system elsewhere first")
	}
	moves := false
	for _, dir := range f.dirs {
		from := mountOf(f.mounts, dir)
		if workload.PathWithin(f.disk, dir) {
			return api.Invalidf("%s is inside %s, which is to be moved", f.disk, dir).
				WithHint("mount the disk elsewhere, such as at /mnt/ssd")
		}
		if !slices.Contains(suitable, from.FSType) && from.FSType != "overlay" {
			return api.Conflictf("%s is on %s, not on a local disk", dir, from.FSType).
				WithHint("mount that file system elsewhere first")
		}
		moves = moves || from.Major != m.Major || from.Minor != m.Minor
	}
	switch {
	case !moves:
		return api.Conflictf("the storage is already on the disk at %s", f.disk)
	case f.state.old != "":
		return api.Conflictf("the files from before the last move still exist").
			WithHint("delete them with the flag --delete-old of `piccolo node storage`")
	}
	return nil
}

// check examines the disk at point, and returns the size of dirs.
func check(ctx context.Context, s state, point string, dirs []string) (size int64, err error) {
	f := facts{state: s, disk: point, dirs: dirs}
	if err := f.askSystemd(ctx); err != nil {
		return 0, err
	}
	_, _ = os.Stat(point + "/.") // triggers an automount
	if f.mounts, err = mountinfo.GetMounts(nil); err != nil {
		return 0, err
	}
	if err := f.judge(); err != nil {
		return 0, err
	}
	if err := probe(ctx, point); err != nil {
		return 0, api.Invalidf("%s cannot hold containers: %v", point, err).
			WithHint("use a writable ext4 file system with its default features")
	}
	// du fails if a file disappears meanwhile, but still prints the total.
	out, err := exec.CommandContext(ctx, "du", append([]string{"-sxcB1", "--"}, dirs...)...).Output()
	words := strings.Fields(string(out))
	if len(words) < 2 || ctx.Err() != nil {
		return 0, fmt.Errorf("measure the storage: %w", err)
	}
	size = number(words[len(words)-2])
	free, _, err := disk.Space(point)
	if err == nil && free < size+spareBytes {
		err = api.Conflictf("not enough space: %s has %s free, and needs %s",
			point, op.Bytes(free), op.Bytes(size+spareBytes)).
			WithHint("free some space, or use a larger disk")
	}
	return size, err
}

// askSystemd sets the facts about the mounts of the next boot.
func (f *facts) askSystemd(ctx context.Context) error {
	// The reload makes systemd read a changed fstab.
	const disk = `systemctl daemon-reload && systemctl show -p FragmentPath -p Transient -p RequiredBy -- "$(systemd-escape --path --suffix=mount "$1")"`
	const nested = `for dir; do systemctl list-unit-files --no-legend -- "$(systemd-escape --path "$dir" | sed 's/\\/?/g')-*.mount" || :; done`
	out, err := run(ctx, "sh", "-c", disk, "sh", f.disk)
	if err != nil {
		return err
	}
	f.configured = strings.Contains(out, "FragmentPath=/") && !strings.Contains(out, "Transient=yes")
	f.required = strings.Contains(out, "local-fs.target")
	out, err = run(ctx, append([]string{"sh", "-c", nested, "sh"}, f.dirs...)...)
	f.nested, _, _ = strings.Cut(out, " ")
	return err
}

// probe tries what Podman needs from a file system.
func probe(ctx context.Context, point string) (err error) {
	dir, err := os.MkdirTemp(point, ".piccolo-check-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	for _, attribute := range []string{"user.piccolo", "trusted.piccolo"} {
		if err := unix.Setxattr(dir, attribute, []byte("y"), 0); err != nil {
			return fmt.Errorf("set an extended attribute: %w", err)
		}
	}
	const overlay = `cd "$1" && mkdir l u w m && mount -t overlay overlay -o lowerdir=l,upperdir=u,workdir=w m && touch m/f && chown 1:1 m/f`
	_, err = run(ctx, "unshare", "--mount", "--propagation", "private", "sh", "-c", overlay, "sh", dir)
	return err
}

// run runs a command and returns its output. If it fails, the error has the start of its error output.
func run(ctx context.Context, command ...string) (string, error) {
	var stderr strings.Builder
	c := exec.CommandContext(ctx, command[0], command[1:]...)
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		line, _, _ := strings.Cut(strings.TrimSpace(stderr.String()), "\n")
		return "", fmt.Errorf("%s failed (%w): %.300s", filepath.Base(command[0]), err, line)
	}
	return strings.TrimSpace(string(out)), nil
}
