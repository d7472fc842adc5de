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
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// HandlerOptions configures a Handler.
type HandlerOptions struct {
	// Service implements the operations. Features must already have added theirs to its Router.
	Service *api.Service
	// Hub provides the watch stream and the event list.
	Hub *feed.Hub
	// Authenticate resolves an API token to its principal.
	Authenticate Authenticate
	// Sealer encrypts console cookies. If nil, cookies are disabled.
	Sealer console.Sealer
	// CA is the PEM certificate that the console offers for download.
	CA []byte
	// Uploads parses Compose files uploaded from the console. If nil, uploads are disabled.
	Uploads *deploy.Reader
	// Ready returns the reasons why the node is not ready to serve, if any. If nil, the node is always ready.
	Ready func() []string
	// LocalUser is a user ID that the local socket treats as root. Only tests set it.
	LocalUser uint32
	// Leader returns the current leader, or an error if it is unknown. If nil, this node is the only master.
	Leader func() (Leader, error)
	// Metrics is the source for /metrics. If nil, /metrics is disabled.
	Metrics prometheus.Gatherer
	// Heartbeat is the interval for keepalives on an idle watch stream, and for rechecking its credential. The default
	// is 15s.
	Heartbeat time.Duration
	// WriteTimeout is the timeout for each write of a response. The default is 10s.
	WriteTimeout time.Duration
	// BodyTimeout is the timeout for reading a request body. The default is 10s.
	BodyTimeout time.Duration
	Logger      *slog.Logger
}

// Leader describes how to reach the leader. It is the zero value on the leader itself.
type Leader struct {
	Address string // host:port
	Via     http.RoundTripper
	// ViaLong is like Via, but has no timeout for the headers. A long operation may send none before its result.
	ViaLong http.RoundTripper
	// Changed is closed when the leader changes.
	Changed <-chan struct{}
}

func (o HandlerOptions) withDefaults() HandlerOptions {
	if o.Ready == nil {
		o.Ready = func() []string { return nil }
	}
	o.Heartbeat = cmp.Or(o.Heartbeat, 15*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 10*time.Second)
	o.BodyTimeout = cmp.Or(o.BodyTimeout, 10*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return o
}

func (o HandlerOptions) validate() error {
	switch {
	case o.Service == nil:
		return errors.New("rest: Service is required")
	case o.Hub == nil:
		return errors.New("rest: Hub is required")
	case o.Authenticate == nil:
		return errors.New("rest: Authenticate is required")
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
	// own holds the operations that exist only over HTTP.
	own *op.Router
}

// NewHandler validates the options and returns a Handler.
func NewHandler(o HandlerOptions) (*Handler, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	h := &Handler{opts: o.withDefaults(), mux: http.NewServeMux(), browser: http.NewCrossOriginProtection()}
	h.own = &op.Router{Gate: o.Service.Router.Gate}
	if o.Metrics != nil {
		h.metrics = promhttp.HandlerFor(o.Metrics, promhttp.HandlerOpts{
			MaxRequestsInFlight: 4,
			ErrorHandling:       promhttp.ContinueOnError,
		})
	}
	for _, route := range h.routes() {
		h.mux.Handle(route.Route, h.serve(route))
	}
	h.serveConsole()
	return h, nil
}

// call is a request with its response writer and authenticated caller.
type call struct {
	*http.Request
	w         http.ResponseWriter
	principal auth.Principal
}

// route is one API endpoint.
type route struct {
	*op.Spec // In is nil if the route forwards requests unchanged and accepts any parameters
	// do either writes the response, or returns an error without writing anything.
	do func(call) error
}

// ServeHTTP handles a request. All errors, including panics, are returned as problem documents.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &recorder{ResponseWriter: w}
	began := time.Now()
	defer func() {
		if p := recover(); p != nil {
			h.panicked(rec, r, p)
		}
		// Do not log the query, which may contain sensitive data.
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

// limitTime sets the read and write deadlines. The server resets both before the next request on the connection.
func (h *Handler) limitTime(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(h.opts.BodyTimeout + 3*h.opts.WriteTimeout))
	if r.Body != nil && r.Body != http.NoBody {
		_ = rc.SetReadDeadline(time.Now().Add(h.opts.BodyTimeout))
	}
}

// serve returns a handler that authenticates the caller and runs the route.
func (h *Handler) serve(route route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := h.run(route, w, r); err != nil {
			writeError(w, r, err)
		}
	})
}

