package hostpath

import (
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
)

// readMounts parses a file in the format of /proc/self/mountinfo.
func readMounts(name string) (mountTable, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read mount table: %w", err)
	}
	defer f.Close()
	list, err := mountinfo.GetMountsFromReader(f, nil)
	if err != nil {
		return nil, fmt.Errorf("read mount table: %w", err)
	}
	byID := map[int]*mountinfo.Info{}
	for _, m := range list {
		byID[m.ID] = m
	}
	table := mountTable{}
	for _, m := range list { // later mounts hide earlier ones
		if parent := byID[m.Parent]; parent == nil || parent == m || !sameFiles(m, parent) {
			table[m.Mountpoint] = m
		}
	}
	return table, nil
}

// sameFiles reports whether m is a bind mount of a directory onto itself. systemd creates these to make directories
// writable for a service.
func sameFiles(m, parent *mountinfo.Info) bool {
	below, err := filepath.Rel(parent.Mountpoint, m.Mountpoint)
	return err == nil && m.Major == parent.Major && m.Minor == parent.Minor && m.Root == path.Join(parent.Root, below)
}
