package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/netip"
	"strings"
	"syscall"

	"github.com/containers/podman/v5/pkg/errorhandling"

	"piccolo.io/piccolo/topology/lean"
)

// ErrDown matches every error that means Podman is currently unusable.
var ErrDown error = &refusal{text: "podman is unavailable", hint: "systemctl status podman.socket podman.service"}

// Reasons why Podman is unusable. Each also matches ErrDown.
var (
	// ErrNoSocket means that the socket file does not exist.
	ErrNoSocket error = &refusal{
		text: "podman socket not found",
		hint: "systemctl enable --now podman.socket",
		also: ErrDown,
	}
	// ErrNoStorage means that Podman must not be used because its storage is not mounted.
	ErrNoStorage error = &refusal{
		text: "podman storage is not available",
		hint: "mount the disk, or remove it from /etc/fstab",
		also: ErrDown,
	}
	// ErrRefused means that the socket exists but has no listener, as after a crash.
	ErrRefused error = &refusal{
		text: "podman is not listening on its socket",
		hint: "systemctl enable --now podman.socket",
		also: ErrDown,
	}
	// ErrDenied means that this process lacks permission to open the socket.
	ErrDenied error = &refusal{
		text: "no permission to open the Podman socket",
		hint: "run piccolo as root, or give its user access to the socket",
		also: ErrDown,
	}
	// ErrTimeout means that Podman did not respond in time. Timeout errors also match context.DeadlineExceeded.
	ErrTimeout error = &refusal{
		text: "timed out waiting for Podman",
		hint: "systemctl restart podman.service (containers keep running)",
		also: ErrDown,
	}
	// ErrTooOld means that Podman is older than 4.0.
	ErrTooOld error = &refusal{text: "podman is too old", hint: "install Podman 4.0 or newer", also: ErrDown}
	// ErrNotPodman means that the server on the socket is not Podman.
	ErrNotPodman error = &refusal{
		text: "not a Podman socket",
		hint: "set --podman-socket to the path of Podman's socket, usually /run/podman/podman.sock",
		also: ErrDown,
	}
)

// Errors that affect a single request while Podman is up.
var (
	// ErrNotFound means that the container does not exist. The other not-found errors also match it.
	ErrNotFound = errors.New("no such container")
	// ErrRejected means that Podman returned an error, which the message quotes.
	ErrRejected = errors.New("podman returned an error")
	// ErrBadAnswer means that the response is malformed or larger than 16 MiB.
	ErrBadAnswer = errors.New("invalid response from Podman")
)

// Hint returns a suggested fix for err, or "" if there is none.
func Hint(err error) string {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.hint
	}
	return ""
}

// refusedRequest is the error for a request that Podman rejected.
type refusedRequest struct {
	op    string
	cause error
}

func (r *refusedRequest) Error() string { return r.op + ": " + r.cause.Error() }
func (r *refusedRequest) Unwrap() error { return r.cause }

// Cause returns the message of err without the name of the rejected operation, for callers that already show it.
func Cause(err error) string {
	if r, ok := err.(*refusedRequest); ok { // not errors.As: keep any context that wraps it
		return r.cause.Error()
	}
	return err.Error()
}

// CutCommand splits an error message where Podman or the runtime may begin to quote the container's command. rest is
// empty for other errors.
func CutCommand(message string) (cause, rest string) {
	cause = message
	for _, words := range []string{ErrNoCommand.Error(), "unable to start container process"} {
		if before, _, found := strings.Cut(cause, words); found {
			cause = before + words
		}
	}
	return cause, message[len(cause):]
}

// down returns an error of kind k for an unusable Podman.
func down(op string, k, cause error) error {
	if errors.Is(cause, context.DeadlineExceeded) { // k's message already mentions the timeout
		return &late{fmt.Errorf("%s: %w; try: %s", op, k, Hint(k))}
	}
	return fmt.Errorf("%s: %w (%w); try: %s", op, k, cause, Hint(k))
}

// late is an error that also matches context.DeadlineExceeded.
type late struct{ error }

func (l *late) Unwrap() []error { return []error{l.error, context.DeadlineExceeded} }

// classify maps the failure of a request to a sentinel error. ctx is the caller's context, without the request's own
// deadline; its cancellation is not a Podman failure.
func classify(ctx context.Context, op string, err error) error {
	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return fmt.Errorf("%s: %w", op, context.Canceled)
	case errors.Is(err, ErrBadAnswer), errors.Is(err, ErrDown):
		return fmt.Errorf("%s: %w", op, err)
	case errors.Is(err, fs.ErrNotExist):
		return down(op, ErrNoSocket, err)
	case errors.Is(err, syscall.ECONNREFUSED):
		return down(op, ErrRefused, err)
	case errors.Is(err, fs.ErrPermission):
		return down(op, ErrDenied, err)
	case errors.Is(err, syscall.EAGAIN):
		// On a Unix socket, connect(2) returns EAGAIN when the backlog is full: Podman has stopped accepting.
		return down(op, ErrTimeout, err)
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return down(op, ErrTimeout, context.DeadlineExceeded)
	case strings.Contains(err.Error(), "malformed HTTP"):
		return down(op, ErrNotPodman, err)
	default:
		return down(op, ErrDown, err)
	}
}

