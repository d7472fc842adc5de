package server

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// damage is the progress of a repair. The steps keep it in a file next to the mount point until the disk is mounted.
type damage struct {
	// Epoch is the epoch in which the errors were found. A later one may have another image.
	Epoch uint64 `json:"epoch"`
	// Kept means that a snapshot has the state before the repair.
	Kept bool `json:"kept,omitempty"`
	// Failure is the error of the last attempt, which ended at Failed.
	Failure string    `json:"failure,omitempty"`
	Failed  time.Time `json:"failed,omitzero"`
}

func damageFile(id string) string { return MountDir(id) + ".damage" }

// readDamage returns the state of the repair that a disk needs, if it needs one.
func readDamage(id string, v view) (d damage, found bool) {
	text, err := os.ReadFile(damageFile(id))
	if err != nil || json.Unmarshal(text, &d) != nil || d.Epoch != v.Record.Epoch {
		return damage{Epoch: v.Record.Epoch}, false
	}
	return d, true
}

// deviceLink returns a link to the disk's loop device. Mounting through it identifies the disk's mounts in every
// namespace, which the reused number of a loop device cannot.
func deviceLink(id string) string { return MountDir(id) + ".dev" }

// hasErrors reports whether ext4 has found errors in a mounted disk, and so refuses writes. The mount's flags do not
// show that on every kernel.
func hasErrors(id string) bool {
	device, err := os.Readlink(deviceLink(id))
	if err != nil {
		return false
	}
	count, err := os.ReadFile(filepath.Join("/sys/fs/ext4", filepath.Base(device), "errors_count"))
	return err == nil && strings.TrimSpace(string(count)) != "0"
}

// Repair repairs a disk's file system even if that loses files, and mounts it. If ctx ends, the repair continues.
func (c *Client) Repair(ctx context.Context, id string) error {
	return c.runStep(ctx, step{Do: doMount, ID: id, Force: true})
}
