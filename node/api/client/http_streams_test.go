package client_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/workload/streamproto"
)

func TestLogsAreDelivered(t *testing.T) {
	t.Parallel()
	c := start(t).withWeb()
	s, _, _ := c.Serve()
	conn := admin(t, c, s)
	var got []streamproto.LogLine
	take := func(l streamproto.LogLine) error { got = append(got, l); return nil }
	_, err := conn.Logs(t.Context(), "board", streamproto.LogRequest{Container: "web", Tail: streamproto.AllLines}, take)
	must(t, err)
	_, err = conn.AppLogs(t.Context(), "shop", "web", streamproto.LogRequest{Tail: 3, Since: c.Now().Add(-time.Hour)}, take)
	must(t, err)
	for _, l := range got {
		if l.Text != "hello" || l.NodeName != "board" || l.Container != "web" || l.Service != "web" || l.Slot != 1 {
			t.Errorf("line = %+v, want hello from slot 1 of web on board", l)
		}
	}
	if len(got) != 2 {
		t.Errorf("%d lines", len(got))
	}
	enough := errors.New("enough")
	if _, err := conn.AppLogs(t.Context(), "shop", "", streamproto.LogRequest{Follow: true}, func(streamproto.LogLine) error { return enough }); err != enough {
		t.Errorf("the caller's own error: %v", err)
	}
	_, err = conn.AppLogs(t.Context(), "none", "", streamproto.LogRequest{}, take)
	isError(t, err, api.KindNotFound, "none")
	sub := startSub(t).withWeb()
	_, socket, _ := sub.Serve()
	root, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	must(t, err)
	defer root.Close()
	if partly, err := root.AppLogs(t.Context(), "shop", "", streamproto.LogRequest{}, take); err != nil || !partly {
		t.Errorf("on a sub: %v, %v", partly, err)
	}
}

