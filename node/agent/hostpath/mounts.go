package hostpath

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// volatile lists file system types that are virtual or lose their contents on reboot.
var volatile = []string{
	"tmpfs", "ramfs", "devtmpfs", "devpts", "proc", "sysfs", "cgroup", "cgroup2",
	"mqueue", "hugetlbfs", "debugfs", "tracefs",
	"securityfs", "configfs", "bpf", "pstore", "efivarfs", "fusectl", "binfmt_misc", "nsfs",
}

// within reports whether path is dir or below it.
func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// mountTable maps mount points to mounts.
type mountTable map[string]*mountinfo.Info

// over returns the mount that contains path.
func (t mountTable) over(path string) (point string, fsType string) {
	for at, m := range t {
		if within(path, at) && len(at) > len(point) {
			point, fsType = at, m.FSType
		}
	}
	return point, fsType
}

// has reports whether a disk is mounted at point. An automount counts if it can be mounted.
func (t mountTable) has(point string) bool {
	m := t[point]
	if m != nil && m.FSType == "autofs" {
		_, err := os.ReadDir(point)
		return err == nil
	}
	return m != nil
}

// near is a view of the file system that hides mounts that do not contain path. Resolving a symlink on an unresponsive
// file server would otherwise block every container start.
type near struct {
	table mountTable
	path  string
}

// Lstat returns fs.ErrNotExist for files on other mounts, so that securejoin leaves their names unresolved.
func (n near) Lstat(name string) (os.FileInfo, error) {
	name = path.Clean(name)
	if point, _ := n.table.over(name); !within(n.path, point) {
		return nil, fs.ErrNotExist
	}
	return os.Lstat(name)
}

func (n near) Readlink(name string) (string, error) { return os.Readlink(name) }

// lacking returns the first of points that is at or above path and not mounted, or "" if there is none.
func (t mountTable) lacking(path string, points []string) string {
	for _, point := range points {
		at, err := securejoin.SecureJoinVFS("/", point, near{table: t, path: path})
		if err == nil && within(path, at) && !t.has(at) {
			return point
		}
	}
	return ""
}

// mountConfig returns the files below etc that define mount points, and their directories.
func mountConfig(etc string) []string {
	return append([]string{etc, filepath.Join(etc, "systemd/system"), filepath.Join(etc, "fstab")}, mountUnits(etc)...)
}

func mountUnits(etc string) []string {
	files, _ := filepath.Glob(filepath.Join(etc, "systemd/system/*.mount")) // the pattern is valid
	return files
}

// plannedMounts returns the mount points defined in fstab and systemd mount units below etc.
func plannedMounts(etc string) []string {
	var out []string
	add := func(point string) {
		if point = path.Clean(point); path.IsAbs(point) && point != "/" && !slices.Contains(out, point) {
			out = append(out, point)
		}
	}
	eachLine(filepath.Join(etc, "fstab"), func(line string) {
		if fields := strings.Fields(line); len(fields) > 1 && !strings.HasPrefix(line, "#") {
			add(unescape(fields[1]))
		}
	})
	for _, unit := range mountUnits(etc) {
		eachLine(unit, func(line string) {
			if key, value, ok := strings.Cut(line, "="); ok && strings.TrimSpace(key) == "Where" {
				add(strings.TrimSpace(value))
			}
		})
	}
	return out
}

// Unmounted returns the configured mount point at or above path that is not mounted, or "" if there is none.
func Unmounted(path string) string {
	table, err := readMounts("/proc/self/mountinfo")
	if err != nil {
		return ""
	}
	real, err := securejoin.SecureJoin("/", path)
	if err != nil {
		return ""
	}
	return table.lacking(real, plannedMounts("/etc"))
}

// eachLine calls f for each line of a file. It ignores read errors.
func eachLine(name string, f func(line string)) {
	text, _ := os.ReadFile(name)
	for line := range strings.Lines(string(text)) {
		f(strings.TrimSpace(line))
	}
}

// unescape decodes the octal escapes of fstab(5).
func unescape(s string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`).Replace(s)
}

// watchMounts calls changed immediately and after every mount or unmount, until stop is called.
func watchMounts(name string, changed func()) (stop func(), err error) {
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", name, err)
	}
	f := os.NewFile(uintptr(fd), name)
	conn, err := f.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	var watching sync.WaitGroup
	watching.Go(func() {
		// The kernel signals each change; see proc_pid_mountinfo(5). Use a single Read, because a second one would miss
		// changes that came before it. Read returns an error when f is closed.
		_ = conn.Read(func(uintptr) bool {
			changed()
			return false
		})
	})
	return func() {
		f.Close()
		watching.Wait()
	}, nil
}
