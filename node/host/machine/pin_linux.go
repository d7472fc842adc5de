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
	pages, err := cachedPages(path)
	return err == nil && !slices.ContainsFunc(pages, func(p byte) bool { return p&1 == 0 }), err
}

// loadFile brings a file's missing pages into the page cache, as far as it exists and can be read.
func loadFile(path string) {
	f, err := os.Open(path)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }() // read-only
	pages, _ := cachedPages(path)
	for i, p := range pages {
		if p&1 == 0 {
			_, _ = f.ReadAt(pages[i:i+1], int64(i)*int64(os.Getpagesize()))
		}
	}
}

// cachedPages returns a byte for each page of a file, whose lowest bit is set if the page is in the page cache.
func cachedPages(path string) ([]byte, error) {
	data, err := mapFile(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Munmap(data) }() // fails only for an invalid range
	pages := make([]byte, (len(data)-1)/os.Getpagesize()+1)
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)), uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		return nil, fmt.Errorf("look up %s in the page cache: %w", path, errno)
	}
	return pages, nil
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
