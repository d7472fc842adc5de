package podman

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// MaxLogLine is the most bytes of one LogLine; a longer line comes in several.
const MaxLogLine = 32 << 10

// maxTail is the largest LogOptions.Tail that is passed on. Podman allocates for that many lines, however short the log is.
const maxTail = 100_000

// LogOptions say which lines of a container's output are wanted.
type LogOptions struct {
	Follow bool // go on until the container ends
	Tail   int  // only so many last lines of what is there; 0, or more than 100,000: all
	// Since and Until bound the time of the lines; zero: no bound. Podman before 5.8 knows whole seconds.
	Since, Until time.Time
}

// LogLine is one line of a container's output.
type LogLine struct {
	Time   time.Time // in UTC; from Podman before 5.8 in whole seconds
	Stream Stream
	Text   string // without the end of the line; not always UTF-8
	// Partial: the line goes on in the next LogLine of the same stream.
	Partial bool
}

// Logs gives what a container has written, in order, to deliver, until there is no more; with Follow until
// the container has ended or ctx does. An error of deliver ends it and is returned as it is. Errors also
// match ErrNotFound, ErrNoLogs, ErrRejected, ErrDown, or the context's.
func (e *Engine) Logs(ctx context.Context, id string, opts LogOptions, deliver func(LogLine) error) error {
	op := "read the logs of container " + id
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if opts.Tail > maxTail {
		opts.Tail = 0
	}
	var source logSource
	if opts.Follow {
		var err error
		if source, err = e.logSource(ctx, id); err != nil {
			return err
		}
		opts.Follow = source.running
	}
	lines := assembler{open: map[Stream]*openLine{}, deliver: deliver}
	var err error
	if file := source.open(); file != nil {
		err = e.followFile(ctx, id, file, opts, lines.readRecord)
	} else {
		for again := true; again; {
			again = false
			began := time.Now()
			answer, refused := e.openLogs(ctx, op, id, opts, source, &lines)
			switch {
			case errors.Is(refused, ErrNoAddress): // so does Podman 4.3 put it that the journal has nothing of the container
			case refused != nil:
				return refused
			default:
				err = readFrames(answer, lines.readRecord)
				answer.Close()
			}
			if err == nil && opts.Follow && source.driver == "journald" && !lines.some {
				again, opts.Follow = true, e.awaitJournal(ctx, id, began)
			}
		}
	}
	var own *deliveryError
	switch {
	case errors.As(err, &own):
		return own.error
	case ctx.Err() != nil:
		return fmt.Errorf("%s: %w", op, ctx.Err())
	case errors.Is(err, errStreamEnded):
		return classify(ctx, op+" on "+e.socket, err)
	case err != nil:
		return fmt.Errorf("%s: %w", op, err)
	}
	return lines.flush()
}

// untilFirstLine is how long a followed container may be silent: Podman before 5.3 answers with its first line.
const untilFirstLine = math.MaxInt64

// openLogs asks Podman for a container's output.
func (e *Engine) openLogs(ctx context.Context, op, id string, opts LogOptions, source logSource, lines *assembler) (io.ReadCloser, error) {
	begin := e.limits.Call
	if opts.Follow {
		begin = untilFirstLine
	}
	if opts.Follow && source.driver == "journald" && !opts.Since.IsZero() {
		version, err := e.Version(ctx)
		if err != nil {
			return nil, err
		}
		if sinceEndsFollowing(version) {
			lines.since, opts.Since = opts.Since.Truncate(time.Second), time.Time{}
		}
	}
	query := url.Values{"stdout": {"true"}, "stderr": {"true"}, "timestamps": {"true"}, "follow": {strconv.FormatBool(opts.Follow)}}
	if opts.Tail > 0 {
		query.Set("tail", strconv.Itoa(opts.Tail))
	}
	for name, at := range map[string]time.Time{"since": opts.Since, "until": opts.Until} {
		if !at.IsZero() {
			query.Set(name, at.UTC().Format(time.RFC3339Nano))
		}
	}
	return e.streamWithin(ctx, request{op: op, path: "/containers/%s/logs", values: []string{id}, query: query}, begin)
}

// sinceEndsFollowing reports whether this Podman, asked for the newer lines of a journal, does not see that the
// container runs, and ends at once: before 4.4 it looks for the start among the lines that it reads.
func sinceEndsFollowing(version string) bool {
	return slices.ContainsFunc([]string{"4.0.", "4.1.", "4.2.", "4.3."}, func(old string) bool { return strings.HasPrefix(version, old) })
}

