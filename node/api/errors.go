package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/store/storeerr"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Kind classifies an error for the caller.
type Kind string

const (
	// KindInvalid means that the request is invalid and had no effect.
	KindInvalid Kind = "invalid"
	// KindNotFound means that the requested object does not exist.
	KindNotFound Kind = "not-found"
	// KindConflict means that the request conflicts with the current state.
	KindConflict Kind = "conflict"
	// KindUnauthenticated means that the request has no valid credentials.
	KindUnauthenticated Kind = "unauthenticated"
	// KindDenied means that the caller lacks permission.
	KindDenied Kind = "denied"
	// KindUnavailable means that the request failed but may succeed later.
	KindUnavailable Kind = "unavailable"
	// KindTooLarge means that the request exceeds a size limit.
	KindTooLarge Kind = "too-large"
	// KindTooMany means that the caller exceeded a rate limit.
	KindTooMany Kind = "too-many-requests"
	// KindInternal means a fault in Piccolo itself.
	KindInternal Kind = "internal"
)

// Codes maps an error kind to its gRPC, HTTP and exit codes.
type Codes struct {
	Kind Kind
	// GRPC is the status code (google.golang.org/grpc/codes).
	GRPC uint32
	// HTTP is the response status.
	HTTP int
	// Exit is the CLI exit code.
	Exit int
	// Title is the problem document's title (RFC 9457).
	Title string
}

// Kinds returns the table of codes that all adapters use.
func Kinds() []Codes {
	return []Codes{
		{KindInvalid, 3, 400, 2, "Invalid request"},
		{KindNotFound, 5, 404, 3, "Not found"},
		{KindConflict, 9, 409, 4, "The request conflicts with the current state"},
		{KindUnauthenticated, 16, 401, 6, "Authentication required"},
		{KindDenied, 7, 403, 6, "Not allowed"},
		{KindUnavailable, 14, 503, 5, "Temporarily unavailable"},
		{KindTooLarge, 11, 413, 2, "The request is too large"},
		{KindTooMany, 8, 429, 5, "Too many requests"},
		{KindInternal, 13, 500, 1, "Internal error"},
	}
}

// Codes returns the codes for k. An unknown kind is treated as KindInternal.
func (k Kind) Codes() Codes {
	table := Kinds()
	for _, c := range table {
		if c.Kind == k {
			return c
		}
	}
	return table[len(table)-1]
}

