package daemon_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman/podmantest"
)

// instance runs a container of an app on a node, which has written lines: each a
// second and its text.
func instance(t testing.TB, n *nodetest.Node, app, service string, slot int, lines ...any) string {
	t.Helper()
	name := fmt.Sprintf("%s-%s-%d-%s", app, service, slot, n.Name)
	id := n.Podman.Run(t, podmantest.Spec{Name: name, Labels: map[string]string{workload.LabelApp: app, workload.LabelService: service, workload.LabelSlot: fmt.Sprint(slot)}})
	n.Talk.Write(id)
	for i := 0; i < len(lines); i += 2 {
		n.Talk.Write(id, line(lines[i].(int), lines[i+1].(string)))
	}
	return id
}

func line(second int, text string) streamproto.LogLine {
	return streamproto.LogLine{Time: time.Unix(1_700_000_000+int64(second), 0).UTC(), Stream: "stdout", Text: text}
}

// seen waits until a master reports a container on each of the named nodes.
func seen(t testing.TB, master *nodetest.Node, nodes ...string) {
	t.Helper()
	for _, name := range nodes {
		waitContainer(t, master, "a container on "+name, func(c workload.Container) bool { return c.NodeName == name })
	}
}

var all = streamproto.LogRequest{Tail: streamproto.AllLines}

func texts(read func(func(streamproto.LogLine) error) error) ([]string, error) {
	var out []string
	err := read(func(l streamproto.LogLine) error {
		out = append(out, l.NodeName+" "+l.Service+" "+l.Stream+" "+l.Text)
		return nil
	})
	return out, err
}

// appLogs returns the log lines of an app, or of one of its services, in the form of texts.
func appLogs(t testing.TB, conn *client.HTTP, app, service string, r streamproto.LogRequest) ([]string, error) {
	return texts(func(d func(streamproto.LogLine) error) error {
		_, err := conn.AppLogs(bounded(t), app, service, r, d)
		return err
	})
}

// followed collects the lines of a followed log.
type followed struct {
	mu    sync.Mutex
	lines []streamproto.LogLine
	ended chan error
	stop  context.CancelFunc
}

func follow(t testing.TB, read func(context.Context, func(streamproto.LogLine) error) error) *followed {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	f := &followed{ended: make(chan error, 1), stop: cancel}
	go func() {
		f.ended <- read(ctx, func(l streamproto.LogLine) error {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.lines = append(f.lines, l)
			return nil
		})
	}()
	t.Cleanup(cancel)
	return f
}

func (f *followed) wait(t testing.TB, text string) streamproto.LogLine {
	t.Helper()
	var found streamproto.LogLine
	eventually(t, "line "+text, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, l := range f.lines {
			if strings.Contains(l.Text, text) {
				found = l
				return nil
			}
		}
		return fmt.Errorf("only %v", f.lines)
	})
	return found
}

// waitStreams waits until n has exactly count open streams.
func waitStreams(t testing.TB, n *nodetest.Node, count int) {
	t.Helper()
	eventually(t, fmt.Sprint(count, " streams on ", n.Name), func() error {
		if open, _ := n.Talk.Open(); open != count {
			return fmt.Errorf("%d are open", open)
		}
		return nil
	})
}

