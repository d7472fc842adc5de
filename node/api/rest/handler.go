package rest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// HandlerOptions of a Handler.
type HandlerOptions struct {
	// Service does what is asked.
	Service *api.Service
	// Hub is what the watch stream and the list of events tell.
	Hub *feed.Hub
	// Authenticate says who holds an API token.
	Authenticate Authenticate
	// Sealer seals the console's cookies; without it there are none.
	Sealer console.Sealer
	// CA is the certificate that the console offers to browsers, in PEM.
	CA []byte
	// Uploads reads the Compose files that the console uploads; without it none are deployed.
	Uploads *deploy.Reader
	// Ready returns the reasons why the node is not ready to serve; none when
	// it is. Always ready where nil.
	Ready func() []string
	// Leader finds the master that leads. It fails where none is known. Nil: this node is the only master.
	Leader func() (Leader, error)
	// Metrics is what /metrics tells; without it there is no /metrics.
	Metrics prometheus.Gatherer
	// Heartbeat is how often a quiet watch stream gives a sign of life, and
	// how often its credential is checked again. Default 15 s.
	Heartbeat time.Duration
	// WriteTimeout is how long a reader may take for one piece of an answer.
	// Default 10 s.
	WriteTimeout time.Duration
	// BodyTimeout is how long a request's body may take to arrive. Default
	// 10 s.
	BodyTimeout time.Duration
	Logger      *slog.Logger
}

// Leader is the way to the master that leads; zero on that one.
type Leader struct {
	Address string // host:port
	Via     http.RoundTripper
	// Changed is closed when another one leads.
	Changed <-chan struct{}
}

func (o HandlerOptions) withDefaults() HandlerOptions {
	if o.Ready == nil {
		o.Ready = func() []string { return nil }
	}
	for _, f := range []struct {
		field *time.Duration
		value time.Duration
	}{{&o.Heartbeat, 15 * time.Second}, {&o.WriteTimeout, 10 * time.Second}, {&o.BodyTimeout, 10 * time.Second}} {
		if *f.field == 0 {
			*f.field = f.value
		}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

func (o HandlerOptions) validate() error {
	switch {
	case o.Service == nil:
		return errors.New("rest: Service is missing")
	case o.Hub == nil:
		return errors.New("rest: Hub is missing")
	case o.Authenticate == nil:
		return errors.New("rest: Authenticate is missing")
	case o.Heartbeat < 0, o.WriteTimeout < 0, o.BodyTimeout < 0:
		return errors.New("rest: Heartbeat, WriteTimeout and BodyTimeout must not be negative")
	}
	return nil
}

// Handler serves the REST API.
type Handler struct {
	opts    HandlerOptions
	mux     *http.ServeMux
	browser *http.CrossOriginProtection
	metrics http.Handler
}

// NewHandler checks the options.
func NewHandler(o HandlerOptions) (*Handler, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	h := &Handler{opts: o.withDefaults(), mux: http.NewServeMux(), browser: http.NewCrossOriginProtection()}
	if o.Metrics != nil {
		h.metrics = promhttp.HandlerFor(o.Metrics, promhttp.HandlerOpts{MaxRequestsInFlight: 4, ErrorHandling: promhttp.ContinueOnError})
	}
	for _, route := range h.routes() {
		h.mux.Handle(route.method+" "+route.path, h.serve(route))
	}
	h.mux.Handle("/clusters/{cluster}/", h.serve(route{relays: true, leader: true, do: h.askCluster}))
	h.serveConsole()
	return h, nil
}

// call is one request together with who makes it.
type call struct {
	*http.Request
	w         http.ResponseWriter
	principal auth.Principal
}

// route is one line of the API.
type route struct {
	method, path string
	// query are the parameters of a route that changes something; it refuses others.
	query []string
	// leader routes need what only the leader knows: another master passes them on.
	leader bool
	// relays: it passes requests on as they are, with any parameters.
	relays bool
	// open routes serve anybody, without looking at a credential; all others
	// need one.
	open bool
	// do answers the call, or returns an error and has answered nothing.
	do func(call) error
}

// ServeHTTP answers one request. Whatever goes wrong is answered with a
// problem document, a panic too.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &recorder{ResponseWriter: w}
	began := time.Now()
	defer func() {
		if p := recover(); p != nil {
			h.panicked(rec, r, p)
		}
		// The query is left out: it may hold what is nobody's business.
		h.opts.Logger.Debug("request", "method", r.Method, "path", r.URL.Path, "status", rec.status,
			"bytes", rec.bytes, "took", time.Since(began), "from", r.RemoteAddr, "by", rec.principal)
	}()
	head := w.Header()
	head.Set("Cache-Control", "no-store")
	head.Set("X-Content-Type-Options", "nosniff")
	h.limitTime(rec, r)
	if err := h.checkOrigin(r); err != nil {
		writeError(rec, r, err)
		return
	}
	if handler, pattern := h.mux.Handler(r); pattern == "" {
		noRoute(rec, r, handler)
		return
	}
	h.mux.ServeHTTP(rec, r)
}

// limitTime bounds how long body and answer may take. The server sets both
// back before the connection's next request.
func (h *Handler) limitTime(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(h.opts.BodyTimeout + 3*h.opts.WriteTimeout))
	if r.Body != nil && r.Body != http.NoBody {
		_ = rc.SetReadDeadline(time.Now().Add(h.opts.BodyTimeout))
	}
}

