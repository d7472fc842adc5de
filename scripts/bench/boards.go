package main

import (
	"bufio"
	"bytes"
	"context"
	_ "embed" // boardScript
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/scripts/lab"
)

//go:embed boards.sh
var boardScript string

const (
	// testName is the name of the cluster and of its app. boards.sh has it too.
	testName = "piccolo-test"
	// slowLimit bounds a step that downloads or installs, on the slowest board.
	slowLimit = 45 * time.Minute
	// bootLimit is how long a board may be unreachable, because the installer may have rebooted it.
	bootLimit = 5 * time.Minute
	// sshFailed is the exit code with which ssh reports its own errors.
	sshFailed = 255
)

const boardsQuestion = `
This installs Piccolo on these boards, runs PostgreSQL on them, and then removes both with all their data.
It may reboot the boards, and blocks their network, except SSH, for up to a minute at a time.
Podman's packages and the fixes of "piccolo check --fix" stay. Continue? [y/N] `

// spares is a run of `bench boards`: a cluster of three real boards, which it reaches over SSH.
type spares struct {
	cluster
	// release is a directory from `make release`, and home is a temporary one for the login and the recovery key.
	release, home string
	// logins has the SSH address of each board, and sshPorts the port at which it arrives.
	logins, sshPorts []string
}

func parseBoards(args []string, talk io.Writer) (*spares, error) {
	s := &session{report: &report{}, talk: talk}
	p := &spares{cluster: cluster{s: s, size: 3, is: shape{nodes: 3, masters: 3}}}
	f := flag.NewFlagSet("bench boards", flag.ContinueOnError)
	f.SetOutput(talk)
	f.StringVar(&p.release, "release", "dist", "`directory` of the release to install")
	f.IntVar(&s.opts.runs, "runs", 5, "samples of each row")
	f.DurationVar(&s.opts.settle, "settle", 75*time.Second, "wait after the installation before the idle window")
	f.DurationVar(&s.opts.window, "window", 5*time.Minute, "length of the idle window")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	if p.logins = f.Args(); len(p.logins) != p.size {
		return nil, errors.New(`three boards are required, as in: make test-boards BOARDS="pi@a pi@b pi@c"`)
	}
	if s.opts.runs < 1 || s.opts.settle < 0 || s.opts.window < time.Second {
		return nil, errors.New("-runs must be at least 1, -window at least 1s, and -settle must not be negative")
	}
	for i, login := range p.logins {
		name := fmt.Sprintf("pi%d", i+1)
		if _, err := provision.ParseBoard(name + "=" + login); err != nil {
			return nil, err
		}
		if slices.Contains(p.logins[:i], login) {
			return nil, fmt.Errorf("board %s is listed twice", login)
		}
		p.boards = append(p.boards, &board{Host: &lab.Host{Name: name}})
	}
	var err error
	p.release, err = filepath.Abs(p.release)
	s.opts.binary = filepath.Join(p.release, "piccolo")
	return p, err
}

// run changes nothing until every board is spare and the user has agreed. After that, it always cleans up.
func (p *spares) run(ctx context.Context, in io.Reader, answer io.Writer) (err error) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Ctrl-C also ends a tee, which must not end the cleanup
	if _, err := os.Stat(p.s.opts.binary); err != nil {
		return fmt.Errorf("-release: %w (run make release)", err)
	}
	if err := p.inspect(ctx); err != nil {
		return fmt.Errorf("nothing was changed:\n%w", err)
	}
	fmt.Fprint(p.s.talk, boardsQuestion)
	if !agrees(ctx, in) {
		return errors.New("nothing was changed")
	}
	if p.home, err = os.MkdirTemp("", testName); err != nil {
		return err
	}
	defer os.RemoveAll(p.home)
	r := p.s.report
	r.Machine, r.Began = machineFacts(ctx, p.s.opts), time.Now()
	claimed, err := p.claim(ctx)
	if err == nil {
		err = p.measure(ctx)
	}
	if err != nil && ctx.Err() == nil {
		p.fail(err)
	}
	signal.Ignore(os.Interrupt) // another Ctrl-C could hit an ssh that has yet to leave this process group
	p.s.say("cleaning up")
	left := p.clean(context.WithoutCancel(ctx), claimed)
	return errors.Join(r.finish(ctx, "", answer), left)
}

func (p *spares) fail(err error) {
	p.s.say("%v", err)
	p.s.report.Failures = append(p.s.report.Failures, err.Error())
}

func agrees(ctx context.Context, in io.Reader) bool {
	reply := make(chan string, 1)
	go func() { // a read from a terminal cannot be interrupted
		line, _ := bufio.NewReader(in).ReadString('\n')
		reply <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-reply:
		return line == "y" || line == "yes"
	case <-ctx.Done():
		return false
	}
}

