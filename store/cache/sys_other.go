//go:build !linux

package cache

import "os"

func syncData(f *os.File) error { return f.Sync() }
