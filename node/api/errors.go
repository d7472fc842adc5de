package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Kind is what an error means to whoever made the call.
type Kind string

const (
	// KindInvalid: the request itself is wrong and was not carried out.
	KindInvalid Kind = "invalid"
	// KindNotFound: what the request names does not exist.
	KindNotFound Kind = "not-found"
	// KindConflict: the request collides with what is there.
	KindConflict Kind = "conflict"
	// KindUnauthenticated: nobody known made the request.
	KindUnauthenticated Kind = "unauthenticated"
	// KindDenied: whoever made the request may not do that.
	KindDenied Kind = "denied"
	// KindUnavailable: it cannot be done now; later it may.
	KindUnavailable Kind = "unavailable"
	// KindTooLarge: the request is over a stated bound.
	KindTooLarge Kind = "too-large"
	// KindTooMany: the caller asks more often than allowed.
	KindTooMany Kind = "too-many-requests"
	// KindInternal: a fault of Piccolo itself.
	KindInternal Kind = "internal"
)

// Codes is how one kind of error appears on each side of the API.
type Codes struct {
	Kind Kind
	// GRPC is the number of the status code (google.golang.org/grpc/codes).
	GRPC uint32
	// HTTP is the status of the answer.
	HTTP int
	// Exit is the exit code of the command line.
	Exit int
	// Title is the problem document's title (RFC 9457).
	Title string
}

// Kinds returns the one table from which every adapter takes its codes.
func Kinds() []Codes {
	return []Codes{
		{KindInvalid, 3, 400, 2, "The request is not valid"},
		{KindNotFound, 5, 404, 3, "Not found"},
		{KindConflict, 9, 409, 4, "The request conflicts with the present state"},
		{KindUnauthenticated, 16, 401, 6, "A credential is needed"},
		{KindDenied, 7, 403, 6, "Not allowed"},
		{KindUnavailable, 14, 503, 5, "Not available now"},
		{KindTooLarge, 11, 413, 2, "The request is too large"},
		{KindTooMany, 8, 429, 5, "Too many requests"},
		{KindInternal, 13, 500, 1, "Internal error"},
	}
}

// Codes returns the line of the table for k; an unknown kind is internal.
func (k Kind) Codes() Codes {
	table := Kinds()
	for _, c := range table {
		if c.Kind == k {
			return c
		}
	}
	return table[len(table)-1]
}

// Error is what a person is told: what was being done to what and why it
// failed (Message), and what to try (Hint).
type Error struct {
	Kind    Kind
	Message string
	Hint    string
	// Err is the cause, for logs and errors.Is.
	Err error
}

// Error returns the message and, in parentheses, the hint.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + " (" + e.Hint + ")"
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Invalidf makes an error of KindInvalid.
func Invalidf(format string, args ...any) *Error { return newError(KindInvalid, format, args...) }

// NotFoundf makes an error of KindNotFound.
func NotFoundf(format string, args ...any) *Error { return newError(KindNotFound, format, args...) }

// Conflictf makes an error of KindConflict.
func Conflictf(format string, args ...any) *Error { return newError(KindConflict, format, args...) }

// Unavailablef makes an error of KindUnavailable.
func Unavailablef(format string, args ...any) *Error {
	return newError(KindUnavailable, format, args...)
}

func newError(k Kind, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Kind: k, Message: err.Error(), Err: errors.Unwrap(err)}
}

// WithHint returns e with the hint set.
func (e *Error) WithHint(format string, args ...any) *Error {
	e.Hint = fmt.Sprintf(format, args...)
	return e
}

// libraryWords are what libraries say, with what it means; the order counts.
var libraryWords = strings.NewReplacer(
	"context deadline exceeded", "no answer in time",
	"context canceled", "interrupted",
	"etcdserver: request timed out", "the masters' store did not answer in time",
	"etcdserver: no leader", "the masters have no leader now",
	"etcdserver: ", "",
	"i/o timeout", "no answer in time",
	"unexpected EOF", "the connection broke off",
)

// statusText is how gRPC begins an error.
var statusText = regexp.MustCompile(`rpc error: code = \w+ desc = `)

// Words is a message for a person, without what only whoever knows the libraries understands.
func Words(message string) string {
	message = statusText.ReplaceAllString(libraryWords.Replace(message), "")
	if message == "EOF" || strings.HasSuffix(message, ": EOF") {
		message = strings.TrimSuffix(message, "EOF") + "the connection broke off"
	}
	return message
}

// hinter is an error of a room that knows what to try.
type hinter interface{ Hint() string }

// Classify turns any error into the one that a person sees. It returns nil
// for nil and an *Error in the chain as it is.
func Classify(err error) *Error {
	if err == nil {
		return nil
	}
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	e = &Error{Kind: kindOf(err), Message: err.Error(), Err: err}
	var h hinter
	switch {
	case errors.As(err, &h):
		e.Hint = h.Hint()
	case errors.Is(err, store.ErrDiskFull):
		e.Hint = "free space on that disk, for example with `podman image prune --all`, and it goes on by itself; until then a master that has space takes changes, and this one answers what is stored"
	case errors.Is(err, store.ErrNoQuorum):
		e.Hint = "too few masters answer, or their disks are too busy: `piccolo status` on a master says which are lost, and what to do"
	}
	return e
}

