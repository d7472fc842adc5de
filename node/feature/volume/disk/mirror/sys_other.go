//go:build !linux

package mirror

import "os"

const directIO = 0

func allocate(f *os.File, size int64) error { return f.Truncate(size) }

func uncache(*os.File) {}

func freeMemory([]byte) {}
