package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// streamRoutes serves logs and exec.
func (f *fakeServer) streamRoutes(mux *http.ServeMux) {
	lines := func(w http.ResponseWriter, r *http.Request) {
		at := time.Date(2026, 11, 20, 10, 0, 0, 0, time.UTC)
		q := r.URL.Query()
		if q.Get("app") == "none" {
			f.refuse(w, api.NotFoundf("read logs of none: no container of it is known"))
			return
		}
		f.note("logs " + r.URL.Path + " tail " + q.Get("tail") + " follow " + q.Get("follow"))
		for _, l := range []streamproto.LogLine{
			{Node: "n-000000000001", NodeName: "board-1", Container: "web", App: "shop", Service: "web", Slot: 1, Time: at, Stream: "stdout", Text: "up \x1b[31mred\x1b[0m \x1b[2J"},
			{NodeName: "board-2", Container: "db", Time: at, Stream: streamproto.FromPiccolo, Text: "the connection to the node is lost"},
			{Node: "n-000000000002", NodeName: "board-2", Container: "db", App: "shop", Service: "db", Time: at.Add(time.Second), Stream: "stderr", Text: "ready"},
		} {
			_ = json.NewEncoder(w).Encode(l)
		}
	}
	mux.HandleFunc("GET /api/v1/logs", lines)
	mux.HandleFunc("GET /api/v1/nodes/{id}/containers/{container}/logs", lines)
	mux.HandleFunc("POST /api/v1/nodes/{id}/containers/{container}/exec", func(w http.ResponseWriter, r *http.Request) {
		var q streamproto.ExecRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", stream.Protocol)
		c := stream.NewConn(stream.Frames(conn, conn))
		defer func() { _ = c.Close() }()
		_ = c.End(runFake(c, r.PathValue("container"), q))
		<-c.Done()
	})
}

// note records a request in last, unless it is full.
func (f *fakeServer) note(what string) {
	select {
	case f.last <- what:
	default:
	}
}

func runFake(c *stream.Conn, container string, q streamproto.ExecRequest) streamproto.StreamEnd {
	switch q.Command[0] {
	case "exit":
		_ = c.Write(streamproto.PieceStderr, []byte("bye\n"))
		return streamproto.StreamEnd{ExitCode: 42}
	case "cat", "size":
		if q.TTY {
			_ = c.Write(streamproto.PieceStdout, fmt.Appendf(nil, "%dx%d\r\n", q.Rows, q.Cols))
		}
		for q.Stdin || q.TTY {
			p, err := c.Next()
			switch {
			case err != nil, p.Kind == streamproto.PieceClosed:
				return streamproto.StreamEnd{}
			case p.Kind == streamproto.PieceResize:
				_ = c.Write(streamproto.PieceStdout, fmt.Appendf(nil, "%dx%d\r\n", p.Rows, p.Cols))
			case bytes.ContainsRune(p.Data, 4):
				return streamproto.StreamEnd{ExitCode: 4}
			case p.Kind == streamproto.PieceStdin:
				_ = c.Write(streamproto.PieceStdout, p.Data)
			}
		}
		return streamproto.StreamEnd{}
	case "nothing":
		return streamproto.StreamEnd{Fault: streamproto.FaultNotFound, Message: "the container has no such command"}
	}
	_ = c.Write(streamproto.PieceStdout, fmt.Appendf(nil, "%s: %s env %v user %s tty %v %dx%d\n", container, strings.Join(q.Command, " "), q.Env, q.User, q.TTY, q.Rows, q.Cols))
	return streamproto.StreamEnd{}
}

// terminal opens a pseudoterminal and returns the user's side and the program's side.
func terminal(t *testing.T) (user *os.File, fd int, program *os.File) {
	t.Helper()
	// os.File.Fd would disable read deadlines.
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	user = os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { _ = user.Close() })
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = program.Close() })
	return user, fd, program
}

// Keys and size changes reach the command, and the terminal is restored afterwards.
func TestExecInATerminal(t *testing.T) {
	run := t.TempDir()
	newFakeServer().listen(t, filepath.Join(run, "piccolo.sock"))
	user, fd, program := terminal(t)
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 30, Col: 100}); err != nil {
		t.Fatal(err)
	}
	before, err := term.GetState(int(program.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan int, 1)
	go func() {
		ended <- Run(context.Background(), []string{"piccolo", "--run-dir", run, "--config", "/dev/null", "--data-dir", run, "exec", "-it", "web", "--", "size"}, Streams{In: program, Out: program, Err: program}, Environment{Lookup: func(name string) (string, bool) {
			if name == "HOME" {
				return run, true
			}
			return "", false
		}})
	}()
	shown := bytes.Buffer{}
	expect := func(what string) {
		t.Helper()
		b := make([]byte, 256)
		for !strings.Contains(shown.String(), what) {
			_ = user.SetReadDeadline(time.Now().Add(terminalTimeout))
			n, err := user.Read(b)
			if shown.Write(b[:n]); err != nil {
				t.Fatalf("no %q: %v, only %q", what, err, shown.String())
			}
		}
		shown.Reset()
	}
	expect("30x100\r\n")
	if _, err := io.WriteString(user, "\x03typed"); err != nil { // Ctrl-C goes to the command
		t.Fatal(err)
	}
	expect("\x03typed")
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 40, Col: 120}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Kill(unix.Getpid(), unix.SIGWINCH); err != nil {
		t.Fatal(err)
	}
	expect("40x120\r\n")
	if _, err := io.WriteString(user, "\x04"); err != nil {
		t.Fatal(err)
	}
	select {
	case code := <-ended:
		if code != 4 {
			t.Errorf("exit code %d, want 4", code)
		}
	case <-time.After(terminalTimeout):
		t.Fatal("it did not end")
	}
	if after, err := term.GetState(int(program.Fd())); err != nil || *after != *before {
		t.Errorf("the terminal is not as it was: %v", err)
	}
	_, _ = io.WriteString(user, "\n") // unblocks the goroutine that copies stdin
}

const terminalTimeout = 30 * time.Second