// TestLogsThatBreakOff are an error, never a short answer.
func TestLogsThatBreakOff(t *testing.T) {
	for name, x := range map[string]struct {
		send http.HandlerFunc
		says string
	}{
		"cut": {func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"text":"a"}`+"\n")
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}, "connection lost"},
		"silent": {func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, "\n")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}, "no data received"},
		"no lines": {func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>\n") }, "not a compatible piccolo server"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newHTTP(t, client.HTTPOptions{Socket: fake(t, x.send), Silence: 300 * time.Millisecond})
			_, err := c.AppLogs(t.Context(), "shop", "", streamproto.LogRequest{}, func(streamproto.LogLine) error { return nil })
			if err == nil || !strings.Contains(err.Error(), x.says) {
				t.Errorf("error = %v, want it to contain %q", err, x.says)
			}
		})
	}
}

// TestLogsOfARevokedToken end when the credential does.
func TestLogsOfARevokedToken(t *testing.T) {
	t.Parallel()
	c := start(t).withWeb()
	h := c.Handler(func(o *rest.HandlerOptions) { o.Heartbeat = 20 * time.Millisecond })
	s, _, _ := c.Serve(func(o *rest.Options) { o.Handler = h })
	conn := admin(t, c, s)
	var last streamproto.LogLine
	_, err := conn.AppLogs(t.Context(), "shop", "", streamproto.LogRequest{Follow: true}, func(l streamproto.LogLine) error {
		if last = l; l.Stream != streamproto.FromPiccolo {
			c.RevokeToken()
		}
		return nil
	})
	if err == nil || last.Stream != streamproto.FromPiccolo {
		t.Errorf("%v after %+v", err, last)
	}
}

func TestExecRelaysIOAndExitCode(t *testing.T) {
	t.Parallel()
	c := start(t).withWeb()
	h := c.Handler(func(o *rest.HandlerOptions) { o.Heartbeat = 20 * time.Millisecond })
	s, _, _ := c.Serve(func(o *rest.Options) { o.Handler = h })
	conn := admin(t, c, s)
	var out, errs bytes.Buffer
	r := streamproto.ExecRequest{Container: "web", Command: []string{"cat", "--password=hush"}, Stdin: true}
	code, err := conn.Exec(t.Context(), "board", r, client.Terminal{Stdin: strings.NewReader("typed"), Stdout: &out, Stderr: &errs})
	if err != nil || code != 3 || out.String() != "typed" || errs.Len() > 0 {
		t.Errorf("exit code %d, stdout %q, stderr %q, error %v; want code 3 and only \"typed\" on stdout", code, &out, &errs, err)
	}
	c.WantAudit("admin containers:exec exec shop/web/1: cat: ok")
	// Without an end of its input the command would wait for ever.
	late, stop := context.WithTimeout(t.Context(), testTimeout)
	defer stop()
	_, err = conn.Exec(late, "board", r, client.Terminal{Stdin: halfReader{strings.NewReader("typed")}, Stdout: &out, Stderr: &errs})
	isError(t, err, api.KindInvalid, "read standard input: the cable is out")
	_, err = conn.Exec(t.Context(), "nobody", r, client.Terminal{})
	isError(t, err, api.KindNotFound, "nobody")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := conn.Exec(ctx, "board", streamproto.ExecRequest{Container: "web", Command: []string{"hang"}}, client.Terminal{}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("given up: %v, want DeadlineExceeded", err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := conn.Exec(t.Context(), "board", streamproto.ExecRequest{Container: "web", Command: []string{"hang"}}, client.Terminal{})
		ended <- err
	}()
	c.RevokeToken()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("ended without an error after the token was revoked, want one")
		}
	case <-time.After(testTimeout):
		t.Error("it goes on without a credential")
	}
	isError(t, second(conn.Exec(t.Context(), "board", r, client.Terminal{})), api.KindUnauthenticated, "")
}

func second[T any](_ T, err error) error { return err }

// TestExecNoticesALostMaster: the kernel gives a command's connection up where nothing
// comes back, and no other one: a master may take its time to write an upload down.
func TestExecNoticesALostMaster(t *testing.T) {
	t.Parallel()
	c := start(t).withWeb()
	s, _, _ := c.Serve()
	conn := admin(t, c, s)
	var used net.Conn
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { used = got.Conn }})
	check := func(name string, option, want int) {
		t.Helper()
		raw, err := used.(*tls.Conn).NetConn().(*net.TCPConn).SyscallConn()
		must(t, err)
		var got int
		must(t, raw.Control(func(fd uintptr) { got, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, option) }))
		if err != nil || got != want {
			t.Errorf("%s is %d, want %d: %v", name, got, want, err)
		}
	}
	_, err := conn.Status(ctx)
	must(t, err)
	check("the user timeout of another call", unix.TCP_USER_TIMEOUT, 0)
	ran := false
	out := writerFunc(func([]byte) {
		ran = true
		check("the user timeout", unix.TCP_USER_TIMEOUT, 20_000)
		check("the time until the first probe", unix.TCP_KEEPIDLE, 10)
	})
	_, err = conn.Exec(ctx, "board", streamproto.ExecRequest{Container: "web", Command: []string{"cat"}, Stdin: true}, client.Terminal{Stdin: strings.NewReader("typed"), Stdout: out})
	if err != nil || !ran {
		t.Errorf("it ran: %v, %v", ran, err)
	}
}

type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) { f(b); return len(b), nil }

// TestExecIsGivenUp while the server has not answered yet.
func TestExecIsGivenUp(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	c := newHTTP(t, client.HTTPOptions{Timeout: 2 * testTimeout, Socket: fake(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // only then the server sees the client go
		cancel()
		<-r.Context().Done()
	})})
	ended := make(chan error, 1)
	go func() {
		ended <- second(c.Exec(ctx, "board", streamproto.ExecRequest{Container: "web", Command: []string{"sh"}}, client.Terminal{}))
	}()
	select {
	case err := <-ended:
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	case <-time.After(testTimeout):
		t.Error("it goes on waiting")
	}
}
