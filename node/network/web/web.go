package web

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/net/netutil"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/textfile"
)

const (
	// headTime is the timeout for request headers, and idleTime for an idle connection. Bodies have no timeout.
	headTime = 10 * time.Second
	idleTime = time.Minute
	maxHead  = 64 << 10
	// maxClients limits concurrent connections per port. Further clients wait. Each connection uses up to 60 KB.
	maxClients = 1000
	// maxStreams limits concurrent requests per HTTP/2 connection, and streamBuffer is the receive buffer of each.
	maxStreams   = 100
	streamBuffer = 256 << 10
	// shutdownTime is the grace period for requests in flight at shutdown.
	shutdownTime = time.Second
	// maxPause is the maximum backoff between attempts to listen.
	maxPause = time.Minute
)

// Options configures a Server. All fields are required.
type Options struct {
	// HTTP and HTTPS are the listen addresses, such as ":80" and ":443".
	HTTP, HTTPS string
	// Certificate returns a host's certificate and key in PEM.
	Certificate func(ctx context.Context, w workload.Web) ([]byte, error)
	// Passwords returns the secret with a website's users.
	Passwords func(ctx context.Context, a workload.WebAccess) ([]byte, error)
	// OnListen is called with the error if listening fails, and with nil otherwise. It must not block.
	OnListen func(error)
	Logger   *slog.Logger
}

// Server proxies requests for the hosts that have a route. It listens only while there are routes.
type Server struct {
	opts Options
	wake chan struct{} // capacity 1
	// surrender passes the front, or nil, from Run to Drain.
	surrender chan *front
	drain     drainLimits
	forward   http.Handler
	// loginProxy holds the settings for the questions to login services. Each question uses a copy.
	loginProxy *httputil.ReverseProxy
	transport  *transport
	guard      *guard
	// updating serializes Update.
	updating sync.Mutex

	mu sync.RWMutex
	// routes and certificates are keyed by lowercase host name. A host's routes are in descending order of their paths.
	routes       map[string][]Route
	certificates map[string]certificate
	// users holds the logins of each version of a secret, by name.
	users map[workload.WebAccess]map[string]*user
}

// New returns a Server. Call Run to start it.
func New(o Options) *Server {
	s := &Server{opts: o, wake: make(chan struct{}, 1), surrender: make(chan *front), guard: newGuard()}
	s.drain = defaultDrainLimits()
	s.transport = newTransport(s.current)
	s.forward = forwarder(s.transport, o.Logger)
	s.loginProxy = forwarder(s.transport, o.Logger)
	return s
}

// ServeHTTP proxies a request to the service for its host.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, host := splitHost(r.Host)
	if r.URL.Opaque != "" { // an opaque target would reach the service unchecked
		http.Error(w, "The request has an invalid path.", http.StatusBadRequest)
		return
	}
	s.mu.RLock()
	routes := s.routes[name]
	_, secure := s.certificates[name]
	s.mu.RUnlock()
	if len(routes) == 0 || !routes[0].reaches(name, r) {
		http.Error(w, "No app is configured for this host name.", http.StatusNotFound)
		return
	}
	// A route must match with and without dot segments, because the service may or may not resolve them.
	at := slices.IndexFunc(routes, func(route Route) bool {
		return route.Web.Path == "" ||
			within(r.URL.Path, route.Web.Path) && within(path.Clean(r.URL.Path), route.Web.Path)
	})
	route := routes[max(at, 0)] // all routes of a host have the same certificate and challenge
	from := originOf(r, host, route.Web)
	guarded := slices.ContainsFunc(routes, func(other Route) bool { return other.differs(route) })
	trustedHTTPS := secure && route.Web.Trusted
	needsLogin := at >= 0 && route.Web.Access.NeedsLogin()
	switch {
	case route.Web.Challenge != nil && r.URL.Path == workload.ChallengePath+route.Web.Challenge.Token:
		_, _ = io.WriteString(w, route.Web.Challenge.Response) // the ACME server retries
		return
	case from.scheme == "http" && (trustedHTTPS || needsLogin):
		// Browsers cache permanent redirects forever.
		http.Redirect(w, r, "https://"+name+r.URL.RequestURI(), http.StatusTemporaryRedirect)
		return
	case at < 0:
		http.Error(w, "No service is configured for this path.", http.StatusNotFound)
		return
	case guarded && ambiguous(r.URL, routes, route):
		refuseSpelling(w)
		return
	case !s.admit(w, r, route.Web, from):
		return
	}
	routed := &request{route: route, from: from, host: name, hostHeader: host, guarded: guarded}
	routed.identityHeaders = identityHeadersOf(routes)
	if !s.askLogin(w, r, routed) {
		return
	}
	s.forward.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), target{}, routed)))
}

