package hostpath

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"piccolo.io/piccolo/node/workload"
)

// remote lists the file system types whose files are on a server.
var remote = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "fuse.glusterfs", "fuse.sshfs", "fuse.rclone"}

// maxShareText limits a share's mount point and source together, in bytes.
const maxShareText = 250

// Shares returns the node's network file systems, without accessing them. It includes those in fstab that are not
// mounted yet, because Check waits for them.
func (p *Paths) Shares() workload.Shares {
	if p == nil {
		return nil
	}
	shares := workload.Shares{}
	table, _ := readMounts(p.opts.Mountinfo) // without it, paths count as local, which is safe
	for point, m := range table {
		if slices.Contains(remote, m.FSType) {
			shares[point] = strings.TrimSuffix(m.Source, "/") + strings.TrimSuffix(m.Root, "/")
		}
	}
	eachLine(filepath.Join(p.opts.Etc, "fstab"), func(line string) {
		if f := strings.Fields(line); len(f) > 2 && line[0] != '#' && slices.Contains(remote, f[2]) {
			point := path.Clean(unescape(f[1]))
			if m := table[point]; m == nil || m.FSType == "autofs" {
				shares[point] = strings.TrimSuffix(unescape(f[0]), "/")
			}
		}
	})
	for n, point := range slices.Sorted(maps.Keys(shares)) { // the masters would refuse the whole report
		text := point + " " + shares[point]
		if n >= workload.MaxShares ||
			len(text) > maxShareText ||
			!utf8.ValidString(text) ||
			strings.ContainsFunc(text, unprintable) {
			delete(shares, point)
		}
	}
	if len(shares) == 0 {
		return nil
	}
	return shares
}

func unprintable(r rune) bool { return !unicode.IsPrint(r) }
