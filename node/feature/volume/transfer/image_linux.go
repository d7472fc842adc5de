package transfer

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
)

// inImage runs a job on a directory of a disk image. Only this thread sees the mount, so it ends with the process.
func (j job) inImage(ctx context.Context, out io.Writer) (err error) {
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return os.NewSyscallError("mount", err)
	}
	// The mount is writable, because ext4 must replay its journal.
	root := filepath.Dir(j.Place.Image)
	options := "loop,nosuid,nodev,noexec,noatime,noinit_itable"
	mount := exec.CommandContext(ctx, "mount", "-t", "ext4", "-o", options, "--", j.Place.Image, root)
	if text, err := mount.CombinedOutput(); err != nil {
		return api.Conflictf("cannot mount the restored disk: %w: %.300s", err, bytes.TrimSpace(text))
	}
	defer func() { err = cmp.Or(err, os.NewSyscallError("unmount", unix.Unmount(root, 0))) }()
	path := filepath.Join(root, filepath.Base(j.Place.Path))
	if _, err := os.Lstat(path); err != nil {
		return api.NotFoundf("the volume did not exist at that time")
	}
	switch j.Do {
	case doExport:
		return j.export(ctx, path, false, out)
	case doKeepRestored:
		if j.Place.Path, err = filepath.EvalSymlinks(path); err == nil {
			_, err = j.onProject(ctx, nil, nil)
		}
	}
	return err
}
