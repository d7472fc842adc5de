package podman

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containers/podman/v5/pkg/bindings"
)

const (
	// maxAnswer limits the size of a response. A list of 100 containers with many labels is under 1 MiB.
	maxAnswer = 16 << 20
	// oldestMajor is the oldest Podman major version that the v5 bindings support (their MinimalAPI).
	oldestMajor = 4
)

// Engine is a client for the Podman service on one socket. It is safe for concurrent use.
type Engine struct {
	socket, root string
	log          *slog.Logger
	limits       Timeouts
	usable       func() error
	managed      func(name string) bool
	own          ownCache
	platform     atomic.Pointer[Platform] // set by Info
	conn         *bindings.Connection
	base         *http.Transport
	listener     atomic.Int32  // PID of the socket's listener: 1 for systemd, 0 if unknown
	downloaded   atomic.Int64  // see Downloaded
	suspectDown  chan struct{} // signals Watch to check whether Podman is down

	graphRoot atomic.Value // a string, set by Info

	lastKnown      lastKnown
	containerLocks locks[Container]
	volumeLocks    locks[Volume]
	knownVolumes   atomic.Value  // the []Volume that was listed last
	shares         sync.Map      // the Volume values that rememberShare has kept, by name
	unlocked       chan struct{} // signals Watch that Podman has released a lock

	hookMu sync.Mutex

	journalMu sync.Mutex
	journal   *journalFeed // nil before the first use
}

// New validates the options and returns an Engine. It does not connect, so it succeeds while Podman is down; Watch
// reports that state.
func New(o Options) (*Engine, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	e := &Engine{
		socket:      o.Socket,
		root:        o.Root,
		log:         o.Logger,
		limits:      o.Timeouts,
		usable:      o.Usable,
		managed:     o.Managed,
		lastKnown:   lastKnown{dir: o.StateDir},
		suspectDown: make(chan struct{}, 1),
	}
	e.unlocked = make(chan struct{}, 1)
	e.conn, e.base = connect(o.Socket, &e.listener)
	return e, nil
}

// Close closes idle connections. It does not cancel calls or watches in progress.
func (e *Engine) Close() {
	e.containerLocks.stop()
	e.volumeLocks.stop()
	e.base.CloseIdleConnections()
}

// Version returns Podman's version, such as "4.3.1". Errors match ErrDown.
func (e *Engine) Version(ctx context.Context) (string, error) {
	return e.ping(ctx, e.limits.Call)
}

func (e *Engine) ping(ctx context.Context, limit time.Duration) (string, error) {
	var version string
	err := e.call(ctx, request{op: "ping Podman", path: "/_ping", limit: limit}, func(h http.Header, _ []byte) error {
		version = h.Get(versionHeader)
		return nil
	})
	return version, err
}

// Info is the part of Podman's system information that a node uses.
type Info struct {
	Host struct {
		OS, Arch       string
		Variant        string // architecture variant, such as "v7"; since Podman 5
		NetworkBackend string // "netavark" or "cni"
	}
	Store struct {
		GraphRoot string // storage directory for images and containers
		RunRoot   string // volatile state
	}
}

// Info returns Podman's system information. Podman runs several commands to collect it.
func (e *Engine) Info(ctx context.Context) (Info, error) {
	info, err := fetch(ctx, e, request{op: "get Podman info", path: "/info"}, decodeJSON[Info])
	if err == nil {
		e.graphRoot.Store(info.Store.GraphRoot)
		e.platform.Store(&Platform{OS: info.Host.OS, Architecture: info.Host.Arch, Variant: info.Host.Variant})
	}
	return info, err
}

// ownPlatform returns the platform of Podman's machine.
func (e *Engine) ownPlatform(ctx context.Context) (Platform, error) {
	if known := e.platform.Load(); known != nil {
		return *known, nil
	}
	if len(e.Locked()) > 0 { // Info would wait for the locked container
		r := request{op: "get Podman's version", path: "/version"}
		version, err := fetch(ctx, e, r, decodeJSON[struct{ OS, Arch string }])
		return Platform{OS: version.OS, Architecture: version.Arch}, err
	}
	if _, err := e.Info(ctx); err != nil {
		return Platform{}, err
	}
	return *e.platform.Load(), nil
}

