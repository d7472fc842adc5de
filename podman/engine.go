package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containers/podman/v5/pkg/bindings"
)

const (
	// maxAnswer bounds what is read of one answer: 100 containers with many labels are below 1 MiB.
	maxAnswer = 16 << 20
	// oldestMajor is the oldest Podman whose libpod API the v5 bindings speak (their MinimalAPI).
	oldestMajor = 4
)

// Engine talks to the Podman service behind one socket. It is safe for concurrent use.
type Engine struct {
	socket, root string
	log          *slog.Logger
	limits       Timeouts
	usable       func() error
	own          ownCache
	conn         *bindings.Connection
	base         *http.Transport
	listener     atomic.Int32  // the process that listens on the socket: 1 is systemd, 0 is not known
	suspectDown  chan struct{} // somebody has found Podman down; Watch is to look
}

// New checks the options. It does not touch the socket: that Podman is down is a state that Watch
// reports, not a reason not to start.
func New(o Options) (*Engine, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	e := &Engine{socket: o.Socket, root: o.Root, log: o.Logger, limits: o.Timeouts, usable: o.Usable, suspectDown: make(chan struct{}, 1)}
	e.conn, e.base = connect(o.Socket, &e.listener)
	return e, nil
}

// Close drops idle connections. Calls and watches under way end by their own contexts.
func (e *Engine) Close() { e.base.CloseIdleConnections() }

// Version asks Podman for its version, such as "4.3.1". An error matches ErrDown.
func (e *Engine) Version(ctx context.Context) (string, error) {
	return e.ping(ctx, e.limits.Call)
}

func (e *Engine) ping(ctx context.Context, limit time.Duration) (string, error) {
	var version string
	err := e.call(ctx, request{op: "ask Podman for a sign of life", path: "/_ping", limit: limit}, func(h http.Header, _ []byte) error {
		version = h.Get(versionHeader)
		return nil
	})
	return version, err
}

// Info is what Podman says of itself and of the machine, as far as a node wants to know it.
type Info struct {
	Host struct {
		OS, Arch       string
		Variant        string // of the architecture, such as "v7"; Podman 5 tells
		NetworkBackend string // "netavark" or "cni"
	}
	Store struct {
		GraphRoot string // images and containers live on this file system
		RunRoot   string // volatile state
	}
}

// Info asks Podman about itself, for which it runs a few programs.
func (e *Engine) Info(ctx context.Context) (Info, error) {
	return fetch(ctx, e, request{op: "ask Podman about itself", path: "/info", limit: e.limits.Act}, decodeJSON[Info])
}

// request is one question.
type request struct {
	op      string
	method  string // "" is GET
	path    string // with one %s for each of values
	query   url.Values
	values  []string
	header  http.Header
	body    any           // sent as JSON; nil: nothing
	limit   time.Duration // 0: Timeouts.Call
	fine    int           // a status beside 2xx that is no error
	missing error         // what HTTP 404 means; nil: ErrNotFound
}

// content gives the body to send, and its type.
func (r request) content() (io.Reader, http.Header, error) {
	header := r.header.Clone()
	if header == nil {
		header = http.Header{}
	}
	if r.body == nil {
		return nil, header, nil
	}
	b, err := json.Marshal(r.body)
	if err != nil {
		return nil, nil, fmt.Errorf("encode the request: %w", err)
	}
	header.Set("Content-Type", "application/json")
	return strings.NewReader(string(b)), header, nil
}

// stalled is how much too late a deadline may end a call. One that is later was not
// heeded by this process, which was stopped or got no time; what it waited for may
// long have been there.
const stalled = 250 * time.Millisecond

