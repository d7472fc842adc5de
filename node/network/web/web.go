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
	"net/netip"
	"net/url"
	"reflect"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/net/netutil"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

const (
	// headTime is how long a client may take for the head of its request, and idleTime how
	// long a connection waits for the next one. A body takes as long as it takes.
	headTime = 10 * time.Second
	idleTime = time.Minute
	maxHead  = 64 << 10
	// maxClients at one time on each port: more wait until others have gone. Each takes up to
	// 60 KB.
	maxClients = 1000
	// maxStreams are requests at one time on one connection, and streamBuffer what each may send
	// ahead of its service.
	maxStreams   = 100
	streamBuffer = 256 << 10
	// shutdownTime is how long requests may take that are under way when it ends.
	shutdownTime = time.Second
	// maxPause between attempts to listen.
	maxPause = time.Minute
)

// Route is where requests for a host go.
type Route struct {
	To  netip.AddrPort
	Web workload.Web
}

// Options of a Server. All are needed.
type Options struct {
	// HTTP and HTTPS are where it listens, such as ":80" and ":443".
	HTTP, HTTPS string
	// Certificate gives that of a host with its key, in PEM.
	Certificate func(ctx context.Context, w workload.Web) ([]byte, error)
	// OnListen is told why it does not listen, nil when it does. It must not block.
	OnListen func(error)
	Logger   *slog.Logger
}

// Server answers for hosts that have a route. It listens only while there is one.
type Server struct {
	opts    Options
	wake    chan struct{} // capacity 1
	forward http.Handler

	mu sync.RWMutex
	// routes and certificates by the hosts' names, in lower case.
	routes       map[string]Route
	certificates map[string]certificate
}

// New starts nothing.
func New(o Options) *Server {
	return &Server{opts: o, wake: make(chan struct{}, 1), forward: forwarder(o.Logger)}
}

// Set takes the routes that hold from now on.
func (s *Server) Set(routes map[string]Route) {
	s.mu.Lock()
	same := reflect.DeepEqual(s.routes, routes)
	s.routes = routes
	s.mu.Unlock()
	if same {
		return
	}
	wake.Up(s.wake)
}

// ServeHTTP passes a request on.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := r.Host
	if host, _, err := net.SplitHostPort(name); err == nil {
		name = host
	}
	name = workload.CleanHost(name)
	s.mu.RLock()
	route, ok := s.routes[name]
	_, secure := s.certificates[name]
	s.mu.RUnlock()
	from := originOf(r, route.Web)
	switch {
	case !ok:
		http.Error(w, "No app has this address.", http.StatusNotFound)
		return
	case route.Web.Challenge != nil && r.URL.Path == workload.ChallengePath+route.Web.Challenge.Token:
		_, _ = io.WriteString(w, route.Web.Challenge.Response) // who asks asks again
		return
	case from.scheme == "http" && secure && route.Web.Trusted:
		http.Redirect(w, r, "https://"+name+r.URL.RequestURI(), http.StatusTemporaryRedirect) // a browser would never forget a permanent one
		return
	}
	s.forward.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), target{}, request{route, from})))
}

// Run listens while there are routes, until ctx ends.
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
		case <-s.wake:
		case <-again: // nobody tells when a port is free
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
		missing := s.load(ctx)
		err := f.listen(ctx)
		s.opts.OnListen(err)
		if err != nil || missing {
			again = time.After(wait.NextBackOff())
			continue
		}
		wait.Reset()
	}
}

// front is the server's side that clients see.
type front struct {
	s       *Server
	server  *http.Server
	running sync.WaitGroup
	end     context.CancelFunc
	// http and https are nil until it listens there.
	http, https net.Listener
}

func (s *Server) open() *front {
	base, end := context.WithCancel(context.Background()) // ends what was upgraded, of which the server knows no more
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // gRPC without TLS
	return &front{s: s, end: end, server: &http.Server{
		Handler: s, ReadHeaderTimeout: headTime, IdleTimeout: idleTime, MaxHeaderBytes: maxHead,
		TLSConfig:   &tls.Config{GetCertificate: s.certificate, MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}}, // without h2 here it works only if https is served before http
		HTTP2:       &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReceiveBufferPerConnection: streamBuffer * 2, MaxReceiveBufferPerStream: streamBuffer},
		BaseContext: func(net.Listener) context.Context { return base },
		Protocols:   protocols,
		ErrorLog:    slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelDebug),
	}}
}