// Error is a user-facing error. Message describes what failed and why, and Hint suggests what to try.
type Error struct {
	Kind    Kind
	Message string
	Hint    string
	// Field is the path of the invalid field in the request, such as channels[0].url, if it is known.
	Field string
	// Err is the cause, for logs and errors.Is.
	Err error
	// NotStarted is true if the request had no effect because the server cannot serve it now. It may be sent again, to
	// any master.
	NotStarted bool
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

// Is makes an error of KindUnavailable an op.ErrInterrupted if its cause is a change among the masters.
func (e *Error) Is(target error) bool { return target == op.ErrInterrupted && e.mastersChanged() }

// mastersChanged reports whether the cause of e is that this master has stopped, or has lost its quorum or leadership.
func (e *Error) mastersChanged() bool {
	is := func(target error) bool { return errors.Is(e.Err, target) }
	if e.Kind != KindUnavailable {
		return false
	}
	return is(storeerr.ErrClosed) || is(context.Canceled) || is(storeerr.ErrNoQuorum) || is(storeerr.ErrDeposed)
}

// NotStarted classifies the error of a request that has had no effect, and sets Error.NotStarted if another master or a
// later attempt may succeed. It returns nil for nil.
func NotStarted(err error) error {
	e := Classify(err)
	if e == nil || !e.mastersChanged() {
		return classified(err)
	}
	marked := *e
	marked.NotStarted = true
	return &marked
}

var errOutcomeUnknown = errors.New("the request may or may not have taken effect")

// OutcomeUnknown returns e with a message that says that the request may have taken effect.
func (e *Error) OutcomeUnknown() *Error {
	if !errors.Is(e, errOutcomeUnknown) {
		e.Message += "; " + errOutcomeUnknown.Error()
		e.Err = errors.Join(e.Err, errOutcomeUnknown)
	}
	return e
}

// Invalidf returns an error of KindInvalid.
func Invalidf(format string, args ...any) *Error { return newError(KindInvalid, format, args...) }

// NotFoundf returns an error of KindNotFound.
func NotFoundf(format string, args ...any) *Error { return newError(KindNotFound, format, args...) }

// Conflictf returns an error of KindConflict.
func Conflictf(format string, args ...any) *Error { return newError(KindConflict, format, args...) }

// Unavailablef returns an error of KindUnavailable.
func Unavailablef(format string, args ...any) *Error {
	return newError(KindUnavailable, format, args...)
}

// Interruptedf returns an error of KindUnavailable that is also an op.ErrInterrupted. It is for the code that detects a
// lost connection or a restart. Other code uses Unavailablef, and passes on the cause with %w.
func Interruptedf(format string, args ...any) *Error {
	return Unavailablef(format, args...).interrupted()
}

func (e *Error) interrupted() *Error {
	e.Err = errors.Join(e.Err, op.ErrInterrupted)
	return e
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

// libraryWords replaces library error text with user-facing text. Order matters.
var libraryWords = strings.NewReplacer(
	"context deadline exceeded", "timed out",
	"context canceled", "interrupted",
	"etcdserver: request timed out", "the cluster store timed out",
	"etcdserver: no leader", "the masters have no leader",
	"etcdserver: ", "",
	"i/o timeout", "timed out",
	"unexpected EOF", "connection closed unexpectedly",
)

// statusText matches the prefix of a gRPC error.
var statusText = lean.Regexp(`rpc error: code = \w+ desc = `)

// Words rewrites an error message for users, replacing or removing library jargon.
func Words(message string) string {
	message = statusText.ReplaceAllString(libraryWords.Replace(message), "")
	if message == "EOF" || strings.HasSuffix(message, ": EOF") {
		message = strings.TrimSuffix(message, "EOF") + "connection closed unexpectedly"
	}
	return message
}

// hinter is implemented by errors of other packages that carry a hint.
type hinter interface{ Hint() string }

// Classify converts any error to a user-facing Error. It returns nil for nil. If err wraps an *Error, Classify returns
// that error unchanged.
func Classify(err error) *Error {
	if err == nil {
		return nil
	}
	e := classify(err)
	dns, isDNS := errors.AsType[*net.DNSError](err)
	if isDNS && e.Hint == "" && strings.HasSuffix(strings.TrimSuffix(dns.Name, "."), ".local") {
		local := *e
		return local.WithHint(".local names need Avahi for mDNS on the machine that looks them up: " +
			"install avahi-daemon there, or use the IP address")
	}
	return e
}

func classify(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	e := &Error{Kind: kindOf(err), Message: err.Error(), Err: err}
	var invalid interface{ Field() string }
	if errors.As(err, &invalid) {
		e.Field = invalid.Field()
	}
	var h hinter
	switch {
	case errors.Is(err, storeerr.ErrClosed):
		e.Hint = "this master is stopping or changing its role; try again in a moment, or use another master"
	case errors.As(err, &h):
		e.Hint = h.Hint()
	case errors.Is(err, storeerr.ErrDiskFull):
		e.Hint = "free up space on that disk, for example with `podman image prune --all` or `piccolo volume rm`, " +
			"and the master recovers automatically; until then it only serves reads and removals, " +
			"so make other changes on a master with free space"
	case errors.Is(err, storeerr.ErrNoQuorum):
		e.Hint = "too few masters are reachable, or their disks are too busy; " +
			"run `piccolo status` on a master to see which are lost and what to do"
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
		{storeerr.ErrNotFound, KindNotFound},
		{storeerr.ErrExists, KindConflict},
		{storeerr.ErrConflict, KindConflict},
		{storeerr.ErrInvalid, KindInvalid},
		{storeerr.ErrTooLarge, KindTooLarge},
		{storeerr.ErrFull, KindUnavailable},
		{storeerr.ErrDiskFull, KindUnavailable},
		{storeerr.ErrUnreadable, KindInternal},
		{storeerr.ErrDamaged, KindInternal},
		{storeerr.ErrBadSnapshot, KindInternal},
		{storeerr.ErrInUse, KindConflict},
		{storeerr.ErrAccess, KindInternal},
		{storeerr.ErrDeposed, KindUnavailable},
		{storeerr.ErrNotLeader, KindUnavailable},
		{storeerr.ErrChangePending, KindConflict},
		{storeerr.ErrQuorumAtRisk, KindConflict},
		{storeerr.ErrNotCaughtUp, KindUnavailable},
		{storeerr.ErrNoQuorum, KindUnavailable},
		{storeerr.ErrClosed, KindUnavailable},
		{auth.ErrUnauthenticated, KindUnauthenticated},
		{auth.ErrDenied, KindDenied},
		{auth.ErrTokenUnknown, KindDenied},
		{auth.ErrTokenExpired, KindDenied},
		{auth.ErrTokenRole, KindDenied},
		{auth.ErrTokenUsed, KindDenied},
		{clusterbackup.ErrNotBundle, KindInvalid},
		{clusterbackup.ErrNewer, KindInvalid},
		{clusterbackup.ErrDamaged, KindInvalid},
		{clusterbackup.ErrBadKey, KindInvalid},
		{clusterbackup.ErrWrongKey, KindDenied},
		{clusterbackup.ErrOtherCluster, KindDenied},
		{context.DeadlineExceeded, KindUnavailable},
		{context.Canceled, KindUnavailable},
	} {
		if errors.Is(err, c.target) {
			return c.kind
		}
	}
	return KindInternal
}

// HTTP names shared by server and client.
const (
	// ProblemType is the media type of a Problem (RFC 9457).
	ProblemType = "application/problem+json"
	// AsOfHeader is set on a stale response. It carries the time (RFC 3339) of the last contact with a master.
	AsOfHeader = "Piccolo-As-Of"
	// problemURN is followed by the kind to form a problem's type.
	problemURN = "urn:piccolo:problem:"
)

// Problem is the HTTP form of an error: RFC 9457, with kind and hint as extensions.
type Problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	// Detail describes what failed and why.
	Detail string `json:"detail"`
	// Instance is the request path without the query. It is empty if the problem did not come from a request.
	Instance string `json:"instance,omitempty"`
	Kind     Kind   `json:"kind"`
	// Hint suggests what to try.
	Hint string `json:"hint,omitempty"`
	// Field is the path of the invalid field in the request, such as channels[0].url, if it is known.
	Field string `json:"field,omitempty"`
	// Interrupted is true if the cause should end within seconds, as a change of the leader or a daemon's restart does.
	Interrupted bool `json:"interrupted,omitempty"`
	// NotStarted is true if the request had no effect, and may be sent again to any master.
	NotStarted bool `json:"not_started,omitempty"`
	// Reasons lists the individual causes if there are several.
	Reasons []string `json:"reasons,omitempty"`
	// Findings lists the first errors in uploaded Compose files, with their lines.
	Findings []compose.Finding `json:"findings,omitempty"`
}

// ProblemOf returns the problem document for e and a request path. A nonzero status overrides the kind's status and
// title.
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
		Field:    e.Field,
	}
	p.NotStarted = e.NotStarted
	// A request that was held in vain has already waited for an election.
	p.Interrupted = errors.Is(e, op.ErrInterrupted) && !(e.NotStarted && errors.Is(e, storeerr.ErrNoQuorum))
	if invalid, ok := errors.AsType[*compose.Error](e.Err); ok {
		p.Findings = invalid.Findings[:min(len(invalid.Findings), 20)]
	}
	if status != 0 && status != p.Status {
		p.Status = status
		p.Title = http.StatusText(status)
	}
	return p
}

// Err converts a received problem back to an error. If the kind is unknown, it is derived from the status.
func (p Problem) Err() *Error {
	message := cmp.Or(p.Detail, strings.TrimSpace(p.Title), "the server returned "+http.StatusText(p.Status))
	e := &Error{Kind: p.Kind, Message: message, Hint: p.Hint, Field: p.Field, NotStarted: p.NotStarted}
	if p.Kind.Codes().Kind != p.Kind {
		e.Kind = KindOfHTTP(p.Status)
	}
	if p.Interrupted {
		return e.interrupted()
	}
	return e
}

// KindOfHTTP returns the kind that corresponds to an HTTP status.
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
