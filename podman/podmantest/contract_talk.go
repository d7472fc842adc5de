package podmantest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
)

func (c *contract) logs(t *testing.T) {
	ctx := c.context(t)
	before := time.Now().Add(-2 * time.Second)
	id := c.create(t, podman.Spec{Name: "talker", Command: []string{"say", "hello"}, LogDriver: "k8s-file"})
	c.startNow(t, id)
	var lines []podman.LogLine
	var texts []string
	enough := errors.New("enough")
	err := c.e.Logs(ctx, id, podman.LogOptions{Follow: true}, func(l podman.LogLine) error {
		lines = append(lines, l)
		texts = append(texts, string(l.Stream)+" "+l.Text)
		if len(l.Text) > podman.MaxLogLine || l.Time.Before(before) || l.Time.After(time.Now().Add(time.Second)) {
			t.Errorf("a line of %d bytes at %s", len(l.Text), l.Time)
		}
		// The long line is of four pieces.
		if strings.HasSuffix(l.Text, "ready") {
			return enough
		}
		return nil
	})
	if !errors.Is(err, enough) {
		t.Fatalf("following: %v after %d lines", err, len(lines))
	}
	all := strings.Join(texts, "\n")
	if !strings.Contains(all, "stdout out hello") || !strings.Contains(all, "stderr err hello") {
		t.Errorf("what was said came as %.200q", all)
	}
	long, partial := 0, 0
	for _, l := range lines {
		long += strings.Count(l.Text, "x")
		if l.Partial {
			partial++
		}
	}
	if long != 100_000 || partial != 3 {
		t.Errorf("a line of 100000 came as %d bytes with %d pieces that go on", long, partial)
	}
	ok(t, c.e.Stop(ctx, id, 10*time.Second))
	lines = nil
	if err := c.e.Logs(ctx, id, podman.LogOptions{Tail: 1, Follow: true}, func(l podman.LogLine) error {
		lines = append(lines, l)
		return nil
	}); err != nil || len(lines) != 1 || !strings.HasSuffix(lines[0].Text, "got terminated") {
		t.Errorf("the last line of one that has ended: %+v, %v", lines, err)
	}
	future := podman.LogOptions{Since: time.Now().Add(time.Hour)}
	if err := c.e.Logs(ctx, id, future, func(podman.LogLine) error { return enough }); err != nil {
		t.Errorf("lines since tomorrow: %v", err)
	}
	discard := func(podman.LogLine) error { return nil }
	if err := c.e.Logs(ctx, "nobody", podman.LogOptions{}, discard); !errors.Is(err, podman.ErrNotFound) {
		t.Errorf("logs of an unknown container: %v, want ErrNotFound", err)
	}
	mute := c.create(t, podman.Spec{Name: "mute", LogDriver: "none"})
	c.startNow(t, mute)
	if err := c.e.Logs(ctx, mute, podman.LogOptions{}, discard); !errors.Is(err, podman.ErrNoLogs) {
		t.Errorf("logs with the driver none: %v, want ErrNoLogs", err)
	}
}