// awaitJournal waits for a followed container that runs to write its next line, and reports whether it still runs.
// Podman before 4.4 ends at once when the journal has none of its lines any more.
func (e *Engine) awaitJournal(ctx context.Context, id string, since time.Time) bool {
	source, err := e.logSource(ctx, id)
	if err != nil || !source.running {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// systemd writes a line about the monitor's scope when the container has ended.
	journal := exec.CommandContext(ctx, "journalctl", "--follow", "--lines=all", "--quiet", "--output=cat", "--since=@"+strconv.FormatInt(since.Unix(), 10),
		"CONTAINER_ID_FULL="+id, "+", "UNIT=libpod-conmon-"+id+".scope")
	out, err := journal.StdoutPipe()
	if err != nil || journal.Start() != nil {
		return false
	}
	_, err = out.Read(make([]byte, 1))
	cancel()
	_ = journal.Wait() // it was ended
	return err == nil
}

// deliveryError is an error of the caller's deliver, to tell it from Podman's.
type deliveryError struct{ error }

// assembler makes lines of Podman's records: each has a time and a line or a part of one.
type assembler struct {
	open    map[Stream]*openLine
	deliver func(LogLine) error
	since   time.Time // older lines are dropped
	some    bool      // a line has come
	piece   []byte    // what is read at once; kept, since most records are short
}

// openLine is what has come of a line that has not ended. Its room is kept for the next one.
type openLine struct {
	began bool
	at    time.Time
	text  []byte
}

const pieceSize = 4 << 10

// readRecord reads a record piece by piece: "TIME TEXT", with an end of line unless the next one goes on with it.
func (a *assembler) readRecord(stream Stream, record io.Reader) error {
	if a.piece == nil {
		a.piece = make([]byte, pieceSize)
	}
	line := a.open[stream]
	if line == nil {
		line = &openLine{}
		a.open[stream] = line
	}
	for first := true; ; first = false {
		n, err := io.ReadFull(record, a.piece)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("%w: %w", errStreamEnded, err)
		}
		text, at := a.piece[:n], time.Time{}
		if first {
			at, text = stamped(text)
		}
		if !line.began {
			line.began, line.at = true, at
		}
		line.text = append(line.text, text...)
		if err := a.overflow(stream, line); err != nil {
			return err
		}
		if err == nil {
			continue
		}
		if whole, ended := bytes.CutSuffix(line.text, []byte("\n")); ended {
			line.began, line.text = false, line.text[:0]
			return a.put(LogLine{Time: line.at, Stream: stream, Text: string(whole)})
		}
		return nil
	}
}

