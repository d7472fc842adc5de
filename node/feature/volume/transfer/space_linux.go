package transfer

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// maxLinked limits the files with hard links that a tally remembers. Further ones count once for each name.
const maxLinked = 1 << 15

// tally adds up the space that copies of files take on a file system with blocks of 4 KiB.
type tally struct {
	Space
	linked map[fileID]bool
}

type fileID struct{ device, inode uint64 }

func (t *tally) add(st *syscall.Stat_t) {
	bytes := min(st.Size, st.Blocks*512) // holes are not copied
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		bytes = max(bytes, block)
	} else if st.Nlink > 1 {
		id := fileID{device: uint64(st.Dev), inode: st.Ino}
		if t.linked[id] {
			return
		}
		if len(t.linked) < maxLinked {
			t.linked[id] = true
		}
	}
	t.Files++
	t.Bytes += (bytes + block - 1) / block * block
}

// freeFiles returns the number of free inodes on the file system of dir, or nil if that is unknown or has no limit.
func freeFiles(dir string) *int64 {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil || st.Files == 0 {
		return nil
	}
	return new(int64(min(st.Ffree, 1<<50))) // some network file systems report the largest unsigned number
}
