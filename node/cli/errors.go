package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// classify says what an error means to a person.
func classify(err error) *api.Error {
	e := classifyCause(err)
	var dns *net.DNSError
	if errors.As(err, &dns) && strings.HasSuffix(strings.TrimSuffix(dns.Name, "."), ".local") {
		local := *e
		return local.WithHint("names in .local are not resolved here: use the IP address, which `piccolo discover` shows; `piccolo join` without an address finds the master itself")
	}
	return e
}

// classifyCause is api.Classify with the sentinels of the node as a whole.
func classifyCause(err error) *api.Error {
	var known *api.Error
	if errors.As(err, &known) {
		return known
	}
	if errors.Is(err, auth.ErrBadToken) {
		return badToken(err)
	}
	for _, s := range causes() {
		if errors.Is(err, s.target) {
			e := api.Error{Kind: s.kind, Message: err.Error(), Hint: s.hint, Err: err}
			var h interface{ Hint() string }
			if errors.As(err, &h) && h.Hint() != "" {
				e.Hint = h.Hint()
			}
			return &e
		}
	}
	if network(err) {
		return &api.Error{Kind: api.KindUnavailable, Message: err.Error(), Hint: "is the address right, and does a master run there?", Err: err}
	}
	return api.Classify(err)
}

// badToken tells what is wrong with a token's text, and once that it is wrong.
func badToken(err error) *api.Error {
	e := &api.Error{Kind: api.KindInvalid, Message: strings.Replace(err.Error(), auth.ErrBadToken.Error()+": ", "", 1), Err: err}
	if errors.Is(err, auth.ErrTokenKind) {
		return e.WithHint("`piccolo token create` on a master makes a join token; an API token is for `piccolo login`")
	}
	return e.WithHint("copy the token again, as a whole; `piccolo token create` on a master makes another")
}

// badAPIToken is badToken for a login.
func badAPIToken(err error) *api.Error {
	return badToken(err).WithHint("copy it again, as a whole; the first one is in admin.token in the first master's data directory, and `piccolo token create --admin` on a master makes another")
}

// network reports whether err came from the network. net.Error does not tell:
// every error of the system matches it, that of a file too.
func network(err error) bool {
	var op *net.OpError
	var dns *net.DNSError
	return errors.As(err, &op) || errors.As(err, &dns) || errors.Is(err, context.DeadlineExceeded)
}

// cause is a sentinel of a room below, with what it means to a person.
type cause struct {
	target error
	kind   api.Kind
	hint   string
}

func causes() []cause {
	const check = "`piccolo check` shows every check, `piccolo check --fix` mends what is safe"
	return []cause{
		{datadir.ErrMember, api.KindConflict, "`piccolo status` shows it; `piccolo leave` takes this machine out of it"},
		{datadir.ErrLocked, api.KindConflict, ""},
		{datadir.ErrNotMember, api.KindNotFound, ""},
		{datadir.ErrNewer, api.KindInternal, "after that: systemctl restart piccolo"},
		{discovery.ErrNoneFound, api.KindUnavailable, "does a master run, is this board on its network, and does that pass multicast? (`piccolo discover` shows every master that answers.) With an address it works anywhere: piccolo join MASTER"},
		{backup.ErrNotBundle, api.KindInvalid, "a backup is what `piccolo backup save` makes, or backup.piccolo in a sub's data directory under held/"},
		{backup.ErrDamaged, api.KindInvalid, "copy it again, or take another one: `piccolo backup ls` on each sub shows which it holds"},
		{preflight.ErrNotReady, api.KindUnavailable, check},
		{readiness.ErrNotReady, api.KindUnavailable, check},
		{pki.ErrWrongFingerprint, api.KindDenied, "the token belongs to another cluster than the one at this address"},
		{pki.ErrOtherCluster, api.KindDenied, "the credential belongs to another cluster than the one at this address"},
		{pki.ErrRevoked, api.KindDenied, "this node was removed: `piccolo leave` on it, then join it again"},
		{pki.ErrNotAMaster, api.KindUnavailable, "give the address of a master"},
		{pki.ErrNotPiccolo, api.KindUnavailable, "is the address right? Masters listen on port 7443"},
		{pki.ErrClock, api.KindUnavailable, "set the clock: timedatectl set-ntp true"},
		{pki.ErrExpired, api.KindUnavailable, ""},
		{fs.ErrPermission, api.KindDenied, "run this as root"},
		{syscall.EROFS, api.KindUnavailable, "`piccolo check` says how to make it writable again"},
		{topology.ErrInvalid, api.KindInvalid, ""},
	}
}

// exitInterrupted is what shells call a program that SIGINT ended.
const exitInterrupted = 130

// interrupted tells what a person broke off with Ctrl-C.
func (a *app) interrupted(err error) int {
	if silent := exitCode(0); errors.As(err, &silent) {
		return exitInterrupted
	}
	e := *classify(err)
	told := strings.ReplaceAll(e.Message, context.Canceled.Error(), "interrupted")
	if told == e.Message { // such as of a program that was ended with this one
		told = "interrupted: " + told
	}
	e.Message = told
	a.fail(&e)
	return exitInterrupted
}

// fail tells an error on stderr and returns the exit code.
func (a *app) fail(err error) int {
	var silent exitCode
	if errors.As(err, &silent) {
		return int(silent)
	}
	e := classify(err)
	codes := e.Kind.Codes()
	if a.format() == "json" {
		_ = writeJSON(a.streams.Err, api.ProblemOf(e, 0, ""))
		return codes.Exit
	}
	a.say("Error: %s", plainLines(api.Words(e.Message)))
	if e.Hint != "" {
		a.say("Hint: %s", plainLines(e.Hint))
	}
	return codes.Exit
}

// exitCode ends a command that has said all there is to say.
type exitCode int

func (c exitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// plainLines is plain for a message of several lines.
func plainLines(s string) string {
	lines := strings.Split(s, "\n")
	for i := range lines {
		lines[i] = plain(lines[i])
	}
	return strings.Join(lines, "\n")
}
