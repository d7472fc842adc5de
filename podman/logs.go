package podman

import (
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

// MaxLogLine is the maximum size of a LogLine in bytes. Longer lines are split.
const MaxLogLine = 32 << 10

// maxTail is the largest LogOptions.Tail sent to Podman, which allocates that many lines even for a short log.
const maxTail = 100_000

// LogOptions selects lines of a container's output.
type LogOptions struct {
	Follow bool // keep streaming until the container exits
	Tail   int  // number of lines from the end; all lines if 0 or above 100,000
	// Since and Until, if not zero, limit the time range. Podman before 5.8 uses whole seconds.
	Since, Until time.Time
	// Background marks a Follow that lasts as long as the container. If possible, it reads the journal without Podman,
	// so that Podman's service can exit. Do not combine it with Tail or Until.
	Background bool
}

// LogLine is one line of a container's output.
type LogLine struct {
	Time   time.Time // in UTC; whole seconds with Podman before 5.8
	Stream Stream
	Text   string // without the newline; not necessarily UTF-8
	// Partial is true if the line continues in the next LogLine of the same stream.
	Partial bool
}

// Logs calls deliver for each line of a container's output, in order. With Follow, it continues until the container
// exits or ctx is done. If deliver fails, Logs returns that error unchanged. Other errors match ErrNotFound, ErrNoLogs,
// ErrRejected, ErrDown or ctx.Err().
func (e *Engine) Logs(ctx context.Context, id string, opts LogOptions, deliver func(LogLine) error) error {
	op := "read the logs of container " + id
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if opts.Tail > maxTail {
		opts.Tail = 0
	}
	source, err := e.logSource(ctx, id)
	if err != nil && (opts.Follow || !answered(err)) { // Podman may have the log of a container that it cannot inspect
		return fmt.Errorf("%s: %w", op, err)
	}
	opts.Follow = opts.Follow && source.running
	err = nil
	lines := assembler{open: map[Stream]*openLine{}, deliver: deliver}
	if log := openLog(source.file, opts, lines.readRecord); log != nil {
		defer log.close()
		if opts.Follow {
			err = e.followFile(ctx, id, log)
		} else {
			err = log.readStored()
		}
	} else if conmon := source.openConmon(id, opts); conmon != nil {
		lines.since = opts.Since
		err = e.followJournal(ctx, id, conmon, lines.readRecord)
	} else {
		for again := true; again; {
			again = false
			began := time.Now()
			answer, refused := e.openLogs(ctx, op, id, opts, source, &lines)
			switch {
			case errors.Is(refused, ErrNoAddress):
				// Podman 4.3 returns this if the journal has no entries for the container.
			case refused != nil:
				return refused
			default:
				err = readFrames(answer, lines.readRecord)
				answer.Close()
			}
			if err == nil && opts.Follow && source.driver == "journald" && !lines.some {
				again = true
				opts.Follow = e.awaitJournal(ctx, id, began)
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

// untilFirstLine disables the response timeout when following: Podman before 5.3 sends no headers until the first line.
const untilFirstLine = math.MaxInt64

func (e *Engine) openLogs(
	ctx context.Context, op, id string, opts LogOptions, source logSource, lines *assembler,
) (io.ReadCloser, error) {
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
			lines.since = opts.Since.Truncate(time.Second)
			opts.Since = time.Time{}
		}
	}
	query := url.Values{
		"stdout":     {"true"},
		"stderr":     {"true"},
		"timestamps": {"true"},
		"follow":     {strconv.FormatBool(opts.Follow)},
	}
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

// sinceEndsFollowing reports whether this Podman version stops following the journal immediately when "since" is set.
// Before 4.4, Podman follows only if the container's start event is among the entries it reads.
func sinceEndsFollowing(version string) bool {
	hasPrefix := func(old string) bool { return strings.HasPrefix(version, old) }
	return slices.ContainsFunc([]string{"4.0.", "4.1.", "4.2.", "4.3."}, hasPrefix)
}

// awaitJournal waits for a running container to write a journal entry, and reports whether to keep following. Podman
// before 4.4 stops following immediately if the journal has no entries left for the container.
func (e *Engine) awaitJournal(ctx context.Context, id string, since time.Time) bool {
	source, err := e.logSource(ctx, id)
	if err != nil || !source.running {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Also match conmon's scope, for which systemd logs a line when the container exits.
	journal := exec.CommandContext(ctx, "journalctl", "--follow", "--lines=all", "--quiet", "--output=cat",
		"--since=@"+strconv.FormatInt(since.Unix(), 10),
		"CONTAINER_ID_FULL="+id, "+", "UNIT=libpod-conmon-"+id+".scope")
	out, err := journal.StdoutPipe()
	if err != nil || journal.Start() != nil {
		return false
	}
	_, err = out.Read(make([]byte, 1))
	cancel()
	_ = journal.Wait() // killed by cancel
	return err == nil
}

// deliveryError marks an error from the deliver callback, to distinguish it from Podman's errors.
type deliveryError struct{ error }

// assembler joins Podman's records into lines. Each record has a timestamp and all or part of a line.
type assembler struct {
	open    map[Stream]*openLine
	deliver func(LogLine) error
	since   time.Time // older lines are dropped
	some    bool      // at least one line was received
	piece   []byte    // reused read buffer
}

// openLine is an incomplete line. Its buffer is reused for the next line.
type openLine struct {
	began bool
	at    time.Time
	text  []byte
}

const pieceSize = 4 << 10

// readRecord reads a "TIME TEXT" record in chunks. Without a trailing newline, the line continues in the next record.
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
		text := a.piece[:n]
		at := time.Time{}
		if first {
			at, text = stamped(text)
		}
		if !line.began {
			line.began = true
			line.at = at
		}
		line.text = append(line.text, text...)
		if err := a.overflow(stream, line); err != nil {
			return err
		}
		if err == nil {
			continue
		}
		if whole, ended := bytes.CutSuffix(line.text, []byte("\n")); ended {
			line.began = false
			line.text = line.text[:0]
			return a.put(LogLine{Time: line.at, Stream: stream, Text: string(whole)})
		}
		return nil
	}
}

// stamped splits the leading timestamp from a record.
func stamped(text []byte) (time.Time, []byte) {
	stamp, rest, _ := bytes.Cut(text, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if err != nil {
		return time.Time{}, text
	}
	return toTime(at), rest
}

// overflow delivers the full-size parts of a long line. It allows one extra byte, which may be the newline.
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

// flush delivers any unterminated lines.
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

// logSource describes where a container's output is stored.
type logSource struct {
	running bool
	driver  string
	file    string // empty if the driver does not use a file
	conmon  int    // PID
}

func (e *Engine) logSource(ctx context.Context, id string) (logSource, error) {
	var in struct {
		State struct {
			Status    string
			ConmonPid int
		}
		HostConfig struct{ LogConfig struct{ Type, Path string } }
	}
	r := request{op: "inspect container " + id, path: "/containers/%s/json", values: []string{id}}
	if err := e.call(ctx, r, func(_ http.Header, body []byte) error { return json.Unmarshal(body, &in) }); err != nil {
		return logSource{}, err
	}
	log := in.HostConfig.LogConfig
	source := logSource{driver: log.Type, conmon: in.State.ConmonPid}
	source.running = slices.Contains([]State{StateRunning, StatePaused, StateStopping}, toState(in.State.Status))
	if (log.Type == "k8s-file" || log.Type == "json-file") && log.Path != "" {
		source.file = filepath.Join(e.mountRoot(), log.Path)
	}
	return source, nil
}

// openConmon returns a pidfd of the container's conmon, or nil if the journal must be read through Podman.
func (s logSource) openConmon(id string, opts LogOptions) *os.File {
	if !opts.Background || !s.running || s.driver != "journald" || os.Geteuid() != 0 {
		return nil
	}
	if _, err := exec.LookPath("journalctl"); err != nil {
		return nil
	}
	line, _ := os.ReadFile("/proc/" + strconv.Itoa(s.conmon) + "/cmdline")
	if !bytes.Contains(line, []byte(id)) { // conmon has exited, or Podman runs in another PID namespace
		return nil
	}
	return openProcess(s.conmon)
}

// mountRoot returns the root of Podman's file system: "/", or /proc/PID/root if the socket is in another mount
// namespace.
func (e *Engine) mountRoot() string {
	if process, _, found := strings.Cut(e.socket, "/root/"); found && filepath.Dir(process) == "/proc" {
		return process + "/root"
	}
	return "/"
}

// Stream identifies an output stream of a container or command.
type Stream string

// Output streams. With a terminal, all output goes to StreamOut.
const (
	StreamOut Stream = "stdout"
	StreamErr Stream = "stderr"
	// StreamGap carries a notice that lines of a followed log are missing.
	StreamGap Stream = "piccolo"
)

// errStreamEnded means that Podman closed a stream early, as it does when the service exits.
var errStreamEnded = errors.New("stream closed unexpectedly")

// frameHeader is the size of a Docker stream frame header: a stream byte, three zero bytes and a big-endian length.
const frameHeader = 8

// readFrames calls take for each frame and discards any content that take leaves unread. EOF between frames is not an
// error.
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
		case 3: // an error message from Podman
			text, _ := io.ReadAll(io.LimitReader(content, 300))
			return fmt.Errorf("%w: %s", ErrRejected, text)
		default:
			return fmt.Errorf("%w: unknown stream type %d", ErrBadAnswer, header[0])
		}
		if _, err := io.Copy(io.Discard, content); err != nil {
			return fmt.Errorf("%w: %w", errStreamEnded, err)
		}
		if content.N > 0 {
			return fmt.Errorf("%w: %w", errStreamEnded, io.ErrUnexpectedEOF)
		}
	}
}