func kindOf(err error) Kind {
	for _, c := range []struct {
		target error
		kind   Kind
	}{
		{topology.ErrIdentityInUse, KindConflict},
		{topology.ErrClusterFull, KindConflict},
		{topology.ErrPortTaken, KindConflict},
		{topology.ErrHostTaken, KindConflict},
		{topology.ErrTooOften, KindTooMany},
		{topology.ErrNeeded, KindConflict},
		{topology.ErrSuperseded, KindUnavailable},
		{topology.ErrNotConnected, KindUnavailable},
		{topology.ErrTransition, KindConflict},
		{topology.ErrOutdated, KindConflict},
		{topology.ErrInvalid, KindInvalid},
		{topology.ErrRemoved, KindDenied},
		{topology.ErrUnknownNode, KindNotFound},
		{store.ErrNotFound, KindNotFound},
		{store.ErrExists, KindConflict},
		{store.ErrConflict, KindConflict},
		{store.ErrInvalid, KindInvalid},
		{store.ErrTooLarge, KindTooLarge},
		{store.ErrFull, KindUnavailable},
		{store.ErrDiskFull, KindUnavailable},
		{store.ErrUnreadable, KindInternal},
		{store.ErrDamaged, KindInternal},
		{store.ErrBadSnapshot, KindInternal},
		{store.ErrInUse, KindConflict},
		{store.ErrAccess, KindInternal},
		{store.ErrDeposed, KindUnavailable},
		{store.ErrNotLeader, KindUnavailable},
		{store.ErrChangePending, KindConflict},
		{store.ErrQuorumAtRisk, KindConflict},
		{store.ErrNotCaughtUp, KindUnavailable},
		{store.ErrNoQuorum, KindUnavailable},
		{store.ErrClosed, KindUnavailable},
		{auth.ErrUnauthenticated, KindUnauthenticated},
		{auth.ErrDenied, KindDenied},
		{auth.ErrTokenUnknown, KindDenied},
		{auth.ErrTokenExpired, KindDenied},
		{auth.ErrTokenRole, KindDenied},
		{auth.ErrTokenUsed, KindDenied},
		{backup.ErrNotBundle, KindInvalid},
		{backup.ErrNewer, KindInvalid},
		{backup.ErrDamaged, KindInvalid},
		{backup.ErrBadKey, KindInvalid},
		{backup.ErrWrongKey, KindDenied},
		{backup.ErrOtherCluster, KindDenied},
		{context.DeadlineExceeded, KindUnavailable},
		{context.Canceled, KindUnavailable},
	} {
		if errors.Is(err, c.target) {
			return c.kind
		}
	}
	return KindInternal
}

// Names of the HTTP side that server and client share.
const (
	// ProblemType is the media type of a Problem (RFC 9457).
	ProblemType = "application/problem+json"
	// AsOfHeader carries the time (RFC 3339) of the last word from a master
	// where an answer is not live.
	AsOfHeader = "Piccolo-As-Of"
	// problemURN begins a problem's type; the kind follows.
	problemURN = "urn:piccolo:problem:"
)

// Problem is an error as HTTP carries it: RFC 9457, with kind and hint as
// extensions.
type Problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	// Detail is what was being done to what, and why it failed.
	Detail string `json:"detail"`
	// Instance is the path of the request, without its query; empty for a
	// problem that no request has met.
	Instance string `json:"instance,omitempty"`
	Kind     Kind   `json:"kind"`
	// Hint says what to try.
	Hint string `json:"hint,omitempty"`
	// Reasons lists every one where there are several.
	Reasons []string `json:"reasons,omitempty"`
}

// ProblemOf makes the problem document of e for the request of a path. A
// status other than 0 takes the place of the kind's own, together with that
// status' name as title.
func ProblemOf(e *Error, status int, path string) Problem {
	codes := e.Kind.Codes()
	p := Problem{
		Type:     problemURN + string(codes.Kind),
		Title:    codes.Title,
		Status:   codes.HTTP,
		Detail:   Words(e.Message),
		Instance: path,
		Kind:     codes.Kind,
		Hint:     e.Hint,
	}
	if status != 0 && status != p.Status {
		p.Status, p.Title = status, http.StatusText(status)
	}
	return p
}

// Err turns a problem that was received back into the error. A problem that
// does not name a known kind gets the kind of its status.
func (p Problem) Err() *Error {
	e := &Error{Kind: p.Kind, Message: p.Detail, Hint: p.Hint}
	if p.Kind.Codes().Kind != p.Kind {
		e.Kind = KindOfHTTP(p.Status)
	}
	if e.Message == "" {
		e.Message = strings.TrimSpace(p.Title)
	}
	if e.Message == "" {
		e.Message = "the server answered " + http.StatusText(p.Status)
	}
	return e
}

// KindOfHTTP returns the kind that a bare HTTP status stands for.
func KindOfHTTP(status int) Kind {
	for _, c := range Kinds() {
		if c.HTTP == status {
			return c.Kind
		}
	}
	switch {
	case status == http.StatusBadGateway || status == http.StatusGatewayTimeout:
		return KindUnavailable
	case status >= 400 && status < 500:
		return KindInvalid
	}
	return KindInternal
}
