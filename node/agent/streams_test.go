package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

// notFound is what Podman 5.4 reports for a missing command.
const notFound = "Error: crun: executable file `nosuch` not found in $PATH: No such file or directory: OCI runtime attempted to invoke a command that was not found\n"

// talker is an engine whose behaviour each request selects.
type talker struct{}

func (talker) Logs(_ context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error {
	if id == "mute" {
		return fmt.Errorf("read the logs of container %s: %w: this container is using the 'none' log driver", id, podman.ErrNoLogs)
	}
	if id != "web" {
		return fmt.Errorf("read the logs of container %s: %w", id, podman.ErrNotFound)
	}
	text := fmt.Sprintf("tail %d since %v \xff%s", o.Tail, !o.Since.IsZero(), strings.Repeat("€", streamproto.MaxLogText))
	return deliver(podman.LogLine{Time: time.Unix(1, 0), Stream: podman.StreamErr, Text: text})
}

func (talker) Exec(ctx context.Context, id string, o podman.ExecOptions) (int, error) {
	switch {
	case id == "stopped":
		return 0, podman.ErrNotRunning
	case o.Command[0] == "hang":
		<-ctx.Done()
		return 0, ctx.Err()
	case o.Command[0] == "nosuch":
		fmt.Fprint(o.Stderr, notFound)
		fmt.Fprint(o.Stderr, "Error: read unixpacket @->/proc/self/fd/13/attach: read: connection reset by peer\n")
		return 127, nil
	case o.Command[0] == "size":
		s := <-o.Resize
		_, err := fmt.Fprintf(o.Stdout, "%dx%d, %dx%d", o.Size.Rows, o.Size.Columns, s.Rows, s.Columns)
		return 0, err
	}
	_, err := fmt.Fprintf(o.Stderr, "%v %v %v %v %v", o.Command, o.Env, o.User, o.WorkDir, o.Stdin != nil)
	return 5, err
}

// outcome is all that a stream says.
func outcome(t *testing.T, c *stream.Conn) (out, errs bytes.Buffer, end streamproto.StreamEnd) {
	t.Helper()
	for {
		p, err := c.Next()
		if err != nil {
			t.Fatalf("no end: %v", err)
		}
		switch p.Kind {
		case streamproto.PieceStdout:
			out.Write(p.Data)
		case streamproto.PieceStderr:
			errs.Write(p.Data)
		case streamproto.PieceEnd:
			return out, errs, p.End
		}
	}
}

func exec(container string, command ...string) streamproto.StreamRequest {
	return streamproto.StreamRequest{Exec: &streamproto.ExecRequest{Container: container, Command: command, Env: []string{"A=1"}, User: "me", WorkDir: "/x", TTY: true, Rows: 24, Cols: 80}}
}

func logs(container string, tail int, follow bool) streamproto.StreamRequest {
	return streamproto.StreamRequest{Logs: &streamproto.LogRequest{Container: container, Tail: tail, Follow: follow}}
}

// TestStreamsReturnOutputAndStatus asks a board for all that can be asked, as its operator does.
func TestStreamsReturnOutputAndStatus(t *testing.T) {
	b := newBoard(t, func(o *Options) { o.Streams = talker{} })
	b.start()
	for name, x := range map[string]struct {
		r    streamproto.StreamRequest
		out  string
		errs string
		end  streamproto.StreamEnd
	}{
		"command":        {exec("web", "ls"), "", "[ls] map[A:1] me /x false", streamproto.StreamEnd{ExitCode: 5}},
		"not found":      {exec("web", "nosuch"), "", notFound, streamproto.StreamEnd{ExitCode: 127}},
		"stopped":        {exec("stopped", "ls"), "", "", streamproto.StreamEnd{Fault: streamproto.FaultConflict, Message: "the container is not running"}},
		"no command":     {exec("web"), "", "", streamproto.StreamEnd{Fault: streamproto.FaultInvalid}},
		"nothing":        {streamproto.StreamRequest{}, "", "", streamproto.StreamEnd{Fault: streamproto.FaultInvalid}},
		"a path":         {logs("../x", -1, false), "", "", streamproto.StreamEnd{Fault: streamproto.FaultInvalid}},
		"no container":   {logs("nobody", -1, false), "", "", streamproto.StreamEnd{Fault: streamproto.FaultNotFound}},
		"no lines":       {logs("web", 0, false), "", "", streamproto.StreamEnd{}},
		"only new lines": {logs("web", 0, true), "tail 0 since true \uFFFD€", "", streamproto.StreamEnd{}},
		"all lines":      {logs("web", -1, false), "tail 0 since false", "", streamproto.StreamEnd{}},
		"log driver none": {logs("mute", -1, false), "", "", streamproto.StreamEnd{
			Fault: streamproto.FaultFailed, Message: "the container's log driver does not store logs: remove `logging.driver` from the service and deploy again",
		}},
		"few lines": {logs("web", 7, false), "tail 7 since false", "", streamproto.StreamEnd{}},
	} {
		w, err := b.OpenStream(t.Context(), "n-1", x.r)
		if err != nil {
			t.Fatal(err)
		}
		c := stream.NewConn(w)
		out, errs, end := outcome(t, c)
		if x.end.Message == "" {
			end.Message = ""
		}
		text := ""
		if out.Len() > 0 {
			var l streamproto.LogLine
			if err := json.Unmarshal(out.Bytes(), &l); err != nil || l.Stream != "stderr" || len(l.Text) > streamproto.MaxLogText+8 || strings.Count(l.Text, "\uFFFD") > 1 {
				t.Errorf("%s: error %v, output %.100s, want a bounded stderr line with at most one replacement character", name, err, &out)
			}
			text = l.Text
		}
		if !strings.HasPrefix(text, x.out) || (x.out == "") != (text == "") || errs.String() != x.errs || end != x.end {
			t.Errorf("%s: stdout, stderr and end = %.80q, %q, %+v, want %.80q, %q, %+v", name, text, &errs, end, x.out, x.errs, x.end)
		}
		_ = c.Close()
	}
	if _, err := b.OpenStream(t.Context(), "n-2", logs("web", -1, false)); err == nil {
		t.Error("it reaches into another node")
	}
	c := stream.NewConn(must(b.OpenStream(t.Context(), "n-1", exec("web", "size"))))
	_ = c.Resize(30, 100)
	if out, _, _ := outcome(t, c); out.String() != "24x80, 30x100" {
		t.Errorf("sizes: %s", &out)
	}
	_ = c.Close()
}

func must(w streamproto.Wire, err error) streamproto.Wire {
	if err != nil {
		panic(err)
	}
	return w
}

// TestStreamsAreBounded: they also close when their client does.
func TestStreamsAreBounded(t *testing.T) {
	b := newBoard(t, func(o *Options) { o.Streams = talker{} })
	b.start()
	var open []*stream.Conn
	for range maxStreams {
		open = append(open, stream.NewConn(must(b.OpenStream(t.Context(), "n-1", exec("web", "hang")))))
	}
	eventually(t, "all of them", func() string {
		if n := len(b.streaming); n != maxStreams {
			return fmt.Sprintf("%d are open", n)
		}
		return ""
	})
	more := stream.NewConn(must(b.OpenStream(t.Context(), "n-1", exec("web", "hang"))))
	if _, _, end := outcome(t, more); end.Fault != streamproto.FaultTooMany {
		t.Errorf("one more: %+v", end)
	}
	for _, c := range append(open, more) {
		_ = c.Close()
	}
	eventually(t, "none of them", func() string {
		if n := len(b.streaming); n != 0 {
			return fmt.Sprintf("%d are open", n)
		}
		return ""
	})
}

// TestStreamClosesWithItsSession: it is dialed at the master's request.
func TestStreamClosesWithItsSession(t *testing.T) {
	b := newBoard(t, func(o *Options) { o.Streams = talker{} })
	stop := b.online()
	b.master.notify(workload.Notice{Open: &streamproto.Open{ID: 7, Request: exec("web", "ls")}})
	b.master.notify(workload.Notice{Open: &streamproto.Open{ID: 8, Request: exec("web", "hang")}})
	var done, hangs streamproto.Wire
	b.waitMaster("the streams", func(m *fakeMaster) bool {
		done, hangs = m.streams[7], m.streams[8]
		return done != nil && hangs != nil
	})
	c := stream.NewConn(done)
	if _, _, end := outcome(t, c); end.ExitCode != 5 {
		t.Errorf("end of the stream = %+v, want exit code 5", end)
	}
	_ = c.Close()
	stop()
	last := stream.NewConn(hangs)
	if _, err := last.Next(); err == nil {
		t.Error("it goes on without its session")
	}
}

// blockedExec ignores cancellation, as a system call on a hung share does.
type blockedExec struct {
	talker
	entered, release chan struct{}
}

func (b blockedExec) Exec(context.Context, string, podman.ExecOptions) (int, error) {
	close(b.entered)
	<-b.release
	return 0, nil
}

func TestReconnectingDoesNotWaitForAHandler(t *testing.T) {
	handler := blockedExec{entered: make(chan struct{}), release: make(chan struct{})}
	defer close(handler.release)
	b := newBoard(t, func(o *Options) { o.Streams = handler })
	b.online()
	b.master.notify(workload.Notice{Open: &streamproto.Open{ID: 1, Request: exec("web", "ls")}})
	<-handler.entered

	sessions := 0
	b.master.edit(func(m *fakeMaster) {
		sessions = len(m.hellos)
		m.cut(errUnresponsive)
	})
	b.waitMaster("a new session", func(m *fakeMaster) bool { return len(m.hellos) > sessions })
}

func TestFeatureStreamToTheOwnMasterStaysInTheProcess(t *testing.T) {
	handed := make(chan streamproto.Wire, 1)
	b := newBoard(t, func(o *Options) {
		o.Only = true
		o.HandOver = func(_ uint64, w streamproto.Wire) bool {
			handed <- w
			return true
		}
	})
	b.online()
	request := streamproto.StreamRequest{Feature: &streamproto.FeatureRequest{Name: "transfer", Body: []byte("{}")}}
	b.master.notify(workload.Notice{Open: &streamproto.Open{ID: 7, Request: request}})
	eventually(t, "the stream", func() string {
		if len(handed) == 0 {
			return "it was not handed over"
		}
		return ""
	})
	c := stream.NewConn(<-handed)
	defer c.Close()
	if _, _, end := outcome(t, c); !strings.Contains(end.Message, "no features") {
		t.Errorf("end of the stream = %+v, want the node's answer", end)
	}
}