func (c *contract) logsEnd(t *testing.T) {
	id := c.create(t, podman.Spec{Name: "talker", Command: []string{"say", "bye"}, LogDriver: "k8s-file"})
	c.startNow(t, id)
	ctx, cancel := context.WithCancel(c.context(t))
	err := c.e.Logs(ctx, id, podman.LogOptions{Follow: true}, func(podman.LogLine) error {
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) || errors.Is(err, podman.ErrDown) {
		t.Errorf("a caller that has gone: %v, want context.Canceled", err)
	}
}

func (c *contract) checks(t *testing.T) {
	ctx := c.context(t)
	test := []string{"CMD", "/app", "health"}
	id := c.create(t, podman.Spec{
		Name:   "patient",
		Health: &podman.HealthCheck{Test: test, Interval: time.Hour, Retries: 2},
	})
	checker := podman.NewHealthChecker(podman.HealthOptions{Dir: t.TempDir(), Exec: c.e.Exec})
	t.Cleanup(checker.Close)
	target := podman.Container{ID: id}
	if _, err := checker.Healthcheck(ctx, target, test, time.Minute); !errors.Is(err, podman.ErrNotRunning) {
		t.Errorf("one that does not run: %v, want ErrNotRunning", err)
	}
	c.startNow(t, id)
	check := func(passes bool, says string) {
		t.Helper()
		result, err := checker.Healthcheck(ctx, podman.Container{ID: id}, test, time.Minute)
		if err != nil || result.Passed != passes || result.TimedOut || result.Output != says {
			t.Errorf("checked: %+v, %v; want %v, %q", result, err, passes, says)
		}
	}
	check(true, "feeling well")
	c.h.Act(t, Sicken, id, "")
	check(false, "feeling sick")
	c.h.Act(t, Heal, id, "")
	check(true, "feeling well")
	c.h.Act(t, Stall, id, "")
	for timeout := 300 * time.Millisecond; ; timeout *= 2 {
		short, cancel := context.WithTimeout(ctx, timeout)
		result, err := checker.Healthcheck(short, podman.Container{ID: id}, test, time.Minute)
		cancel()
		if errors.Is(err, podman.ErrTimeout) && timeout < 4*time.Second {
			continue // a busy Podman has not started the check yet
		}
		if result.Passed || !result.TimedOut || err != nil {
			t.Errorf("a check that does not end: %+v, %v", result, err)
		}
		break
	}
	disabled := []string{"NONE"}
	if _, err := checker.Healthcheck(ctx, target, disabled, time.Minute); !errors.Is(err, podman.ErrNoHealthCheck) {
		t.Errorf("one without a check: %v, want ErrNoHealthCheck", err)
	}
	unknown := podman.Container{ID: "nobody"}
	if _, err := checker.Healthcheck(ctx, unknown, test, time.Minute); !errors.Is(err, podman.ErrNotFound) {
		t.Errorf("an unknown container: %v, want ErrNotFound", err)
	}
}

func (c *contract) execs(t *testing.T) {
	ctx := c.context(t)
	id := c.create(t, podman.Spec{Name: "shell", Env: map[string]string{"COLOUR": "red"}})
	succeed := podman.ExecOptions{Command: []string{"/app", "exit", "0"}}
	if _, err := c.e.Exec(ctx, id, succeed); !errors.Is(err, podman.ErrNotRunning) {
		t.Errorf("in one that does not run: %v, want ErrNotRunning", err)
	}
	c.startNow(t, id)
	var out, errs bytes.Buffer
	run := func(o podman.ExecOptions, want int) string {
		t.Helper()
		out.Reset()
		errs.Reset()
		o.Stdout, o.Stderr = &out, &errs
		code, err := c.e.Exec(ctx, id, o)
		if err != nil || code != want {
			t.Errorf("%v: %d, %v, said %q and %q; want %d", o.Command, code, err, &out, &errs, want)
		}
		return out.String()
	}
	run(podman.ExecOptions{Command: []string{"/app", "exit", "7"}}, 7)
	if got := run(podman.ExecOptions{Command: []string{"/app", "env", "COLOUR"}}, 0); got != "red\n" {
		t.Errorf("the container's environment: %q", got)
	}
	printEnv := podman.ExecOptions{Command: []string{"/app", "env", "COLOUR"}, Env: map[string]string{"COLOUR": "a=b"}}
	if got := run(printEnv, 0); got != "a=b\n" {
		t.Errorf("its own environment: %q", got)
	}
	text := strings.Repeat("to and fro\n", 20_000)
	cat := podman.ExecOptions{Command: []string{"/app", "cat"}, Stdin: strings.NewReader(text)}
	if got := run(cat, 0); got != text {
		t.Errorf("of %d bytes %d came back", len(text), len(got))
	}
	// One that ends before it has read all: its own exit code counts.
	unread := strings.NewReader(strings.Repeat("unread\n", 1<<20))
	run(podman.ExecOptions{Command: []string{"/app", "exit", "0"}, Stdin: unread}, 0)
	run(podman.ExecOptions{Command: []string{"/nothing"}}, 127)
	anyCommand := podman.ExecOptions{Command: []string{"x"}}
	if _, err := c.e.Exec(ctx, "nobody", anyCommand); !errors.Is(err, podman.ErrNotFound) {
		t.Errorf("exec in an unknown container: %v, want ErrNotFound", err)
	}
	if _, err := c.e.Exec(ctx, id, podman.ExecOptions{}); !errors.Is(err, podman.ErrBadSpec) {
		t.Errorf("no command: %v, want ErrBadSpec", err)
	}
}

// expecting is a writer that reports when it has got a text.
type expecting struct {
	mu    sync.Mutex
	all   strings.Builder
	waits map[string]chan struct{}
}

func (x *expecting) Write(p []byte) (int, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.all.Write(p)
	for text, seen := range x.waits {
		if strings.Contains(x.all.String(), text) {
			close(seen)
			delete(x.waits, text)
		}
	}
	return len(p), nil
}

func (x *expecting) wait(t *testing.T, seen chan struct{}, what string) {
	t.Helper()
	select {
	case <-seen:
	case <-time.After(waitTimeout):
		x.mu.Lock()
		defer x.mu.Unlock()
		t.Fatalf("waited %s for %s, got %q", waitTimeout, what, x.all.String())
	}
}

func (c *contract) terminal(t *testing.T) {
	id := c.create(t, podman.Spec{Name: "shell"})
	c.startNow(t, id)
	first := make(chan struct{})
	second := make(chan struct{})
	out := &expecting{waits: map[string]chan struct{}{"size 80 24": first, "size 100 30": second}}
	typed, keyboard := io.Pipe()
	defer keyboard.Close()
	sizes := make(chan podman.Size, 1)
	ended := make(chan error, 1)
	go func() {
		code, err := c.e.Exec(c.context(t), id, podman.ExecOptions{
			Command: []string{"/app", "size"},
			TTY:     true,
			Stdin:   typed,
			Stdout:  out,
			Size:    podman.Size{Columns: 80, Rows: 24},
			Resize:  sizes,
		})
		if err == nil && code != 0 {
			err = errors.New("the command failed")
		}
		ended <- err
	}()
	out.wait(t, first, "the first size")
	sizes <- podman.Size{Columns: 100, Rows: 30}
	out.wait(t, second, "the second size")
	if _, err := keyboard.Write([]byte{4}); err != nil { // end of transmission
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(waitTimeout):
		t.Fatalf("waited %s for the command to end", waitTimeout)
	}
}

func (c *contract) execEnds(t *testing.T) {
	id := c.create(t, podman.Spec{Name: "shell"})
	c.startNow(t, id)
	ctx, cancel := context.WithCancel(c.context(t))
	seen := make(chan struct{})
	out := &expecting{waits: map[string]chan struct{}{"hello": seen}}
	typed, keyboard := io.Pipe()
	defer keyboard.Close()
	ended := make(chan error, 1)
	go func() {
		_, err := c.e.Exec(ctx, id, podman.ExecOptions{Command: []string{"/app", "cat"}, Stdin: typed, Stdout: out})
		ended <- err
	}()
	if _, err := keyboard.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	out.wait(t, seen, "the echo")
	cancel()
	select {
	case err := <-ended:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("a caller that has gone: %v, want context.Canceled", err)
		}
	case <-time.After(waitTimeout):
		t.Fatalf("waited %s for Exec to return", waitTimeout)
	}
}

func (c *contract) checkImage(t *testing.T) {
	if err := c.e.CheckImage(c.context(t), Image); err != nil {
		t.Errorf("a whole image: %v", err)
	}
	if err := c.e.CheckImage(c.context(t), "localhost/nothing:1"); !errors.Is(err, podman.ErrImageNotFound) {
		t.Errorf("an image that is not there: %v, want ErrImageNotFound", err)
	}
}
