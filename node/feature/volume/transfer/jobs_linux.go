package transfer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
)

// run executes a job in the privileged command. kept becomes result.Kept.
func (j job) run(ctx context.Context, in io.Reader, out io.Writer) (kept string, err error) {
	path := j.Place.Path
	if j.Place.Image != "" {
		return "", j.inImage(ctx, out)
	}
	if j.Do == doExport {
		return "", j.export(ctx, path, len(j.Place.Binds) > 0, out)
	}
	if j.Do == doCapture {
		return "", j.capture(ctx, in, out)
	}
	if j.Do == doSend {
		return "", j.send(ctx, in, out)
	}
	if j.Do == doThaw {
		return "", capture.Thaw(j.Capture.Freezers)
	}
	if j.Do == doCompare || j.Do == doPrepare || j.Do == doDeliver {
		return j.onProject(ctx, in, out)
	}
	if j.Do == doMark {
		return "", mark(path)
	}

	// The remaining jobs replace or remove path. They work in its pinned parent, so that a container cannot redirect
	// them with a symbolic link.
	if err := checkReplaceable(path); err != nil {
		return "", err
	}
	replaces := (j.Do == doStage || j.Do == doCommit) && !j.Options.IfMissing
	if project := j.userProject(path); project != "" && (replaces || j.Do == doSetAside) {
		return "", errInProject(path, project)
	}
	dir := filepath.Dir(path)
	if j.Do == doStage {
		mode := fs.FileMode(0o755)
		if filepath.Dir(dir) == workload.AppsDir { // keeps local users from running an app's setuid programs
			mode = 0o700
		}
		if err := os.MkdirAll(dir, mode); err != nil {
			return "", err
		}
	}
	opened, pinned, err := pinDir(dir)
	needsFiles := j.Do == doCommit || j.Do == doStagePatch || j.Do == doApplyPatch
	if errors.Is(err, fs.ErrNotExist) && !needsFiles {
		return "", nil // nothing to remove
	} else if err != nil {
		return "", err
	}
	defer opened.Close()
	kept, err = j.change(ctx, filepath.Join(pinned, filepath.Base(path)), in, out)
	return strings.Replace(kept, pinned, dir, 1), unpin(err, pinned, dir)
}

// pinDir opens a directory whose path had no symlinks, and fails if it has gained one. The returned path leads to that
// directory until the file is closed, whatever a container renames meanwhile.
func pinDir(dir string) (*os.File, string, error) {
	opened, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, "", err
	}
	if actual, _ := os.Readlink(pathOf(opened)); actual != dir {
		opened.Close()
		return nil, "", api.Conflictf("%s has just been moved, or replaced by a symbolic link", dir)
	}
	return opened, pathOf(opened), nil
}

func pathOf(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// unpin replaces a pinned path in an error's message.
func unpin(err error, pinned, dir string) error {
	if err == nil || !strings.Contains(err.Error(), pinned) {
		return err
	}
	e := *api.Classify(err)
	e.Message = strings.ReplaceAll(e.Message, pinned, dir)
	return &e
}

// change runs a job that replaces or removes path.
func (j job) change(ctx context.Context, path string, in io.Reader, out io.Writer) (kept string, err error) {
	staging := path + newSuffix + j.ID
	if j.Do == doDiscard {
		return "", removeAll(path, []string{staging, staging + stagedRecordSuffix})
	}

	// These are listed before the check, so that they cannot include the files of a later job.
	leftovers := siblings(path, newSuffix)
	replaced := siblings(path, oldSuffix)
	if err := j.checkAwaited(); err != nil {
		return "", err
	}

	switch j.Do {
	case doStage:
		if j.Options.Continue {
			leftovers = nil
		}
		if err := removeAll(path, leftovers); err != nil {
			return "", err
		}
		return "", stage(ctx, path, staging, in, j.Options)
	case doStagePatch:
		if err := removeAll(path, leftovers); err != nil {
			return "", err
		}
		return "", j.stagePatch(ctx, path, staging, in, out)
	case doApplyPatch:
		return j.Patch.applyPatch(path, staging)
	case doCommit:
		if j.Options.Record {
			return j.commitRestored(ctx, path, staging)
		}
		return commit(path, staging, j.Options)
	case doSetAside:
		kept = keptName(path)
		if err := os.Rename(path, kept); errors.Is(err, fs.ErrNotExist) {
			return "", nil
		} else if err != nil {
			return "", err
		}
		return kept, disk.SyncDir(filepath.Dir(path))
	case doRemoveOld:
		return "", removeDurably(path, slices.Concat(leftovers, replaced))
	case doRemove:
		paths := slices.Concat(leftovers, replaced, []string{path + recordSuffix, path})
		return "", removeDurably(path, paths)
	}
	return "", api.Invalidf("unknown job %.40q", j.Do)
}

// checkReplaceable returns an error if path must not be renamed or removed.
func checkReplaceable(path string) error {
	system := strings.Fields("/ /bin /boot /dev /etc /home /lib /media /mnt /opt /proc /root " +
		"/run /sbin /srv /sys /tmp /usr " +
		"/usr/local /var /var/lib /var/lib/containers /var/lib/piccolo /var/log /var/tmp")
	if slices.Contains(system, path) || !filepath.IsAbs(path) {
		return api.Invalidf("%s is a system directory, which Piccolo never replaces or removes", path)
	}
	if isMountPoint(path) {
		return api.Invalidf("%s is a mount point, so it cannot be replaced or removed", path).
			WithHint("keep the app's data in a subdirectory of that disk")
	}
	return nil
}

func isMountPoint(path string) bool {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, 0, &st)
	return err == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// removeDurably is like removeAll, but a power cut cannot undo it. The paths must be in the directory of place.
func removeDurably(place string, paths []string) error {
	if err := removeAll(place, paths); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(place))
}