// listen opens what is not open yet.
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
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	*at = l
	f.running.Go(func() {
		if err := serve(netutil.LimitListener(l, maxClients)); !errors.Is(err, http.ErrServerClosed) {
			f.s.opts.Logger.Error("requests for hosts are answered no more", "address", address, "error", err)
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

// loadTime bounds the wait for one certificate.
const loadTime = 10 * time.Second

// certificate is what a host shows.
type certificate struct {
	version string
	pair    *tls.Certificate
}

var errNoCertificate = errors.New("no certificate for this host")

// certificate answers a browser that names a host.
func (s *Server) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	c, ok := s.certificates[workload.CleanHost(hello.ServerName)]
	if !ok {
		return nil, errNoCertificate
	}
	return c.pair, nil
}

// load has the certificates of all hosts, and reports whether one is missing. An older one
// stays until then.
func (s *Server) load(ctx context.Context) (missing bool) {
	s.mu.RLock()
	routes, have := s.routes, s.certificates
	s.mu.RUnlock()
	next := map[string]certificate{}
	for host, r := range routes {
		c, known := have[host]
		if r.Web.Certificate != "" && c.version != r.Web.Certificate {
			pair, err := s.fetch(ctx, r.Web)
			if err != nil {
				s.opts.Logger.Warn("a host's certificate is not here yet", "host", host, "error", err)
				missing = true
			} else {
				c, known = certificate{r.Web.Certificate, pair}, true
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
	pair, err := tls.X509KeyPair(text, text)
	return &pair, err
}

const (
	// dialTime is how long one instance may take to accept a connection, and dialPatience how
	// long a request waits for one that does: a service may be about to start again.
	dialTime     = time.Second
	dialPatience = 5 * time.Second
	dialPause    = 100 * time.Millisecond
	// keptTime is less than any usual server waits for the next request on a connection: one that
	// closes it just then would lose that.
	keptTime  = 3 * time.Second
	mostKept  = 16
	copyBytes = 32 << 10
)

// target is the key of a request in its context.
type target struct{}

// request is what ServeHTTP has found out about one.
type request struct {
	route Route
	from  origin
}

// buffers are used again, since each body needs one.
type buffers struct{ pool sync.Pool }

func (b *buffers) Get() []byte {
	if kept, ok := b.pool.Get().(*[copyBytes]byte); ok {
		return kept[:]
	}
	return make([]byte, copyBytes)
}

func (b *buffers) Put(buf []byte) { b.pool.Put((*[copyBytes]byte)(buf)) }

// forwarder passes requests on to the target of their context.
func forwarder(logger *slog.Logger) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			known := r.In.Context().Value(target{}).(request)
			r.SetURL(&url.URL{Scheme: "http", Host: known.route.To.String()})
			r.Out.Host = r.In.Host
			r.Out.URL.RawQuery = r.In.URL.RawQuery // an app may have its own idea of one
			known.from.setHeaders(r.Out.Header)
		},
		Transport:      newTransport(),
		ModifyResponse: grpcStatusAsTrailer,
		FlushInterval:  -1, // streams of events are passed on as they come
		BufferPool:     &buffers{},
		ErrorLog:       slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if errors.Is(err, context.Canceled) { // the client has gone
				return
			}
			logger.Debug("a request was not passed on", "host", r.Host, "error", err)
			http.Error(w, "The service behind this address does not answer. `piccolo network show` tells why.", http.StatusBadGateway)
		},
	}
}

// dial connects to a service. Nothing has been sent yet, so each attempt may be led to another
// instance.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	return backoff.Retry(ctx, func() (net.Conn, error) {
		return (&net.Dialer{Timeout: dialTime}).DialContext(ctx, network, address)
	}, backoff.WithBackOff(backoff.NewConstantBackOff(dialPause)), backoff.WithMaxElapsedTime(dialPatience))
}
