package transfer

import (
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// createdAttribute holds Usage.Created on a directory or file that has replaced the original, as after a move.
const createdAttribute = "user.piccolo.created"

// created returns Usage.Created of path.
func created(path string) int64 {
	var value [20]byte
	if n, err := unix.Getxattr(path, createdAttribute, value[:]); err == nil {
		if at, err := strconv.ParseInt(string(value[:n]), 10, 64); err == nil && at > 0 {
			return at
		}
	}
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &st) != nil || st.Mask&unix.STATX_BTIME == 0 {
		return 0
	}
	return time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)).UnixNano()
}

// setCreated gives path the identity of a volume. If its file system cannot store that, it counts as a new volume,
// which keeps more backups and loses none.
func setCreated(path string, at int64) {
	if at != 0 {
		_ = unix.Lsetxattr(path, createdAttribute, strconv.AppendInt(nil, at, 10), 0)
	}
}
