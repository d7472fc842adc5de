package server

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/gofrs/flock"
	"github.com/google/renameio/v2"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// features are named, because a newer mkfs.ext4 would enable some that another node's older kernel refuses.
	features = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg," +
		"sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum"
	// A new image is all zeros, so its inode tables need no initialization in the background.
	mountOptions = "errors=remount-ro,noinit_itable"
	mountFlags   = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOATIME
	// growSlack is the end of a device that ext4 may leave unused, because it is too small for a block group.
	growSlack = 4 << 20
	// releaseTime is how long a step waits for the last user of an unmounted disk to let go.
	releaseTime = 3 * time.Second
)

// Step runs a privileged step in the host's mount namespace. Every step can be repeated after an interruption.
func Step(ctx context.Context, text string) error {
	var s step
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return fmt.Errorf("invalid step: %w", err)
	}
	switch {
	case s.Do == doInstall && s.Options != nil:
		return install(ctx, *s.Options)
	case s.Do == doUninstall:
		return uninstall(ctx)
	case s.Do == doDirSync:
		return answerDirSync(os.Stdin, os.Stdout)
	}
	err := checkID(s.ID)
	for _, d := range s.Dirs {
		err = errors.Join(err, checkName(d.Name))
	}
	if err != nil {
		return err
	}
	if s.Do == doMount || s.Do == doUnmount { // the step of an earlier daemon may still be running
		lock := flock.New(MountDir(s.ID) + ".lock")
		if _, err := lock.TryLockContext(ctx, redialEvery); err != nil {
			return err
		}
		defer lock.Close()
	}
	v, err := callWithRetry(ctx, request{Op: opView, ID: s.ID})
	switch _, damaged := readDamage(s.ID, v); {
	case err != nil:
		return err
	case s.Do == doMount:
		return ensureMounted(ctx, s.ID, v, s.Dirs, s.Force)
	case s.Do == doUnmount:
		return release(ctx, s.ID, v)
	case s.Do == doSync && damaged:
		return nil // it is not mounted, and a restore must be able to keep its state
	case v.Device == "" || v.Device != readMount(s.ID).Device:
		return errors.New("the disk is not mounted on this node")
	case s.Do == doSync:
		return syncFS(MountDir(s.ID))
	}
	return fmt.Errorf("invalid step %q", s.Do)
}

// callWithRetry sends a request that is safe to repeat, and waits out a restart of the service.
func callWithRetry(ctx context.Context, r request) (view, error) {
	for began := time.Now(); ; {
		v, err := call[view](ctx, r)
		if err == nil || time.Since(began) > redialTime || !wake.Sleep(ctx, redialEvery) {
			return v, err
		}
	}
}

// ensureMounted repairs and mounts a disk, grows its file system and creates its directories, as far as each is needed.
func ensureMounted(ctx context.Context, id string, v view, dirs []Dir, force bool) (err error) {
	m := readMount(id)
	d, _ := readDamage(id, v)
	switch {
	case !v.Serve:
		return nil
	case !force && time.Since(d.Failed).Abs() < repairPause:
		return errors.New(d.Failure)
	case v.Device == "" || v.Device != m.Device || m.Errors:
		// There is no working mount. Fail and detach whatever is left, so that two file systems never share the image.
		if v.Device == m.Device && m.Errors { // those of a failed device say nothing about the image
			if err := d.save(id); err != nil {
				return err
			}
		}
		if _, err := callWithRetry(ctx, request{Op: opFail, ID: id}); err != nil {
			return err
		}
		if err := unmount(id, true); err != nil {
			return err
		}
		if v, err = attach(ctx, id, force); err != nil {
			return fmt.Errorf("cannot mount the disk: %w", err)
		}
		m = mount{Device: v.Device}
	}

	if m.SyncEvery != v.Record.MaxLoss {
		if err := syncEvery(id, time.Duration(v.Record.MaxLoss)); err != nil {
			return err
		}
		m.SyncEvery = v.Record.MaxLoss
	}

	// A disk that cannot grow, or lacks one directory, is still useful.
	if err = grow(id, v.Size); err == nil {
		m.Size = v.Size
	}
	m.Dirs = nil
	for _, d := range dirs {
		if failed := makeDir(ctx, filepath.Join(MountDir(id), d.Name), d.From); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		m.Dirs = append(m.Dirs, d.Name)
	}
	text, _ := json.Marshal(m) // it has only plain fields
	return errors.Join(err, renameio.WriteFile(mountFile(id), text, 0o600, renameio.WithTempDir(mountRoot)))
}

