package podman

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// HealthResult is the outcome of one health check.
type HealthResult struct {
	Passed bool
	// TimedOut is true if the check exceeded its timeout and was killed.
	TimedOut bool
	// ExitCode is valid unless TimedOut is set.
	ExitCode int
	// Output is the last 500 bytes of the check's output.
	Output string
}

// HealthOptions configures a HealthChecker.
type HealthOptions struct {
	// Dir is the checker's private directory on an in-memory file system. It is created if necessary.
	Dir string
	// Launch starts a command with stream as its stdin and stdout. It should run outside the daemon's sandbox, because
	// health checks need privileges that the daemon lacks. By default the command is a child process.
	Launch func(command []string, stream *os.File) error
	// Exec is the fallback when the OCI runtime cannot be used, normally Engine.Exec.
	Exec   func(ctx context.Context, id string, o ExecOptions) (int, error)
	Logger *slog.Logger
}

// HealthChecker runs health checks directly with the container's OCI runtime. Running them through Podman would keep it
// awake and write half a megabyte to its database per check. Use NewHealthChecker to create one.
type HealthChecker struct {
	opts   HealthOptions
	slow   sync.Once // logs the fallback to Podman once
	mu     sync.Mutex
	shell  *healthShell // nil until the first check
	closed bool
	serial int

	passedMu sync.Mutex     // separate from mu, which is held while a shell starts
	passed   map[string]int // container ID to the main PID of the run that passed a check

	accounts sync.Map // accountKey to *account
}

const (
	maxHealthOutput = 500
	// passedFile records the healthy containers across daemon restarts.
	passedFile = "passed.json"
	// readySuffix follows the container ID in the entry of a ready probe.
	readySuffix = "/ready"
)

// NewHealthChecker returns a HealthChecker, restoring any state saved in opts.Dir.
func NewHealthChecker(opts HealthOptions) *HealthChecker {
	if opts.Launch == nil {
		opts.Launch = launchChild
	}
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	h := &HealthChecker{opts: opts, passed: map[string]int{}}
	text, err := os.ReadFile(filepath.Join(opts.Dir, passedFile))
	if err == nil && json.Unmarshal(text, &h.passed) != nil {
		h.passed = map[string]int{}
	}
	return h
}

// Close stops the shell that starts the checks. Running checks are left to finish.
func (h *HealthChecker) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	if h.shell != nil {
		h.shell.stream.Close()
	}
}

// WasHealthy reports whether the container's current run has passed a check, even before this daemon started.
func (h *HealthChecker) WasHealthy(c Container) bool {
	h.passedMu.Lock()
	defer h.passedMu.Unlock()
	return c.Health == HealthHealthy || c.PID > 0 && h.passed[c.ID] == c.PID
}

// Healthcheck runs a check, such as {"CMD", "/app", "health"}, once in a running container, with the container's user,
// environment, working directory, privileges and limits. The timeout starts when the check is ready to run. If it
// expires or ctx is done, the check and its descendants are killed. The checks {"HTTP", "PORT/PATH"},
// {"HTTPS", "PORT/PATH"} and {"TCP", "PORT"} connect to c.Address instead. A third element replaces
// localhost as the Host header.
//
// An error means that the container's health is unknown. Errors match ErrNotFound, ErrNotRunning, ErrNoHealthCheck,
// ErrRejected, ErrDown or context.Canceled.
func (h *HealthChecker) Healthcheck(
	ctx context.Context, c Container, test []string, timeout time.Duration,
) (HealthResult, error) {
	result, err := h.check(ctx, c, test, timeout)
	if result.Passed {
		h.recordPassed(c.ID, c.PID)
	}
	return result, err
}

// CheckReady is like Healthcheck, but records the result for WasReady.
func (h *HealthChecker) CheckReady(
	ctx context.Context, c Container, test []string, timeout time.Duration,
) (HealthResult, error) {
	result, err := h.check(ctx, c, test, timeout)
	if result.Passed {
		h.recordPassed(c.ID+readySuffix, c.PID)
	} else if err == nil {
		h.recordPassed(c.ID+readySuffix, 0)
	}
	return result, err
}

