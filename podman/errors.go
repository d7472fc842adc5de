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
	"regexp"
	"strings"
	"syscall"

	"github.com/containers/podman/v5/pkg/errorhandling"
)

// ErrDown matches every error that means that Podman cannot be used at the moment.
var ErrDown error = &refusal{text: "podman does not answer", hint: "systemctl status podman.socket podman.service"}

// What can be wrong with Podman as a whole. Each matches ErrDown too.
var (
	// ErrNoSocket: nothing is at the socket's path.
	ErrNoSocket error = &refusal{text: "there is no Podman socket", hint: "systemctl enable --now podman.socket", also: ErrDown}
	// ErrNoStorage: Podman must not be used, because its images and containers are elsewhere.
	ErrNoStorage error = &refusal{text: "podman's storage is not there", hint: "mount the disk, or take it out of /etc/fstab", also: ErrDown}
	// ErrRefused: the socket is there and nobody listens, as after a crash.
	ErrRefused error = &refusal{text: "nobody listens on the Podman socket", hint: "systemctl enable --now podman.socket", also: ErrDown}
	// ErrDenied: this process may not open the socket.
	ErrDenied error = &refusal{text: "no permission to open the Podman socket", hint: "run piccolo as root, or give its user access to the socket", also: ErrDown}
	// ErrTimeout: Podman did not answer in time. It also matches context.DeadlineExceeded.
	ErrTimeout error = &refusal{text: "podman did not answer in time", hint: "systemctl restart podman.service (containers go on running)", also: ErrDown}
	// ErrTooOld: Podman is older than 4.0.
	ErrTooOld error = &refusal{text: "podman is too old", hint: "install Podman 4.0 or newer", also: ErrDown}
	// ErrNotPodman: something answers on the socket, and it is not Podman.
	ErrNotPodman error = &refusal{text: "this is not Podman", hint: "give the path of Podman's socket with --podman-socket, usually /run/podman/podman.sock", also: ErrDown}
)

// What can be wrong with one request while Podman itself answers.
var (
	// ErrNotFound: there is no such container. ErrImageNotFound and its like match it too.
	ErrNotFound = errors.New("no such container")
	// ErrRejected: Podman refuses with an error of its own, which the text quotes.
	ErrRejected = errors.New("podman reports an error")
	// ErrBadAnswer: the answer is not what the API promises, or larger than 16 MiB.
	ErrBadAnswer = errors.New("podman's answer cannot be read")
)

// Hint says what to try against err, or "" if nothing is known.
func Hint(err error) string {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.hint
	}
	return ""
}

// refusedRequest is Podman's refusal of one request.
type refusedRequest struct {
	op    string
	cause error
}

func (r *refusedRequest) Error() string { return r.op + ": " + r.cause.Error() }
func (r *refusedRequest) Unwrap() error { return r.cause }

// Cause is the text of err for somebody who knows what was asked of Podman.
func Cause(err error) string {
	if r, ok := err.(*refusedRequest); ok { // what is wrapped around it says more
		return r.cause.Error()
	}
	return err.Error()
}

// down builds the error for a Podman that cannot be used. cause may be nil.
func down(op string, k, cause error) error {
	if cause == nil {
		return fmt.Errorf("%s: %w; try: %s", op, k, Hint(k))
	}
	if errors.Is(cause, context.DeadlineExceeded) { // the text of k says so, in words
		return &late{down(op, k, nil)}
	}
	return fmt.Errorf("%s: %w (%w); try: %s", op, k, cause, Hint(k))
}

// late is an error that also matches context.DeadlineExceeded.
type late struct{ error }

func (l *late) Unwrap() []error { return []error{l.error, context.DeadlineExceeded} }

