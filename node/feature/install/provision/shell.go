package provision

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
)

const (
	// marker precedes a script's input and output. It separates them from a password that sudo did not read (stdin) and
	// from the output of the user's login files (stdout).
	marker = "--piccolo--"
	// interpreter is the only command line sent to a board, and every login shell parses it the same way. It reads the
	// script as one line of stdin and leaves the rest of stdin to the script.
	interpreter = `sh -c 'until [ "$l" = ` + marker + ` ]; do read -r l || exit 1; done; IFS= read -r s || exit 1; unset l; echo; echo ` + marker + `; eval "$(printf %b "$s")"'`
	// preamble gives every script the same environment. Without HOME, piccolo has no context and uses the local daemon.
	preamble = `export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C; umask 022; cd /
piccolo() { env -i PATH="$PATH" /usr/local/bin/piccolo "$@"; }
`
	sudoWithout = "env LC_ALL=C sudo -k -n "
	sudoWith    = "env LC_ALL=C sudo -k -S -p '' "

	commandTimeout = 3 * time.Minute
	passwordTries  = 3
)

// shell runs scripts on a board. They run as root after becomeRoot has succeeded.
type shell struct {
	*connection
	sudo     string
	password string
	// relogin, if set, reconnects after the connection has closed. gone holds its error and prevents further attempts.
	relogin func(context.Context) error
	gone    error
}

// script is a POSIX shell script with its arguments and input.
type script struct {
	text    string
	args    []string
	stdin   io.Reader
	timeout time.Duration // commandTimeout if 0
	onLine  func(string)
}

// encode returns the script in the form that interpreter reads.
func (s script) encode() string {
	text := preamble + "set --"
	for _, arg := range s.args {
		text += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	return marker + "\n" + strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(text+"\n"+s.text) + "\n"
}

// try runs a script. A nonzero exit code is not an error.
func (sh *shell) try(ctx context.Context, s script) (result, error) {
	if sh.gone == nil && sh.relogin != nil && sh.awaitEnd(ctx, 0) {
		sh.gone = sh.relogin(ctx)
	}
	if sh.gone != nil {
		return result{}, sh.gone
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(s.timeout, commandTimeout))
	defer cancel()
	head := s.encode()
	if sh.sudo == sudoWith {
		head = sh.password + "\n" + head
	}
	stdin := io.Reader(strings.NewReader(head))
	if s.stdin != nil {
		stdin = io.MultiReader(stdin, s.stdin)
	}
	res, err := sh.run(ctx, sh.sudo+interpreter, stdin, s.onLine)
	if err != nil {
		return res, err
	}
	_, stdout, began := strings.Cut(res.stdout, "\n"+marker+"\n")
	if !began {
		return res, api.Unavailablef("cannot run commands on the board: %s", lastLines(res.stdout+"\n"+res.stderr, 2))
	}
	res.stdout = stdout
	return res, nil
}

// do runs a script that must succeed, and returns its stdout.
func (sh *shell) do(ctx context.Context, s script) (string, error) {
	res, err := sh.try(ctx, s)
	if err == nil && res.code != 0 {
		err = res.failure()
	}
	return res.stdout, err
}

// piccolo returns a script that runs the board's binary with JSON output.
func piccolo(args ...string) script { return script{text: `piccolo -o json "$@"`, args: args} }

// ask runs a script and decodes its JSON output into answer.
func (sh *shell) ask(ctx context.Context, s script, answer any) error {
	stdout, err := sh.do(ctx, s)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(stdout), answer); err != nil {
		return fmt.Errorf("parse the output of piccolo on the board: %w", err)
	}
	return nil
}

// failure returns the problem document that piccolo wrote to stderr, or else the last lines of stderr, as an error.
func (r result) failure() error {
	var p api.Problem
	at := strings.LastIndex("\n"+r.stderr, "\n{")
	if at >= 0 && json.NewDecoder(strings.NewReader(r.stderr[at:])).Decode(&p) == nil && p.Detail != "" {
		return &api.Error{Kind: p.Kind, Message: p.Detail, Hint: p.Hint}
	}
	return api.Unavailablef("%s", cmp.Or(lastLines(r.stderr, 3), fmt.Sprintf("exit code %d", r.code)))
}

// passwords remembers the passwords that sudo has accepted, because boards usually share one.
type passwords struct {
	known []string
	ask   func(ctx context.Context, address string) (string, error)
}

// becomeRoot determines whether scripts need sudo and whether sudo needs a password.
func (sh *shell) becomeRoot(ctx context.Context, p *passwords) error {
	sh.sudo = ""
	who, err := sh.do(ctx, script{
		text: `if [ "$(id -u)" = 0 ]; then echo root; elif command -v sudo >/dev/null; then echo sudo; fi`,
	})
	switch who = strings.TrimSpace(who); {
	case err != nil || who == "root":
		return err
	case who != "sudo":
		return &api.Error{Kind: api.KindDenied, Message: "the board has no sudo, and the user is not root",
			Hint: "log in as root, or run as root on the board: apt-get install sudo; adduser USER sudo"}
	}
	if ok, err := sh.trySudo(ctx, sudoWithout, ""); ok || err != nil {
		return err
	}
	for _, password := range p.known {
		if ok, err := sh.trySudo(ctx, sudoWith, password); ok || err != nil {
			return err
		}
	}
	if p.ask == nil && len(p.known) == 0 {
		return &api.Error{
			Kind:    api.KindDenied,
			Message: "sudo requires a password",
			Hint:    "run this in a terminal, or use --sudo-password-file FILE",
		}
	}
	for try := 0; p.ask != nil && try < passwordTries; try++ {
		password, err := p.ask(ctx, sh.address)
		if err != nil {
			return err
		}
		ok, err := sh.trySudo(ctx, sudoWith, password)
		if ok {
			p.known = append(p.known, password)
		}
		if ok || err != nil {
			return err
		}
	}
	return &api.Error{
		Kind:    api.KindDenied,
		Message: "sudo rejected the password",
		Hint:    "use the password of the user on the board",
	}
}

// trySudo tests a sudo command and password, and uses them from then on if they work. It returns an error if no
// password would help.
func (sh *shell) trySudo(ctx context.Context, sudo, password string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	res, err := sh.run(ctx, sudo+"sh -c true", strings.NewReader(password+"\n"), nil)
	message := strings.ToLower(res.stderr)
	switch {
	case err != nil:
		return false, err
	case res.code == 0:
		sh.sudo = sudo
		sh.password = password
		return true, nil
	case strings.Contains(message, "password"), strings.Contains(message, "authentication"):
		return false, nil
	}
	return false, &api.Error{
		Kind:    api.KindDenied,
		Message: "the user is not allowed to use sudo: " + lastLines(res.stderr, 2),
		Hint:    "log in as root, or run as root on the board: adduser USER sudo",
	}
}