// WasReady reports whether the container's current run passed its last CheckReady, even before this daemon started.
func (h *HealthChecker) WasReady(c Container) bool {
	return h.WasHealthy(Container{ID: c.ID + readySuffix, PID: c.PID})
}

func (h *HealthChecker) check(
	ctx context.Context, c Container, test []string, timeout time.Duration,
) (result HealthResult, err error) {
	switch command := healthCommand(test); {
	case len(command) > 0:
		result, err = h.Run(ctx, c, command, timeout)
	case len(test) > 1 && slices.Contains([]string{"HTTP", "HTTPS", "TCP"}, test[0]):
		result, err = probe(ctx, c, test, timeout)
	default:
		err = ErrNoHealthCheck
	}
	if err != nil {
		return HealthResult{}, fmt.Errorf("check the health of container %s: %w", c.ID, err)
	}
	return result, nil
}

// Run runs any command as Healthcheck does, but the result does not count as the container's health.
func (h *HealthChecker) Run(
	ctx context.Context, c Container, command []string, timeout time.Duration,
) (HealthResult, error) {
	runtime, err := findRuntime("/proc", c)
	var result HealthResult
	if err == nil {
		result, err = h.run(ctx, c, runtime, command, timeout)
	}
	if errors.Is(err, errNoRuntime) {
		h.slow.Do(func() {
			h.opts.Logger.Warn("running health checks through Podman, which writes to disk for each check",
				"reason", err)
		})
	}
	if errors.Is(err, errNoRuntime) || errors.Is(err, fs.ErrNotExist) {
		result, err = h.throughPodman(ctx, c.ID, "", command, timeout)
	}
	return result, err
}

// healthCommand returns the command line for test, or nil if there is none.
func healthCommand(test []string) []string {
	switch {
	case len(test) < 2:
		return nil
	case test[0] == "CMD":
		return test[1:]
	case test[0] == "CMD-SHELL":
		return []string{"sh", "-c", strings.Join(test[1:], " ")}
	}
	return nil
}

func (h *HealthChecker) throughPodman(
	ctx context.Context, id, user string, command []string, timeout time.Duration,
) (HealthResult, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var output tail
	code, err := h.opts.Exec(ctx, id, ExecOptions{Command: command, User: user, Stdout: &output, Stderr: &output})
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, ErrDown) {
		return HealthResult{TimedOut: true, Output: output.String()}, nil
	}
	return HealthResult{Passed: err == nil && code == 0, ExitCode: code, Output: output.String()}, err
}

// recordPassed records the run that has passed a check, or 0 for none. It writes only changes.
func (h *HealthChecker) recordPassed(key string, pid int) {
	h.passedMu.Lock()
	defer h.passedMu.Unlock()
	if h.passed[key] == pid {
		return
	}
	for id, pid := range h.passed {
		if !InContainer("/proc", pid, strings.TrimSuffix(id, readySuffix)) {
			delete(h.passed, id)
		}
	}
	h.passed[key] = pid
	text, err := json.Marshal(h.passed)
	if err == nil {
		err = errors.Join(
			os.MkdirAll(h.opts.Dir, 0o700),
			os.WriteFile(filepath.Join(h.opts.Dir, passedFile), text, 0o600),
		)
	}
	if err != nil { // harmless: the next daemon checks again
		h.opts.Logger.Debug("cannot record healthy containers", "error", err)
	}
}