func (h *Handler) run(route route, w http.ResponseWriter, r *http.Request) (err error) {
	c := call{Request: r.WithContext(api.WithOrigin(r.Context(), h.origin(r))), w: w}
	if !route.Is(op.Public) {
		if c.principal, err = h.Principal(r); err != nil {
			return api.NotStarted(err)
		}
		if c.principal.Kind == auth.KindAnonymous { // reject before reading the body
			return fmt.Errorf("%w: %s requires a token or a client certificate", auth.ErrUnauthenticated, route.Route)
		}
		if rec, ok := w.(*recorder); ok {
			rec.principal = c.principal.String()
		}
	}
	if route.ServedBy == op.Leader {
		if passed, err := h.passToLeader(&c, route.Is(op.Long)); err != nil || passed {
			return err
		}
	}
	if err := cmp.Or(route.checkQuery(r), c.readStale()); err != nil {
		return err
	}
	if asOf := h.opts.Service.AsOf(c.Context()); asOf != nil && !route.Is(op.Public) {
		w.Header().Set(api.AsOfHeader, asOf.UTC().Format(time.RFC3339Nano))
	}
	if route.ID == api.DeployApp.ID || route.ID == deploy.GetProject.ID {
		c.Request = c.WithContext(api.WithClientFormat(c.Context(), c.format()))
	}
	if route.ID == api.RegisterCluster.ID {
		if err := c.checkChild(); err != nil {
			return err
		}
	}
	if err = route.do(c); err != nil && r.Method == http.MethodGet { // the service audits mutations itself
		h.opts.Service.RecordRefusal(c.Context(), c.principal, r.URL.Path, err)
	}
	return err
}

// origin returns the source of a request for the audit log. fromHeader is trusted only from a master or the parent
// cluster.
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
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty if there is no address
	return host
}

// recheck authenticates and authorizes a long-running call again, since a token may have been removed or a certificate
// may have expired. It also fails if the caller's rights have changed since the call started.
func (h *Handler) recheck(c call, allowed func(auth.Principal) error) error {
	now, err := h.Principal(c.Request)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(now.Rights, c.principal.Rights) {
		return fmt.Errorf("%w: the rights of %s have changed: retry the request", auth.ErrDenied, now)
	}
	return allowed(now)
}

// checkQuery rejects unknown parameters on a mutating request. Otherwise a typo such as dryrun for dry_run would apply
// the change.
func (route route) checkQuery(r *http.Request) error {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || route.In == nil {
		return nil
	}
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return api.Invalidf("invalid query parameters: %w", err)
	}
	var allowed []string
	for _, p := range route.Params() {
		if p.In == op.InQuery {
			allowed = append(allowed, p.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if slices.Contains(allowed, name) {
			continue
		}
		refusal := api.Invalidf("unknown parameter %q: nothing was changed", topology.Shorten(name))
		plain := func(s string) string { return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(s)) }
		for _, known := range allowed {
			if plain(known) == plain(name) {
				return refusal.WithHint("did you mean %s?", known)
			}
		}
		if len(allowed) == 0 {
			return refusal.WithHint("%s has no parameters", route.Route)
		}
		return refusal.WithHint("valid parameters: %s", strings.Join(allowed, ", "))
	}
	return nil
}

// readStale applies the stale parameter, which only reads support.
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

// panicked logs a panic and responds without revealing any details.
func (h *Handler) panicked(w *recorder, r *http.Request, p any) {
	if p == http.ErrAbortHandler {
		panic(p)
	}
	h.opts.Logger.Error("request panicked", "method", r.Method, "path", r.URL.Path, "panic", fmt.Sprint(p),
		"stack", string(debug.Stack()))
	if w.status != 0 {
		// Headers are already sent, so abort the connection.
		panic(http.ErrAbortHandler)
	}
	writeError(w, r, &api.Error{Kind: api.KindInternal, Message: "internal server error"})
}

func (c call) json(status int, v any) error {
	b, err := api.JSON(v)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	writeBytes(c.w, status, "application/json", append(b, '\n'))
	return nil
}

func writeBytes(w http.ResponseWriter, status int, contentType string, b []byte) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	w.WriteHeader(status)
	_, _ = w.Write(b) // fails only if the client is gone
}

// recorder records the response status and size for the log.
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

// Authenticate returns the principal for a bearer token. It returns auth.ErrUnauthenticated for an unknown token. Any
// other error means that the token cannot be checked right now.
type Authenticate func(ctx context.Context, bearer string) (auth.Principal, error)

// maxBearer is the maximum token size, in bytes. All Piccolo tokens are shorter.
const maxBearer = 1024

// asKey is the context key for a principal that overrides the request's own credentials.
type asKey struct{}

// As returns a handler that serves all requests as principal p.
func (h *Handler) As(p auth.Principal) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), asKey{}, p)))
	})
}