// call puts one question and gives headers and body of a good answer to read. Where
// this process was stalled meanwhile, its impatience says nothing about Podman, and
// what only asks is asked once more.
func (e *Engine) call(ctx context.Context, r request, read func(http.Header, []byte) error) error {
	limit := cmp.Or(r.limit, e.limits.Call)
	began := time.Now()
	err := e.once(ctx, r, limit, read)
	if r.method == "" && errors.Is(err, ErrTimeout) && time.Since(began) > limit+stalled {
		e.log.Info("piccolo was stalled while it waited for Podman; asking again", "stalled", time.Since(began))
		err = e.once(ctx, r, limit, read)
	}
	return err
}

// fetch is call for an answer whose body is all that counts.
func fetch[T any](ctx context.Context, e *Engine, r request, decode func(body []byte) (T, error)) (T, error) {
	var answer T
	err := e.call(ctx, r, func(_ http.Header, body []byte) (err error) {
		answer, err = decode(body)
		return err
	})
	return answer, err
}

// decodeJSON reads an answer as it is.
func decodeJSON[T any](body []byte) (answer T, err error) {
	if err := json.Unmarshal(body, &answer); err != nil {
		return answer, fmt.Errorf("%w: %w", ErrBadAnswer, err)
	}
	return answer, nil
}