// classify gives the failure err of a request its name. ctx is the context of the caller, without the
// request's own deadline: its end is not Podman's fault.
func classify(ctx context.Context, op string, err error) error {
	var timeout interface{ Timeout() bool }
	switch {
	case ctx.Err() != nil && errors.Is(ctx.Err(), context.Canceled):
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
		// connect(2) on a unix socket: the backlog is full, so nobody has accepted for long.
		return down(op, ErrTimeout, err)
	case errors.Is(err, context.DeadlineExceeded):
		return down(op, ErrTimeout, context.DeadlineExceeded)
	case errors.As(err, &timeout) && timeout.Timeout():
		return down(op, ErrTimeout, context.DeadlineExceeded)
	case strings.Contains(err.Error(), "malformed HTTP"):
		return down(op, ErrNotPodman, err)
	default:
		return down(op, ErrDown, err)
	}
}

// What can be wrong with something to be done. Podman works; trying the same again helps only where the
// text says so.
var (
	// ErrBadSpec: what is asked for cannot be; the text names the field.
	ErrBadSpec error = &refusal{text: "this cannot be asked of Podman"}
	// ErrConflict: it does not fit what is there already, such as a name that is taken. Also ErrRejected.
	ErrConflict error = &refusal{text: "it conflicts with what is there", also: ErrRejected}
	// ErrInUse: it cannot be removed while something uses it. Also ErrConflict.
	ErrInUse error = &refusal{text: "it is in use", hint: "remove the containers that use it first", also: ErrConflict}
	// ErrNotRunning: the container does not run. Also ErrConflict.
	ErrNotRunning error = &refusal{text: "the container does not run", also: ErrConflict}
	// ErrPortInUse: somebody on this machine has a port that the container publishes. Also ErrConflict.
	ErrPortInUse error = &refusal{text: "a published port is taken", hint: "end what listens there, or publish another port", also: ErrConflict}
	// ErrNoAddress: this machine does not have an address at which the container publishes a port, as before a
	// network has given it one. Also ErrConflict.
	ErrNoAddress error = &refusal{text: "this machine has no address for a published port", hint: "connect it to its network, or publish the port at another address", also: ErrConflict}
	// ErrLeftovers: something of an earlier start of the container, that failed, is in the way. Also ErrRejected.
	ErrLeftovers error = &refusal{text: "an earlier start has left something behind", also: ErrRejected}
	// ErrNoHealthCheck: neither the container nor its image has one. Also ErrConflict.
	ErrNoHealthCheck error = &refusal{text: "the container has no health check", also: ErrConflict}
	// ErrNoLogs: the container's log driver keeps nothing that Podman can read. Also ErrRejected.
	ErrNoLogs error = &refusal{text: "its logs cannot be read", hint: "use the log driver journald or k8s-file", also: ErrRejected}
	// ErrNoCommand: there is no such program in the container. Also ErrRejected.
	ErrNoCommand error = &refusal{text: "the container has no such command", also: ErrRejected}
	// ErrContainerDamaged: what the disk has of a container is not whole, as after a power cut soon after it was
	// made. It never starts again; another one made in its place does, if the image is whole. Also ErrRejected.
	ErrContainerDamaged error = &refusal{text: "the container is damaged on this node's disk", hint: "podman rm it, and recreate it", also: ErrRejected}
	// ErrImageDamaged: what the disk has of an image is not what came. Also ErrRejected.
	ErrImageDamaged error = &refusal{text: "the image is damaged on this node's disk", hint: "podman rmi it, and check the card: dmesg shows its errors", also: ErrRejected}
	// ErrNoSpace: the disk is full. Also ErrRejected.
	ErrNoSpace error = &refusal{text: "the disk of this node is full", hint: "free space on it: podman system df shows what takes it", also: ErrRejected}

	// ErrImageNotFound: neither this machine nor, in a Pull, the registry has the image. Also ErrNotFound.
	ErrImageNotFound error = &refusal{text: "no such image", also: ErrNotFound}
	// ErrNetworkNotFound: no such network. Also ErrNotFound.
	ErrNetworkNotFound error = &refusal{text: "no such network", hint: "podman network create NAME on this node", also: ErrNotFound}
	// ErrVolumeNotFound: no such volume. Also ErrNotFound.
	ErrVolumeNotFound error = &refusal{text: "no such volume", also: ErrNotFound}

	// ErrUnauthorized: the registry wants another user name or password. Also ErrRejected.
	ErrUnauthorized error = &refusal{text: "the registry does not allow it", hint: "check the image's name, and the user name and password for its registry", also: ErrRejected}
	// ErrPullLimit: the registry gives no more images to this address for a while. Also ErrRejected.
	ErrPullLimit error = &refusal{text: "the registry allows no more pulls for now", hint: "wait an hour or more, or give it a login, which is allowed more: the secret registry-docker.io with USER:PASSWORD", also: ErrRejected}
	// ErrNoRegistry: the registry cannot be reached; trying again may help. Also ErrRejected.
	ErrNoRegistry error = &refusal{text: "the registry cannot be reached", hint: "check this node's network, its DNS and the registry's name", also: ErrRejected}
	// ErrBadTLS: the registry's certificate is not trusted, or it speaks no TLS. Also ErrRejected.
	ErrBadTLS error = &refusal{text: "the registry's certificate is not trusted", hint: "install its CA below /etc/containers/certs.d, or allow it without TLS", also: ErrRejected}
	// ErrWrongPlatform: the image is for another kind of machine. Also ErrRejected.
	ErrWrongPlatform error = &refusal{text: "the image is for another kind of machine", hint: "build or pull it for this one", also: ErrRejected}
)