// Run listens while there are routes, until ctx is canceled.
func (s *Server) Run(ctx context.Context) error {
	wait := backoff.NewExponentialBackOff()
	wait.MaxInterval = maxPause
	var f *front
	defer func() { f.close() }()
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case s.surrender <- f:
			<-ctx.Done()
			return nil
		case <-s.wake:
		case <-again: // there is no event when a port becomes free
		}
		again = nil
		s.mu.RLock()
		idle := len(s.routes) == 0
		s.mu.RUnlock()
		if idle {
			f.close()
			f = nil
			s.opts.OnListen(nil)
			continue
		}
		if f == nil {
			f = s.open()
		}
		noUsers := s.loadUsers(ctx)
		noCertificate := s.load(ctx)
		err := f.listen(ctx)
		s.opts.OnListen(err)
		if err != nil || noUsers || noCertificate {
			again = time.After(wait.NextBackOff())
			continue
		}
		wait.Reset()
	}
}

// front is the client-facing HTTP server and its listeners.
type front struct {
	s       *Server
	server  *http.Server
	running sync.WaitGroup
	end     context.CancelFunc
	// http and https are nil until the port is open.
	http, https net.Listener
	clients     *clients
}

func (s *Server) open() *front {
	// Canceling base closes upgraded connections, which the server no longer tracks.
	base, end := context.WithCancel(context.Background())
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // gRPC without TLS
	f := &front{s: s, end: end, clients: newClients(), server: &http.Server{
		Handler: s, ReadHeaderTimeout: headTime, IdleTimeout: idleTime, MaxHeaderBytes: maxHead,
		TLSConfig: &tls.Config{
			GetCertificate: s.certificate,
			MinVersion:     tls.VersionTLS12,
			// Without h2 here, HTTP/2 works only if https is served before http.
			NextProtos: []string{"h2", "http/1.1"},
		},
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          maxStreams,
			MaxReceiveBufferPerConnection: streamBuffer * 2,
			MaxReceiveBufferPerStream:     streamBuffer,
		},
		BaseContext: func(net.Listener) context.Context { return base },
		Protocols:   protocols,
		ErrorLog:    slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelDebug),
	}}
	f.server.ConnState = f.clients.track
	return f
}

// listen opens the listeners that are not open yet.
func (f *front) listen(ctx context.Context) error {
	return errors.Join(
		f.serve(ctx, &f.http, f.s.opts.HTTP, f.server.Serve),
		f.serve(ctx, &f.https, f.s.opts.HTTPS, func(l net.Listener) error { return f.server.ServeTLS(l, "", "") }),
	)
}

func (f *front) serve(ctx context.Context, at *net.Listener, address string, serve func(net.Listener) error) error {
	if *at != nil {
		return nil
	}
	var config net.ListenConfig
	config.SetMultipathTCP(false) // its sockets take no filter, which Drain needs
	l, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	*at = l
	f.running.Go(func() {
		if err := serve(netutil.LimitListener(l, maxClients)); !errors.Is(err, http.ErrServerClosed) {
			f.s.opts.Logger.Error("web proxy stopped serving", "address", address, "error", err)
		}
	})
	return nil
}

func (f *front) close() {
	if f == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTime)
	defer cancel()
	if f.server.Shutdown(ctx) != nil {
		_ = f.server.Close()
	}
	f.end()
	f.running.Wait()
}

// loadTime is the timeout for fetching one certificate.
const loadTime = 10 * time.Second

// certificate is a host's TLS certificate.
type certificate struct {
	version string
	pair    *tls.Certificate
}

var errNoCertificate = errors.New("no certificate for this host")

// certificate selects a certificate by SNI.
func (s *Server) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	host := workload.CleanHost(hello.ServerName)
	routes := s.routes[host]
	c, ok := s.certificates[host]
	if !ok || len(routes) == 0 || !routes[0].accepts(host, hello.Conn) {
		return nil, errNoCertificate
	}
	return c.pair, nil
}