// inspect refuses boards that are not spare, and records the hardware of the others.
func (p *spares) inspect(ctx context.Context) (refused error) {
	ctx, cancel := context.WithTimeout(ctx, bootLimit)
	defer cancel()
	for i, login := range p.logins {
		// The port is the last word. The first ones may come from the login files.
		out, err := output(p.ssh(ctx, i, `sh -c 'echo; echo "$SSH_CONNECTION"; `+asRoot+` true'`))
		if err != nil {
			refused = errors.Join(refused, fmt.Errorf("%s: %w (ssh and sudo must work without a prompt: see ssh-copy-id)", login, err))
			continue
		}
		p.sshPorts = append(p.sshPorts, out[strings.LastIndexAny(out, " \n")+1:])
		hardware, err := p.on(ctx, i, "inspect")
		if err != nil {
			refused = errors.Join(refused, fmt.Errorf("%s is refused: %w", login, err))
			continue
		}
		fmt.Fprintf(p.s.talk, "%s: %s\n", login, hardware)
		p.s.report.Boards = append(p.s.report.Boards, p.boards[i].Name+": "+hardware)
	}
	return refused
}

// claim marks the boards as being under test, and returns the number that it has marked. A board that is listed under
// two names fails the second time.
func (p *spares) claim(ctx context.Context) (int, error) {
	// An interrupted step would leave it unknown whose mark a board has.
	whole, cancel := context.WithTimeout(context.WithoutCancel(ctx), bootLimit)
	defer cancel()
	for i, login := range p.logins {
		if _, err := p.on(whole, i, "claim", boardScript); err != nil {
			return i, fmt.Errorf("%s: %w", login, err)
		}
	}
	return len(p.logins), ctx.Err()
}

// clean removes the test from the first n boards. It waits for those that are unreachable.
func (p *spares) clean(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, slowLimit)
	defer cancel()
	errs := make([]error, n)
	var all sync.WaitGroup
	for i, login := range p.logins[:n] {
		if api := p.boards[i].api; api != nil {
			api.Close()
		}
		all.Go(func() {
			for end := time.Now().Add(bootLimit); ; _ = lab.Sleep(ctx, 2*time.Second) {
				_, err := p.on(ctx, i, "clean")
				if err == nil {
					return
				}
				if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != sshFailed || time.Now().After(end) {
					errs[i] = fmt.Errorf("%s is not clean: %w\nTo finish, run there: sudo sh /srv/%s/test.sh clean", login, err, testName)
					return
				}
				p.s.say("waiting for %s: %v", login, err)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// asRoot prefixes a command on a board.
const asRoot = `$([ "$(id -u)" = 0 ] || echo sudo -n)`

// ssh prepares a command on board i. It has its own process group, so that Ctrl-C reaches it only through ctx.
func (p *spares) ssh(ctx context.Context, i int, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "ssh", "-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=30",
		"-o", "ClearAllForwardings=yes", "-o", "RemoteCommand=none", "--", "ssh://"+strings.TrimPrefix(p.logins[i], "ssh://"), command)
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, time.Second
	return cmd
}

// script prepares a step of boards.sh on board i. The braces make the shell read the whole script before it runs any of it.
func (p *spares) script(ctx context.Context, i int, args ...string) *exec.Cmd {
	text := "{ echo; set --"
	for _, arg := range args {
		text += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	cmd := p.ssh(ctx, i, `sh -c '`+asRoot+` sh'`)
	cmd.Stdin = strings.NewReader(text + "\n" + boardScript + "} </dev/null\n")
	return cmd
}

// on runs a step of boards.sh on board i, and returns the last line of its output.
func (p *spares) on(ctx context.Context, i int, args ...string) (string, error) {
	out, err := output(p.script(ctx, i, args...))
	return out[strings.LastIndexByte(out, '\n')+1:], err
}

// command prepares a command of piccolo, which gets neither the user's own logins nor the variables that select a cluster.
func (p *spares) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.s.opts.binary, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PICCOLO_") })
	cmd.Env, cmd.Dir = append(cmd.Env, "XDG_CONFIG_HOME="+p.home), p.home
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGTERM) }, 10*time.Second
	return cmd
}

// piccolo runs a command against the test's cluster.
func (p *spares) piccolo(ctx context.Context, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, slowLimit)
	defer cancel()
	cmd := p.command(ctx, args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := output(cmd)
	if err != nil {
		err = fmt.Errorf("piccolo %s: %w", args[0], err)
	}
	return out, err
}

// output runs a command. Its error has the end of what the command wrote to stderr, on one line.
func output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if lines := strings.Split(strings.TrimSpace(stderr.String()), "\n"); err != nil && lines[0] != "" {
		err = fmt.Errorf("%s (%w)", strings.Join(lines[max(0, len(lines)-3):], "; "), err)
	}
	return strings.TrimSpace(string(out)), err
}
