package machine

import (
	"fmt"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// isCached reports whether all of a file is in the page cache.
func isCached(path string) (bool, error) {
	data, err := mapFile(path)
	if err != nil {
		return false, err
	}
	defer func() { _ = unix.Munmap(data) }() // fails only for an invalid range
	pages := make([]byte, (len(data)-1)/os.Getpagesize()+1)
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)), uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		return false, fmt.Errorf("look up %s in the page cache: %w", path, errno)
	}
	return !slices.ContainsFunc(pages, func(p byte) bool { return p&1 == 0 }), nil
}

// pinFile reads a file into the page cache, and keeps it there until unpin is called. A large file needs CAP_IPC_LOCK.
func pinFile(path string) (unpin func(), err error) {
	data, err := mapFile(path)
	if err != nil {
		return nil, err
	}
	unpin = func() { _ = unix.Munmap(data) } // fails only for an invalid range
	if err := unix.Mlock(data); err != nil {
		unpin()
		return nil, fmt.Errorf("lock %s in memory: %w", path, err)
	}
	return unpin, nil
}

func mapFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // read-only
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	data, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", path, err)
	}
	return data, nil
}
