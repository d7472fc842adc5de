package podman

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Log files are read directly rather than through Podman. When Podman's follower reaches EOF in the middle of a
// line, it skips everything that is written before its next poll.

const (
	// maxRecord limits the length of a line in a log file. conmon writes at most 8 KiB of text per line.
	maxRecord = 64 << 10
	// tailSpan is the initial number of bytes searched for the last lines of a file.
	tailSpan = 64 << 10
)

// stateChecks lists the delays between checks for a container's exit after its log file is closed. conmon closes the
// file a few milliseconds before Podman learns of the exit, and also on rotation.
var stateChecks = []time.Duration{
	20 * time.Millisecond,
	100 * time.Millisecond,
	500 * time.Millisecond,
	2 * time.Second,
}

// followFile delivers the records of a log until the container exits.
func (e *Engine) followFile(ctx context.Context, id string, log *logFile) error {
	changes, err := watchLog(log.path)
	if err != nil {
		return err
	}
	defer changes.Close()
	defer context.AfterFunc(ctx, func() { changes.Close() })()
	if err := log.readStored(); err != nil {
		return err
	}
	// The container may have exited before the watch began.
	for until, checks, due := log.opts.Until, stateChecks, time.Now(); ; {
		ended := !until.IsZero() && time.Now().After(until)
		if !due.IsZero() && !time.Now().Before(due) {
			source, err := e.logSource(ctx, id)
			if unless(err, ErrNotFound) != nil {
				return err
			}
			ended = ended || !source.running
			due = time.Time{}
			if len(checks) > 0 {
				due = time.Now().Add(checks[0])
				checks = checks[1:]
			}
		}
		deadline := due
		if ended {
			deadline = time.Now()
		} else if due.IsZero() || !until.IsZero() && until.Before(due) {
			deadline = until
		}
		before := changes.rotations
		closed, err := changes.wait(deadline)
		if err == nil {
			err = log.catchUp(changes.rotations)
		}
		switch {
		case err != nil, ended:
			return err
		case closed:
			due = time.Now().Add(stateChecks[0])
			checks = stateChecks[1:]
		case changes.rotations > before: // conmon is alive, so Podman can sleep on
			due = time.Time{}
		}
	}
}

// logFile reads conmon's log format: "TIME STREAM F TEXT" ends a line, and P in place of F marks a partial line.
type logFile struct {
	path string
	// rotated is the part of the log before file, or nil.
	file, rotated *os.File
	from          *bufio.Reader
	rest          []byte // incomplete record
	// rotations counts the files that followed the first one.
	rotations int
	last      time.Time // of the last record
	opts      LogOptions
	take      func(Stream, io.Reader) error
}

// openLog opens a log file. It returns nil if the log must be read through Podman.
func openLog(path string, opts LogOptions, take func(Stream, io.Reader) error) *logFile {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	return &logFile{
		path:    path,
		file:    file,
		rotated: openRotated(file),
		from:    bufio.NewReader(file),
		last:    time.Now(),
		opts:    opts,
		take:    take,
	}
}

func (l *logFile) close() {
	l.file.Close()
	l.rotated.Close()
}

// readStored delivers the records that the log already has, or its last opts.Tail lines.
func (l *logFile) readStored() error {
	missing, err := seekTail(l.file, l.opts.Tail)
	if err == nil && l.rotated != nil && (l.opts.Tail == 0 || missing > 0) {
		if _, err = seekTail(l.rotated, missing); err == nil {
			err = l.readFrom(l.rotated)
		}
	}
	l.rotated.Close() // frees its memory after the next rotation
	if err != nil {
		return err
	}
	return l.readFrom(l.file)
}

func (l *logFile) readFrom(file *os.File) error {
	l.rest = l.rest[:0]
	l.from.Reset(file)
	return l.read()
}

// read delivers the records written since the last call.
func (l *logFile) read() error {
	for {
		record, err := l.next()
		if record == nil || err != nil {
			return err
		}
		if err := l.deliver(record); err != nil {
			return err
		}
	}
}

// next returns the next complete record, or nil if there is none yet.
func (l *logFile) next() ([]byte, error) {
	for {
		piece, err := l.from.ReadSlice('\n')
		l.rest = append(l.rest, piece...)
		switch {
		case err == nil:
			record := l.rest
			l.rest = l.rest[:0]
			return record, nil
		case errors.Is(err, io.EOF):
			return nil, nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return nil, err
		case len(l.rest) > maxRecord:
			return nil, fmt.Errorf("%w: %s is not a container log", ErrBadAnswer, l.file.Name())
		}
	}
}

