package machine

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// LockCode keeps the binary's pages that the process uses from now on in memory. It needs CAP_IPC_LOCK.
func LockCode() error {
	if _, err := ReleaseCode(); err != nil {
		return err
	}
	err := eachCodeMapping(func(from, size uintptr) error {
		const onFault = 1 // MLOCK_ONFAULT
		if _, _, errno := unix.Syscall(unix.SYS_MLOCK2, from, size, onFault); errno != 0 {
			return errno
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("lock code pages: %w", err)
	}
	return nil
}
