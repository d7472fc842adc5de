package machine

import (
	"bufio"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// ReleaseCode drops the binary's unmodified code and constant pages from memory and returns the number of bytes
// dropped. The kernel reloads pages on demand, so only those used solely for initialization stay out. They make up two
// thirds of a sub's resident memory.
func ReleaseCode() (released int, err error) {
	err = eachCodeMapping(func(from, size uintptr) error {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, from, size, unix.MADV_DONTNEED); errno != 0 {
			return errno
		}
		released += int(size)
		return nil
	})
	if err != nil {
		return released, fmt.Errorf("release code pages: %w", err)
	}
	return released, nil
}

// eachCodeMapping calls do for each mapping of the binary that can be reloaded from the file.
func eachCodeMapping(do func(from, size uintptr) error) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	smaps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return err
	}
	defer func() { _ = smaps.Close() }() // read-only

	var from, to uintptr // range of the current mapping; 0 if it is not part of the binary
	s := bufio.NewScanner(smaps)
	for s.Scan() {
		fields := strings.Fields(s.Text())
		switch {
		case len(fields) > 0 && strings.Contains(fields[0], "-"):
			from, to = 0, 0
			if len(fields) != 6 || fields[5] != exe || (fields[1] != "r-xp" && fields[1] != "r--p") {
				continue
			}
			if _, err := fmt.Sscanf(fields[0], "%x-%x", &from, &to); err != nil {
				return fmt.Errorf("read %q: %w", fields[0], err)
			}
		// Skip mappings with modified pages. The dynamic loader applies relocations before it makes a
		// mapping read-only.
		case to != 0 && len(fields) == 3 && fields[0] == "Anonymous:" && fields[1] == "0":
			if err := do(from, to-from); err != nil {
				return err
			}
		}
	}
	return s.Err()
}
