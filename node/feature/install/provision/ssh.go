package provision

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api"
)

const (
	// loginTimeout leaves a person the time to answer ssh's questions.
	loginTimeout = 5 * time.Minute
	// sshFailed is the exit code of ssh's own failures.
	sshFailed = 255
	// maxOutput bounds what is kept of a command's output.
	maxOutput = 4 << 20
)

var (
	errHostKey      = errors.New("host key")
	errDisconnected = errors.New("the connection broke off")
)

// connection is the one login on a board, which all commands share: a control master of ssh.
type connection struct {
	address string
	options []string // the user's
	socket  string
	// host is what ssh dials, after its configuration was applied.
	host  string
	stop  context.CancelFunc
	ended chan struct{}
}

// socketDir makes a private directory for control sockets. Their paths may have 104 bytes on a Mac, of which ssh adds
// 17, and ssh expands some characters in them.
func socketDir() (string, error) {
	parent := os.TempDir()
	if len(parent) > 50 || strings.ContainsAny(parent, "%$~ ") {
		parent = "/tmp"
	}
	return os.MkdirTemp(parent, "piccolo-ssh-")
}

// open logs in. ssh asks its questions on the terminal.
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
	c.stop, c.ended = stop, ended
	go func() {
		_ = cmd.Wait() // stderr says why
		close(ended)
	}()
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for { // ssh makes the socket when it is logged in
		select {
		case <-ended:
			return loginError(c.address, stderr.String())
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

// masterArgs leave the user's configuration as it is, but for what a shared connection needs.
func (c *connection) masterArgs(ctx context.Context) ([]string, error) {
	target, err := sshTarget(c.address)
	if err != nil {
		return nil, err
	}
	var stdout, stderr output
	cmd := sshCommand(ctx, slices.Concat([]string{"-G", "-T"}, c.options, target))
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return nil, api.Invalidf("ssh cannot read its configuration: %s", lastLines(err.Error()+"\n"+stderr.String(), 2))
	}
	config := keyValues(stdout.String(), " ")
	c.host = config["hostname"]
	args := []string{"-N", "-T", "-S", c.socket, "-o", "ControlMaster=yes", "-o", "ControlPersist=no", "-o", "ClearAllForwardings=yes", "-o", "RemoteCommand=none"}
	if config["forkafterauthentication"] == "yes" {
		args = append(args, "-o", "ForkAfterAuthentication=no")
	}
	if config["serveraliveinterval"] == "0" {
		args = append(args, "-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=12")
	}
	// Behind a jump host this limit would also count the time in which a person types the passphrase for that host.
	if config["connecttimeout"] == "none" && config["proxyjump"] == "" && config["proxycommand"] == "" {
		args = append(args, "-o", "ConnectTimeout=10")
	}
	return slices.Concat(args, c.options, target), nil
}

func sshCommand(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "ssh", args...)
	// Not killed: ssh restores the terminal and ends its jump.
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
	_ = os.Remove(c.socket) // ssh has mostly done so
}

// awaitEnd reports whether the connection has ended, or does so within the limit.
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

// loginError says what ssh's last words mean.
func loginError(address, stderr string) error {
	said := strings.TrimPrefix(lastLines(stderr, 2), "ssh: ")
	switch {
	case strings.Contains(stderr, "IDENTIFICATION HAS CHANGED"):
		return &api.Error{Kind: api.KindDenied, Err: errHostKey, Message: "the host key is not the one that ssh knows",
			Hint: "if you wrote the card anew, `ssh-keygen -R HOST` forgets the old key; if not, another machine answers at this address"}
	case strings.Contains(stderr, "Host key verification failed"):
		return &api.Error{Kind: api.KindDenied, Err: errHostKey, Message: "ssh does not know the host key",
			Hint: "run this in a terminal, where ssh asks you, or log in once by hand"}
	case strings.Contains(stderr, "Permission denied"), strings.Contains(stderr, "Too many authentication failures"):
		return &api.Error{Kind: api.KindDenied, Message: "the login was refused: " + lastLines(stderr, 1),
			Hint: "is the user right? `ssh-copy-id` puts your key on the board, and -i FILE names another key"}
	}
	return api.Unavailablef("ssh cannot connect: %s", said).WithHint("is %s on, and is SSH switched on there?", address)
}

// result is how a command on a board ended.
type result struct {
	code           int
	stdout, stderr string
}

// run has the board's login shell run a command. onLine, which may be nil, gets each line of stderr as it comes.
func (c *connection) run(ctx context.Context, command string, stdin io.Reader, onLine func(string)) (result, error) {
	// Without the socket ssh would log in anew; ProxyCommand=false makes it fail instead.
	cmd := sshCommand(ctx, []string{"-F", os.DevNull, "-T", "-S", c.socket, "-o", "ProxyCommand=false", "--", "board", command})
	stdout, stderr := output{}, output{onLine: onLine}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &stdout, &stderr
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return result{}, api.Unavailablef("%w", ctx.Err())
	case err != nil && !errors.As(err, &exit):
		return result{}, err
	case exit != nil && (exit.ExitCode() == sshFailed || !exit.Exited()):
		return result{}, api.Unavailablef("%w", errDisconnected).WithHint("the same command goes on when the board is back")
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}, nil
}

// output keeps the first maxOutput bytes that are written to it.
type output struct {
	text   []byte
	onLine func(string)
	passed int // bytes that onLine has had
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

// lastLines joins the last n lines that are not empty.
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