// refusal is what can go wrong, with what to try against it. It matches another error too.
type refusal struct {
	text, hint string
	also       error
}

func (r *refusal) Error() string        { return r.text }
func (r *refusal) Is(target error) bool { return r.also != nil && errors.Is(r.also, target) }

// tells are the words by which Podman's refusals are known; the first that fits counts. Its HTTP status
// says little: most are 500, and which are not differs between versions.
var tells = []struct {
	words string
	means error
}{
	{"no space left on device", ErrNoSpace},
	{"disk quota exceeded", ErrNoSpace},
	{"mounting storage for container", ErrContainerDamaged},  // directories of its layer are missing
	{`userdata/shm" is mounted: lstat`, ErrContainerDamaged}, // so are those beside it
	{"image not known", ErrImageNotFound},
	{"no such image", ErrImageNotFound},
	{"network not found", ErrNetworkNotFound},
	{"no such volume", ErrVolumeNotFound},
	{"no such container", ErrNotFound},
	{"address already in use", ErrPortInUse},
	{"cannot assign requested address", ErrNoAddress},
	{"was already loaded or has a fragment file", ErrLeftovers}, // systemd's scope of the container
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
	{"executable file not found", ErrNoCommand},
	{"command not found", ErrNoCommand},
	{noCommand, ErrNoCommand},
}

// listenAddress is in Go's words for a failed bind, which Podman passes on.
var listenAddress = regexp.MustCompile(`listen \w+ (\S+): bind`)

// MissingAddress is the address at which Podman could not listen if err is ErrNoAddress, else the zero value.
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

// noCommand is what Podman adds to the OCI runtime's words.
const noCommand = ": OCI runtime attempted to invoke a command that was not found"

// rejection turns Podman's answer to a request that it did not fulfil into an error.
func (r request) rejection(status int, body []byte) error {
	var model errorhandling.ErrorModel
	text := strings.TrimSpace(string(body))
	if err := json.Unmarshal(body, &model); err == nil && model.Message != "" {
		text = model.Message
		if model.Because != "" && !strings.Contains(text, model.Because) {
			text += ": " + model.Because
		}
	}
	for _, t := range tells { // an image, say, that a container is to be made of
		if status == http.StatusNotFound && errors.Is(t.means, ErrNotFound) && strings.Contains(text, t.words) {
			return refused(t.means, status, text)
		}
	}
	if status == http.StatusNotFound {
		return refused(cmp.Or(r.missing, ErrNotFound), status, text)
	}
	for _, t := range tells {
		if strings.Contains(text, t.words) {
			return refused(t.means, status, text)
		}
	}
	if status == http.StatusConflict {
		return refused(ErrConflict, status, text)
	}
	return refused(ErrRejected, status, text)
}

// refused quotes Podman's words and, where something is known to help, says it.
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
