package podman

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxMemoryLogs limits the logs in a LogDir. Each has two files of up to 1.25 times its size limit, which is a
	// logShare of the file system and at most maxMemoryLog. Together they leave over a third of the file system free.
	maxMemoryLogs = 64
	logShare      = 256
	maxMemoryLog  = 1 << 20
	// createTime is how long the directory of a new log is kept without a container.
	createTime = time.Minute
)

// When a log reaches its size limit, conmon replaces it with an empty file. A second link, heldSuffix, keeps the full
// file, which is then renamed to rotatedSuffix.
const (
	logName       = "ctr.log"
	heldSuffix    = ".held"
	rotatedSuffix = ".1"
)

// LogDir keeps containers' logs in a directory on a tmpfs, where they do not wear an SD card. Each log has a
// subdirectory, which must exist while its container runs: conmon exits if it cannot rotate the log. Hidden entries are
// left alone. A LogDir is safe for concurrent use.
type LogDir struct {
	path string

	mu sync.Mutex
	// assigned holds the time of each Assign whose container has not started yet, by log file.
	assigned map[string]time.Time
	// events is an inotify instance, or nil before the first log. watched holds the logs that it watches.
	events  *os.File
	fd      int
	watched map[string]bool
	closed  bool
	holder  sync.WaitGroup
}

// NewLogDir returns a LogDir for the directory at path, and resumes keeping the rotated parts of the logs in it.
func NewLogDir(path string) *LogDir {
	d := &LogDir{path: path, assigned: map[string]time.Time{}, watched: map[string]bool{}}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, log := range d.logs() {
		if !isHeld(log) { // it may have been rotated more than once, and readers must not join the parts
			_ = os.Remove(log + heldSuffix)
			_ = os.Remove(log + rotatedSuffix)
		}
		_ = d.watch(log) // conmon's limit still applies
	}
	return d
}

// Close stops keeping rotated parts. The logs remain.
func (d *LogDir) Close() {
	d.mu.Lock()
	d.closed = true
	d.events.Close()
	d.mu.Unlock()
	d.holder.Wait()
}

// Has reports whether a container's log is in d.
func (d *LogDir) Has(c Container) bool { return filepath.Dir(filepath.Dir(c.LogFile)) == d.path }

// logs returns the paths of the log files, which need not exist.
func (d *LogDir) logs() (paths []string) {
	entries, _ := os.ReadDir(d.path)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") { // no container's name does
			paths = append(paths, filepath.Join(d.path, e.Name(), logName))
		}
	}
	return paths
}

// limit returns the size at which a log is rotated.
func (d *LogDir) limit() (int64, error) {
	var s unix.Statfs_t
	err := unix.Statfs(d.path, &s)
	share := int64(s.Blocks) * int64(s.Bsize) / logShare
	return min(cmp.Or(share, maxMemoryLog), maxMemoryLog), os.NewSyscallError("statfs", err)
}

// Assign makes a new container log to d, unless s selects a driver or a path. If it fails, s is unchanged.
func (d *LogDir) Assign(s *Spec) error {
	if s.LogDriver != "" || s.LogOptions["path"] != "" {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.logs()) >= maxMemoryLogs {
		return fmt.Errorf("%s already has %d logs", d.path, maxMemoryLogs)
	}
	log := filepath.Join(d.path, s.Name+"."+rand.Text()[:8], logName)
	if err := os.MkdirAll(filepath.Dir(log), 0o700); err != nil {
		return err
	}
	size, err := d.limit()
	if err != nil {
		return err
	}
	d.assigned[log] = time.Now()
	s.LogDriver = "k8s-file"
	s.LogOptions = map[string]string{"path": log, "max-size": strconv.FormatInt(size, 10)}
	return nil
}

