package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"
)

// SyncDir makes the creation, renaming and removal of a directory's entries durable.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// WriteFile replaces a file atomically and durably. A new file gets mode 0600, and an existing one keeps its mode.
func WriteFile(path string, data []byte) error {
	dir := filepath.Dir(path)
	private := renameio.WithStaticPermissions(0o600)
	if err := renameio.WriteFile(path, data, 0o600, renameio.WithTempDir(dir), private); err != nil {
		return err
	}
	return SyncDir(dir)
}

// Space returns the free and total bytes of the file system that contains dir.
func Space(dir string) (free, size int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("get free disk space: %w", err)
	}
	return int64(st.Bavail) * int64(st.Bsize), int64(st.Blocks) * int64(st.Bsize), nil
}