// request describes one API request.
type request struct {
	op      string
	method  string // default GET
	path    string // with one %s per element of values
	query   url.Values
	values  []string
	header  http.Header
	body    any           // sent as JSON, unless nil
	archive []byte        // sent instead of body, unless nil
	limit   time.Duration // default Timeouts.Act
	fine    int           // a non-2xx status that counts as success
	missing error         // the error for HTTP 404; default ErrNotFound
	pulls   bool          // an error may be the registry's
}

// stalled is how late a timeout may fire. A longer delay means that this process was suspended or starved of CPU, and
// Podman may have responded in time.
const stalled = 250 * time.Millisecond

// call sends a request and passes the headers and body of a successful response to read. A GET that timed out while
// this process was stalled is retried once.
func (e *Engine) call(ctx context.Context, r request, read func(http.Header, []byte) error) error {
	limit := cmp.Or(r.limit, e.limits.Act)
	began := time.Now()
	err := e.once(ctx, r, limit, read)
	if r.method == "" && errors.Is(err, ErrTimeout) && time.Since(began) > limit+stalled {
		e.log.Info("piccolo stalled while waiting for Podman; retrying", "stalled", time.Since(began))
		err = e.once(ctx, r, limit, read)
	}
	e.log.Debug("podman request", "op", r.op, "took", time.Since(began), "error", err)
	return err
}

// fetch sends a request and decodes the response body.
func fetch[T any](ctx context.Context, e *Engine, r request, decode func(body []byte) (T, error)) (T, error) {
	var answer T
	err := e.call(ctx, r, func(_ http.Header, body []byte) (err error) {
		answer, err = decode(body)
		return err
	})
	return answer, err
}

// ensure looks up an object and sends create if it does not exist. It checks an existing object with differs.
func ensure[T any](
	ctx context.Context,
	e *Engine,
	lookup func() (T, error),
	create request,
	decode func([]byte) (T, error),
	differs func(T) error,
) (T, error) {
	found, err := lookup()
	if err == nil {
		return found, differs(found)
	}
	if !errors.Is(err, ErrNotFound) {
		return found, err
	}
	found, err = fetch(ctx, e, create, decode)
	if errors.Is(err, ErrConflict) { // possibly created concurrently
		if existing, err := lookup(); err == nil {
			return existing, differs(existing)
		}
	}
	return found, err
}

func decodeJSON[T any](body []byte) (answer T, err error) {
	if err := json.Unmarshal(body, &answer); err != nil {
		return answer, fmt.Errorf("%w: %w", ErrBadAnswer, err)
	}
	return answer, nil
}

// decodeID returns the ID from the response to a create request.
func decodeID(body []byte) (string, error) {
	made, err := decodeJSON[struct{ ID string }](body)
	if err != nil || made.ID == "" {
		return "", fmt.Errorf("%w: missing ID: %.200s", ErrBadAnswer, body)
	}
	return made.ID, nil
}