// attach connects the service to a new loop device and mounts that. When the last mount is gone, the kernel frees the
// loop device and ends the FUSE connection.
func attach(ctx context.Context, id string, force bool) (view, error) {
	file, v, err := openFUSE(ctx, id)
	if err != nil {
		return v, err
	}
	loop, err := openLoop(file)
	file.Close()
	if err != nil {
		return v, fmt.Errorf("attach a loop device: %w", err)
	}
	defer loop.Close()

	size, err := fileSystemSize(loop)
	if err == nil && size == 0 && v.Record.Phase == state.Creating { // mkfs.ext4 writes the superblock last
		err = command(ctx, "mkfs.ext4", "-q", "-F", "-b", "4096", "-I", "256", "-i", strconv.Itoa(BytesPerFile),
			"-m", "0", "-O", features, "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=0", loop.Name())
	}
	if err != nil {
		return v, err
	}

	// Repair the file system if it is known to have errors, or if ext4 refuses it as corrupt.
	d, damaged := readDamage(id, v)
	if !damaged && !markedBad(loop) {
		err := mountLoop(ctx, id, loop)
		if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.EUCLEAN) && !errors.Is(err, unix.EBADMSG) {
			return v, err
		}
	}
	return v, repair(ctx, id, loop, d, force)
}

func mountLoop(ctx context.Context, id string, loop *os.File) error {
	if err := errors.Join(os.Symlink(loop.Name(), deviceLink(id)), os.Mkdir(MountDir(id), 0o700)); err != nil {
		return err
	}
	if err := mountWatched(ctx, id); err != nil {
		return errors.Join(fmt.Errorf("%w (for details, run dmesg)", err), unmount(id, false))
	}
	return nil
}

// openFUSE creates a FUSE file, hands its connection to the service, and opens it. The file has no path in any mount
// namespace, so no other program can block on it.
func openFUSE(ctx context.Context, id string) (*os.File, view, error) {
	connection, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, view{}, fmt.Errorf("open /dev/fuse: %w", err)
	}
	root, err := mountFUSE(connection)
	if err != nil {
		unix.Close(connection)
		return nil, view{}, fmt.Errorf("create a FUSE file: %w", err)
	}
	defer unix.Close(root)
	v, err := call[view](ctx, request{Op: opAttach, ID: id}, connection)
	unix.Close(connection) // only the service may keep the connection alive
	if err != nil {
		return nil, v, err
	}
	fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(root), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, v, fmt.Errorf("open the FUSE file: %w", err)
	}
	file := os.NewFile(uintptr(fd), "disk")
	if _, err := file.Stat(); err != nil { // the kernel learns the size
		return nil, v, errors.Join(err, file.Close())
	}
	return file, v, nil
}

func mountFUSE(connection int) (int, error) {
	config, err := unix.Fsopen("fuse", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(config)
	options := map[string]int{"fd": connection, "rootmode": 100600, "user_id": 0, "group_id": 0, "max_read": maxIO}
	for key, value := range options {
		err = errors.Join(err, unix.FsconfigSetString(config, key, strconv.Itoa(value)))
	}
	if err = errors.Join(err, unix.FsconfigCreate(config)); err != nil {
		return 0, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
}

func openLoop(file *os.File) (loop *os.File, err error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(file.Fd()), Size: pageSize}
	config.Info.Flags = unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO
	for range 100 { // another program may take the free device first
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		if loop, err = os.OpenFile("/dev/loop"+strconv.Itoa(number), os.O_RDWR, 0); err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}
		loop.Close()
		if !errors.Is(err, unix.EBUSY) {
			return nil, err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil, unix.EBUSY
}

// fileSystemSize returns the size in the device's ext4 superblock, or 0 if it has none.
func fileSystemSize(device *os.File) (int64, error) {
	super := make([]byte, 1024)
	_, err := device.ReadAt(super, 1024)
	if err != nil || binary.LittleEndian.Uint16(super[0x38:]) != unix.EXT4_SUPER_MAGIC {
		return 0, err
	}
	blocksHigh := int64(binary.LittleEndian.Uint32(super[0x150:]))
	blocksLow := int64(binary.LittleEndian.Uint32(super[4:]))
	return (blocksHigh<<32 | blocksLow) * pageSize, nil
}

// grow extends a mounted disk's loop device and file system to size.
func grow(id string, size int64) error {
	const resize = 0x40086610 // EXT4_IOC_RESIZE_FS
	loop, err := os.Open(deviceLink(id))
	if err != nil {
		return err
	}
	defer loop.Close()
	if have, err := fileSystemSize(loop); err != nil || have > size-growSlack {
		return err
	}
	root, err := os.Open(MountDir(id))
	if err != nil {
		return err
	}
	defer root.Close()
	blocks := uint64(size / pageSize)
	if err = unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_CAPACITY, 0); err == nil {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, root.Fd(), resize, uintptr(unsafe.Pointer(&blocks)))
		if errno != 0 {
			err = errno
		}
	}
	if err != nil {
		return fmt.Errorf("cannot grow the file system to %d MiB: %w", size>>20, err)
	}
	return nil
}

// syncEvery starts a loop that syncs a disk, and ends the previous loop. A shell costs less memory than this binary.
func syncEvery(id string, every time.Duration) error {
	const loop = `while sleep "$1" && read -r token <"$2.sync" && [ "$token" = "$3" ] && sync -f "$2"; do :; done 2>/dev/null`
	token := rand.Text()
	err := renameio.WriteFile(MountDir(id)+".sync", []byte(token+"\n"), 0o600, renameio.WithTempDir(mountRoot))
	if err != nil || every == 0 {
		return err
	}
	seconds := strconv.FormatFloat(max(every, time.Second).Seconds(), 'f', -1, 64)
	command := []string{"/bin/sh", "-c", loop, "sh", seconds, MountDir(id), token}
	return unit.Start("piccolo-disk-flush", "Sync Piccolo's disk "+id, command)
}