// serve finds out who calls, and lets the route answer.
func (h *Handler) serve(route route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := call{Request: r.WithContext(api.WithOrigin(r.Context(), h.origin(r))), w: w}
		if !route.open {
			p, err := h.Principal(r)
			if err != nil {
				writeError(w, r, err)
				return
			}
			if p.Kind == auth.KindAnonymous { // before its body is read
				writeError(w, r, fmt.Errorf("%w: %s %s needs a token or a client certificate", auth.ErrUnauthenticated, route.method, route.path))
				return
			}
			c.principal = p
			if rec, ok := w.(*recorder); ok {
				rec.principal = p.String()
			}
		}
		if route.leader {
			if passed, err := h.passToLeader(&c); err != nil {
				writeError(w, r, err)
				return
			} else if passed {
				return
			}
		}
		if err := cmp.Or(route.checkQuery(r), c.readStale()); err != nil {
			writeError(w, r, err)
			return
		}
		if asOf := h.opts.Service.AsOf(c.Context()); asOf != nil && !route.open {
			w.Header().Set(api.AsOfHeader, asOf.UTC().Format(time.RFC3339Nano))
		}
		if err := route.do(c); err != nil {
			if r.Method == http.MethodGet { // changes are audited where they are made
				h.opts.Service.RecordRefusal(c.Context(), c.principal, r.URL.Path, err)
			}
			writeError(w, r, err)
		}
	})
}

// origin is from where a request comes, for the audit. Only a master is believed when it says so of another.
func (h *Handler) origin(r *http.Request) string {
	if _, local := r.Context().Value(localKey{}).(localAddr); local {
		return h.opts.Service.Self.Status().Name
	}
	if from := r.Header.Get(fromHeader); from != "" {
		if _, parent := r.Context().Value(asKey{}).(auth.Principal); parent {
			return topology.Shorten(from)
		}
		if r.TLS != nil {
			if peer, err := pki.PeerID(*r.TLS); err == nil && h.opts.Service.RoleOf(peer.ID) == topology.RoleMaster {
				return topology.Shorten(from)
			}
		}
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for none
	return host
}

// sameRights fails if the credential of a call that lasts has other rights now than at its beginning.
func (c call) sameRights(now auth.Principal) error {
	if !reflect.DeepEqual(now.Rights, c.principal.Rights) {
		return fmt.Errorf("%w: %s has other rights now: ask again", auth.ErrDenied, now)
	}
	return nil
}

// checkQuery refuses a parameter that a change does not know: dryrun for dry_run would
// make the change.
func (route route) checkQuery(r *http.Request) error {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || route.relays {
		return nil
	}
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return api.Invalidf("the parameters cannot be read: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if slices.Contains(route.query, name) {
			continue
		}
		refusal := api.Invalidf("unknown parameter %q: nothing was changed", topology.Shorten(name))
		plain := func(s string) string { return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(s)) }
		for _, known := range route.query {
			if plain(known) == plain(name) {
				return refusal.WithHint("did you mean %s?", known)
			}
		}
		if len(route.query) == 0 {
			return refusal.WithHint("%s %s has no parameters", route.method, route.path)
		}
		return refusal.WithHint("known: %s", strings.Join(route.query, ", "))
	}
	return nil
}

