//go:build !linux

package mirror

import "os"

const directIO = 0

func datasync(f *os.File) error { return f.Sync() }

func allocate(f *os.File, size int64) error { return f.Truncate(size) }

func uncache(*os.File) {}