// TestLogsAndExec over one master, from the network and over the sockets.
func TestLogsAndExec(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3)
	conn := overTLS(t, c, c.Master())
	web1 := instance(t, c.Node(1), "shop", "web", 1, 1, "one", 4, "four")
	instance(t, c.Node(2), "shop", "web", 2, 2, "two", 5, "five")
	instance(t, c.Master(), "shop", "db", 1, 3, "three")
	seen(t, c.Master(), "sub-1", "sub-2", "main")
	t.Run("merged", func(t *testing.T) {
		got, err := appLogs(t, conn, "shop", "", all)
		want := "sub-1 web stdout one,sub-2 web stdout two,main db stdout three,sub-1 web stdout four,sub-2 web stdout five"
		if ok(t, err); strings.Join(got, ",") != want {
			t.Errorf("log lines = %v, want %s", got, want)
		}
		got, err = appLogs(t, conn, "shop", "web", streamproto.LogRequest{Tail: 1})
		if ok(t, err); strings.Join(got, ",") != "sub-1 web stdout four,sub-2 web stdout five" {
			t.Errorf("tail: %v", got)
		}
		if _, err := conn.AppLogs(bounded(t), "nothing", "", all, nil); api.Classify(err).Kind != api.KindNotFound {
			t.Errorf("no such app: %v", err)
		}
	})
	t.Run("one container", func(t *testing.T) {
		r := all
		r.Container = "shop-web-1-sub-1"
		for name, conn := range map[string]*client.HTTP{"network": conn, "socket": c.Master().API(), "the sub's own": c.Node(1).API()} {
			got, err := texts(func(d func(streamproto.LogLine) error) error {
				_, err := conn.Logs(bounded(t), "sub-1", r, d)
				return err
			})
			if ok(t, err); strings.Join(got, ",") != "sub-1 web stdout one,sub-1 web stdout four" {
				t.Errorf("%s: log lines = %v, want one and four from sub-1", name, got)
			}
		}
		if _, err := c.Node(1).API().Logs(bounded(t), "sub-2", r, nil); api.Classify(err).Kind != api.KindUnavailable {
			t.Errorf("another node's, on a sub: %v", err)
		}
		r.Container = "nobody"
		if _, err := conn.Logs(bounded(t), "sub-1", r, nil); api.Classify(err).Kind != api.KindNotFound {
			t.Errorf("no such container: %v", err)
		}
	})
	t.Run("exec", func(t *testing.T) { execution(t, conn, c.Node(1), web1) })
	t.Run("exec over the sub's socket", func(t *testing.T) { execution(t, c.Node(1).API(), c.Node(1), web1) })
	t.Run("bounds", func(t *testing.T) { streamBounds(t, c.Master().API(), c.Node(1), web1) }) // over TLS, one address has fewer connections
	t.Run("a stalled reader", func(t *testing.T) { stalled(t, conn, c.Node(1), web1) })
	t.Run("many containers on one board", func(t *testing.T) {
		var want []string
		for slot := streamproto.MaxLogSources; slot > 0; slot-- {
			instance(t, c.Node(2), "farm", "hen", slot, 100-slot, fmt.Sprint(slot))
			want = append(want, fmt.Sprint("sub-2 hen stdout ", slot))
		}
		eventually(t, "all lines, in order", func() error {
			got, err := appLogs(t, conn, "farm", "", all)
			if err == nil && !slices.Equal(got, want) {
				err = fmt.Errorf("got %q, want %q", got, want)
			}
			return err
		})
	})
}

func run(ctx context.Context, conn *client.HTTP, node string, r streamproto.ExecRequest, stdin string) (int, string, error) {
	var out, errs bytes.Buffer
	r.Stdin = stdin != ""
	code, err := conn.Exec(ctx, node, r, client.Terminal{Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs})
	return code, out.String() + errs.String(), err
}

func execution(t *testing.T, conn *client.HTTP, n *nodetest.Node, container string) {
	big := strings.Repeat("0123456789abcdef", 64<<10) // more than every window
	for _, x := range []struct {
		command []string
		stdin   string
		code    int
		out     string
		kind    api.Kind
	}{
		{[]string{"exit", "7"}, "", 7, "bye\n", ""},
		{[]string{"cat"}, "hello", 0, "hello", ""},
		{[]string{"cat"}, big, 0, big, ""},
		{[]string{"env", "a b"}, "", 0, "env a b|map[A:1]|me|/tmp|true|24x80\n", ""},
	} {
		r := streamproto.ExecRequest{Container: container, Command: x.command, Env: []string{"A=1"}, User: "me", WorkDir: "/tmp", TTY: true, Rows: 24, Cols: 80}
		code, out, err := run(bounded(t), conn, n.Name, r, x.stdin)
		if err != nil || code != x.code || out != x.out {
			t.Errorf("%v: %d, %.80q (%d bytes), %v", x.command, code, out, len(out), err)
		}
	}
	if _, _, err := run(bounded(t), conn, n.Name, streamproto.ExecRequest{Container: "nobody", Command: []string{"cat"}}, ""); api.Classify(err).Kind != api.KindNotFound {
		t.Errorf("no such container: %v", err)
	}
	if _, _, err := run(bounded(t), conn, n.Name, streamproto.ExecRequest{Container: container}, ""); api.Classify(err).Kind != api.KindInvalid {
		t.Errorf("no command: %v", err)
	}
	sizes, typed := make(chan [2]uint16, 1), make(chan struct{})
	sizes <- [2]uint16{40, 120}
	out := writerFunc(func(b []byte) {
		if string(b) == "40x120\n" {
			close(typed)
		}
	})
	in, keys := io.Pipe()
	go func() { <-typed; _, _ = keys.Write([]byte{4}) }()
	if _, err := conn.Exec(bounded(t), n.Name, streamproto.ExecRequest{Container: container, Command: []string{"size"}, Stdin: true, TTY: true}, client.Terminal{Stdin: in, Stdout: out, Stderr: out, Resize: sizes}); err != nil {
		t.Errorf("size: %v", err)
	}
	_ = in.Close()
	// Who goes takes the command along.
	ctx, cancel := context.WithCancel(bounded(t))
	go func() {
		look := time.Tick(time.Millisecond)
		for open := 0; open == 0 && ctx.Err() == nil; open, _ = n.Talk.Open() {
			<-look
		}
		cancel()
	}()
	if _, _, err := run(ctx, conn, n.Name, streamproto.ExecRequest{Container: container, Command: []string{"hang"}}, ""); err == nil {
		t.Error("a hanging command ended")
	}
	waitStreams(t, n, 0)
}

