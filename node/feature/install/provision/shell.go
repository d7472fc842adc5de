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
	// marker ends what comes before a script: on stdin a password that sudo did not ask for, on stdout what the user's
	// login files print.
	marker = "--piccolo--"
	// interpreter is the only command line that a board sees, and every login shell reads it alike. The script is one
	// line of stdin; the rest of stdin is the script's own.
	interpreter = `sh -c 'until [ "$l" = ` + marker + ` ]; do read -r l || exit 1; done; IFS= read -r s || exit 1; unset l; echo; echo ` + marker + `; eval "$(printf %b "$s")"'`
	// preamble gives every script the same environment. Without a home piccolo has no context, and asks the board's own daemon.
	preamble = `export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C; umask 022; cd /
piccolo() { env -i PATH="$PATH" /usr/local/bin/piccolo "$@"; }
`
	sudoWithout = "env LC_ALL=C sudo -k -n "
	sudoWith    = "env LC_ALL=C sudo -k -S -p '' "

	commandTimeout = 3 * time.Minute
	passwordTries  = 3
)

// shell runs scripts on a board, as root once becomeRoot has found out how.
type shell struct {
	*connection
	sudo     string
	password string
	// relogin, if set, waits for a board whose connection has ended; gone is its error, after which it is not tried again.
	relogin func(context.Context) error
	gone    error
}

// script is POSIX sh with its arguments and input.
type script struct {
	text    string
	args    []string
	stdin   io.Reader
	timeout time.Duration // commandTimeout if 0
	onLine  func(string)
}

// encode is what the interpreter reads.
func (s script) encode() string {
	text := preamble + "set --"
	for _, arg := range s.args {
		text += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	return marker + "\n" + strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(text+"\n"+s.text) + "\n"
}

// try runs a script; its exit code is no error.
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
		return res, api.Unavailablef("the board runs no command: %s", lastLines(res.stdout+"\n"+res.stderr, 2))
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

// piccolo is the board's program with an answer in JSON.
func piccolo(args ...string) script { return script{text: `piccolo -o json "$@"`, args: args} }

// ask runs a script that answers in JSON.
func (sh *shell) ask(ctx context.Context, s script, answer any) error {
	stdout, err := sh.do(ctx, s)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(stdout), answer); err != nil {
		return fmt.Errorf("read the answer of the board's piccolo: %w", err)
	}
	return nil
}

// failure is the problem document that piccolo wrote, or else the last words of whatever failed.
func (r result) failure() error {
	var p api.Problem
	if at := strings.LastIndex("\n"+r.stderr, "\n{"); at >= 0 && json.NewDecoder(strings.NewReader(r.stderr[at:])).Decode(&p) == nil && p.Detail != "" {
		return &api.Error{Kind: p.Kind, Message: p.Detail, Hint: p.Hint}
	}
	return api.Unavailablef("%s", cmp.Or(lastLines(r.stderr, 3), fmt.Sprintf("exit code %d", r.code)))
}

// passwords are those that sudo has taken so far: boards mostly share one.
type passwords struct {
	known []string
	ask   func(ctx context.Context, address string) (string, error)
}

// becomeRoot finds out whether scripts need sudo, and sudo a password.
func (sh *shell) becomeRoot(ctx context.Context, p *passwords) error {
	sh.sudo = ""
	who, err := sh.do(ctx, script{text: `if [ "$(id -u)" = 0 ]; then echo root; elif command -v sudo >/dev/null; then echo sudo; fi`})
	switch who = strings.TrimSpace(who); {
	case err != nil || who == "root":
		return err
	case who != "sudo":
		return &api.Error{Kind: api.KindDenied, Message: "the board has no sudo, and the user is not root",
			Hint: "log in as root, or as root there: apt-get install sudo; adduser USER sudo"}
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
		return &api.Error{Kind: api.KindDenied, Message: "sudo asks for a password", Hint: "run this in a terminal, or give --sudo-password-file FILE"}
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
	return &api.Error{Kind: api.KindDenied, Message: "sudo does not take the password", Hint: "it is the password of the user on the board"}
}

// trySudo keeps this way to root if it works. It is an error if no password would help.
func (sh *shell) trySudo(ctx context.Context, sudo, password string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	res, err := sh.run(ctx, sudo+"sh -c true", strings.NewReader(password+"\n"), nil)
	said := strings.ToLower(res.stderr)
	switch {
	case err != nil:
		return false, err
	case res.code == 0:
		sh.sudo, sh.password = sudo, password
		return true, nil
	case strings.Contains(said, "password"), strings.Contains(said, "authentication"):
		return false, nil
	}
	return false, &api.Error{Kind: api.KindDenied, Message: "the user may not use sudo: " + lastLines(res.stderr, 2),
		Hint: "log in as root, or as root there: adduser USER sudo"}
}
