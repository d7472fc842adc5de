package rest_test

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/topology"
)

func TestWhoMayDoWhatOverTLS(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, _, _ := c.Serve()
	sub := tlsCaller(t, c, s, c.board, true)
	own := c.board.ID
	if n := decode[topology.Node](t, sub.ask("GET", "/api/v1/nodes/"+own, "")); n.Name != "board" {
		t.Errorf("a sub reads itself as %+v", n)
	}
	isProblem(t, sub.ask("GET", "/api/v1/nodes/main", ""), 403, api.KindDenied, "")
	isProblem(t, sub.ask("GET", "/api/v1/nodes", ""), 403, api.KindDenied, "")
	isProblem(t, sub.ask("PATCH", "/api/v1/nodes/board", `{"labels":{"a":"b"}}`), 403, api.KindDenied, "")
	isProblem(t, sub.ask("GET", "/metrics", ""), 403, api.KindDenied, "")
	master := tlsCaller(t, c, s, c.Main, true)
	if res := master.ask("GET", "/api/v1/nodes", ""); res.StatusCode != 200 {
		t.Errorf("a master reads nodes: %s", res.Status)
	}
	isProblem(t, master.ask("POST", "/api/v1/self/leave", ""), 403, api.KindDenied, "local socket")
	anonymous := tlsCaller(t, c, s, nil, true)
	isProblem(t, anonymous.ask("GET", "/api/v1/nodes", ""), 401, api.KindUnauthenticated, "")
	// A token counts for more than the certificate of the connection.
	if res := sub.admin().ask("GET", "/api/v1/nodes", ""); res.StatusCode != 200 {
		t.Errorf("an administrator over a sub's connection: %s", res.Status)
	}
	isProblem(t, master.as("pica.wrong").ask("GET", "/api/v1/nodes", ""), 401, api.KindUnauthenticated, "")
}

func TestLocalSocketServesOnlyItsOwner(t *testing.T) {
	t.Parallel()
	c := start(t)
	_, socket, stop := c.Serve()
	info, err := os.Stat(socket)
	must(t, err)
	if info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v", info.Mode())
	}
	x := socketCaller(t, c, socket)
	if nodes := decode[[]topology.Node](t, x.ask("GET", "/api/v1/nodes", "")); len(nodes) != 2 {
		t.Errorf("nodes %v", nodes)
	}
	if res := x.ask("POST", "/api/v1/self/leave", ""); res.StatusCode != 204 || !c.Main.Left.Load() {
		t.Errorf("leave: %s, left %v", res.Status, c.Main.Left.Load())
	}
	stop()
	if _, err := os.Stat(socket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is still there: %v, want ErrNotExist", err)
	}
}

// TestLocalSocketRefusesOtherUsers checks that the kernel's peer credentials decide, not the mode of the socket.
func TestLocalSocketRefusesOtherUsers(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := c.Handler(func(o *rest.HandlerOptions) { o.LocalUser = 0 })
	_, socket, _ := c.Serve(func(o *rest.Options) { o.Handler = h })
	must(t, os.Chmod(socket, 0o666))
	for dir := filepath.Dir(socket); dir != os.TempDir() && dir != "/"; dir = filepath.Dir(dir) {
		must(t, os.Chmod(dir, 0o755))
	}
	uid := cmp.Or(os.Getuid(), 65534)
	isProblem(t, asUser(t, uid, socket, "/api/v1/nodes"), 403, api.KindDenied, fmt.Sprint("not user ", uid))
}

// asUser asks over a socket with another user's identity. Only one thread has
// it, which ends with its goroutine because it is never unlocked.
func asUser(t *testing.T, uid int, socket, path string) *http.Response {
	t.Helper()
	dialled := make(chan net.Conn, 1)
	go func() {
		runtime.LockOSThread()
		defer close(dialled)
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, uintptr(uid), uintptr(uid), uintptr(uid)); errno != 0 {
			t.Errorf("become user %d: %v, want 0", uid, errno)
			return
		}
		conn, err := net.Dial("unix", socket)
		if err != nil {
			t.Errorf("connect as user %d: %v", uid, err)
			return
		}
		dialled <- conn
	}()
	conn, ok := <-dialled
	if !ok {
		t.FailNow()
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(testTimeout))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", path)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	return res
}

func TestSocketOfAKilledDaemonIsTakenOver(t *testing.T) {
	t.Parallel()
	c := start(t)
	dir := t.TempDir()
	left := filepath.Join(dir, "left.sock")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: left})
	must(t, err)
	l.SetUnlinkOnClose(false)
	must(t, l.Close())
	_, socket, _ := c.Serve(func(o *rest.Options) { o.Socket = left })
	if res := socketCaller(t, c, socket).ask("GET", "/healthz", ""); res.StatusCode != 200 {
		t.Error(res.Status)
	}
	if _, err := rest.New(rest.Options{Handler: http.NotFoundHandler(), Socket: left}); !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "another piccolo") {
		t.Errorf("second server on the socket: %v", err)
	}
	if res := socketCaller(t, c, socket).ask("GET", "/healthz", ""); res.StatusCode != 200 {
		t.Errorf("after the second one was refused: %s", res.Status)
	}
	file := filepath.Join(dir, "file")
	must(t, os.WriteFile(file, []byte("precious"), 0o600))
	if _, err := rest.New(rest.Options{Handler: http.NotFoundHandler(), Socket: file}); err == nil || !strings.Contains(err.Error(), "not a socket") {
		t.Errorf("a file in the way: %v", err)
	}
	if b, _ := os.ReadFile(file); string(b) != "precious" {
		t.Error("the file in the way was touched")
	}
}

