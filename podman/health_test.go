package podman

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// fakeRuntime does what the container's "check" file says, as a command in the container would. It keeps the process that
// it was given.
const fakeRuntime = `#!/bin/sh
[ "$1 $2 $4 $6" = "exec --process --pid-file box" ] || exit 99
cp "$3" "$(dirname "$0")/process.json"
echo $$ >"$5"
. "$(dirname "$0")/check"
`

// conmon is a process that has a container's first one as its child, and conmon's arguments.
func conmon(t *testing.T) (c Container, dir string) {
	t.Helper()
	dir = t.TempDir()
	config := `{"process":{"terminal":true,"consoleSize":{"width":1},"user":{"uid":7,"additionalGids":[8]},"args":["/app"],"env":["A=b"],"cwd":"/srv","noNewPrivileges":true},"root":{}}`
	for name, text := range map[string]string{"conmon": "sleep 600 & echo $!; wait", "runtime": fakeRuntime, "config.json": config} {
		ok(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755))
	}
	cmd := exec.Command("/bin/sh", filepath.Join(dir, "conmon"), "--api-version", "1", "-c", "box", "-u", "box", "-r", filepath.Join(dir, "runtime"), "-b", dir, "--exit-command-arg", "-c")
	out, err := cmd.StdoutPipe()
	ok(t, err)
	ok(t, cmd.Start())
	var pid int
	if _, err := fmt.Fscan(out, &pid); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if p, err := os.FindProcess(pid); err == nil {
			_ = p.Kill()
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return Container{ID: "box", PID: pid}, dir
}

func TestHealthcheckByTheRuntime(t *testing.T) {
	c, dir := conmon(t)
	opts := HealthOptions{Dir: filepath.Join(t.TempDir(), "health"), Exec: func(context.Context, string, ExecOptions) (int, error) {
		t.Error("Podman was asked")
		return 0, nil
	}}
	h := NewHealthChecker(opts)
	t.Cleanup(func() { h.Close() })
	check := func(does string) (HealthResult, error) {
		t.Helper()
		ok(t, os.WriteFile(filepath.Join(dir, "check"), []byte(does), 0o600))
		return h.Healthcheck(t.Context(), c, []string{"CMD-SHELL", "curl -f localhost || exit 1"}, time.Minute)
	}
	if result, err := check("echo no; echo connection >&2; exit 3"); err != nil || result != (HealthResult{ExitCode: 3, Output: "no\nconnection"}) {
		t.Errorf("one that fails: %+v, %v", result, err)
	}
	if h.WasHealthy(c) {
		t.Error("healthy before a check has passed")
	}
	if result, err := check("head -c 1000000 /dev/zero | tr '\\0' x; echo end"); err != nil || !result.Passed || len(result.Output) != maxHealthOutput-1 || !strings.HasSuffix(result.Output, "xend") {
		t.Errorf("one that writes much: %d bytes, %+v, %v", len(result.Output), result, err)
	}
	if result, err := check("sleep 600 & echo $! >\"$(dirname \"$0\")/left\""); err != nil || !result.Passed {
		t.Errorf("one that leaves a process behind: %+v, %v", result, err)
	}
	if text, err := os.ReadFile(filepath.Join(dir, "left")); err == nil {
		pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		if p, err := os.FindProcess(pid); err == nil {
			_ = p.Kill()
		}
	}

	var got map[string]any
	text, err := os.ReadFile(filepath.Join(dir, "process.json"))
	if err == nil {
		err = json.Unmarshal(text, &got)
	}
	want := map[string]any{
		"user": map[string]any{"uid": 7., "additionalGids": []any{8.}}, "env": []any{"A=b"}, "cwd": "/srv", "noNewPrivileges": true,
		"args": []any{"sh", "-c", "curl -f localhost || exit 1"},
	}
	if fmt.Sprint(got) != fmt.Sprint(want) || err != nil {
		t.Errorf("the process is %v, want %v (%v)", got, want, err)
	}
	if files, err := os.ReadDir(opts.Dir); err != nil || len(files) != 1 { // passedFile
		t.Errorf("what is left: %v, %v", files, err)
	}

	h.shell.stream.Close() // as when the shell was killed
	for h.shell.works() {
		time.Sleep(time.Millisecond)
	}
	if result, err := check(""); err != nil || !result.Passed {
		t.Errorf("after the shell's end: %+v, %v", result, err)
	}
	next := NewHealthChecker(opts)
	if again := (Container{ID: c.ID, PID: c.PID + 1}); !next.WasHealthy(c) || next.WasHealthy(again) {
		t.Errorf("the next daemon takes the container for healthy: %v, its next run: %v", next.WasHealthy(c), next.WasHealthy(again))
	}
}

// TestHealthcheckAfterASlowStart: the shell's startup does not count toward the check's timeout, and blocks no other caller.
func TestHealthcheckAfterASlowStart(t *testing.T) {
	c, dir := conmon(t)
	ok(t, os.WriteFile(filepath.Join(dir, "check"), nil, 0o600))
	const timeout = 2 * time.Second
	var h *HealthChecker
	h = NewHealthChecker(HealthOptions{Dir: t.TempDir(), Launch: func(command []string, stream *os.File) error {
		known := make(chan bool, 1)
		go func() { known <- h.WasHealthy(c) }()
		slow := time.After(timeout)
		select {
		case <-known:
		case <-slow:
			t.Error("WasHealthy waits for the shell's start")
			return launchChild(command, stream)
		}
		<-slow
		return launchChild(command, stream)
	}})
	t.Cleanup(func() { h.Close() })
	if result, err := h.Healthcheck(t.Context(), c, []string{"CMD", "true"}, timeout); err != nil || !result.Passed {
		t.Errorf("%+v, %v, want one that has passed", result, err)
	}
}

func TestFindRuntimeRequiresContainersOwnProcess(t *testing.T) {
	c, dir := conmon(t)
	if r, err := findRuntime("/proc", c); err != nil || r != (ociRuntime{filepath.Join(dir, "runtime"), dir, nil}) {
		t.Errorf("findRuntime = %+v, %v, want the runtime and bundle in %s", r, err, dir)
	}
	if _, err := findRuntime("/proc", Container{ID: "other", PID: c.PID}); !errors.Is(err, errNoRuntime) {
		t.Errorf("another container's process: %v, want errNoRuntime", err)
	}
	if _, err := findRuntime("/proc", Container{ID: "box"}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("one that does not run: %v, want ErrNotExist", err)
	}
}
