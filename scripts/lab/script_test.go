package lab

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake is a script that does what the text says.
func fake(t *testing.T, text string) Script {
	t.Helper()
	path := filepath.Join(t.TempDir(), "lab")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+text), 0o700); err != nil {
		t.Fatal(err)
	}
	return Script{Path: path, Name: "test-1-2"}
}

func TestFindWorksOnlyInTheProject(t *testing.T) {
	s, err := Find()
	if err != nil || !strings.HasSuffix(s.Path, "/scripts/lab/lab") {
		t.Errorf("Find() = %+v, %v, want the path of scripts/lab/lab", s, err)
	}
	t.Chdir(t.TempDir())
	if _, err := Find(); err == nil || !strings.Contains(err.Error(), "run this inside the project") {
		t.Errorf("outside the project: %v", err)
	}
}

func TestRunPassesInputAndEnvironment(t *testing.T) {
	s := fake(t, `cat; echo "$PICCOLO_LAB $PICCOLO_BIN $*"`)
	t.Setenv("PICCOLO_BIN", "/from/outside")
	for binary, want := range map[string]string{"": "/from/outside", "/own": "/own"} {
		s.Binary = binary
		got, err := s.Run(t.Context(), strings.NewReader("in "), "up", "3")
		if want := "in /var/lib/piccolo-lab/test-1-2 " + want + " up 3\n"; err != nil || got != want {
			t.Errorf("Run() = %q, %v, want %q", got, err, want)
		}
	}
	s.Path += "-none"
	if _, err := s.Run(t.Context(), nil, "up"); !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), "run lab up: ") {
		t.Errorf("no script: %v", err)
	}
}

func TestErrorHasExitCodeAndHidesToken(t *testing.T) {
	s := fake(t, `echo answer; head -c 3000 /dev/zero | tr '\0' x >&2; echo why >&2; exit 7`)
	out, err := s.Run(t.Context(), nil, "exec", "board1", "--token", "pic1.secret")
	var failed *Error
	if !errors.As(err, &failed) || failed.Code != 7 || out != "answer\n" || len(failed.Stderr) != 3004 {
		t.Fatalf("Run() = %q, %v, want the answer, exit code 7 and 3004 bytes of stderr", out, err)
	}
	text := err.Error()
	if !strings.HasPrefix(text, "lab exec board1 --token …: exit code 7: x") {
		t.Errorf("the error: %s", text)
	}
	if !strings.HasSuffix(text, "xwhy") || len(text) > 2200 {
		t.Errorf("%d bytes, and the end is not kept: %s", len(text), text)
	}
}

// Canceling the context also kills what the script has started, and the error names the cancellation.
func TestCancelKillsTheScriptsChildren(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	s := fake(t, `mkfifo "$1"; sleep 1000 & echo $! >"$1"; wait`)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := s.Run(ctx, nil, pipe)
		ended <- err
	}()
	runtest.Eventually(t, "the script runs", func() string {
		if _, err := os.Stat(pipe); err != nil {
			return err.Error()
		}
		return ""
	})
	child, err := os.ReadFile(pipe)
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("Run() = %v, want context.Canceled", err)
	}
	runtest.Eventually(t, "the end of the script's child", func() string {
		state, err := os.ReadFile("/proc/" + strings.TrimSpace(string(child)) + "/stat")
		if err != nil || strings.Contains(string(state), ") Z ") {
			return ""
		}
		return "it lives on: " + string(state)
	})
}

func TestLabOfADeadProcessIsOrphaned(t *testing.T) {
	gone := exec.Command("true")
	if err := gone.Run(); err != nil {
		t.Fatal(err)
	}
	pid := gone.Process.Pid
	for name, want := range map[string]bool{
		fmt.Sprintf("test-%d-1", pid):   true,
		fmt.Sprintf("test-%d", pid):     false, // a name that a person gives
		fmt.Sprintf("bench-%d-1", pid):  false,
		"test-mine-1":                   false,
		Script{}.Own("test", 3).Name:    false,
		Script{}.Own("another", 3).Name: false,
	} {
		if got := orphaned(name, "test"); got != want {
			t.Errorf("orphaned(%q) = %v, want %v", name, got, want)
		}
	}
}

// startAgent runs a script with a copy of the shell that is named agent, and returns its PID. The script must print a line
// when it is ready, and exit when its input ends.
func startAgent(t *testing.T, script string) int {
	t.Helper()
	shell, err := os.ReadFile("/bin/sh")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "agent")
	if err := os.WriteFile(path, shell, 0o700); err != nil {
		t.Fatal(err)
	}
	agent := exec.Command(path, "-c", script)
	input, err := agent.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := agent.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		input.Close()
		_ = agent.Wait() // read fails at the end of the input
	})
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return agent.Process.Pid
}

// A process is known by its program, its first argument and the board that it runs on.
func TestProcessIsFoundByProgramAndArgument(t *testing.T) {
	agent := startAgent(t, "echo ready; read line")
	for argument, want := range map[string]int{"-c": agent, "-e": 0} {
		if pid, err := Process(os.Getpid(), "agent", "-x", argument); pid != want || err != nil {
			t.Errorf("with %s: %d, %v, want %d", argument, pid, err, want)
		}
	}
	if _, err := Process(0, "agent", "-c"); err == nil {
		t.Error("a board that is off was looked at")
	}
}

// A fault must hit the daemon, and not a command that the daemon is starting. A subshell is such a child that never calls
// exec. The test checks all candidates, because the child is listed first only after the PIDs have wrapped around.
func TestProcessIsNotAForkedChild(t *testing.T) {
	agent := startAgent(t, "(echo ready; read line); exit")
	pids, err := candidates(os.Getpid(), "agent", []string{"-c"})
	if want := []int{agent}; err != nil || !slices.Equal(pids, want) {
		t.Errorf("candidates() = %v, %v, want %v", pids, err, want)
	}
}