// stamped takes the time from the beginning of a record.
func stamped(text []byte) (time.Time, []byte) {
	stamp, rest, _ := bytes.Cut(text, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if err != nil {
		return time.Time{}, text
	}
	return toTime(at), rest
}

// overflow delivers what is too long for one LogLine. One byte more is left: it may be the end of the line.
func (a *assembler) overflow(stream Stream, line *openLine) error {
	for len(line.text) > MaxLogLine+1 {
		part := LogLine{Time: line.at, Stream: stream, Text: string(line.text[:MaxLogLine]), Partial: true}
		line.text = append(line.text[:0], line.text[MaxLogLine:]...)
		if err := a.put(part); err != nil {
			return err
		}
	}
	return nil
}

func (a *assembler) put(line LogLine) error {
	a.some = true
	if line.Time.Before(a.since) {
		return nil
	}
	if err := a.deliver(line); err != nil {
		return &deliveryError{err}
	}
	return nil
}

// flush delivers what had no end of line.
func (a *assembler) flush() error {
	for _, stream := range []Stream{StreamOut, StreamErr} {
		if line := a.open[stream]; line != nil && len(line.text) > 0 {
			if err := a.put(LogLine{Time: line.at, Stream: stream, Text: string(line.text)}); err != nil {
				return errors.Unwrap(err)
			}
		}
	}
	return nil
}

func (d *deliveryError) Unwrap() error { return d.error }

// A log in a file is followed here and not by Podman: its follower, when it meets the end of the file within a
// line that is being written, skips whatever is written until it looks again.

const (
	// maxRecord bounds a line of a log file; conmon puts at most 8 KiB of text into one.
	maxRecord = 64 << 10
	// tailSpan is how much of a file is searched first for its last lines.
	tailSpan = 64 << 10
)

// stateChecks are the pauses before the questions whether a container has ended, after its log was closed.
// conmon closes it some milliseconds before Podman can know of the end, and also when it begins a new file.
var stateChecks = []time.Duration{0, 20 * time.Millisecond, 100 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second}

// logSource is where a container's output goes.
type logSource struct {
	running bool
	driver  string
	file    string // "" for a driver without one
}

func (e *Engine) logSource(ctx context.Context, id string) (logSource, error) {
	var in struct {
		State      struct{ Status string }
		HostConfig struct{ LogConfig struct{ Type, Path string } }
	}
	r := request{op: "inspect container " + id, path: "/containers/%s/json", values: []string{id}}
	if err := e.call(ctx, r, func(_ http.Header, body []byte) error { return json.Unmarshal(body, &in) }); err != nil {
		return logSource{}, err
	}
	log := in.HostConfig.LogConfig
	source := logSource{driver: log.Type}
	switch toState(in.State.Status) {
	case StateRunning, StatePaused, StateStopping:
		source.running = true
	}
	if (log.Type == "k8s-file" || log.Type == "json-file") && log.Path != "" {
		source.file = filepath.Join(e.mountRoot(), log.Path)
	}
	return source, nil
}

// open gives the file of a running container; nil if Podman has to be asked for its log.
func (s logSource) open() *os.File {
	if !s.running || s.file == "" {
		return nil
	}
	file, err := os.Open(s.file)
	if err != nil {
		return nil
	}
	return file
}

// mountRoot is where this process finds Podman's files: "/", unless the socket is in another mount namespace
// (/proc/PID/root/…).
func (e *Engine) mountRoot() string {
	if process, _, found := strings.Cut(e.socket, "/root/"); found && filepath.Dir(process) == "/proc" {
		return process + "/root"
	}
	return "/"
}

// followFile gives the records of a log file to take as Podman would send them, until the container has ended.
func (e *Engine) followFile(ctx context.Context, id string, file *os.File, opts LogOptions, take func(Stream, io.Reader) error) error {
	log := logFile{file: file, from: bufio.NewReader(file), opts: opts, take: take}
	defer func() { log.file.Close() }()
	changes, err := watchLog(file.Name())
	if err != nil {
		return err
	}
	defer changes.Close()
	defer context.AfterFunc(ctx, func() { changes.Close() })()
	if err := log.seekTail(opts.Tail); err != nil {
		return err
	}
	for checks := stateChecks; ; {
		ended := !opts.Until.IsZero() && time.Now().After(opts.Until)
		if len(checks) > 0 {
			source, err := e.logSource(ctx, id)
			if unless(err, ErrNotFound) != nil {
				return err
			}
			ended = ended || !source.running
			if err := log.reopen(); err != nil {
				return err
			}
			checks = checks[1:]
		}
		if err := log.read(); err != nil || ended {
			return err
		}
		closed, err := changes.wait(checks, opts.Until)
		if err != nil {
			return err
		}
		if closed {
			checks = stateChecks
		}
	}
}

// logFile reads what conmon writes: "TIME STREAM F TEXT" for a line or its end, P for a part that goes on.
type logFile struct {
	file *os.File
	from *bufio.Reader
	rest []byte // of a record that is being written
	opts LogOptions
	take func(Stream, io.Reader) error
}

// read delivers what has been written since the last time.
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

// next is the next whole record, nil if there is none yet.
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
			return nil, fmt.Errorf("%w: %s is no log of a container", ErrBadAnswer, l.file.Name())
		}
	}
}

