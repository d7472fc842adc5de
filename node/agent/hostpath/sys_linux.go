package hostpath

import (
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
)

// readMounts reads a list like /proc/self/mountinfo.
func readMounts(name string) (mountTable, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read what is mounted: %w", err)
	}
	defer f.Close()
	list, err := mountinfo.GetMountsFromReader(f, nil)
	if err != nil {
		return nil, fmt.Errorf("read what is mounted: %w", err)
	}
	byID := map[int]*mountinfo.Info{}
	for _, m := range list {
		byID[m.ID] = m
	}
	table := mountTable{}
	for _, m := range list { // the later one covers the earlier
		if parent := byID[m.Parent]; parent == nil || parent == m || !sameFiles(m, parent) {
			table[m.Mountpoint] = m
		}
	}
	return table, nil
}

// sameFiles reports whether a mount shows what its parent has at that place anyway.
// systemd mounts directories over themselves to let a service write to them.
func sameFiles(m, parent *mountinfo.Info) bool {
	below, err := filepath.Rel(parent.Mountpoint, m.Mountpoint)
	return err == nil && m.Major == parent.Major && m.Minor == parent.Minor && m.Root == path.Join(parent.Root, below)
}
