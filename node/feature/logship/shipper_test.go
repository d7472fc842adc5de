package logship

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// board has one container and a Loki that can be disconnected. The log has timestamps in whole seconds, as with an
// older Podman.
type board struct {
	t       *testing.T
	opts    Options
	shipper *Shipper
	stop    func()
	abandon time.Duration

	mu      sync.Mutex
	target  topology.LogTarget
	log     []podman.LogLine
	rotated int // lines that the log has no more
	gone    bool
	changed chan struct{}
	opened  int
	reading bool
	status  int // of Loki's next answers; 0: it takes the lines
	got     []string
	stamps  map[string]bool
}

func newBoard(t *testing.T) *board {
	t.Parallel()
	b := &board{t: t, changed: make(chan struct{}), stamps: map[string]bool{}}
	loki := httptest.NewServer(http.HandlerFunc(b.push))
	t.Cleanup(loki.Close)
	b.target = topology.LogTarget{To: topology.LogsToLoki, URL: loki.URL, Secret: "login"}
	kept, err := cache.New(cache.Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	b.opts = Options{
		Sources: b.sources, Names: func() (string, string) { return "home", "roof" }, Logs: b.logs, Cache: kept, Dir: t.TempDir(), Warn: func(string) {},
		Secret: func(context.Context, string) ([]byte, error) { return []byte("me:pw\n"), nil }, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	return b
}

func (b *board) start() {
	b.shipper = New(b.opts)
	b.shipper.block, b.shipper.abandon = 50*time.Millisecond, cmp.Or(b.abandon, abandonAfter)
	b.stop = runtest.Run(b.t, "the shipper", b.shipper.Run)
}

func (b *board) change(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
	close(b.changed)
	b.changed = make(chan struct{})
	if b.shipper != nil {
		b.shipper.Wake()
	}
}

// write adds numbered lines, seven a second.
func (b *board) write(n, size int) {
	b.change(func() {
		for range n {
			i := len(b.log)
			b.log = append(b.log, podman.LogLine{Time: time.Unix(1e9+int64(i/7), 0), Stream: podman.StreamOut, Text: fmt.Sprint(i, strings.Repeat(" ", size))})
		}
	})
}

func (b *board) sources() ([]Source, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.gone {
		return nil, true
	}
	return []Source{{Container: "c", App: "shop", Service: "web", Slot: "1", Target: b.target, Run: Run{Start: "1"}}}, true
}

func (b *board) logs(ctx context.Context, _ string, o podman.LogOptions, deliver func(podman.LogLine) error) error {
	b.change(func() { b.opened, b.reading = b.opened+1, true })
	defer b.change(func() { b.reading = false })
	for next := 0; ; {
		b.mu.Lock()
		lines, gone, changed := b.log[max(next, b.rotated):], b.gone, b.changed
		next = len(b.log)
		b.mu.Unlock()
		if gone {
			return podman.ErrNotFound
		}
		for _, l := range lines {
			if l.Time.After(o.Since) {
				if err := deliver(l); err != nil {
					return err
				}
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (b *board) push(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Streams []struct {
			Stream map[string]string
			Values [][2]string
		}
	}
	if user, password, _ := r.BasicAuth(); json.NewDecoder(r.Body).Decode(&body) != nil || r.URL.Path != "/loki/api/v1/push" || user+password != "mepw" {
		b.t.Errorf("a bad request to %s", r.URL)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if status := b.status; status != 0 {
		if status == http.StatusBadRequest {
			b.status = 0
		}
		http.Error(w, "timestamp too old", status)
		return
	}
	for _, s := range body.Streams {
		for _, v := range s.Values {
			if s.Stream["app"]+s.Stream["node"]+s.Stream["container_id"] != "shoproofc" || b.stamps[v[0]] {
				b.t.Errorf("line %.20s of %v has the time of another one, or wrong labels", v[1], s.Stream)
			}
			b.got, b.stamps[v[0]] = append(b.got, strings.TrimSpace(v[1])), true
		}
	}
	w.WriteHeader(http.StatusNoContent)
}

func (b *board) await(what string, holds func() bool) {
	b.t.Helper()
	runtest.Eventually(b.t, what, func() string {
		b.mu.Lock()
		defer b.mu.Unlock()
		if holds() {
			return ""
		}
		return fmt.Sprintf("%d lines have come, the last ones %q", len(b.got), b.got[max(0, len(b.got)-3):])
	})
}

// awaitAll waits until so many lines have come, each once and in order, and the shipper knows that.
func (b *board) awaitAll(n int) {
	b.t.Helper()
	b.await("all lines", func() bool { return len(b.got) >= n })
	for i, text := range b.got {
		if text != fmt.Sprint(i) {
			b.t.Fatalf("line %d is %q", i, text)
		}
	}
	runtest.Eventually(b.t, "the cursor", func() string {
		b.shipper.mu.Lock()
		defer b.shipper.mu.Unlock()
		if at := b.shipper.cursors["c"]; int(at.Second-1e9)*7+at.Lines != n {
			return fmt.Sprintf("it is %+v", at)
		}
		return ""
	})
}

// cutAndFill cuts Loki off, and writes more than the queue holds.
func (b *board) cutAndFill() {
	b.change(func() { b.status = http.StatusServiceUnavailable })
	b.write(300, 8<<10)
	b.await("the reader stops", func() bool { return b.opened > 0 && !b.reading })
}

func TestNothingIsLostOverACutOrARestart(t *testing.T) {
	b := newBoard(t)
	b.start()
	b.write(10, 0)
	b.awaitAll(10)
	b.cutAndFill()
	b.change(func() { b.status = 0 })
	b.awaitAll(310)
	b.stop()
	b.write(10, 0)
	b.start()
	b.awaitAll(320)
}

// TestRotationWithinASecond drops lines of the cursor's second, so that counting them would skip unsent ones.
func TestRotationWithinASecond(t *testing.T) {
	b := newBoard(t)
	write := func(n int) {
		b.change(func() {
			for range n {
				i := len(b.log)
				b.log = append(b.log, podman.LogLine{Time: time.Unix(1e9, int64(i+1)), Stream: podman.StreamOut, Text: fmt.Sprint(i)})
			}
		})
	}
	write(2)
	b.start()
	b.awaitAll(2)
	b.stop()
	write(1)
	b.start()
	b.awaitAll(3)
	b.stop()
	write(5)
	b.rotated = 4
	b.start()
	b.await("the last line", func() bool { return slices.Contains(b.got, "7") })
	b.stop()
	if got := strings.Join(b.got, " "); !strings.Contains(got, "gap: ") || !strings.Contains(got, "4 5 6 7") {
		t.Errorf("got %s", got)
	}
}

func TestLinesAreSentAfterTheClockGoesBack(t *testing.T) {
	b := newBoard(t)
	b.start()
	b.write(10, 0)
	b.awaitAll(10)
	b.stop()
	b.change(func() { b.log = append(b.log, podman.LogLine{Time: time.Unix(1e9-3600, 0), Text: "10"}) })
	b.start()
	b.await("the line that is older, and no other", func() bool { return len(b.got) == 11 && b.got[10] == "10" })
}

func TestUnusedTargetIsAbandoned(t *testing.T) {
	b := newBoard(t)
	b.abandon = time.Nanosecond
	b.start()
	b.cutAndFill()
	b.change(func() { b.gone = true })
	runtest.Eventually(t, "the container is forgotten", func() string {
		b.shipper.mu.Lock()
		defer b.shipper.mu.Unlock()
		return strings.Repeat("not yet", len(b.shipper.cursors))
	})
}

func TestLostLinesProduceOneGapRecord(t *testing.T) {
	for name, x := range map[string]struct {
		harm func(*board)
		want string
	}{
		"rotated":  {func(b *board) { b.rotated, b.status = 290, 0 }, "may be missing: the container's log was truncated"},
		"removed":  {func(b *board) { b.gone, b.status = true, 0 }, "may be missing: the container was removed"},
		"rejected": {func(b *board) { b.status = http.StatusBadRequest }, "gap: up to 16 lines starting at 2001-09-09T01:46:40Z are missing: rejected by the server: timestamp too old"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBoard(t)
			b.start()
			b.cutAndFill()
			b.change(func() { x.harm(b) })
			b.await("a gap record, and what is left", func() bool {
				return slices.ContainsFunc(b.got, func(s string) bool { return strings.Contains(s, x.want) }) && (b.gone || slices.Contains(b.got, "299"))
			})
			b.stop()
			if n := strings.Count(strings.Join(b.got, "\n"), "gap: "); n != 1 || len(b.got) < 100 {
				t.Errorf("%d gap records among %d lines", n, len(b.got))
			}
		})
	}
}

func TestFullLogFileIsRotated(t *testing.T) {
	b := newBoard(t)
	b.target = topology.LogTarget{To: topology.LogsToFile}
	path := filepath.Join(b.opts.Dir, "shop.log")
	if err := os.WriteFile(path, make([]byte, maxFile), 0o600); err != nil {
		t.Fatal(err)
	}
	b.start()
	b.write(1, 0)
	b.await("the line in a new file", func() bool {
		text, _ := os.ReadFile(path)
		_, err := os.Stat(path + ".1")
		return err == nil && strings.HasPrefix(string(text), `{"node_name":"roof","app":"shop","service":"web","slot":1,`) && strings.HasSuffix(string(text), `"text":"0"}`+"\n")
	})
}

// The server closes its connection after two messages.
func TestSyslogReconnectsWithoutLoss(t *testing.T) {
	b := newBoard(t)
	https := httptest.NewTLSServer(nil) // for its certificate
	https.Close()
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: https.TLS.Certificates})
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); serving.Wait() })
	ended := 0
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			in, size := bufio.NewReader(conn), 0
			for range 2 {
				if _, err := fmt.Fscanf(in, "%d", &size); err == nil {
					message, _ := io.ReadAll(io.LimitReader(in, int64(size+1)))
					b.change(func() { b.got = append(b.got, string(message[1:])) })
				}
			}
			runtest.Eventually(t, "the shipper knows that they have arrived", func() string {
				b.shipper.mu.Lock()
				defer b.shipper.mu.Unlock()
				return strings.Repeat("not yet", max(0, 2*ended+2-b.shipper.cursors["c"].Lines))
			})
			_ = conn.Close()
			b.change(func() { ended++ })
		}
	})
	b.target = topology.LogTarget{To: topology.LogsToSyslog, URL: "tls://" + l.Addr().String(), CA: "ca"}
	b.opts.Secret = func(context.Context, string) ([]byte, error) {
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: https.Certificate().Raw}), nil
	}
	b.start()
	for round := 1; round <= 2; round++ {
		b.write(2, 0)
		b.await("two more", func() bool { return ended == round })
	}
	if want := "<14>1 2001-09-09T01:46:40.000000Z roof shop/web 1 stdout - "; !slices.Equal(b.got, []string{want + "0", want + "1", want + "2", want + "3"}) {
		t.Errorf("messages = %q, want lines 0 to 3 with the prefix %q", b.got, want)
	}
}