// Errors from operations while Podman is up. Retrying helps only where noted.
var (
	// ErrBadSpec means that the request is invalid. The message names the field.
	ErrBadSpec error = &refusal{text: "invalid argument"}
	// ErrConflict means a conflict with existing state, such as a name in use. It also matches ErrRejected.
	ErrConflict error = &refusal{text: "conflict", also: ErrRejected}
	// ErrInUse means that an object cannot be removed while it is in use. It also matches ErrConflict.
	ErrInUse error = &refusal{text: "still in use", hint: "remove the containers that use it first", also: ErrConflict}
	// ErrNotRunning means that the container is not running. It also matches ErrConflict.
	ErrNotRunning error = &refusal{text: "the container is not running", also: ErrConflict}
	// ErrPortInUse means that a published port is already bound on this machine. It also matches ErrConflict.
	ErrPortInUse error = &refusal{
		text: "a published port is already in use",
		hint: "stop the process that uses the port, or publish another port",
		also: ErrConflict,
	}
	// ErrNoAddress means that this machine lacks the address on which a port is published, for example before the
	// network has assigned it. It also matches ErrConflict.
	ErrNoAddress error = &refusal{
		text: "this machine has no address for a published port",
		hint: "connect the machine to its network, or publish the port on another address",
		also: ErrConflict,
	}
	// ErrLeftovers means that state from an earlier failed start blocks the container. It also matches ErrRejected.
	ErrLeftovers error = &refusal{text: "blocked by leftovers from a failed start", also: ErrRejected}
	// ErrNoHealthCheck means that neither the container nor its image has a health check. It also matches ErrConflict.
	ErrNoHealthCheck error = &refusal{text: "the container has no health check", also: ErrConflict}
	// ErrNoLogs means that the container's log driver does not support reading. It also matches ErrRejected.
	ErrNoLogs error = &refusal{
		text: "the log driver does not support reading",
		hint: "use the log driver journald or k8s-file",
		also: ErrRejected,
	}
	// ErrNoCommand means that the executable does not exist in the container. It also matches ErrRejected.
	ErrNoCommand error = &refusal{text: "the container has no such command", also: ErrRejected}
	// ErrContainerDamaged means that the container's files are incomplete, as after a power cut soon after its
	// creation. It cannot start again, but a replacement can if the image is intact. It also matches ErrRejected.
	ErrContainerDamaged error = &refusal{
		text: "the container is damaged on this node's disk",
		hint: "remove it with `podman rm` and recreate it",
		also: ErrRejected,
	}
	// ErrImageDamaged means that the image on disk differs from what was pulled. It also matches ErrRejected.
	ErrImageDamaged error = &refusal{
		text: "the image is damaged on this node's disk",
		hint: "remove it with `podman rmi`, and check `dmesg` for disk errors",
		also: ErrRejected,
	}
	// ErrNoSpace means that the disk is full. It also matches ErrRejected.
	ErrNoSpace error = &refusal{
		text: "the disk of this node is full",
		hint: "free up disk space; `podman system df` shows the usage",
		also: ErrRejected,
	}

	// ErrImageNotFound means that the image is not on this machine or, for Pull, in the registry. It also matches
	// ErrNotFound.
	ErrImageNotFound error = &refusal{text: "no such image", also: ErrNotFound}
	// ErrNetworkNotFound means that the network does not exist. It also matches ErrNotFound.
	ErrNetworkNotFound error = &refusal{
		text: "no such network",
		hint: "podman network create NAME on this node",
		also: ErrNotFound,
	}
	// ErrVolumeNotFound means that the volume does not exist. It also matches ErrNotFound.
	ErrVolumeNotFound error = &refusal{text: "no such volume", also: ErrNotFound}

	// ErrUnauthorized means that the registry denied access. It also matches ErrRejected.
	//
	// The CLI searches instance reasons, including those from older nodes, for the messages of this error, the next
	// three, and ErrImageNotFound. Do not change them.
	ErrUnauthorized error = &refusal{
		text: "the registry does not allow it",
		hint: "check the image's name, and the user name and password for its registry",
		also: ErrRejected,
	}
	// ErrPullLimit means that the registry is rate limiting this address. It also matches ErrRejected.
	ErrPullLimit error = &refusal{
		text: "the registry allows no more pulls for now",
		hint: "wait an hour or more, or log in for a higher limit: set the secret registry-docker.io to USER:PASSWORD",
		also: ErrRejected,
	}
	// ErrNoRegistry means that the registry is unreachable. Retrying may help. It also matches ErrRejected.
	ErrNoRegistry error = &refusal{
		text: "the registry cannot be reached",
		hint: "check this node's network, its DNS and the registry's name",
		also: ErrRejected,
	}
	// ErrBadTLS means that the registry has an untrusted certificate or does not use TLS. It also matches ErrRejected.
	ErrBadTLS error = &refusal{
		text: "the registry's certificate is not trusted",
		hint: "install the registry's CA certificate in /etc/containers/certs.d, or mark the registry as insecure",
		also: ErrRejected,
	}
	// ErrWrongPlatform means that the image was built for another platform. It also matches ErrRejected.
	ErrWrongPlatform error = &refusal{
		text: "the image is for another platform",
		hint: "build or pull the image for this node's platform",
		also: ErrRejected,
	}
)