func TestBadOptionsAreRefused(t *testing.T) {
	t.Parallel()
	h := http.NotFoundHandler()
	for says, o := range map[string]rest.Options{
		"Handler":          {Socket: "/x"},
		"Listen or Socket": {Handler: h},
		"TLS":              {Handler: h, Listen: "127.0.0.1:0"},
		"Rate":             {Handler: h, Socket: "/x", Rate: -1},
	} {
		if _, err := rest.New(o); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("New = %v, want an error with %q", err, says)
		}
	}
	c := start(t)
	s, _, _ := c.Serve()
	if _, err := rest.New(rest.Options{Handler: h, Listen: s.Addr().String(), TLS: c.Main.ServerTLS()}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("port in use: %v", err)
	}
}

func TestCloseWithoutRunRemovesSocket(t *testing.T) {
	t.Parallel()
	c := start(t)
	socket := filepath.Join(t.TempDir(), "s")
	s, err := rest.New(rest.Options{Handler: c.Handler(), Listen: "127.0.0.1:0", TLS: c.Main.ServerTLS(), Socket: socket})
	must(t, err)
	must(t, s.Close())
	if _, err := os.Stat(socket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is still there: %v, want ErrNotExist", err)
	}
}

func TestPlainHTTPGetsAReadableAnswer(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, _, _ := c.Serve()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, "GET", "http://"+s.Addr().String()+"/api/v1/nodes", nil)
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
	must(t, err)
	if text := read(t, res); res.StatusCode != 400 || !strings.Contains(text, "HTTPS") {
		t.Errorf("response = %s %q, want a 400 that mentions HTTPS", res.Status, text)
	}
}

func TestGRPCSharesThePort(t *testing.T) {
	t.Parallel()
	c := start(t)
	ended := make(chan error, 1)
	grpc := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.WriteHeader(http.StatusOK)
		_ = http.NewResponseController(w).Flush()
		if r.URL.Path == "/stream" {
			<-r.Context().Done()
			ended <- r.Context().Err()
		}
	})
	s, socket, stop := c.Serve(func(o *rest.Options) { o.GRPC = grpc })
	ct := header("Content-Type", "application/grpc+proto")
	x := tlsCaller(t, c, s, c.board, true)
	if res := x.ask("POST", "/piccolo.v1.NodeAgentService/Heartbeat", "x", ct); res.Header.Get("Content-Type") != "application/grpc" {
		t.Errorf("gRPC over HTTP/2: %s %s", res.Status, read(t, res))
	}
	if res := x.ask("GET", "/healthz", ""); res.StatusCode != 200 {
		t.Errorf("REST beside it: %s", res.Status)
	}
	isProblem(t, tlsCaller(t, c, s, c.board, false).ask("POST", "/piccolo.v1.NodeAgentService/Heartbeat", "x", ct), 404, api.KindNotFound, "")
	isProblem(t, socketCaller(t, c, socket).ask("POST", "/piccolo.v1.NodeAgentService/Heartbeat", "x", ct), 404, api.KindNotFound, "")
	x.ask("POST", "/stream", "", ct)
	stop()
	select {
	case err := <-ended:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("the stream ended with %v, want Canceled", err)
		}
	default:
		t.Error("the server has stopped and the stream goes on")
	}
}

func TestRequestUnderWayMayEndWhenTheServerStops(t *testing.T) {
	t.Parallel()
	c := start(t)
	entered, release := c.stall()
	s, _, stop := c.Serve()
	x := tlsCaller(t, c, s, nil, true).admin()
	watch := messages(t, x.ask("GET", "/api/v1/watch", ""))
	until(t, watch, "synced")
	status := make(chan string, 1)
	go func() {
		res, err := x.do(t.Context(), "GET", "/api/v1/containers", "")
		if err != nil {
			status <- err.Error()
			return
		}
		defer res.Body.Close()
		status <- res.Status
	}()
	<-entered
	stopped := make(chan struct{})
	go func() { defer close(stopped); stop() }()
	// The stream is notified that the server stops; the request is not cut.
	if m := until(t, watch, "cut"); !strings.Contains(m.change.Reason, "shutting down") {
		t.Errorf("reason %q", m.change.Reason)
	}
	release()
	if got := <-status; got != "200 OK" {
		t.Errorf("the request that was under way: %s", got)
	}
	<-stopped
}

func TestStuckRequestDoesNotKeepTheServer(t *testing.T) {
	t.Parallel()
	c := start(t)
	entered, release := c.stall()
	s, _, stop := c.Serve()
	defer release()
	x := tlsCaller(t, c, s, nil, false).admin()
	done := make(chan struct{})
	go func() {
		defer close(done)
		if res, err := x.do(t.Context(), "GET", "/api/v1/containers", ""); err == nil {
			_ = res.Body.Close()
		}
	}()
	<-entered
	stop() // fails the test when it does not end
	<-done
}