// run has the shell run command with the container's OCI runtime.
func (h *HealthChecker) run(
	ctx context.Context, c Container, runtime ociRuntime, command []string, timeout time.Duration,
) (HealthResult, error) {
	process, err := runtime.process(command)
	if err != nil {
		return HealthResult{}, err
	}
	shell, name, err := h.started(c.ID)
	if err != nil {
		return HealthResult{}, fmt.Errorf("%w: %w", errNoRuntime, err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	path := filepath.Join(h.opts.Dir, name)
	defer func() {
		for _, suffix := range []string{".json", ".out", ".pid"} {
			_ = os.Remove(path + suffix) // best effort: the files are in memory and the name is not reused
		}
	}()
	if err := os.WriteFile(path+".json", process, 0o600); err != nil {
		return HealthResult{}, err
	}
	output, err := openOutput(path + ".out")
	if err != nil {
		return HealthResult{}, err
	}
	ended, err := shell.start(name, runtime.program)
	if err != nil {
		output.end()
		return HealthResult{}, err
	}
	code, err := h.await(ctx, ended, path, c.ID)
	result := HealthResult{Passed: err == nil && code == 0, ExitCode: code, Output: output.end()}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		result.TimedOut = true
		return result, nil
	case err == nil && code != 0:
		if _, gone := findRuntime("/proc", c); gone != nil { // the container exited during the check
			err = ErrNotRunning
		}
	}
	return result, err
}

// killTimeout is how long to wait for a killed check to exit.
const killTimeout = 2 * time.Second

// await returns the exit code of a check, or kills the check when ctx is done.
func (h *HealthChecker) await(ctx context.Context, ended <-chan int, path, id string) (int, error) {
	select {
	case code, ok := <-ended:
		if !ok {
			return 0, errors.New("health check shell exited")
		}
		return code, nil
	case <-ctx.Done():
	}
	timeout := time.After(killTimeout)
	for {
		killNoted(path+".pid", id) // repeated, because the runtime may not have started the check yet
		select {
		case <-ended:
			return 0, ctx.Err()
		case <-timeout:
			h.opts.Logger.Warn("cannot kill timed-out health check", "container", id)
			return 0, ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// tail is a writer that keeps the last maxHealthOutput bytes.
type tail struct {
	mu   sync.Mutex
	text []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p[max(0, len(p)-maxHealthOutput):]...)
	t.text = slices.Delete(t.text, 0, max(0, len(t.text)-maxHealthOutput))
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.ToValidUTF8(string(bytes.TrimSpace(t.text)), "")
}

// checkOutput collects a check's output from a named pipe.
type checkOutput struct {
	from, own *os.File // own keeps the pipe open until the check exits
	text      tail
	done      chan struct{}
}

func openOutput(path string) (*checkOutput, error) {
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	from, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	own, err := os.OpenFile(path, os.O_WRONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		from.Close()
		return nil, err
	}
	o := &checkOutput{from: from, own: own, done: make(chan struct{})}
	go func() {
		defer close(o.done)
		_, _ = io.Copy(&o.text, from)
	}()
	return o, nil
}

// end closes the pipe and returns the output. It sets a deadline because a leftover process may hold the pipe open.
func (o *checkOutput) end() string {
	o.own.Close()
	_ = o.from.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	<-o.done
	o.from.Close()
	return o.text.String()
}

var errNoRuntime = errors.New("the container's OCI runtime cannot be used")

// ociRuntime is the runtime of a container, such as crun or runc.
type ociRuntime struct {
	program string
	bundle  string   // directory that contains the container's config.json
	as      *account // nil for the container's user
}

// findRuntime reads the runtime from the command line of conmon, the parent of the container's main process. It returns
// fs.ErrNotExist if that process has exited.
func findRuntime(proc string, c Container) (ociRuntime, error) {
	if c.PID <= 0 {
		return ociRuntime{}, fs.ErrNotExist
	}
	s, err := readProcess(proc, c.PID)
	if err != nil {
		return ociRuntime{}, err
	}
	line, err := os.ReadFile(filepath.Join(proc, strconv.Itoa(s.parent), "cmdline"))
	if err != nil {
		return ociRuntime{}, err
	}
	// If the PID has been reused in a container, the command line is that container's, and could name any program.
	if pidNamespaces(proc, strconv.Itoa(s.parent)) != pidNamespaces(proc, "self") {
		return ociRuntime{}, fmt.Errorf("%w: the parent of process %d is in a container", errNoRuntime, c.PID)
	}
	var r ociRuntime
	id := ""
	words := strings.Split(string(line), "\x00")
	for i, word := range words[:len(words)-1] {
		fieldByFlag := map[string]*string{
			"-c":        &id,
			"--cid":     &id,
			"-r":        &r.program,
			"--runtime": &r.program,
			"-b":        &r.bundle,
			"--bundle":  &r.bundle,
		}
		to, known := fieldByFlag[word]
		if known && *to == "" {
			*to = words[i+1]
		}
	}
	if id != c.ID || !filepath.IsAbs(r.program) || !filepath.IsAbs(r.bundle) || strings.ContainsAny(r.program, "\n\\") {
		return ociRuntime{}, fmt.Errorf("%w: process %d is not a child of the container's conmon", errNoRuntime, c.PID)
	}
	return r, nil
}

// pidNamespaces returns the number of nested PID namespaces that a process is in, or 0 if it is unknown.
func pidNamespaces(proc, pid string) int {
	status, _ := os.ReadFile(filepath.Join(proc, pid, "status"))
	_, rest, _ := strings.Cut(string(status), "\nNSpid:") // the kernel escapes line breaks in the process's name
	line, _, _ := strings.Cut(rest, "\n")
	return len(strings.Fields(line))
}

// process returns the OCI process spec of the container, with command as its arguments and no terminal.
func (r ociRuntime) process(command []string) ([]byte, error) {
	text, err := os.ReadFile(filepath.Join(r.bundle, "config.json"))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoRuntime, err)
	}
	var config struct {
		Process map[string]json.RawMessage `json:"process"`
	}
	if err := json.Unmarshal(text, &config); err != nil || config.Process == nil {
		return nil, fmt.Errorf("%w: %s/config.json has no process section", errNoRuntime, r.bundle)
	}
	delete(config.Process, "terminal")
	delete(config.Process, "consoleSize")
	if r.as != nil {
		r.as.apply(config.Process)
	}
	if config.Process["args"], err = json.Marshal(command); err != nil {
		return nil, err
	}
	return json.Marshal(config.Process)
}

// healthScript starts a check for each input line "CONTAINER-NUMBER RUNTIME" and prints "CONTAINER-NUMBER CODE" when
// the check exits. A shell needs 0.3 MB, whereas a second piccolo process would need 10 MB. The call to "jobs" makes
// dash release finished jobs.
const healthScript = `cd "$1" || exit
unset XDG_RUNTIME_DIR
while read -r name runtime; do
	(
		"$runtime" exec --process "$name.json" --pid-file "$name.pid" "${name%-*}" </dev/null >"$name.out" 2>&1
		echo "$name $?"
	) &
	jobs >/dev/null
done`

// healthShell is a running healthScript.
type healthShell struct {
	stream  *os.File
	mu      sync.Mutex
	ended   bool
	waiting map[string]chan int // by check name
}

// started returns the shell, starting it if necessary, and a unique name for the container's next check.
func (h *HealthChecker) started(id string) (*healthShell, string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.serial++
	name := id + "-" + strconv.Itoa(h.serial)
	if h.closed {
		return nil, "", os.ErrClosed
	}
	if h.shell != nil && h.shell.works() {
		return h.shell, name, nil
	}
	if err := h.clear(); err != nil {
		return nil, "", err
	}
	pair, err := socketPair()
	if err != nil {
		return nil, "", fmt.Errorf("create socket pair: %w", err)
	}
	_ = unix.SetNonblock(pair[0], true)
	ours := os.NewFile(uintptr(pair[0]), "health checks")
	theirs := os.NewFile(uintptr(pair[1]), "health checks")
	defer theirs.Close()
	if err := h.opts.Launch([]string{"/bin/sh", "-c", healthScript, "piccolo-health", h.opts.Dir}, theirs); err != nil {
		ours.Close()
		return nil, "", fmt.Errorf("start a shell for health checks: %w", err)
	}
	h.shell = &healthShell{stream: ours, waiting: map[string]chan int{}}
	go h.shell.read()
	return h.shell, name, nil
}

// clear creates the directory, and kills and cleans up checks orphaned by a previous shell.
func (h *HealthChecker) clear() error {
	if err := os.MkdirAll(h.opts.Dir, 0o700); err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(h.opts.Dir, "*-*.*"))
	for _, file := range files {
		if filepath.Ext(file) == ".pid" {
			id, _, _ := strings.Cut(filepath.Base(file), "-")
			killNoted(file, id)
		}
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// launchChild is the default for HealthOptions.Launch.
func launchChild(command []string, stream *os.File) error {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = stream
	cmd.Stdout = stream
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // the shell exits when stream is closed
	return nil
}

func (s *healthShell) works() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.ended
}

// read dispatches exit codes to the waiting checks until the shell exits.
func (s *healthShell) read() {
	for lines := bufio.NewScanner(s.stream); lines.Scan(); {
		name, text, _ := strings.Cut(lines.Text(), " ")
		code, err := strconv.Atoi(text)
		if err != nil {
			break
		}
		s.mu.Lock()
		if ended := s.waiting[name]; ended != nil {
			ended <- code
			delete(s.waiting, name)
		}
		s.mu.Unlock()
	}
	s.stream.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	for _, ended := range s.waiting {
		close(ended)
	}
	clear(s.waiting)
}

// start starts a check. The returned channel receives the exit code, or is closed if the shell exits first.
func (s *healthShell) start(name, program string) (<-chan int, error) {
	ended := make(chan int, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return nil, os.ErrClosed
	}
	s.waiting[name] = ended
	_, err := s.stream.WriteString(name + " " + program + "\n")
	return ended, err
}

// process holds fields from /proc/PID/stat.
type process struct{ pid, parent, session int }

func readProcess(proc string, pid int) (process, error) {
	text, err := os.ReadFile(filepath.Join(proc, strconv.Itoa(pid), "stat"))
	if err != nil {
		return process{}, err
	}
	// Skip the command name, which may contain any character, including parentheses.
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(fields) < 4 {
		return process{}, fmt.Errorf("cannot parse the status of process %d", pid)
	}
	parent, err1 := strconv.Atoi(fields[1])
	session, err2 := strconv.Atoi(fields[3])
	return process{pid: pid, parent: parent, session: session}, errors.Join(err1, err2)
}

// InContainer reports whether process pid is in the cgroup of container id. proc is the procfs mount point. conmon does
// not count, although its cgroup name also contains the ID.
func InContainer(proc string, pid int, id string) bool {
	groups, err := os.ReadFile(filepath.Join(proc, strconv.Itoa(pid), "cgroup"))
	return err == nil && pid > 1 && id != "" &&
		strings.Contains(strings.ReplaceAll(string(groups), "conmon-"+id, ""), id)
}

// killNoted kills the check whose PID the runtime wrote to file.
func killNoted(file, id string) {
	text, err := os.ReadFile(file)
	if err != nil {
		return
	}
	if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
		killTree("/proc", pid, id)
	}
}

// killTree kills a container process and its descendants, including orphans, which it finds by session ID.
func killTree(proc string, root int, id string) {
	entries, err := os.ReadDir(proc)
	if err != nil || !InContainer(proc, root, id) {
		return
	}
	var all []process
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			if p, err := readProcess(proc, pid); err == nil {
				all = append(all, p)
			}
		}
	}
	doomed := map[int]bool{root: true}
	for before := 0; before != len(doomed); {
		before = len(doomed)
		for _, p := range all {
			if doomed[p.parent] || doomed[p.session] {
				doomed[p.pid] = true
			}
		}
	}
	for pid := range doomed {
		_ = SignalProcess(proc, pid, id, unix.SIGKILL) // await logs a check that survives
	}
}