var errNoBus error = &refusal{
	text: "the container runtime cannot reach D-Bus",
	hint: "piccolo check on this node",
	also: ErrRejected,
}

// refusal is a sentinel error with a hint. It also matches the more general error in also.
type refusal struct {
	text, hint string
	also       error
}

func (r *refusal) Error() string        { return r.text }
func (r *refusal) Is(target error) bool { return r.also != nil && errors.Is(r.also, target) }

// errorPatterns maps fragments of Podman's error messages to sentinel errors; the first match wins. The HTTP status is
// of little use: it is usually 500, and the exceptions vary between versions.
var errorPatterns = []struct {
	words string
	means error
}{
	{"no space left on device", ErrNoSpace},
	{"disk quota exceeded", ErrNoSpace},
	{"mounting storage for container", ErrContainerDamaged},  // layer directories are missing
	{`userdata/shm" is mounted: lstat`, ErrContainerDamaged}, // the userdata directory is missing
	{"image not known", ErrImageNotFound},
	{"no such image", ErrImageNotFound},
	{"network not found", ErrNetworkNotFound},
	{"no such volume", ErrVolumeNotFound},
	{"no such container", ErrNotFound},
	{"address already in use", ErrPortInUse},
	{"cannot assign requested address", ErrNoAddress},
	{"was already loaded or has a fragment file", ErrLeftovers}, // the container's systemd scope
	{"network is being used", ErrInUse},
	{"image is in use", ErrInUse},
	{"image used by", ErrInUse},
	{"name is already in use", ErrConflict},
	{"already exists", ErrConflict},
	{"removed without force", ErrConflict},
	{"has no defined healthcheck", ErrNoHealthCheck},
	{"can only kill running containers", ErrNotRunning},
	{"container state improper", ErrNotRunning},
	{"is not running", ErrNotRunning},
	{"cannot read logs", ErrNoLogs},
	{"cannot open sd-bus", errNoBus}, // Podman reports it as a missing command
	{"executable file not found", ErrNoCommand},
	{"command not found", ErrNoCommand},
	{noCommand, ErrNoCommand},
}

// listenAddress matches the address in a Go bind error, which Podman passes through.
var listenAddress = lean.Regexp(`listen \w+ (\S+): bind`)

// MissingAddress returns the address that Podman could not bind if err matches ErrNoAddress, and the zero value
// otherwise.
func MissingAddress(err error) netip.Addr {
	if !errors.Is(err, ErrNoAddress) {
		return netip.Addr{}
	}
	m := listenAddress.FindStringSubmatch(err.Error())
	if m == nil {
		return netip.Addr{}
	}
	at, _ := netip.ParseAddrPort(m[1])
	return at.Addr()
}

// noCommand is the suffix that Podman appends to the OCI runtime's message.
const noCommand = ": OCI runtime attempted to invoke a command that was not found"

// rejection converts an error response from Podman to an error.
func (r request) rejection(status int, body []byte) error {
	var model errorhandling.ErrorModel
	text := strings.TrimSpace(string(body))
	if err := json.Unmarshal(body, &model); err == nil && model.Message != "" {
		text = model.Message
		if model.Because != "" && !strings.Contains(text, model.Because) {
			text += ": " + model.Because
		}
	}
	if r.pulls { // Podman 6 reports an early failure with the registry's status, instead of in the progress stream
		if means := pullMeaning(fmt.Sprint(text, " ", status, " ", http.StatusText(status))); means != ErrRejected {
			return pullFailure(means, text)
		}
	}
	missing := status == http.StatusNotFound
	for _, t := range errorPatterns { // a 404 may refer to another object, such as a new container's image
		if strings.Contains(text, t.words) && (!missing || errors.Is(t.means, ErrNotFound)) {
			return refused(t.means, status, text)
		}
	}
	switch status {
	case http.StatusNotFound:
		return refused(cmp.Or(r.missing, ErrNotFound), status, text)
	case http.StatusConflict:
		return refused(ErrConflict, status, text)
	}
	return refused(ErrRejected, status, text)
}

// refused wraps means with Podman's message and a hint, if there is one.
func refused(means error, status int, text string) error {
	with := ""
	if means == ErrRejected {
		with = fmt.Sprintf(" (HTTP %d)", status)
	}
	err := fmt.Errorf("%w%s: %.300s", means, with, strings.TrimSuffix(text, noCommand))
	if hint := Hint(means); hint != "" {
		err = fmt.Errorf("%w; try: %s", err, hint)
	}
	return err
}
