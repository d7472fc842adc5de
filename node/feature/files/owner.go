package files

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// firstUser owns the project's files for a service without a numeric user.
const firstUser = 1000

// giveToUser makes the container's user the owner of the project's private files and empty writable directories. Only
// the container knows that user, who may come from the image, so this has no effect until it exists.
func (f *Files) giveToUser(ctx context.Context, i workload.Instance) error {
	var private, empty []string
	for _, u := range i.Spec.Secrets {
		if path, err := f.Path(workload.KindSecret, u); err == nil && u.Private() && u.Mounted() {
			private = append(private, path)
		}
	}
	for _, m := range i.Spec.Mounts {
		dir := cmp.Or(i.Homes[m.Source].Dir, m.Source)
		if !m.ReadOnly && workload.IsOwnPath(i.App, m.Source) && unclaimed(dir) {
			empty = append(empty, dir)
		}
	}
	if len(private)+len(empty) == 0 {
		return nil
	}
	uid, gid, err := f.opts.User(ctx, i.ID)
	if errors.Is(err, podman.ErrNotFound) {
		return nil // the start reports a user that does not exist
	} else if err != nil {
		return err
	}
	// Root can read any file, and an entry point may hand over to the file's owner.
	dropsOverride := func(c string) bool { return c == "ALL" || strings.HasSuffix(c, "DAC_OVERRIDE") }
	if uid == 0 && !slices.ContainsFunc(i.Spec.CapDrop, dropsOverride) {
		return nil
	}
	for _, dir := range empty {
		if err := os.Lchown(dir, uid, gid); err != nil {
			f.opts.Logger.Warn("cannot give a new directory to the service's user", "instance", i.ID, "error", err)
		}
	}
	for _, top := range private {
		err = errors.Join(err, filepath.WalkDir(top, func(name string, _ fs.DirEntry, err error) error {
			if info, _ := os.Lstat(name); info != nil && info.Mode()&0o004 == 0 && ownerOf(info) != uid {
				return os.Lchown(name, uid, gid)
			}
			return err
		}))
	}
	return err
}

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// unclaimed reports whether dir is an empty directory with an owner that Piccolo has chosen.
func unclaimed(dir string) bool {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	_, end := f.Readdirnames(1)
	return err == nil && end == io.EOF && (ownerOf(info) == 0 || ownerOf(info) == firstUser)
}