func (e *Engine) once(ctx context.Context, r request, limit time.Duration, read func(http.Header, []byte) error) error {
	op := r.op + " on " + e.socket
	bounded, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := e.send(bounded, r)
	if err != nil {
		return e.failed(ctx, op, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err != nil {
		return e.failed(ctx, op, err)
	}
	if len(body) > maxAnswer {
		return fmt.Errorf("%s: %w: larger than %d bytes", op, ErrBadAnswer, maxAnswer)
	}
	if resp.StatusCode == r.fine {
		return nil
	}
	if !resp.IsSuccess() {
		return &refusedRequest{op: r.op, cause: r.rejection(resp.StatusCode, body)}
	}
	if err := read(resp.Header, body); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

// failed classifies err and, if Podman appears to be down, signals Watch to check.
func (e *Engine) failed(ctx context.Context, op string, err error) error {
	err = classify(ctx, op, err)
	if errors.Is(err, ErrDown) {
		wake(e.suspectDown)
	}
	return err
}

// wake signals c without blocking. Pending signals are coalesced.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// send sends a request and verifies that a supported Podman responded. It leaves the response body unread.
func (e *Engine) send(ctx context.Context, r request) (*bindings.APIResponse, error) {
	var body io.Reader
	header := http.Header{}
	maps.Copy(header, r.header)
	if r.body != nil {
		b, err := json.Marshal(r.body)
		if err != nil {
			return nil, fmt.Errorf("encode the request: %w", err)
		}
		body = bytes.NewReader(b)
		header.Set("Content-Type", "application/json")
	} else if r.archive != nil {
		body = bytes.NewReader(r.archive)
	}
	resp, err := e.conn.DoRequest(ctx, body, cmp.Or(r.method, http.MethodGet), r.path, r.query, header, r.values...)
	if err != nil {
		return nil, err
	}
	if f, failed := resp.Body.(failure); failed {
		return nil, f.err
	}
	if err := identify(resp.Header); err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// versionHeader is set in every Podman API response (pkg/api/server/handler_api.go). Docker never sets it.
const versionHeader = "Libpod-Api-Version"

func identify(h http.Header) error {
	found := h.Get(versionHeader)
	if found == "" {
		who := cmp.Or(h.Get("Server"), "unknown")
		return fmt.Errorf("%w: the server is %.80q; try: %s", ErrNotPodman, who, Hint(ErrNotPodman))
	}
	major, err := strconv.Atoi(strings.SplitN(found, ".", 2)[0])
	if err != nil {
		return fmt.Errorf("%w: invalid version %.80q; try: %s", ErrNotPodman, found, Hint(ErrNotPodman))
	}
	if major < oldestMajor {
		return fmt.Errorf("%w: found %.80s, need %d.0 or newer; try: %s",
			ErrTooOld, found, oldestMajor, Hint(ErrTooOld))
	}
	return nil
}

// streamWithin opens a streaming response. It must start within begin; after that, only ctx limits it.
func (e *Engine) streamWithin(ctx context.Context, r request, begin time.Duration) (io.ReadCloser, error) {
	op := r.op + " on " + e.socket
	opening, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(begin, func() { cancel(context.DeadlineExceeded) })
	resp, err := e.send(opening, r)
	if !timer.Stop() && err == nil {
		resp.Body.Close()
		err = context.DeadlineExceeded
	}
	switch {
	case err != nil:
		if errors.Is(context.Cause(opening), context.DeadlineExceeded) {
			err = context.DeadlineExceeded
		}
		cancel(nil)
		return nil, e.failed(ctx, op, err)
	case !resp.IsSuccess():
		defer cancel(nil)
		defer resp.Body.Close()
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
		return nil, fmt.Errorf("%s: %w", op, r.rejection(resp.StatusCode, body))
	}
	return streamBody{resp.Body, func() { cancel(nil) }}, nil
}

type streamBody struct {
	io.ReadCloser
	release func()
}

func (s streamBody) Close() error {
	s.release()
	return s.ReadCloser.Close()
}

// Options configures an Engine.
type Options struct {
	// Socket is the absolute path of Podman's API socket, usually /run/podman/podman.sock for root.
	Socket string
	// Root is the path of the Podman service's root file system. Default "/".
	Root string
	// Usable returns an error if Podman must not be used yet, for example because its disk is not mounted and it would
	// start with empty storage. Watch calls it before contacting Podman. Optional.
	Usable func() error
	// StateDir is a private directory on an in-memory file system, in which the Engine keeps the last known state of
	// each container. Watch uses that state if it starts while Podman hangs on a container. Optional.
	StateDir string
	// Managed reports whether a container with this name may be the caller's. Watch never leaves such a container out
	// of its first snapshot. By default, that applies to all.
	Managed func(name string) bool
	// Logger logs when Podman goes down or comes up. By default nothing is logged.
	Logger *slog.Logger
	// Timeouts overrides the default timeouts.
	Timeouts Timeouts
}

// Timeouts holds the timeouts and intervals of an Engine. A zero field selects the default; negative values are
// invalid.
type Timeouts struct {
	// Call is the timeout for a ping, for stats and for the start of an exec or a log stream. Default 5 s.
	Call time.Duration
	// Act is the timeout for an operation on a container, network or volume; Stop adds its grace period. It allows for
	// slow SD cards and busy boards. It also applies to queries, which block while the card stalls or Podman is
	// operating on a container. Default 60 s.
	Act time.Duration
	// Transfer is the timeout for pulling, loading or saving an image. Default 1 h.
	Transfer time.Duration
	// Ping is how long Watch waits for a ping response before it reports Podman as down. The service may first have to
	// start from a slow SD card on a busy board. Default 10 s.
	Ping time.Duration
	// Debounce is the minimum interval between inspections of exited containers. The first exit after an idle period is
	// inspected immediately. Default 100 ms.
	Debounce time.Duration
	// Settle is the delay between a write to Podman's database and the next list, because one command causes many
	// writes. Default 250 ms.
	Settle time.Duration
	// Listen is how often Watch checks that the socket has a listener. The check does not wake Podman. Default 30 s.
	Listen time.Duration
	// Sleep is how long a socket-activated Podman service takes to exit after the last request. Default 6 s.
	Sleep time.Duration
	// Reconnect is the maximum backoff between connection attempts while Podman is down. Default 2 s.
	Reconnect time.Duration
	// Sample is the interval over which Stats measures CPU usage. Default 250 ms.
	Sample time.Duration
}

// maxSocketPath is sizeof(sockaddr_un.sun_path)-1, unix(7).
const maxSocketPath = 107

func (o *Options) validate() error {
	switch {
	case o.Socket == "":
		return fmt.Errorf("podman options: Socket is empty; set it to the path of Podman's API socket, " +
			"such as /run/podman/podman.sock")
	case !filepath.IsAbs(o.Socket):
		return fmt.Errorf("podman options: Socket %q is not an absolute path", o.Socket)
	case len(o.Socket) > maxSocketPath:
		return fmt.Errorf("podman options: Socket %q is too long: %d bytes, the limit is %d",
			o.Socket, len(o.Socket), maxSocketPath)
	}
	o.Root = cmp.Or(o.Root, "/")
	if o.Usable == nil {
		o.Usable = func() error { return nil }
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	t := &o.Timeouts
	for _, f := range []struct {
		name   string
		value  *time.Duration
		preset time.Duration
	}{
		{"Call", &t.Call, 5 * time.Second},
		{"Act", &t.Act, time.Minute},
		{"Transfer", &t.Transfer, time.Hour},
		{"Ping", &t.Ping, 10 * time.Second},
		{"Debounce", &t.Debounce, 100 * time.Millisecond},
		{"Settle", &t.Settle, 250 * time.Millisecond},
		{"Listen", &t.Listen, 30 * time.Second},
		{"Sleep", &t.Sleep, 6 * time.Second},
		{"Reconnect", &t.Reconnect, 2 * time.Second},
		{"Sample", &t.Sample, 250 * time.Millisecond},
	} {
		if *f.value < 0 {
			return fmt.Errorf("podman options: Timeouts.%s is negative (%s)", f.name, *f.value)
		}
		*f.value = cmp.Or(*f.value, f.preset)
	}
	return nil
}

// idle is the timeout for idle connections. It is short because a socket-activated service exits only after a few
// seconds without connections.
const idle = time.Second

// connect builds the connection without bindings.NewConnection, which would dial immediately (a node must start without
// Podman), read CONTAINER_HOST, and not limit idle connections. Each dial stores the PID of the socket's listener in
// listener.
func connect(socket string, listener *atomic.Int32) (*bindings.Connection, *http.Transport) {
	base := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
			if err == nil {
				listener.Store(peer(conn))
			}
			return conn, err
		},
		DisableCompression:  true,
		MaxIdleConnsPerHost: 2,
		IdleConnTimeout:     idle,
		// Requests and responses are local and small, so small buffers are enough.
		WriteBufferSize: 1 << 10,
		ReadBufferSize:  4 << 10,
	}
	return &bindings.Connection{
		URI:    &url.URL{Scheme: "unix", Path: socket},
		Client: &http.Client{Transport: noRetry{base}},
	}, base
}

// noRetry disguises a failed round trip as a response. Otherwise DoRequest would make three attempts and sleep for 600
// ms in total, ignoring the context, and a dead Podman must be detected within a second.
type noRetry struct{ base http.RoundTripper }

func (p noRetry) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := p.base.RoundTrip(req)
	if err != nil {
		return &http.Response{Request: req, Header: http.Header{}, Body: failure{err}}, nil
	}
	return resp, nil
}

// failure is a response body that carries the error of a failed round trip.
type failure struct{ err error }

func (f failure) Read([]byte) (int, error) { return 0, f.err }
func (f failure) Close() error             { return nil }
