package readiness

import (
	"golang.org/x/sys/unix"
)

// ClockSynced reports whether a time server keeps the kernel's clock right. It
// reads the clock's state and changes nothing.
func ClockSynced() (bool, error) {
	state, err := unix.Adjtimex(&unix.Timex{})
	return err == nil && state != unix.TIME_ERROR, err
}

func mountedReadOnly(path string) (bool, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return false, err
	}
	return int64(s.Flags)&unix.ST_RDONLY != 0, nil
}
