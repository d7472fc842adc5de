package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// SQLite commits by deleting its journal, and by default does not sync that, so a failover would undo the commit. A
// directory with such a journal therefore gets ext4's dirsync attribute. SQLite syncs several times between writing and
// deleting the journal, and the service holds those flushes until the attribute is set.
const (
	dirSyncSocket = "/run/piccolo-disk-dirsync.sock"
	dirSyncFlag   = 0x10000 // FS_DIRSYNC_FL
	// maxDirs limits the directories that the service remembers for one disk.
	maxDirs = 1024
)

// handle identifies a directory to open_by_handle_at: its type, followed by its bytes.
type handle []byte

// dirSyncRequest is what the service sends to the step.
type dirSyncRequest struct {
	ID   string   `json:"id"`
	Dirs []handle `json:"dirs"`
}

// journalWatch finds the directories of one mounted disk in which SQLite writes a journal.
type journalWatch struct {
	// events is the fanotify group. The kernel queues an event before the write returns, and so before its flush.
	events *os.File
	// set gives directories the attribute. The service cannot do that itself, because it must never
	// wait for its own disk.
	set    func([]handle) error
	logger *slog.Logger

	// mu serializes the flushes.
	mu      sync.Mutex
	buf     [pageSize]byte
	known   map[string]bool
	pending []handle
	// result is nil unless a call of set is outstanding.
	result chan error
}

func newJournalWatch(id string, events *os.File, logger *slog.Logger) *journalWatch {
	set := func(dirs []handle) error { return requestDirSync(dirSyncRequest{id, dirs}) }
	return &journalWatch{events: events, set: set, logger: logger.With("disk", id), known: map[string]bool{}}
}

// beforeFlush returns when every directory with a journal has the attribute. The wait is limited, because the step may
// itself be waiting for this flush. The commit's next flush then waits again.
func (w *journalWatch) beforeFlush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readEvents()
	for w.result != nil || len(w.pending) > 0 {
		if w.result == nil {
			dirs := w.pending
			result := make(chan error, 1)
			w.pending = nil
			w.result = result
			go func() { result <- w.set(dirs) }()
		}
		select {
		case err := <-w.result:
			w.result = nil
			if err != nil {
				w.logger.Warn("cannot set dirsync on a directory; a power cut may undo SQLite's last commit there",
					"error", err)
				clear(w.known) // the next write to a journal tries again
			}
		case <-time.After(stuckTime):
			return
		}
	}
}

// readEvents adds the directories of newly written journals to pending.
func (w *journalWatch) readEvents() {
	// An event's metadata is followed by a header, the file system's ID, the directory's handle and the file's name.
	const handleAt = unix.FAN_EVENT_METADATA_LEN + 4 + 8
	for queued, _ := unix.IoctlGetInt(int(w.events.Fd()), unix.TIOCINQ); queued > 0; { // counts only the metadata
		n, err := unix.Read(int(w.events.Fd()), w.buf[:])
		if err != nil {
			return
		}
		for rest := w.buf[:n]; len(rest) > 0; queued -= unix.FAN_EVENT_METADATA_LEN {
			event := rest[:binary.NativeEndian.Uint32(rest)]
			rest = rest[len(event):]
			if len(event) <= handleAt {
				continue
			}
			nameAt := handleAt + 8 + binary.NativeEndian.Uint32(event[handleAt:])
			dir := event[handleAt+4 : nameAt]
			isJournal := bytes.Contains(event[nameAt:], []byte("-journal\x00"))
			if isJournal && !w.known[string(dir)] {
				if len(w.known) >= maxDirs {
					clear(w.known)
				}
				w.known[string(dir)] = true
				w.pending = append(w.pending, slices.Clone(dir))
			}
		}
	}
}

// requestDirSync has systemd start the step, so it also works without the daemon.
func requestDirSync(r dirSyncRequest) error {
	conn, err := net.Dial("unix", dirSyncSocket)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(callTimeout)) // fails only if the connection is closed
	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return err
	}
	var failure string
	if err := json.NewDecoder(conn).Decode(&failure); err != nil || failure == "" {
		return err
	}
	return errors.New(failure)
}

