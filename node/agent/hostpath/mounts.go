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

// volatile are file systems whose content is gone after a reboot, or is no data at all.
var volatile = []string{
	"tmpfs", "ramfs", "devtmpfs", "devpts", "proc", "sysfs", "cgroup", "cgroup2", "mqueue", "hugetlbfs", "debugfs", "tracefs",
	"securityfs", "configfs", "bpf", "pstore", "efivarfs", "fusectl", "binfmt_misc", "nsfs",
}

// within reports whether path is dir or below it.
func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// mountTable has what is mounted, by mount point.
type mountTable map[string]*mountinfo.Info

// over returns the mount that a path lies on.
func (t mountTable) over(path string) (point string, fsType string) {
	for at, m := range t {
		if within(path, at) && len(at) > len(point) {
			point, fsType = at, m.FSType
		}
	}
	return point, fsType
}

// has reports whether a disk is mounted at a mount point. One that is mounted when
// somebody looks is, if it can be.
func (t mountTable) has(point string) bool {
	m := t[point]
	if m != nil && m.FSType == "autofs" {
		_, err := os.ReadDir(point)
		return err == nil
	}
	return m != nil
}

// near is the file system without what lies on disks that a path is not on: one symbolic
// link asked of a file server that does not answer would hold up every start.
type near struct {
	table mountTable
	path  string
}

// Lstat finds nothing on other disks, which has securejoin take the name as it is.
func (n near) Lstat(name string) (os.FileInfo, error) {
	name = path.Clean(name)
	if point, _ := n.table.over(name); !within(n.path, point) {
		return nil, fs.ErrNotExist
	}
	return os.Lstat(name)
}

func (n near) Readlink(name string) (string, error) { return os.Readlink(name) }

// lacking is the first of some mount points at or above a path that has no disk; empty
// where none is.
func (t mountTable) lacking(path string, points []string) string {
	for _, point := range points {
		at, err := securejoin.SecureJoinVFS("/", point, near{t, path})
		if err == nil && within(path, at) && !t.has(at) {
			return point
		}
	}
	return ""
}

// mountConfig are the files below etc that name mount points, and their folders.
func mountConfig(etc string) []string {
	units := filepath.Join(etc, "systemd/system")
	files, _ := filepath.Glob(filepath.Join(units, "*.mount")) // the pattern is right
	return append([]string{etc, units, filepath.Join(etc, "fstab")}, files...)
}

// plannedMounts are the mount points that a board's own configuration below etc names.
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
	units, _ := filepath.Glob(filepath.Join(etc, "systemd/system/*.mount")) // the pattern is right
	for _, unit := range units {
		eachLine(unit, func(line string) {
			if key, value, ok := strings.Cut(line, "="); ok && strings.TrimSpace(key) == "Where" {
				add(strings.TrimSpace(value))
			}
		})
	}
	return out
}

// Unmounted is the mount point at or above a path of this machine that its configuration names
// and that has no disk; empty where none is.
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

// eachLine calls f for the lines of a file; for none where it cannot be read.
func eachLine(name string, f func(line string)) {
	text, _ := os.ReadFile(name)
	for line := range strings.Lines(string(text)) {
		f(strings.TrimSpace(line))
	}
}

// unescape undoes what fstab(5) asks for in place of blanks.
func unescape(s string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`).Replace(s)
}

// watchMounts calls changed at once and whenever something is mounted or unmounted, until
// stop is called.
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
		// The kernel wakes it for each change, see proc_pid_mountinfo(5). A second Read would
		// forget a change that came before it. It ends with an error when f is closed.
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
