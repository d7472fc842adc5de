package provision

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api"
)

const (
	// loginTimeout gives the user time to answer ssh's prompts.
	loginTimeout = 5 * time.Minute
	// sshFailed is the exit code with which ssh reports its own errors.
	sshFailed = 255
	// maxOutput limits how much of a command's output is retained.
	maxOutput = 4 << 20
)

var (
	errHostKey      = errors.New("host key")
	errDisconnected = errors.New("connection lost")
)

// connection is an ssh control master that all commands on a board share.
type connection struct {
	address string
	options []string // supplied by the user
	socket  string
	// host is the host name after the ssh configuration is applied.
	host  string
	stop  context.CancelFunc
	ended chan struct{}
}

// socketDir creates a private directory for control sockets. macOS limits a socket path to 104 bytes, including 17 that
// ssh appends, and ssh expands some characters in the path.
func socketDir() (string, error) {
	parent := os.TempDir()
	if len(parent) > 50 || strings.ContainsAny(parent, "%$~ ") {
		parent = "/tmp"
	}
	return os.MkdirTemp(parent, "piccolo-ssh-")
}

// open logs in to the board. ssh may prompt on the terminal.
func (c *connection) open(ctx context.Context) error {
	c.close()
	args, err := c.masterArgs(ctx)
	if err != nil {
		return err
	}
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	var stderr output
	cmd := sshCommand(life, args)
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		stop()
		return err
	}
	ended := make(chan struct{})
	c.stop = stop
	c.ended = ended
	go func() {
		_ = cmd.Wait() // the reason is in stderr
		close(ended)
	}()
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for { // ssh creates the socket after a successful login
		select {
		case <-ended:
			return loginError(runtime.GOOS, c.address, stderr.String())
		case <-ctx.Done():
			c.close()
			return api.Unavailablef("log in: %w", ctx.Err())
		case <-tick.C:
			if _, err := os.Stat(c.socket); err == nil {
				return nil
			}
		}
	}
}

// masterArgs returns the arguments for the control master. They override the user's configuration only where a shared
// connection requires it.
func (c *connection) masterArgs(ctx context.Context) ([]string, error) {
	target, err := sshTarget(c.address)
	if err != nil {
		return nil, err
	}
	var stdout, stderr output
	cmd := sshCommand(ctx, slices.Concat([]string{"-G", "-T"}, c.options, target))
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return nil, api.Invalidf("ssh cannot read its configuration: %s",
			lastLines(err.Error()+"\n"+stderr.String(), 2))
	}
	config := keyValues(stdout.String(), " ")
	c.host = config["hostname"]
	args := []string{
		"-N", "-T", "-S", c.socket,
		"-o", "ControlMaster=yes",
		"-o", "ControlPersist=no",
		"-o", "ClearAllForwardings=yes",
		"-o", "RemoteCommand=none",
	}
	if config["forkafterauthentication"] == "yes" {
		args = append(args, "-o", "ForkAfterAuthentication=no")
	}
	if config["serveraliveinterval"] == "0" {
		args = append(args, "-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=12")
	}
	// With a jump host, the timeout would include the time that the user takes to type that host's passphrase.
	if config["connecttimeout"] == "none" && config["proxyjump"] == "" && config["proxycommand"] == "" {
		args = append(args, "-o", "ConnectTimeout=10")
	}
	return slices.Concat(args, c.options, target), nil
}

func sshCommand(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "ssh", args...)
	// Use SIGTERM so that ssh restores the terminal and stops its jump connection.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 2 * time.Second
	return cmd
}

func (c *connection) close() {
	if c.stop == nil {
		return
	}
	c.stop()
	<-c.ended
	c.stop = nil
	_ = os.Remove(c.socket) // ssh usually removes it
}

// awaitEnd reports whether the connection is closed or closes within limit.
func (c *connection) awaitEnd(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case <-c.ended:
	case <-ctx.Done():
	}
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// loginError converts ssh's error output to an error with a hint. system is this machine's GOOS.
func loginError(system, address, stderr string) error {
	message := strings.TrimPrefix(lastLines(stderr, 2), "ssh: ")
	switch {
	case strings.Contains(stderr, "IDENTIFICATION HAS CHANGED"):
		return &api.Error{
			Kind:    api.KindDenied,
			Err:     errHostKey,
			Message: "the host key has changed",
			Hint: "if you rewrote the SD card, run `ssh-keygen -R HOST` to remove the old key; " +
				"otherwise a different machine is using this address",
		}
	case strings.Contains(stderr, "Host key verification failed"):
		return &api.Error{Kind: api.KindDenied, Err: errHostKey, Message: "the host key is unknown",
			Hint: "run this in a terminal, where ssh can ask for confirmation, or log in manually once"}
	case strings.Contains(stderr, "Permission denied"), strings.Contains(stderr, "Too many authentication failures"):
		return &api.Error{
			Kind:    api.KindDenied,
			Message: "the login was refused: " + lastLines(stderr, 1),
			Hint: "check the user name, run `ssh-copy-id` to install your key on the board, " +
				"or select another key with -i FILE",
		}
	case system == "darwin" && strings.Contains(stderr, "No route to host"):
		const hint = "allow your terminal in System Settings > Privacy & Security > Local Network, " +
			"and check that %s is powered on"
		return api.Unavailablef("ssh cannot connect: %s", message).WithHint(hint, address)
	}
	return api.Unavailablef("ssh cannot connect: %s", message).
		WithHint("check that %s is powered on and has SSH enabled", address)
}

// result holds the exit code and output of a remote command.
type result struct {
	code           int
	stdout, stderr string
}

// run runs a command in the board's login shell. onLine, if not nil, is called for each line of stderr as it arrives.
func (c *connection) run(ctx context.Context, command string, stdin io.Reader, onLine func(string)) (result, error) {
	// If the socket is gone, ssh would open a new connection. ProxyCommand=false makes it fail instead.
	args := []string{"-F", os.DevNull, "-T", "-S", c.socket, "-o", "ProxyCommand=false", "--", "board", command}
	cmd := sshCommand(ctx, args)
	stdout := output{}
	stderr := output{onLine: onLine}
	cmd.Stdin = stdin
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return result{}, api.Unavailablef("%w", ctx.Err())
	case err != nil && !errors.As(err, &exit):
		return result{}, err
	case exit != nil && (exit.ExitCode() == sshFailed || !exit.Exited()):
		return result{}, api.Unavailablef("%w", errDisconnected).
			WithHint("rerun the command when the board is reachable again")
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}, nil
}

// output retains the first maxOutput bytes written to it.
type output struct {
	text   []byte
	onLine func(string)
	passed int // bytes already passed to onLine
}

func (o *output) Write(p []byte) (int, error) {
	o.text = append(o.text, p[:min(len(p), maxOutput-len(o.text))]...)
	for o.onLine != nil {
		line, _, whole := bytes.Cut(o.text[o.passed:], []byte("\n"))
		if !whole {
			break
		}
		o.passed += len(line) + 1
		o.onLine(string(line))
	}
	return len(p), nil
}

func (o *output) String() string { return string(o.text) }

// lastLines joins the last n nonempty lines.
func lastLines(text string, n int) string {
	var lines []string
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "Warning: Permanently added") {
			lines = append(lines, strings.ToValidUTF8(line[:min(len(line), 400)], ""))
		}
	}
	return strings.Join(lines[max(0, len(lines)-n):], "; ")
}

func keyValues(text, separator string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		if key, value, ok := strings.Cut(line, separator); ok {
			values[key] = strings.TrimSpace(value)
		}
	}
	return values
}
