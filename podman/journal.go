package podman

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// With LogOptions.Background, each reader first reads its container's stored entries, and then gets new ones from one
// journalctl process that all readers share.

const (
	// journalQueue is the number of entries buffered for a reader. If the buffer stays full for journalPatience, the
	// reader is unsubscribed, so that it does not delay the others. It then catches up from the journal.
	journalQueue    = 16
	journalPatience = 50 * time.Millisecond
	// journalLinger is how long journald gets to store the last lines after conmon has exited.
	journalLinger = time.Second
	// maxCatchUps limits the readers that catch up at once, because each runs its own journalctl.
	maxCatchUps = 8
)

// journalEntry holds the fields of an entry that conmon wrote. Times are in microseconds.
type journalEntry struct {
	Cursor    string      `json:"__CURSOR"`
	Boot      string      `json:"_BOOT_ID"`
	Uptime    int64       `json:"__MONOTONIC_TIMESTAMP,string"`
	Time      int64       `json:"__REALTIME_TIMESTAMP,string"`
	Container string      `json:"CONTAINER_ID_FULL"`
	Priority  string      `json:"PRIORITY"`
	Partial   string      `json:"CONTAINER_PARTIAL_MESSAGE"`
	Message   journalText `json:"MESSAGE"`
}

// journalText is a string, or an array of bytes if the text is not printable.
type journalText string

// UnmarshalJSON implements json.Unmarshaler.
func (t *journalText) UnmarshalJSON(text []byte) error {
	if text[0] != '[' {
		return json.Unmarshal(text, (*string)(t))
	}
	var raw []byte
	err := json.Unmarshal(text, &raw)
	*t = journalText(raw)
	return err
}

// readJournal runs journalctl and calls take for each entry. It skips entries that conmon cannot have written because
// they are too long or have repeated fields.
func readJournal(ctx context.Context, take func(journalEntry) error, args ...string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := exec.CommandContext(ctx, "journalctl", append(args, "--quiet", "--all", "--output=json",
		"--output-fields=CONTAINER_ID_FULL,PRIORITY,CONTAINER_PARTIAL_MESSAGE,MESSAGE")...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for from := bufio.NewReaderSize(out, maxRecord); ; {
		text, err := from.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			break
		}
		var entry journalEntry
		if json.Unmarshal(text, &entry) != nil {
			continue
		}
		if err := take(entry); err != nil {
			cancel()
			_ = cmd.Wait() // killed by cancel
			return err
		}
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("run journalctl: %w", err)
	}
	return nil
}

// journalFeed is the shared journalctl process.
type journalFeed struct {
	stop context.CancelFunc
	// started is closed when journalctl has found the end of the journal, and ended when it has exited with err.
	started, ended chan struct{}
	err            error
	users          int // guarded by Engine.journalMu
	catchUps       *semaphore.Weighted

	mu      sync.Mutex
	readers map[chan journalEntry]string // the values are container IDs
}

func (f *journalFeed) run(ctx context.Context) {
	start := sync.OnceFunc(func() { close(f.started) })
	f.err = readJournal(ctx, func(entry journalEntry) error {
		start()
		f.mu.Lock()
		defer f.mu.Unlock()
		for entries, id := range f.readers {
			if id != entry.Container {
				continue
			}
			select {
			case entries <- entry:
			case <-time.After(journalPatience):
				delete(f.readers, entries)
				close(entries)
			}
		}
		return nil
	}, "--follow", "--lines=1", "_TRANSPORT=journal")
	close(f.ended)
	start()
}

// subscribe returns a channel of a container's new entries. The channel is closed if the reader falls behind.
func (f *journalFeed) subscribe(id string) (entries chan journalEntry, leave func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	entries = make(chan journalEntry, journalQueue)
	f.readers[entries] = id
	return entries, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.readers, entries)
	}
}

// useJournal returns the shared feed, starting it if necessary. It stops when its last user calls release.
func (e *Engine) useJournal() (f *journalFeed, release func()) {
	e.journalMu.Lock()
	defer e.journalMu.Unlock()
	if f = e.journal; f == nil || f.users == 0 {
		ctx, stop := context.WithCancel(context.Background())
		f = &journalFeed{
			stop: stop, started: make(chan struct{}), ended: make(chan struct{}),
			catchUps: semaphore.NewWeighted(maxCatchUps), readers: map[chan journalEntry]string{},
		}
		e.journal = f
		go f.run(ctx)
	}
	f.users++
	return f, func() {
		e.journalMu.Lock()
		defer e.journalMu.Unlock()
		if f.users--; f.users == 0 {
			f.stop()
			<-f.ended
		}
	}
}

// followJournal calls take for each of a container's records until conmon, which it closes, has exited.
func (e *Engine) followJournal(
	ctx context.Context, id string, conmon *os.File, take func(Stream, io.Reader) error,
) error {
	exited := make(chan struct{})
	defer conmon.Close()
	go func() {
		awaitExit(conmon)
		time.AfterFunc(journalLinger, func() { close(exited) })
	}()
	feed, release := e.useJournal()
	defer release()
	select {
	case <-feed.started:
	case <-exited:
	case <-ctx.Done():
	}
	r := journalReader{feed: feed, id: id, take: take}
	for {
		select {
		case <-exited:
			return r.catchUp(ctx)
		default:
		}
		if err := r.follow(ctx, exited); err != nil {
			return err
		}
	}
}

// journalReader delivers each entry of one container once.
type journalReader struct {
	feed *journalFeed
	id   string
	take func(Stream, io.Reader) error
	last journalEntry
}

// catchUp delivers the stored entries after the last one delivered.
func (r *journalReader) catchUp(ctx context.Context) error {
	if err := r.feed.catchUps.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.feed.catchUps.Release(1)
	args := []string{"CONTAINER_ID_FULL=" + r.id}
	if r.last.Cursor != "" { // --after-cursor can skip a line if the cursor's entry has been deleted
		args = append(args, "--cursor="+r.last.Cursor)
	}
	return readJournal(ctx, r.deliver, args...)
}

// follow catches up and then delivers the feed's entries. It returns nil if it falls behind or exited is closed.
func (r *journalReader) follow(ctx context.Context, exited <-chan struct{}) error {
	entries, leave := r.feed.subscribe(r.id)
	defer leave()
	err := r.catchUp(ctx)
	for stored := r.last; err == nil; {
		select {
		case entry, ok := <-entries:
			if !ok {
				return nil
			}
			if entry.Boot != stored.Boot || entry.Uptime > stored.Uptime {
				err = r.deliver(entry)
			}
		case <-exited:
			return nil
		case <-r.feed.ended:
			return cmp.Or(r.feed.err, io.ErrUnexpectedEOF)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return err
}

// deliver passes an entry to take in Podman's format.
func (r *journalReader) deliver(entry journalEntry) error {
	if entry.Cursor == r.last.Cursor {
		return nil
	}
	r.last = entry
	stream := StreamOut
	text := strings.TrimSuffix(string(entry.Message), "\n")
	if entry.Priority == "3" {
		stream = StreamErr
	}
	if entry.Partial == "" {
		text += "\n"
	}
	return r.take(stream, strings.NewReader(time.UnixMicro(entry.Time).Format(time.RFC3339Nano)+" "+text))
}