// Prepare must be called before each start of a container. It creates the log, which a reboot erases. It also rotates
// the log, because conmon counts only the bytes of one run, and a container that keeps crashing would fill the memory.
func (d *LogDir) Prepare(c Container) error {
	if !d.Has(c) {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	log := c.LogFile
	delete(d.assigned, log)
	if err := os.MkdirAll(filepath.Dir(log), 0o700); err != nil {
		return err
	}
	size, err := d.limit()
	if err != nil {
		return err
	}
	if info, err := os.Stat(log); err != nil || info.Size() > size/4 {
		_ = hold(log) // fails if there is no log
		empty, err := os.OpenFile(log+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		if err := errors.Join(os.Rename(empty.Name(), log), empty.Close()); err != nil { // closed last, as by an exit
			return err
		}
	}
	return d.watch(log)
}

// watch holds a log now and after each rotation. The caller holds mu.
func (d *LogDir) watch(log string) (err error) {
	if d.closed {
		return nil
	}
	if d.events == nil {
		if d.fd, err = newInotify(); err != nil {
			return fmt.Errorf("watch %s: %w", log, err)
		}
		d.events = os.NewFile(uintptr(d.fd), "inotify")
		d.holder.Go(d.holdRotated)
	}
	if _, err := addWatch(d.fd, filepath.Dir(log), inMovedTo); err != nil {
		return fmt.Errorf("watch %s: %w", log, err)
	}
	d.watched[log] = true
	return hold(log)
}

// holdRotated holds the new file after each rotation, until d is closed.
func (d *LogDir) holdRotated() {
	events := make([]byte, 4<<10)
	for {
		if _, err := d.events.Read(events); err != nil {
			return
		}
		d.mu.Lock()
		for log := range d.watched {
			_ = hold(log) // a failure loses only older lines
		}
		d.mu.Unlock()
	}
}

func isHeld(log string) bool {
	current, err := os.Stat(log)
	held, err2 := os.Stat(log + heldSuffix)
	return err == nil && err2 == nil && os.SameFile(current, held)
}

func hold(log string) error {
	if isHeld(log) {
		return nil
	}
	if err := os.Rename(log+heldSuffix, log+rotatedSuffix); unless(err, fs.ErrNotExist) != nil {
		return err
	}
	return os.Link(log, log+heldSuffix)
}

// openRotated opens the part of a log that precedes current, or returns nil.
func openRotated(current *os.File) *os.File {
	for _, suffix := range []string{heldSuffix, rotatedSuffix} { // the first if it has not been renamed yet
		part, err := os.Open(current.Name() + suffix)
		if err == nil && !sameFile(part, current) && isAt(current, current.Name()) { // otherwise part may be newer
			return part
		}
		part.Close()
	}
	return nil
}

func isAt(file *os.File, path string) bool {
	opened, err := file.Stat()
	named, err2 := os.Stat(path)
	return err == nil && err2 == nil && os.SameFile(opened, named)
}

// Sweep deletes the logs of removed containers. known may be outdated, so it confirms each removal with inspect.
func (d *LogDir) Sweep(
	ctx context.Context, known []Container, inspect func(ctx context.Context, name string) (Container, error),
) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.assigned, func(_ string, at time.Time) bool { return time.Since(at) > createTime })
	for _, log := range d.logs() {
		if slices.ContainsFunc(known, func(c Container) bool { return c.LogFile == log }) {
			delete(d.assigned, log)
			continue
		}
		if _, creating := d.assigned[log]; creating {
			continue
		}
		dir := filepath.Dir(log)
		c, err := inspect(ctx, strings.TrimSuffix(filepath.Base(dir), filepath.Ext(dir)))
		switch err = unless(err, ErrNotFound); {
		case answered(err), c.LogFile == log:
			continue
		case err != nil:
			return err
		}
		delete(d.watched, log)
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

// Tail delivers the last lines of a log in d, without calling Podman.
func (d *LogDir) Tail(c Container, lines int, deliver func(LogLine) error) error {
	a := assembler{open: map[Stream]*openLine{}, deliver: deliver}
	log := openLog(c.LogFile, LogOptions{Tail: lines}, a.readRecord)
	if log == nil { // erased by a reboot
		return nil
	}
	defer log.close()
	if err := log.readStored(); err != nil {
		return err
	}
	return a.flush()
}