func syncFS(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return fmt.Errorf("sync %s: %w", path, err)
	}
	return nil
}

// makeDir creates a missing directory, as a copy of from if that is set.
func makeDir(ctx context.Context, path, from string) error {
	_, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && from != "":
		err = copyTree(ctx, from, path)
	case errors.Is(err, fs.ErrNotExist):
		err = os.Mkdir(path, 0o755)
	}
	if err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(path)) // also if it exists: an interrupted step may not have synced it
}

// copyTree copies from to the path to, which appears only when the copy is whole and synced.
func copyTree(ctx context.Context, from, to string) error {
	staged := filepath.Join(filepath.Dir(to), "."+filepath.Base(to)+".copying")
	defer os.RemoveAll(staged)
	resolved, err := filepath.EvalSymlinks(from)
	if err = errors.Join(err, os.RemoveAll(staged)); err == nil {
		err = command(ctx, "cp", "-a", "--no-target-directory", "--", resolved, staged)
	}
	if err == nil {
		err = syncFS(filepath.Dir(to))
	}
	if err != nil {
		return fmt.Errorf("cannot copy %s: %w", from, err)
	}
	return os.Rename(staged, to)
}

// release unmounts a disk. Its containers are killed if the device has failed. Otherwise they must have stopped.
func release(ctx context.Context, id string, v view) (err error) {
	if v.Device == "" {
		return unmount(id, true)
	}
	if v.Serve && v.Device == readMount(id).Device {
		return nil // the daemon's view was outdated
	}
	for began := time.Now(); v.Device != "" && err == nil; v, err = callWithRetry(ctx, request{Op: opView, ID: id}) {
		if time.Since(began) > releaseTime {
			return fmt.Errorf("cannot unmount the disk: a container or another process is still using %s", MountDir(id))
		}
		if len(containerProcesses(id)) == 0 {
			if err := unmount(id, false); err != nil {
				return err
			}
		}
		wake.Sleep(ctx, redialEvery)
	}
	return errors.Join(err, unmount(id, false))
}

// unmount detaches a disk from the host, and optionally kills its containers, which have mounts of their own.
func unmount(id string, kill bool) error {
	if err := os.RemoveAll(mountFile(id)); err != nil {
		return err
	}
	// Podman must unmount its own bind mounts, which it does when a container exits. If one vanished, Podman would
	// still count it as mounted, and start the next container on the empty directory below.
	if err := unix.Unmount(MountDir(id), unix.MNT_DETACH); err != nil && err != unix.EINVAL && err != unix.ENOENT {
		return fmt.Errorf("unmount %s: %w", MountDir(id), err)
	}
	if kill {
		for _, pid := range containerProcesses(id) {
			_ = unix.Kill(pid, unix.SIGKILL) // it may have exited
		}
	}
	// Removing the mount point also detaches the disk from containers that mount the host's whole tree.
	for _, path := range []string{deviceLink(id), MountDir(id) + ".sync", MountDir(id)} {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// mountsOf returns the mounts of a disk that a process sees.
func mountsOf(pid, id string) []*mountinfo.Info {
	f, err := os.Open("/proc/" + pid + "/mountinfo")
	if err != nil {
		return nil // the process has exited
	}
	defer f.Close()
	onlyThisDisk := func(m *mountinfo.Info) (skip, stop bool) { return m.Source != deviceLink(id), false }
	mounts, _ := mountinfo.GetMountsFromReader(f, onlyThisDisk)
	return mounts
}

// containerProcesses returns the processes of the containers that mount a directory of the disk. It leaves out those
// that see the disk only as a part of the host's tree, such as a monitoring agent.
func containerProcesses(id string) (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		groups, _ := os.ReadFile("/proc/" + e.Name() + "/cgroup") // the process may have exited
		if !strings.Contains(string(groups), "/libpod-") || strings.Contains(string(groups), "/libpod-conmon-") {
			continue
		}
		mounts := mountsOf(e.Name(), id)
		if len(mounts) > 0 && !slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Root == "/" }) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// uninstall unmounts every disk and removes the units. At shutdown, systemd stops the containers gracefully.
func uninstall(ctx context.Context) error {
	system, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // fails in most states
	shutdown := strings.Contains(string(system), "stopping")
	sources, err := filepath.Glob(deviceLink("*"))
	for _, path := range sources {
		id := strings.TrimSuffix(filepath.Base(path), ".dev")
		err = errors.Join(err, unmount(id, !shutdown))
		if shutdown { // it can kill Podman's cleanup, and Podman resets its mount counts at the next boot
			for _, m := range mountsOf("self", id) {
				_ = unix.Unmount(m.Mountpoint, unix.MNT_DETACH) // Podman may have been faster
			}
		}
	}
	for name := range unitTexts() {
		err = errors.Join(err, os.RemoveAll(unitDir+name))
	}
	return err
}