// readStale reads how new the answer has to be. Only what is read can be old.
func (c *call) readStale() error {
	if c.Method != http.MethodGet && c.Method != http.MethodHead {
		return nil
	}
	stale, err := flag(c.Request, "stale")
	if stale {
		c.Request = c.WithContext(api.AllowStale(c.Context()))
	}
	return err
}

// panicked answers without a word of the inside; the log has it.
func (h *Handler) panicked(w *recorder, r *http.Request, p any) {
	if p == http.ErrAbortHandler {
		panic(p)
	}
	h.opts.Logger.Error("request panicked", "method", r.Method, "path", r.URL.Path, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if w.status != 0 {
		// The answer has begun: only breaking it off tells that it is wrong.
		panic(http.ErrAbortHandler)
	}
	writeError(w, r, &api.Error{Kind: api.KindInternal, Message: "the request failed by a fault of piccolo itself"})
}

// json answers with v.
func (c call) json(status int, v any) error {
	b, err := api.JSON(v)
	if err != nil {
		return fmt.Errorf("write answer: %w", err)
	}
	writeBytes(c.w, status, "application/json", append(b, '\n'))
	return nil
}

// writeBytes answers with b as it is.
func writeBytes(w http.ResponseWriter, status int, contentType string, b []byte) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	w.WriteHeader(status)
	// A reader that is gone is nobody's to tell.
	_, _ = bytes.NewReader(b).WriteTo(w)
}

// recorder remembers what was answered.
type recorder struct {
	http.ResponseWriter
	status    int
	bytes     int64
	principal string
}

func (r *recorder) WriteHeader(status int) {
	if r.status == 0 && status >= 200 {
		r.status = status
	}
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(b []byte) (int, error) {
	if r.status == 0 {
		r.status = http.StatusOK
	}
	n, err := r.ResponseWriter.Write(b)
	r.bytes += int64(n)
	return n, err
}

// Unwrap lets http.ResponseController reach the connection.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// Authenticate says who holds a bearer token. It gives auth.ErrUnauthenticated
// for a token that nobody holds, and any other error when that cannot be
// found out now.
type Authenticate func(ctx context.Context, bearer string) (auth.Principal, error)

// maxBearer is more than any token of Piccolo, in bytes.
const maxBearer = 1024

// asKey finds the principal whom an answer is for, whoever carries the request.
type asKey struct{}

// As answers requests as those of p.
func (h *Handler) As(p auth.Principal) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), asKey{}, p)))
	})
}

// AsParent answers requests as those of a user of the parent cluster, with no more rights than he has there.
func (h *Handler) AsParent(user string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p := auth.Parent(user)
		if text := r.Header.Get(workload.RightsHeader); text != "" {
			p.Rights = &auth.Rights{}
			if json.Unmarshal([]byte(text), p.Rights) != nil {
				*p.Rights = auth.Rights{} // which are none
			}
		}
		h.As(p).ServeHTTP(w, r)
	})
}

// Principal finds out who makes a request: over the local socket by the
// kernel's word, else by a bearer token, the console's cookie or the client certificate. What
// was shown and is not good is an error, never anonymous.
func (h *Handler) Principal(r *http.Request) (auth.Principal, error) {
	if p, ok := r.Context().Value(asKey{}).(auth.Principal); ok {
		return p, nil
	}
	if local, ok := r.Context().Value(localKey{}).(localAddr); ok {
		return h.localPrincipal(local)
	}
	if values := r.Header.Values("Authorization"); len(values) > 0 {
		return h.bearer(r.Context(), values)
	}
	if s, err := h.session(r); err != nil {
		return auth.Principal{}, err
	} else if s != nil {
		return h.holder(r, *s)
	}
	if r.TLS == nil {
		return auth.Anonymous(), nil
	}
	peer, err := pki.PeerID(*r.TLS)
	switch {
	case errors.Is(err, pki.ErrNoCertificate):
		return auth.Anonymous(), nil
	case err != nil:
		return auth.Principal{}, fmt.Errorf("%w: %w", auth.ErrUnauthenticated, err)
	}
	role := h.opts.Service.RoleOf(peer.ID)
	switch {
	case role == "": // it was removed, and its certificate lives on for a while
		return auth.Anonymous(), nil
	case role != peer.Role:
		role = topology.RoleSub
	}
	return auth.Node(peer.ID, role), nil
}

