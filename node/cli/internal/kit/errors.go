package kit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// Classify converts err to an API error with a kind and a hint for the user.
func Classify(err error) *api.Error {
	e := classifyCause(err)
	dns, ok := errors.AsType[*net.DNSError](err)
	if ok && strings.HasSuffix(strings.TrimSuffix(dns.Name, "."), ".local") {
		local := *e
		return local.WithHint(".local names cannot be resolved here; " +
			"use the IP address from `piccolo discover`, " +
			"or run `piccolo join` without an address to find the master automatically")
	}
	return e
}

// classifyCause extends api.Classify with the sentinel errors of the node packages.
func classifyCause(err error) *api.Error {
	if known, ok := errors.AsType[*api.Error](err); ok {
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
		return &api.Error{
			Kind:    api.KindUnavailable,
			Message: err.Error(),
			Hint:    "check the address, and that a master is running there",
			Err:     err,
		}
	}
	return api.Classify(err)
}

// badToken describes a malformed token. It strips the ErrBadToken prefix, which would repeat the message.
func badToken(err error) *api.Error {
	e := &api.Error{
		Kind:    api.KindInvalid,
		Message: strings.Replace(err.Error(), auth.ErrBadToken.Error()+": ", "", 1),
		Err:     err,
	}
	if errors.Is(err, auth.ErrTokenKind) {
		return e.WithHint("run `piccolo token create` on a master to get a join token; " +
			"API keys are for `piccolo login`")
	}
	return e.WithHint("copy the whole token again, or run `piccolo token create` on a master to get a new one")
}

func badAPIToken(err error) *api.Error {
	return badToken(err).
		WithHint("copy the whole token again, " +
			"or run `piccolo token create --admin` on a master to get a new one")
}

// network reports whether err is a network error. Checking for net.Error is not enough, because every system call error
// implements it, including file errors.
func network(err error) bool {
	var op *net.OpError
	var dns *net.DNSError
	return errors.As(err, &op) || errors.As(err, &dns) || errors.Is(err, context.DeadlineExceeded)
}

// cause maps a sentinel error of another package to an error kind and a hint.
type cause struct {
	target error
	kind   api.Kind
	hint   string
}

func causes() []cause {
	const check = "run `piccolo check` to see all checks, or `piccolo check --fix` to apply the safe fixes"
	return []cause{
		{
			target: datadir.ErrMember,
			kind:   api.KindConflict,
			hint: "run `piccolo status` to see the cluster, or `piccolo leave` to leave it; " +
				"after `piccolo recover --new-keys`, join with --rekey",
		},
		{target: datadir.ErrLocked, kind: api.KindConflict},
		{target: datadir.ErrNotMember, kind: api.KindNotFound},
		{target: datadir.ErrNewer, kind: api.KindInternal, hint: "then run `systemctl restart piccolo`"},
		{
			target: discovery.ErrNoneFound,
			kind:   api.KindUnavailable,
			hint: "check that a master is running on this network and that multicast is allowed " +
				"(`piccolo discover` lists the masters), or specify the address: piccolo join MASTER",
		},
		{
			target: clusterbackup.ErrNotBundle,
			kind:   api.KindInvalid,
			hint:   "use a file created by `piccolo backup save`, or held/backup.piccolo from a sub's data directory",
		},
		{
			target: clusterbackup.ErrDamaged,
			kind:   api.KindInvalid,
			hint: "copy the file again, or use another backup; " +
				"run `piccolo backup ls` on each sub to see which one it holds",
		},
		{target: preflight.ErrNotReady, kind: api.KindUnavailable, hint: check},
		{target: readiness.ErrNotReady, kind: api.KindUnavailable, hint: check},
		{
			target: pki.ErrWrongFingerprint,
			kind:   api.KindDenied,
			hint:   "check the address: the token belongs to a different cluster",
		},
		{
			target: pki.ErrOtherCluster,
			kind:   api.KindDenied,
			hint:   "check the address: the token or API key belongs to a different cluster",
		},
		{
			target: pki.ErrRevoked,
			kind:   api.KindDenied,
			hint:   "this node was removed; run `piccolo leave` on it, then join again",
		},
		{target: pki.ErrNotAMaster, kind: api.KindUnavailable, hint: "specify the address of a master"},
		{target: pki.ErrNotPiccolo, kind: api.KindUnavailable, hint: "check the address; masters listen on port 7443"},
		{target: pki.ErrClock, kind: api.KindUnavailable, hint: "set the clock: timedatectl set-ntp true"},
		{target: pki.ErrExpired, kind: api.KindUnavailable},
		{target: fs.ErrPermission, kind: api.KindDenied, hint: "run this as root"},
		{
			target: syscall.EROFS,
			kind:   api.KindUnavailable,
			hint:   "run `piccolo check` to see how to make the file system writable again",
		},
		{target: topology.ErrInvalid, kind: api.KindInvalid},
	}
}

// ExitInterrupted is the conventional exit code after SIGINT.
const ExitInterrupted = 130

// Interrupted prints the error of a command that the user canceled with Ctrl-C, and returns the exit code.
func (a *Session) Interrupted(err error) int {
	if _, silent := errors.AsType[ExitCode](err); silent {
		return ExitInterrupted
	}
	e := *Classify(err)
	reported := strings.ReplaceAll(e.Message, context.Canceled.Error(), "interrupted")
	if reported == e.Message { // for example, a child process received the signal too
		reported = "interrupted: " + reported
	}
	e.Message = reported
	a.Fail(&e)
	return ExitInterrupted
}

// Fail prints err to stderr and returns the exit code.
func (a *Session) Fail(err error) int {
	if silent, ok := errors.AsType[ExitCode](err); ok {
		return int(silent)
	}
	e := Classify(err)
	codes := e.Kind.Codes()
	if a.Format() == "json" {
		_ = display.WriteJSON(a.Streams.Err, api.ProblemOf(e, 0, ""))
		return codes.Exit
	}
	a.Notef("Error: %s", display.SanitizeLines(api.Words(e.Message)))
	if e.Hint != "" {
		a.Notef("Hint: %s", display.SanitizeLines(e.Hint))
	}
	return codes.Exit
}

// ExitCode is an error that sets the exit code without printing a message.
type ExitCode int

func (c ExitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }
