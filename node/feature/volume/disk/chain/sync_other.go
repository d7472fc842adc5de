//go:build !linux

package chain

import "os"

// SyncData syncs a file.
func SyncData(f *os.File) error { return f.Sync() }
