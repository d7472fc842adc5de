package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// Where labs have their state; the script's own default.
	labsDir = "/var/lib/piccolo-lab"
	// The longest lab command is `up` when a Debian must be built first.
	commandTime = 5 * time.Minute
	// How long a command that was told to end may take for that.
	endTime = 5 * time.Second
	// How much of what a failed command said stands in its error, in bytes; the last is the best.
	maxSaid = 2000
)

// Script runs scripts/lab/lab for one lab.
type Script struct {
	// Path of the script.
	Path string
	// Name of the lab.
	Name string
	// Binary is copied to each board at boot. The default is $PICCOLO_BIN, or else bin/piccolo.
	Binary string
}

// Find locates the script in the repository that contains the working directory. The result has no Name yet.
func Find() (Script, error) {
	dir, err := os.Getwd()
	if err != nil {
		return Script{}, fmt.Errorf("find the lab: %w", err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		path := filepath.Join(dir, "scripts/lab/lab")
		if _, err := os.Stat(path); err == nil {
			return Script{Path: path}, nil
		}
	}
	return Script{}, errors.New("scripts/lab/lab not found: run this inside the project")
}

// Own returns the Script for lab number n of this process. If the process dies, EndOrphans with the same owner removes the
// lab. The owner must consist of the letters a-z.
func (s Script) Own(owner string, n int64) Script {
	s.Name = fmt.Sprintf("%s-%d-%d", owner, os.Getpid(), n)
	return s
}

// EndOrphans removes the owner's labs whose processes no longer exist.
func (s Script) EndOrphans(ctx context.Context, owner string) error {
	dirs, err := filepath.Glob(filepath.Join(labsDir, owner+"-*"))
	if err != nil {
		return fmt.Errorf("list labs of %s: %w", owner, err)
	}
	for _, dir := range dirs {
		s.Name = filepath.Base(dir)
		if !orphaned(s.Name, owner) {
			continue
		}
		if _, err := s.Run(ctx, nil, "down"); err != nil {
			return fmt.Errorf("remove orphaned lab %s: %w", s.Name, err)
		}
	}
	return nil
}

// orphaned reports whether a lab is the owner's, by its name, and the process that it was made for is gone.
func orphaned(name, owner string) bool {
	var pid, n int
	if _, err := fmt.Sscanf(name, owner+"-%d-%d", &pid, &n); err != nil {
		return false
	}
	return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

// Dir is the lab's state directory.
func (s Script) Dir() string { return filepath.Join(labsDir, s.Name) }

// Process returns the host PID of the process on a board that runs program with one of the given first arguments, or 0 if
// there is none. init is the host PID of the board's init.
func Process(init int, program string, arguments ...string) (int, error) {
	pids, err := candidates(init, program, arguments)
	if err != nil {
		return 0, fmt.Errorf("find %s on a board: %w", program, err)
	}
	if len(pids) == 0 {
		return 0, nil
	}
	return pids[0], nil
}

// candidates returns all processes that Process could return. It skips their children, because a child has its parent's
// program and arguments between fork and exec.
func candidates(init int, program string, arguments []string) ([]int, error) {
	board, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", init))
	if err != nil {
		return nil, err
	}
	matches := func(pid int) bool {
		dir := fmt.Sprintf("/proc/%d", pid)
		exe, _ := os.Readlink(dir + "/exe")
		if filepath.Base(strings.TrimSuffix(exe, " (deleted)")) != program {
			return false
		}
		if namespace, _ := os.Readlink(dir + "/ns/pid"); namespace != board {
			return false
		}
		line, _ := os.ReadFile(dir + "/cmdline")
		words := strings.Split(string(line), "\x00")
		return len(words) > 1 && slices.Contains(arguments, words[1])
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var found []int
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil || !matches(pid) {
			continue
		}
		parent, exists := parentOf(pid)
		if exists && !matches(parent) {
			found = append(found, pid)
		}
	}
	return found, nil
}

// parentOf returns the PID of a process's parent, or false if the process has exited.
func parentOf(pid int) (int, bool) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, field, _ := strings.Cut(string(status), "\nPPid:")
	var parent int
	_, err := fmt.Sscan(field, &parent)
	return parent, err == nil
}

// Daemon returns the host PID of a board's piccolo daemon, or 0 if there is none.
func Daemon(init int) (int, error) { return Process(init, "piccolo", "init", "join", "run") }

// Sleep waits for d. If ctx is canceled first, it returns ctx's error.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Error describes a command that exited with a non-zero code.
type Error struct {
	Command string // join tokens left out
	Code    int    // exit code; -1 when it was killed
	Stderr  string // complete
}

// Error includes the last 2000 bytes of the command's standard error.
func (e *Error) Error() string {
	said := strings.TrimSpace(e.Stderr)
	return fmt.Sprintf("%s: exit code %d: %s", e.Command, e.Code, said[max(0, len(said)-maxSaid):])
}

// Output is the result of a command.
type Output struct {
	Out, Err string
	Code     int // exit code
}

// Run runs the script for at most five minutes and returns its standard output. A non-zero exit code results in an *Error.
func (s Script) Run(ctx context.Context, stdin io.Reader, args ...string) (string, error) {
	o, err := s.Output(ctx, stdin, args...)
	if err == nil && o.Code != 0 {
		err = &Error{Command: commandLine(args), Code: o.Code, Stderr: o.Err}
	}
	return o.Out, err
}

// Output is like Run, but a non-zero exit code is not an error.
func (s Script) Output(ctx context.Context, stdin io.Reader, args ...string) (Output, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTime)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, s.Path, args...)
	cmd.Env = append(os.Environ(), "PICCOLO_LAB="+s.Dir())
	if s.Binary != "" {
		cmd.Env = append(cmd.Env, "PICCOLO_BIN="+s.Binary)
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &stdout, &stderr
	// A process group of its own: Ctrl-C in the terminal ends the caller, which then ends the lab, and not the script
	// under it; and the end of ctx reaches also what the script has started.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = endTime
	err := cmd.Run()
	if err != nil && ctx.Err() != nil {
		err = ctx.Err() // why it was killed says more than that it was
	} else if _, ok := errors.AsType[*exec.ExitError](err); ok {
		err = nil
	}
	if err != nil {
		return Output{Out: stdout.String(), Err: stderr.String(), Code: -1}, fmt.Errorf("run %s: %w", commandLine(args), err)
	}
	return Output{Out: stdout.String(), Err: stderr.String(), Code: cmd.ProcessState.ExitCode()}, nil
}

// commandLine is a call as errors show it: without join tokens.
func commandLine(args []string) string {
	words := append([]string{"lab"}, args...)
	for i, w := range words {
		if strings.HasPrefix(w, "pic1.") {
			words[i] = "…"
		}
	}
	return strings.Join(words, " ")
}