// deliver passes a record to take in Podman's format: "TIME TEXT", with a newline unless the line is partial. It skips
// corrupt records, which a power cut can leave.
func (l *logFile) deliver(record []byte) error {
	stamp, rest, _ := bytes.Cut(record, []byte(" "))
	stream, rest, _ := bytes.Cut(rest, []byte(" "))
	kind, text, found := bytes.Cut(rest, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if !found || err != nil {
		return nil
	}
	tooLate := !l.opts.Until.IsZero() && at.After(l.opts.Until)
	if at.Before(l.opts.Since) || tooLate {
		return nil
	}
	l.last = at
	if string(kind) == "P" {
		text = bytes.TrimSuffix(text, []byte("\n"))
	}
	return l.take(Stream(stream), io.MultiReader(bytes.NewReader(record[:len(stamp)+1]), bytes.NewReader(text)))
}

// catchUp delivers the new records, and continues in the new file if conmon has rotated the log. If the log has been
// rotated more often than the reader has switched files, it reports a gap.
func (l *logFile) catchUp(rotations int) error {
	next, err := os.Open(l.path)        // first, because delivering may take long
	if errors.Is(err, os.ErrNotExist) { // the container is being removed
		return l.read()
	} else if err != nil {
		return err
	}
	if sameFile(next, l.file) {
		next.Close()
		next = nil
	} else {
		l.rotations++
	}
	if err = l.read(); err == nil && l.rotations < rotations {
		l.rotations = rotations
		const gap = " gap: lines are missing: the container wrote faster than its log was read\n"
		err = l.take(StreamGap, strings.NewReader(l.last.Format(time.RFC3339Nano)+gap))
	}
	if next == nil {
		return err
	}
	l.file.Close()
	l.file = next
	if err != nil {
		return err
	}
	return l.readFrom(next)
}

func sameFile(a, b *os.File) bool {
	first, err := a.Stat()
	second, err2 := b.Stat()
	return err == nil && err2 == nil && os.SameFile(first, second)
}

// seekTail seeks to the given number of lines before the end, or to the start if lines is 0. It returns the number of
// lines that the file lacks.
func seekTail(file *os.File, lines int) (missing int, err error) {
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	start := int64(0)
	for span := int64(tailSpan); lines > 0; span *= 4 {
		from := max(0, size-span)
		ends, err := lineEnds(io.NewSectionReader(file, from, size-from), lines+1)
		if err != nil {
			return 0, err
		}
		if len(ends) > lines {
			start = from + ends[0]
		}
		missing = max(0, lines-len(ends))
		if len(ends) > lines || from == 0 {
			break
		}
	}
	_, err = file.Seek(start, io.SeekStart)
	return missing, err
}

// lineEnds returns the end offsets of the last lines in part. most limits their number.
func lineEnds(part io.Reader, most int) ([]int64, error) {
	var ends []int64
	at := int64(0)
	from := bufio.NewReaderSize(part, maxRecord)
	for {
		record, err := from.ReadSlice('\n')
		at += int64(len(record))
		switch {
		case errors.Is(err, io.EOF):
			return ends, nil
		case err != nil && !errors.Is(err, bufio.ErrBufferFull):
			return nil, err
		}
		if f := bytes.SplitN(record, []byte(" "), 4); err == nil && len(f) == 4 && string(f[2]) == "F" {
			ends = append(ends, at)
			ends = ends[max(0, len(ends)-most):]
		}
	}
}

// logChanges reports changes to a log file. It watches the directory, because conmon replaces the file when it is full.
type logChanges struct {
	*os.File
	name      string
	events    []byte
	rotations int
}

func watchLog(path string) (*logChanges, error) {
	fd, err := newInotify()
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", path, err)
	}
	c := &logChanges{File: os.NewFile(uintptr(fd), "inotify"), name: filepath.Base(path), events: make([]byte, 16<<10)}
	if _, err := addWatch(fd, filepath.Dir(path), inModify|inCloseWrite|inMovedTo|inDelete); err != nil {
		c.Close()
		return nil, fmt.Errorf("watch %s: %w", path, err)
	}
	return c, nil
}

// wait blocks until the file changes or the deadline, if any, is reached. closed is true if the writer may have exited.
func (c *logChanges) wait(deadline time.Time) (closed bool, err error) {
	if err := c.SetReadDeadline(deadline); err != nil {
		return false, err
	}
	for changed := false; !changed; {
		n, err := c.Read(c.events)
		if changed = errors.Is(err, os.ErrDeadlineExceeded); changed {
			n = c.readQueued()
		} else if err != nil {
			return false, err
		}
		for mask, name := range inotifyEvents(c.events[:n]) {
			switch own := name == c.name; {
			case own && mask&inMovedTo != 0:
				closed = false
				c.rotations++
			case own && mask&inCloseWrite != 0, mask&(inDelete|inOverflow) != 0:
				closed = true // conmon deletes one of its own files after it reports the exit to Podman
			case !own:
				continue
			}
			changed = true
		}
	}
	return closed, nil
}

// readQueued reads the events that have already arrived. Read does not do that after its deadline.
func (c *logChanges) readQueued() (n int) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), c.events) })
	}
	return max(n, 0)
}