// deliver passes a record on as Podman frames it: "TIME TEXT", with an end of line unless the line goes on.
// One that a power cut has damaged is passed over.
func (l *logFile) deliver(record []byte) error {
	stamp, rest, _ := bytes.Cut(record, []byte(" "))
	stream, rest, _ := bytes.Cut(rest, []byte(" "))
	kind, text, found := bytes.Cut(rest, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if !found || err != nil || at.Before(l.opts.Since) || !l.opts.Until.IsZero() && at.After(l.opts.Until) {
		return nil
	}
	if string(kind) == "P" {
		text = bytes.TrimSuffix(text, []byte("\n"))
	}
	return l.take(Stream(stream), io.MultiReader(bytes.NewReader(record[:len(stamp)+1]), bytes.NewReader(text)))
}

// reopen goes on with the file that conmon has begun in place of this one, if it has.
func (l *logFile) reopen() error {
	now, err := os.Stat(l.file.Name())
	if errors.Is(err, os.ErrNotExist) { // the container is being removed
		return nil
	}
	here, err2 := l.file.Stat()
	if err := errors.Join(err, err2); err != nil || os.SameFile(now, here) {
		return err
	}
	if err := l.read(); err != nil {
		return err
	}
	next, err := os.Open(l.file.Name())
	if err != nil {
		return err
	}
	l.file.Close()
	l.file, l.rest = next, l.rest[:0]
	l.from.Reset(next)
	return nil
}

// seekTail goes to where the last lines begin; 0 is all.
func (l *logFile) seekTail(lines int) error {
	size, err := l.file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	start := int64(0)
	for span := int64(tailSpan); lines > 0; span *= 4 {
		from := max(0, size-span)
		ends, err := lineEnds(io.NewSectionReader(l.file, from, size-from), lines+1)
		if err != nil {
			return err
		}
		if len(ends) > lines {
			start = from + ends[0]
		}
		if len(ends) > lines || from == 0 {
			break
		}
	}
	_, err = l.file.Seek(start, io.SeekStart)
	return err
}

// lineEnds gives where the last lines of a part of a log end, at most so many.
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

// logChanges tells what happens to a log file. Its directory is watched, since conmon replaces a file that is full.
type logChanges struct {
	*os.File
	name string
}

func watchLog(path string) (logChanges, error) {
	fd, err := newInotify()
	if err != nil {
		return logChanges{}, fmt.Errorf("watch %s: %w", path, err)
	}
	c := logChanges{os.NewFile(uintptr(fd), "inotify"), filepath.Base(path)}
	if _, err := addWatch(fd, filepath.Dir(path), inModify|inCloseWrite|inMovedTo|inDelete); err != nil {
		c.Close()
		return c, fmt.Errorf("watch %s: %w", path, err)
	}
	return c, nil
}

// wait returns when the file has changed, the first pause is over or until has come. closed: its writer may have ended.
func (c logChanges) wait(pauses []time.Duration, until time.Time) (closed bool, err error) {
	if len(pauses) > 0 {
		if next := time.Now().Add(pauses[0]); until.IsZero() || next.Before(until) {
			until = next
		}
	}
	if err := c.SetReadDeadline(until); err != nil {
		return false, err
	}
	events := make([]byte, 16<<10)
	for changed := false; !changed; {
		n, err := c.Read(events)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		for rest := events[:n]; len(rest) >= inEventSize; {
			mask, size := binary.NativeEndian.Uint32(rest[4:]), binary.NativeEndian.Uint32(rest[12:])
			name := string(bytes.TrimRight(rest[inEventSize:][:size], "\x00"))
			rest = rest[inEventSize+size:]
			// conmon removes a file of its own after it has told Podman of the end.
			closes := mask&inModify == 0 && (name == c.name || mask&inCloseWrite == 0)
			closed = closed || closes
			changed = changed || closes || name == c.name
		}
	}
	return closed, nil
}

// Stream is where a container or a command wrote something.
type Stream string

// The streams. With a terminal all is StreamOut.
const (
	StreamOut Stream = "stdout"
	StreamErr Stream = "stderr"
)

// errStreamEnded: Podman closed a stream before its end, as it does when it ends itself.
var errStreamEnded = errors.New("the stream ended")

// frameHeader is a byte that names the stream, three zeros and the length, big endian, as Docker frames
// what it sends of a container's output.
const frameHeader = 8

// readFrames gives each frame's stream and content to take, until the end; what take leaves of a frame is
// passed over. A clean end between two frames is no error.
func readFrames(from io.Reader, take func(Stream, io.Reader) error) error {
	var header [frameHeader]byte
	for {
		if _, err := io.ReadFull(from, header[:]); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("%w: %w", errStreamEnded, err)
		}
		content := &io.LimitedReader{R: from, N: int64(binary.BigEndian.Uint32(header[4:]))}
		switch header[0] {
		case 0, 1, 2:
			stream := StreamOut
			if header[0] == 2 {
				stream = StreamErr
			}
			if err := take(stream, content); err != nil {
				return err
			}
		case 3: // Podman reports an error of its own
			text, _ := io.ReadAll(io.LimitReader(content, 300))
			return fmt.Errorf("%w: %s", ErrRejected, text)
		default:
			return fmt.Errorf("%w: a frame of the stream %d", ErrBadAnswer, header[0])
		}
		if _, err := io.Copy(io.Discard, content); err != nil {
			return fmt.Errorf("%w: %w", errStreamEnded, err)
		}
		if content.N > 0 {
			return fmt.Errorf("%w: %w", errStreamEnded, io.ErrUnexpectedEOF)
		}
	}
}
