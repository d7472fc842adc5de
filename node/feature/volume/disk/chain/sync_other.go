//go:build !linux

package chain

import "os"

// SyncData syncs a file.
func SyncData(f *os.File) error { return f.Sync() }

// StartWriting does nothing.
func StartWriting(*os.File) {}

// FinishWriting does nothing.
func FinishWriting(*os.File) error { return nil }