// load fetches new and changed certificates, and reports whether any fetch failed. A host keeps its old certificate
// until the new one is available.
func (s *Server) load(ctx context.Context) (missing bool) {
	s.mu.RLock()
	routes := s.routes
	have := s.certificates
	s.mu.RUnlock()
	next := map[string]certificate{}
	for host, paths := range routes {
		r := paths[0]
		c, known := have[host]
		if r.Web.Certificate != "" && c.version != r.Web.Certificate {
			pair, err := s.fetch(ctx, r.Web)
			if err != nil {
				s.opts.Logger.Warn("certificate is not available yet", "host", host, "error", err)
				missing = true
			} else {
				c = certificate{version: r.Web.Certificate, pair: pair}
				known = true
			}
		}
		if known {
			next[host] = c
		}
	}
	if !maps.Equal(have, next) {
		s.mu.Lock()
		s.certificates = next
		s.mu.Unlock()
	}
	return missing
}

func (s *Server) fetch(ctx context.Context, w workload.Web) (*tls.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	text, err := s.opts.Certificate(ctx, w)
	if err != nil {
		return nil, err
	}
	text = textfile.Decode(text)
	pair, err := tls.X509KeyPair(text, text)
	return &pair, err
}

const (
	// dialTime is the timeout for one connection attempt. dialTimeout is how long a request keeps retrying, since the
	// service may be restarting.
	dialTime    = time.Second
	dialTimeout = 5 * time.Second
	dialPause   = 100 * time.Millisecond
	// idleConnTimeout is shorter than the idle timeout of common servers. A request is lost if the server closes the
	// connection just as it is sent.
	idleConnTimeout = 3 * time.Second
	// maxIdleConns applies to each instance. With more concurrent requests than this, some need a new connection.
	// Each closed connection stays in the kernel's connection tracking table for two minutes.
	maxIdleConns = 256
	copyBytes    = 32 << 10
	// flushDelay lets the headers and body of a short response share one write. It applies only to responses of known
	// length: streams are flushed immediately.
	flushDelay = 10 * time.Millisecond
)

// target is the context key for a request value.
type target struct{}

// request holds the route and origin that ServeHTTP determined.
type request struct {
	route Route
	from  origin
	// host is the website's name, and hostHeader may also have a port.
	host, hostHeader string
	// guarded means that another route of the host has a restriction that the request has not passed.
	guarded bool
	// identityHeaders are removed from the request, and identity is what the login service has put in their place.
	identityHeaders []string
	identity        http.Header
	// asksFor is set in a question to a login service. It is the route of the client's request.
	asksFor *Route
}

// buffers is a pool of buffers for copying bodies.
type buffers struct{ pool sync.Pool }

func (b *buffers) Get() []byte {
	if kept, ok := b.pool.Get().(*[copyBytes]byte); ok {
		return kept[:]
	}
	return make([]byte, copyBytes)
}

func (b *buffers) Put(buf []byte) { b.pool.Put((*[copyBytes]byte)(buf)) }

// forwarder returns a proxy that sends each request to the route in its context.
func forwarder(t *transport, logger *slog.Logger) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			known := r.In.Context().Value(target{}).(*request)
			r.SetURL(&url.URL{Scheme: "http"}) // the transport picks the instance
			r.Out.Host = known.hostHeader
			r.Out.URL.RawQuery = r.In.URL.RawQuery // unmodified, since an app may parse it differently
			known.from.setHeaders(r.Out.Header)
			if known.route.Web.Access.BasicAuth != "" {
				r.Out.Header.Del("Authorization") // other websites may have the same users
			}
			removeHeaders(r.Out.Header, known.identityHeaders...)
			maps.Copy(r.Out.Header, known.identity)
			if known.guarded || known.route.Web.Access.Forwards() { // some frameworks use these instead of the path
				r.Out.Header.Del("X-Original-Url")
				r.Out.Header.Del("X-Rewrite-Url")
			}
			// After an upgrade to HTTP/2, the client could request any host and path on the same connection.
			if strings.Contains(strings.ToLower(r.Out.Header.Get("Upgrade")), "h2") {
				r.Out.Header.Del("Upgrade")
				r.Out.Header.Del("Connection")
			}
		},
		Transport:      t,
		ModifyResponse: grpcStatusAsTrailer,
		FlushInterval:  flushDelay,
		BufferPool:     &buffers{},
		ErrorLog:       slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if errors.Is(err, context.Canceled) { // the client disconnected
				return
			}
			logger.Debug("cannot proxy request", "host", r.Host, "error", err)
			http.Error(w, "The service behind this address is not responding. Run `piccolo network show` for details.",
				http.StatusBadGateway)
		},
	}
}
