package cli

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/cli/internal/display"
)

// top redraws its table in place, cut to the terminal's width, until Ctrl-C.
func TestTopInATerminal(t *testing.T) {
	run := t.TempDir()
	newFakeServer().listen(t, filepath.Join(run, "piccolo.sock"))
	user, fd, program := terminal(t)
	const columns = 55 // narrower than the table
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 20, Col: columns}); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	ended := make(chan int, 1)
	go func() {
		ended <- Run(ctx, []string{"piccolo", "--run-dir", run, "--config", "/dev/null", "--data-dir", run, "top"}, Streams{In: program, Out: program, Err: program}, Environment{})
	}()
	var shown bytes.Buffer
	b := make([]byte, 1024)
	for strings.Count(shown.String(), "12.0 MiB") < 2 {
		_ = user.SetReadDeadline(time.Now().Add(terminalTimeout))
		n, err := user.Read(b)
		if shown.Write(b[:n]); err != nil {
			t.Fatalf("no second picture: %v, only %q", err, shown.String())
		}
	}
	if !strings.Contains(shown.String(), display.Overwrite(2)) {
		t.Errorf("the second picture is not over the first: %q", shown.String())
	}
	first, _, _ := strings.Cut(shown.String(), "\x1b[")
	for line := range strings.Lines(first) {
		if len(strings.TrimRight(line, "\r\n")) > columns {
			t.Errorf("%q is wider than the terminal", line)
		}
	}
	interrupt()
	select {
	case code := <-ended:
		if code != 0 {
			t.Errorf("exit code %d, want 0", code)
		}
	case <-time.After(terminalTimeout):
		t.Fatal("it did not end")
	}
}