func (h *Handler) localPrincipal(a localAddr) (auth.Principal, error) {
	if a.uid != 0 {
		return auth.Principal{}, &api.Error{Kind: api.KindDenied, Err: auth.ErrDenied,
			Message: fmt.Sprintf("the local socket serves only root, not user %d", a.uid),
			Hint:    "use sudo, or `piccolo login` with a token"}
	}
	self := h.opts.Service.Self.Status()
	return auth.Local(self.ID, self.Role), nil
}

func (h *Handler) bearer(ctx context.Context, values []string) (auth.Principal, error) {
	scheme, token, _ := strings.Cut(values[0], " ")
	token = strings.TrimSpace(token)
	switch {
	case len(values) > 1:
		return auth.Principal{}, fmt.Errorf("%w: there are %d Authorization headers, one is expected", auth.ErrUnauthenticated, len(values))
	case !strings.EqualFold(scheme, "Bearer") || token == "":
		return auth.Principal{}, fmt.Errorf("%w: the Authorization header is not \"Bearer <token>\"", auth.ErrUnauthenticated)
	case len(token) > maxBearer:
		return auth.Principal{}, fmt.Errorf("%w: the token is %d bytes long, which none is", auth.ErrUnauthenticated, len(token))
	}
	return h.opts.Authenticate(ctx, token)
}

// statusError is an error whose HTTP status is not that of its kind: what
// only HTTP knows, such as a wrong method.
type statusError struct {
	status int
	cause  *api.Error
}

func (e *statusError) Error() string { return e.cause.Error() }
func (e *statusError) Unwrap() error { return e.cause }

// writeError answers with the problem document of err.
func writeError(w http.ResponseWriter, r *http.Request, err error) {
	var special *statusError
	status := 0
	if errors.As(err, &special) {
		status = special.status
	}
	if errors.Is(err, topology.ErrBehind) {
		w.Header().Set("Retry-After", "1")
	}
	writeProblem(w, api.ProblemOf(api.Classify(err), status, r.URL.Path))
}

func writeProblem(w http.ResponseWriter, p api.Problem) {
	switch p.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="piccolo"`)
	case http.StatusRequestTimeout, http.StatusRequestEntityTooLarge:
		// The rest of the body is still to come and not wanted.
		w.Header().Set("Connection", "close")
	}
	var text bytes.Buffer
	out := json.NewEncoder(&text)
	out.SetIndent("", "  ")
	out.SetEscapeHTML(false) // a person reads the commands in it
	if err := out.Encode(p); err != nil {
		http.Error(w, http.StatusText(http.StatusInternalServerError), http.StatusInternalServerError)
		return
	}
	writeBytes(w, p.Status, api.ProblemType, text.Bytes())
}

// noRoute answers where the mux found no route: handler is the mux's own
// answer, which knows whether the path or only the method is wrong.
func noRoute(w http.ResponseWriter, r *http.Request, handler http.Handler) {
	own := &discard{header: http.Header{}}
	handler.ServeHTTP(own, r)
	if own.status != http.StatusMethodNotAllowed {
		writeError(w, r, api.NotFoundf("there is nothing at %s", topology.Shorten(r.URL.Path)).WithHint("GET /api/v1/openapi.yaml describes the API"))
		return
	}
	allow := own.header.Get("Allow")
	w.Header().Set("Allow", allow)
	writeError(w, r, &statusError{http.StatusMethodNotAllowed, api.Invalidf("%s is not possible on %s", topology.Shorten(r.Method), topology.Shorten(r.URL.Path)).WithHint("possible: %s", allow)})
}

// discard takes an answer and keeps only its head.
type discard struct {
	header http.Header
	status int
}

func (d *discard) Header() http.Header         { return d.header }
func (d *discard) WriteHeader(status int)      { d.status = status }
func (d *discard) Write(b []byte) (int, error) { return len(b), nil }