type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) { f(b); return len(b), nil }

// streamBounds: one more than the node's streams is refused, and a place is free
// again when one has ended.
func streamBounds(t *testing.T, conn *client.HTTP, n *nodetest.Node, container string) {
	ctx, cancel := context.WithCancel(bounded(t))
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	hang := streamproto.ExecRequest{Container: container, Command: []string{"hang"}}
	for range streamproto.MaxNodeStreams {
		all.Go(func() {
			for range 100 { // an earlier stream may still hold its place, and a busy master may ask to try again
				_, _, err := run(ctx, conn, n.Name, hang, "")
				if ctx.Err() != nil {
					return
				}
				t.Logf("a stream was refused: %v", err)
				if err == nil || !slices.Contains([]api.Kind{api.KindTooMany, api.KindUnavailable}, api.Classify(err).Kind) {
					return
				}
			}
		})
	}
	waitStreams(t, n, streamproto.MaxNodeStreams)
	if _, _, err := run(bounded(t), conn, n.Name, hang, ""); api.Classify(err).Kind != api.KindTooMany {
		t.Errorf("one more: %v", err)
	}
	if list, err := conn.Containers(bounded(t), n.Name, true); err != nil || len(list.Value) == 0 {
		t.Errorf("the node's other calls meanwhile: %v, %v", list, err)
	}
	cancel()
	all.Wait()
	waitStreams(t, n, 0)
	eventually(t, "a place", func() error {
		_, _, err := run(bounded(t), conn, n.Name, streamproto.ExecRequest{Container: container, Command: []string{"exit", "0"}}, "")
		return err
	})
}

// stalled: a reader that takes nothing stops the command, and nothing else.
func stalled(t *testing.T, conn *client.HTTP, n *nodetest.Node, container string) {
	ctx, cancel := context.WithCancel(bounded(t))
	release, ended := make(chan struct{}), make(chan struct{})
	_, before := n.Talk.Open()
	out := writerFunc(func([]byte) { <-release })
	go func() {
		defer close(ended)
		_, _ = conn.Exec(ctx, n.Name, streamproto.ExecRequest{Container: container, Command: []string{"flood"}}, client.Terminal{Stdout: out, Stderr: out})
	}()
	last, since := int64(-1), time.Now()
	eventually(t, "the command to stand still", func() error {
		_, written := n.Talk.Open()
		if written != last || written == before {
			last, since = written, time.Now()
		}
		if time.Since(since) < 500*time.Millisecond {
			return fmt.Errorf("%d bytes", written)
		}
		return nil
	})
	if last-before > 160<<10 {
		t.Errorf("%d bytes were taken from a command whose reader takes none", last-before)
	}
	if code, _, err := run(bounded(t), conn, n.Name, streamproto.ExecRequest{Container: container, Command: []string{"exit", "3"}}, ""); err != nil || code != 3 {
		t.Errorf("another command meanwhile: %d, %v", code, err)
	}
	cancel()
	close(release)
	<-ended
	waitStreams(t, n, 0)
}