// watchJournals makes the disk's device use a fanotify group.
func (k *keeper) watchJournals(events *os.File) error {
	_, d := k.engineAndDevice()
	if d == nil || !exists(dirSyncSocket) {
		return errors.New("the disk is not attached, or its units are outdated")
	}
	d.using.RLock()
	defer d.using.RUnlock()
	if d.memory == nil || d.journals.Load() != nil {
		return errors.New("the disk was detached, or is already watched")
	}
	if err := storeDescriptor(journalsPrefix+d.name, events); err != nil {
		return err
	}
	atomicWord(d.memory, formatAt).Store(watchedFormat)
	d.journals.Store(newJournalWatch(k.id, events, k.logger))
	return nil
}

// The rest runs in the privileged steps.

// newEvents creates a fanotify group. Its queue needs no limit: a flush follows every write within seconds,
// and empties it.
func newEvents() (int, error) {
	return unix.FanotifyInit(unix.FAN_CLOEXEC|unix.FAN_NONBLOCK|unix.FAN_REPORT_DFID_NAME|unix.FAN_UNLIMITED_QUEUE, 0)
}

// reportWrites subscribes to writes instead of new files, because SQLite reuses a journal that a crash has left empty.
func reportWrites(events int, root string) error {
	return unix.FanotifyMark(events, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, unix.FAN_MODIFY, unix.AT_FDCWD, root)
}

// mountWatched mounts a disk, and has the service watch it for journals. If the kernel or the service cannot do that,
// all directories are synced instead.
func mountWatched(ctx context.Context, id string) error {
	events, err := newEvents()
	if err == nil {
		defer unix.Close(events)
		_, err = call[view](ctx, request{Op: opWatch, ID: id}, events)
	}
	if err != nil {
		return unix.Mount(deviceLink(id), MountDir(id), "ext4", mountFlags|unix.MS_DIRSYNC, mountOptions)
	}
	if err := unix.Mount(deviceLink(id), MountDir(id), "ext4", mountFlags, mountOptions); err != nil {
		return err
	}
	if err := reportWrites(events, MountDir(id)); err != nil {
		return errors.New("fanotify: " + err.Error()) // not wrapped: EINVAL would start a repair
	}
	return nil
}

// answerDirSync executes one request of the service.
func answerDirSync(in io.Reader, out io.Writer) error {
	var r dirSyncRequest
	if err := json.NewDecoder(in).Decode(&r); err != nil {
		return err
	}
	if err := checkID(r.ID); err != nil {
		return err
	}
	failure := ""
	if err := eachDir(MountDir(r.ID), r.Dirs, setDirSync); err != nil {
		failure = err.Error()
	}
	// The syncs save any commit that the service could not hold back. They need a flush, so they must follow the reply.
	return errors.Join(json.NewEncoder(out).Encode(failure), eachDir(MountDir(r.ID), r.Dirs, unix.Fsync))
}

// eachDir calls do for the directories of a mounted file system that still exist.
func eachDir(mount string, dirs []handle, do func(fd int) error) error {
	root, err := os.Open(mount)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, h := range dirs {
		if len(h) < 4 {
			return errors.New("invalid file handle")
		}
		name := unix.NewFileHandle(int32(binary.NativeEndian.Uint32(h)), h[4:])
		fd, failed := unix.OpenByHandleAt(int(root.Fd()), name, unix.O_DIRECTORY|unix.O_CLOEXEC)
		if failed == nil {
			failed = errors.Join(do(fd), unix.Close(fd))
		}
		if failed != unix.ESTALE {
			err = errors.Join(err, failed)
		}
	}
	return err
}

func setDirSync(fd int) error {
	flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
	if err != nil || flags&dirSyncFlag != 0 {
		return err
	}
	return unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags|dirSyncFlag))
}