// AsParent returns a handler that serves requests as a user of the parent cluster, limited to that user's rights there.
func (h *Handler) AsParent(user string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p := auth.Parent(user)
		if text := r.Header.Get(workload.RightsHeader); text != "" {
			p.Rights = &auth.Rights{}
			if json.Unmarshal([]byte(text), p.Rights) != nil {
				*p.Rights = auth.Rights{} // no rights
			}
		}
		h.As(p).ServeHTTP(w, r)
	})
}

// Principal authenticates a request. It uses the peer credentials on the local socket, and otherwise the bearer token,
// the console cookie or the client certificate. An invalid credential is an error and never falls back to anonymous
// access.
func (h *Handler) Principal(r *http.Request) (auth.Principal, error) {
	if p, ok := r.Context().Value(asKey{}).(auth.Principal); ok {
		return p, nil
	}
	if local, ok := r.Context().Value(localKey{}).(localAddr); ok {
		return h.localPrincipal(local)
	}
	if values := r.Header.Values("Authorization"); len(values) > 0 {
		return h.bearer(api.WithOrigin(r.Context(), h.origin(r)), values)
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
	case role == "": // the node was removed, but its certificate has not expired yet
		return auth.Anonymous(), nil
	case role != peer.Role:
		role = topology.RoleSub
	}
	return auth.Node(peer.ID, role), nil
}

func (h *Handler) localPrincipal(a localAddr) (auth.Principal, error) {
	if a.uid != 0 && a.uid != h.opts.LocalUser {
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
		return auth.Principal{}, fmt.Errorf("%w: expected one Authorization header, got %d",
			auth.ErrUnauthenticated, len(values))
	case !strings.EqualFold(scheme, "Bearer") || token == "":
		return auth.Principal{}, fmt.Errorf("%w: the Authorization header must be \"Bearer <token>\"",
			auth.ErrUnauthenticated)
	case len(token) > maxBearer:
		return auth.Principal{}, fmt.Errorf("%w: the token is too long (%d bytes)", auth.ErrUnauthenticated, len(token))
	}
	return h.opts.Authenticate(ctx, token)
}

// statusError overrides the HTTP status of an error's kind, for HTTP-specific failures such as a wrong method.
type statusError struct {
	status int
	cause  *api.Error
}

func (e *statusError) Error() string { return e.cause.Error() }
func (e *statusError) Unwrap() error { return e.cause }

// writeError writes err as a problem document.
func writeError(w http.ResponseWriter, r *http.Request, err error) {
	status := 0
	if special, ok := errors.AsType[*statusError](err); ok {
		status = special.status
	}
	e := api.Classify(err)
	if e.NotStarted {
		w.Header().Set("Retry-After", "1")
		skipBody(w, r) // a client must dial again to reach another master
	}
	writeProblem(w, r, api.ProblemOf(e, status, r.URL.Path))
}

// skipBody keeps the server from reading the rest of a request's body. HTTP/2 never does, and there the header would
// retire a connection that other requests share.
func skipBody(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close")
	}
}

func writeProblem(w http.ResponseWriter, r *http.Request, p api.Problem) {
	switch p.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="piccolo"`)
	case http.StatusRequestTimeout, http.StatusRequestEntityTooLarge:
		skipBody(w, r)
	}
	var text bytes.Buffer
	out := json.NewEncoder(&text)
	out.SetIndent("", "  ")
	out.SetEscapeHTML(false) // keep the commands in hints readable
	if err := out.Encode(p); err != nil {
		http.Error(w, http.StatusText(http.StatusInternalServerError), http.StatusInternalServerError)
		return
	}
	writeBytes(w, p.Status, api.ProblemType, text.Bytes())
}

// noRoute responds to a request that matches no route. It runs handler, the mux's fallback, to find out whether the
// path or only the method is wrong.
func noRoute(w http.ResponseWriter, r *http.Request, handler http.Handler) {
	own := &discard{header: http.Header{}}
	handler.ServeHTTP(own, r)
	if own.status != http.StatusMethodNotAllowed {
		writeError(w, r, api.NotFoundf("path %s not found", topology.Shorten(r.URL.Path)).
			WithHint("GET /api/v1/openapi.yaml describes the API"))
		return
	}
	allow := own.header.Get("Allow")
	w.Header().Set("Allow", allow)
	notAllowed := api.Invalidf("method %s is not allowed on %s",
		topology.Shorten(r.Method), topology.Shorten(r.URL.Path)).
		WithHint("allowed methods: %s", allow)
	writeError(w, r, &statusError{http.StatusMethodNotAllowed, notAllowed})
}

// discard is a ResponseWriter that keeps only the status and headers.
type discard struct {
	header http.Header
	status int
}

func (d *discard) Header() http.Header         { return d.header }
func (d *discard) WriteHeader(status int)      { d.status = status }
func (d *discard) Write(b []byte) (int, error) { return len(b), nil }