// decodeID reads the answer to a request that makes something: its id.
func decodeID(body []byte) (string, error) {
	made, err := decodeJSON[struct{ ID string }](body)
	if err != nil || made.ID == "" {
		return "", fmt.Errorf("%w: no id of what was made: %.200s", ErrBadAnswer, body)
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
		return fmt.Errorf("%s: %w: it is larger than %d bytes", op, ErrBadAnswer, maxAnswer)
	}
	if resp.StatusCode == r.fine {
		return nil
	}
	if !resp.IsSuccess() {
		return &refusedRequest{r.op, r.rejection(resp.StatusCode, body)}
	}
	if err := read(resp.Header, body); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

// failed is classify, and has Watch look where Podman may be down.
func (e *Engine) failed(ctx context.Context, op string, err error) error {
	err = classify(ctx, op, err)
	if errors.Is(err, ErrDown) {
		wake(e.suspectDown)
	}
	return err
}

// wake never waits: one wake-up that is pending covers all others.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// send returns the answer's headers, body unread, once they show that a usable Podman has spoken.
func (e *Engine) send(ctx context.Context, r request) (*bindings.APIResponse, error) {
	body, header, err := r.content()
	if err != nil {
		return nil, err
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

// versionHeader is in every answer of Podman's API (pkg/api/server/handler_api.go) and in no answer
// of Docker's.
const versionHeader = "Libpod-Api-Version"

func identify(h http.Header) error {
	found := h.Get(versionHeader)
	if found == "" {
		who := cmp.Or(h.Get("Server"), "a server that does not say its name")
		return fmt.Errorf("%w: %.80q answers; try: %s", ErrNotPodman, who, Hint(ErrNotPodman))
	}
	major, err := strconv.Atoi(strings.SplitN(found, ".", 2)[0])
	if err != nil {
		return fmt.Errorf("%w: it calls itself version %.80q; try: %s", ErrNotPodman, found, Hint(ErrNotPodman))
	}
	if major < oldestMajor {
		return fmt.Errorf("%w: found %.80s, needed is %d.0; try: %s", ErrTooOld, found, oldestMajor, Hint(ErrTooOld))
	}
	return nil
}

// stream opens an endless answer. It must begin within Timeouts.Call; after that only ctx ends it.
func (e *Engine) stream(ctx context.Context, r request) (io.ReadCloser, error) {
	return e.streamWithin(ctx, r, e.limits.Call)
}

// streamWithin is stream for an answer that may take longer to begin.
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

// Options say where Podman is and how patient to be with it.
type Options struct {
	// Socket is the absolute path of Podman's API socket, for root usually /run/podman/podman.sock.
	Socket string
	// Root is where the file system that Podman's service sees is found. Default "/".
	Root string
	// Usable says why Podman must not be used now, such as a disk that is not mounted yet: it would begin with an
	// empty storage. Watch asks before it asks Podman. Default: there is no such reason.
	Usable func() error
	// Logger hears of lost and found connections. Default: nothing is logged.
	Logger *slog.Logger
	// Timeouts are the bounds on waiting. The zero value means the defaults.
	Timeouts Timeouts
}

// Timeouts bound every wait of an Engine. A zero field means its default, a negative one is refused.
type Timeouts struct {
	// Call is the longest a single question may take. Default 5 s.
	Call time.Duration
	// Act is the longest that something done to a container, a network or a volume may take; a Stop has
	// its grace beside it. Slow cards and busy boards need it. Podman tells of a container only when what is
	// being done to it is over, so a list and an inspection may take as long. Default 60 s.
	Act time.Duration
	// Transfer is the longest that an image may take to be pulled, loaded or saved. Default 1 h.
	Transfer time.Duration
	// Ping is how long Watch waits for a sign of life before it calls Podman hanging. The service may have to be
	// started first, on a busy board from a slow card. Default 10 s.
	Ping time.Duration
	// Debounce is the least time between two looks at containers that have ended. The first one after a
	// quiet time is looked at at once. Default 100 ms.
	Debounce time.Duration
	// Settle is how long after a change of its database Podman is asked for what has changed: one command
	// writes many times. Default 250 ms.
	Settle time.Duration
	// Listen is how often Watch looks whether anybody listens on Podman's socket. It wakes nobody. Default 30 s.
	Listen time.Duration
	// Sleep is how long a service that systemd starts on demand needs to end after the last question. Default 6 s.
	Sleep time.Duration
	// Reconnect is the longest pause between two attempts to reach a Podman that is down. Default 2 s.
	Reconnect time.Duration
	// Sample is the time over which Stats measures CPU use. Default 250 ms.
	Sample time.Duration
}

// maxSocketPath is sizeof(sockaddr_un.sun_path)-1, unix(7).
const maxSocketPath = 107

func (o *Options) validate() error {
	switch {
	case o.Socket == "":
		return fmt.Errorf("podman options: Socket is empty; give the path of Podman's API socket, for instance /run/podman/podman.sock")
	case !filepath.IsAbs(o.Socket):
		return fmt.Errorf("podman options: Socket %q is not an absolute path", o.Socket)
	case len(o.Socket) > maxSocketPath:
		return fmt.Errorf("podman options: Socket %q has %d bytes, the kernel takes at most %d", o.Socket, len(o.Socket), maxSocketPath)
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
		if *f.value == 0 {
			*f.value = f.preset
		}
	}
	return nil
}

// idle is how long a connection waits for the next question. A service that systemd starts on demand ends itself
// when it has had no connection for some seconds.
const idle = time.Second

// connect builds the bindings' connection by hand instead of calling bindings.NewConnection, which
// would dial at once (a node must start without Podman), read CONTAINER_HOST, and keep no bound on
// idle connections. listener is told which process listens on the socket.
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
		// A socket's peer is this machine; 4 KiB are enough for what is asked and answered.
		WriteBufferSize: 1 << 10,
		ReadBufferSize:  4 << 10,
	}
	return &bindings.Connection{
		URI:    &url.URL{Scheme: "unix", Path: socket},
		Client: &http.Client{Transport: patient{base}},
	}, base
}

// patient hands a failed round trip to DoRequest as if it were an answer. DoRequest would else try
// any failure three times and sleep 600 ms in all without looking at the context, which is most of
// the second within which a dead Podman must be known.
type patient struct{ base http.RoundTripper }

func (p patient) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := p.base.RoundTrip(req)
	if err != nil {
		return &http.Response{Request: req, Header: http.Header{}, Body: failure{err}}, nil
	}
	return resp, nil
}

// failure is the body of an answer that never came.
type failure struct{ err error }

func (f failure) Read([]byte) (int, error) { return 0, f.err }
func (f failure) Close() error             { return nil }