// removeAll deletes paths. It renames each one first, so that no partial copy is ever found under its name: neither
// after an interruption, nor by a commit that is still running.
func removeAll(place string, paths []string) error {
	for _, path := range paths {
		err := filepath.WalkDir(path, func(below string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() && isMountPoint(below) {
				return api.Conflictf("cannot remove %s: %s is a mount point", path, below).WithHint("unmount it first")
			}
			return nil
		})
		doomed := place + newSuffix + newID()
		if err == nil {
			err = os.Rename(path, doomed)
		}
		if err == nil {
			err = os.RemoveAll(doomed)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// export archives path. If resolved is set, path had no symlinks, and export fails if it has gained one.
func (j job) export(ctx context.Context, path string, resolved bool, out io.Writer) error {
	info, err := os.Stat(path)
	if err != nil {
		return api.NotFoundf("cannot read the volume: %w", err)
	}
	dir := path
	names := []string{"."}
	if !info.IsDir() {
		dir = filepath.Dir(path)
		names = []string{"./" + filepath.Base(path)}
	} else if only := string(j.Options.Only); only != "" && only != "." {
		if names, err = exportedNames(dir, only); err != nil {
			return err
		}
	}
	if resolved {
		opened, pinned, err := pinDir(dir)
		if err != nil {
			return err
		}
		defer opened.Close()
		dir = pinned
	}
	if j.Options.Record {
		if err := exportRecord(path, out); err != nil {
			return err
		}
	}
	// The blocking factor is tar's default. With a larger one, the user's tar would exit before it has read the padding,
	// and break the pipe.
	// ACLs and capabilities are extended attributes. SELinux labels are valid only on this node.
	tar := exec.CommandContext(ctx, "tar",
		"--create", "--file=-", "--format=posix", "--blocking-factor=20", "--numeric-owner",
		"--sparse", "--xattrs", "--xattrs-include=*",
		"--xattrs-exclude=security.selinux", "--xattrs-exclude="+createdAttribute,
		"--pax-option=delete=atime,delete=ctime", "--warning=none", "--no-unquote")
	tar.Args = append(tar.Args, names...)
	complaints := &head{}
	tar.Dir = dir
	tar.Env = []string{"LC_ALL=C"}
	tar.Stdout = out
	tar.Stderr = complaints
	// Exit code 1 without a message means that files changed while they were read. A caller that leaves the services
	// running uses Capture instead.
	err = tar.Run()
	onlyChanged := err != nil && tar.ProcessState.ExitCode() == 1 && len(*complaints) == 0
	if err != nil && !onlyChanged {
		return api.Unavailablef("cannot archive %s with GNU tar: %w: %s",
			path, err, strings.TrimSpace(string(*complaints)))
	}
	return nil
}

// head keeps the first 500 bytes that are written to it.
type head []byte

func (h *head) Write(b []byte) (int, error) {
	*h = append(*h, b[:min(len(b), 500-len(*h))]...)
	return len(b), nil
}

// stage extracts an archive to a staging directory and syncs it. It leaves nothing behind if it fails.
func stage(ctx context.Context, path, staging string, in io.Reader, o Options) (err error) {
	if free, _, err := disk.Space(filepath.Dir(path)); err == nil && o.Size > 0 && free-Reserve < o.Size {
		return api.Conflictf("not enough disk space for %s: %s needed, %s free",
			path, op.Bytes(o.Size+Reserve), op.Bytes(free)).
			WithHint("free up space, for example with `podman image prune --all`")
	}

	if !o.Continue {
		if err := os.Mkdir(staging, 0o755); err != nil {
			return err
		}
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(staging) // the next import tries again
		}
	}()
	// A container may be able to replace the directory by a link. Syncfs also reports only the errors since this Open.
	dir, err := os.OpenFile(staging, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return api.Conflictf("another command has discarded the files that were copied to %s so far", path).
			WithHint("try again")
	} else if err != nil {
		return err
	}
	defer dir.Close()
	if !o.Continue {
		if err := resemble(dir, path); err != nil {
			return err
		}
	}

	record, err := extract(ctx, pathOf(dir), in, o)
	if err != nil {
		return err
	}
	if o.Record && len(record) > 0 {
		if err := os.WriteFile(staging+stagedRecordSuffix, record, 0o600); err != nil {
			return err
		}
	}

	// The new files keep the volume's identity, so that its backups continue.
	staged := pathOf(dir) + "/."
	existing, statErr := os.Lstat(path)
	replacesFile := statErr == nil && !existing.IsDir()
	if o.File || replacesFile {
		staged = filepath.Join(pathOf(dir), filepath.Base(path))
	}
	setCreated(staged, cmp.Or(o.Created, created(path)))
	return os.NewSyscallError("sync "+staging, unix.Syncfs(int(dir.Fd())))
}

// resemble gives a new staging directory the owner and mode of the directory at path. An entry for "." in the archive
// overrides them.
func resemble(dir *os.File, path string) error {
	fd := int(dir.Fd())
	_ = unix.Fremovexattr(fd, "system.posix_acl_default") // inherited from the parent, if it has one
	_ = unix.Fremovexattr(fd, "system.posix_acl_access")
	var old unix.Stat_t
	if unix.Stat(path, &old) != nil || old.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil
	}
	return errors.Join(dir.Chown(int(old.Uid), int(old.Gid)), unix.Fchmod(fd, old.Mode&0o7777))
}

// commit replaces path with what was staged, and returns the new path of the previous contents if there were any.
func commit(path, staging string, o Options) (kept string, err error) {
	staged := staging
	old, err := os.Lstat(path)
	if o.IfMissing && err == nil {
		return "", os.RemoveAll(staging)
	}
	replacesFile := err == nil && !old.IsDir()
	if o.File || replacesFile {
		defer os.RemoveAll(staging)
		dir, err := os.OpenFile(staging, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		if err != nil {
			return "", err
		}
		defer dir.Close()
		staged = filepath.Join(pathOf(dir), filepath.Base(path))
		if info, err := os.Lstat(staged); err != nil || !info.Mode().IsRegular() {
			return "", api.Invalidf("%s is a single file, but the archive has no file of that name", path)
		}
	}

	// A plain rename replaces an empty directory, but it would also replace a file.
	hasContents := err == nil && (staged != staging || !isEmpty(path))
	if hasContents {
		kept = keptName(path)
		// In this order, the old contents never have the name of a staging directory, which is deleted without asking.
		if err = unix.Renameat2(unix.AT_FDCWD, staged, unix.AT_FDCWD, kept, unix.RENAME_NOREPLACE); err == nil {
			if err = unix.Renameat2(unix.AT_FDCWD, kept, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE); err != nil {
				_ = os.Rename(kept, staged) // lets the caller discard it
			}
		}
	} else if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = unix.Rename(staged, path)
	}
	if err != nil {
		return "", fmt.Errorf("replace %s: %w", path, err)
	}
	return kept, disk.SyncDir(filepath.Dir(path))
}

func keptName(path string) string {
	return path + oldSuffix + time.Now().UTC().Format("20060102T150405.000Z")
}

func isEmpty(path string) bool {
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.ReadDir(1)
	return errors.Is(err, io.EOF)
}

// stat measures path. It needs no privilege except to read all directories.
func stat(ctx context.Context, path string) (Usage, error) {
	u, _ := roomIn(filepath.Dir(path)) // the files can be measured without it
	u.Path = path
	u.Kept = siblings(path, oldSuffix)
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return u, nil
	} else if err != nil {
		return u, err
	}
	var sum [sha256.Size]byte
	taken := tally{linked: map[fileID]bool{}}
	err = walk(ctx, path, info, func(name string, st *syscall.Stat_t) {
		u.Bytes += min(st.Size, st.Blocks*512)
		taken.add(st)
		if modified := time.Unix(st.Mtim.Unix()); modified.After(u.Written) {
			u.Written = modified.UTC()
		}
		one := sha256.Sum256(fmt.Append(nil, name, st.Ino, st.Size, st.Ctim))
		subtle.XORBytes(sum[:], sum[:], one[:]) // independent of the order
	})
	u.Taken = taken.Space
	u.Exists = true
	u.File = !info.IsDir()
	u.Fingerprint = hex.EncodeToString(sum[:])
	u.Empty = info.IsDir() && isEmpty(path)
	u.Created = created(path)
	return u, err
}

// walk visits path and everything below it. Unlike filepath.Walk, it never holds a whole directory in memory.
func walk(ctx context.Context, path string, info fs.FileInfo, visit func(string, *syscall.Stat_t)) error {
	visit(path, info.Sys().(*syscall.Stat_t))
	if !info.IsDir() {
		return nil
	}
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) { // just removed by the service
		return nil
	} else if err != nil {
		return err
	}
	defer dir.Close()
	for ctx.Err() == nil {
		entries, err := dir.Readdir(64)
		if errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		for _, e := range entries {
			if err := walk(ctx, path+"/"+e.Name(), e, visit); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}
