package rest

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/console"
	wire "piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/pki"
)

// Fixed limits.
const (
	// headerTimeout covers the TLS handshake and the request headers.
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	maxHeader     = 64 << 10
	// maxStreams is the limit per HTTP/2 connection. It allows for a node's log streams and its other calls.
	maxStreams = 128
	// pingTimeout is how long an HTTP/2 peer has to answer a ping.
	pingTimeout = 10 * time.Second
	// writeStall is how long an HTTP/2 peer may stop reading before its connection is closed.
	writeStall = 20 * time.Second
	// callTimeout is the timeout for receiving the request message of a gRPC call. Long-lived streams have their own
	// timeout for the first message.
	callTimeout = 10 * time.Second
	// shutdownGrace is how long in-flight requests may run at shutdown. closeGrace is how long the remaining ones have
	// to return after they are canceled.
	shutdownGrace = 2 * time.Second
	closeGrace    = time.Second
)

// Options configures a Server. At least one of Listen and Socket is required.
type Options struct {
	// Handler serves REST.
	Handler http.Handler
	// GRPC serves HTTP/2 requests with content type application/grpc on the TLS port. If nil, gRPC is disabled.
	GRPC http.Handler
	// Listen is the host:port of the TLS listener. If empty, there is no TLS listener.
	Listen string
	// TLS is required if Listen is set. It must request client certificates and verify those that are presented.
	TLS *tls.Config
	// Socket is the path of the local socket. If empty, there is no socket.
	Socket string
	// MaxConnections limits the open connections of each listener (default 256). At the limit, new connections to the
	// local socket wait, and a new TLS connection evicts the oldest one without a node certificate. MaxConnectionsPerIP
	// limits the connections from one address (default 64); further ones are closed.
	MaxConnections      int
	MaxConnectionsPerIP int
	// Rate (requests per second) and Burst limit the requests from one address. The defaults are 100 and 200. A node
	// with a certificate gets ten times as much, and the local socket is unlimited.
	Rate   float64
	Burst  int
	Logger *slog.Logger
}

func (o Options) withDefaults() Options {
	o.MaxConnections = cmp.Or(o.MaxConnections, 256)
	o.MaxConnectionsPerIP = cmp.Or(o.MaxConnectionsPerIP, 64)
	o.Rate = cmp.Or(o.Rate, 100)
	o.Burst = cmp.Or(o.Burst, 200)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return o
}

func (o Options) validate() error {
	switch {
	case o.Handler == nil:
		return errors.New("rest: Handler is required")
	case o.Listen == "" && o.Socket == "":
		return errors.New("rest: Listen or Socket is required")
	case o.Listen != "" && o.TLS == nil:
		return errors.New("rest: Listen requires TLS")
	case o.MaxConnections < 0, o.MaxConnectionsPerIP < 0, o.Burst < 0, o.Rate < 0:
		return errors.New("rest: MaxConnections, MaxConnectionsPerIP, Burst and Rate must not be negative")
	}
	return nil
}

// Server serves a node's API on the TLS port and the local socket.
type Server struct {
	opts    Options
	limiter *limiter
	tcp     net.Listener
	unix    net.Listener
	// At shutdown, streams is canceled first to end long-lived requests, then base to end all others.
	streams, base       context.Context
	endStreams, endBase context.CancelFunc
	active              sync.WaitGroup
	// head and call are headerTimeout and callTimeout. Tests shorten them.
	head, call time.Duration
}

// New validates the options and binds the listeners. The caller must call either Run or Close.
func New(o Options) (*Server, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	o = o.withDefaults()
	s := &Server{opts: o, head: headerTimeout, call: callTimeout}
	s.base, s.endBase = context.WithCancel(context.Background())
	s.streams, s.endStreams = context.WithCancel(s.base)
	var err error
	if s.limiter, err = newLimiter(o.Rate, o.Burst); err != nil {
		return nil, fmt.Errorf("rest: %w", err)
	}
	if o.Listen != "" {
		if s.tcp, err = listenTCP(o.Listen, o.MaxConnections, o.MaxConnectionsPerIP); err != nil {
			return nil, err
		}
	}
	if o.Socket != "" {
		if s.unix, err = listenUnix(o.Socket, o.MaxConnections); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// Addr returns the address of the TLS listener, or nil if there is none.
func (s *Server) Addr() net.Addr {
	if s.tcp == nil {
		return nil
	}
	return s.tcp.Addr()
}

// Close releases the listeners of a Server that was never run.
func (s *Server) Close() error {
	s.endBase()
	var errs []error
	for _, l := range []net.Listener{s.tcp, s.unix} {
		if l != nil {
			errs = append(errs, l.Close())
		}
	}
	return errors.Join(errs...)
}

// Run serves until ctx is canceled or a listener fails. At shutdown it ends streams first, gives other requests two
// seconds to finish, and then aborts the rest. Run must be called only once.
func (s *Server) Run(ctx context.Context) error {
	defer s.endBase()
	srv := s.httpServer()
	g, ctx := errgroup.WithContext(ctx)
	if s.tcp != nil {
		srv.TLSConfig = s.opts.TLS.Clone() // http.Server modifies the config
		g.Go(func() error { return serveError("serve on "+s.opts.Listen, srv.ServeTLS(s.tcp, "", "")) })
	}
	if s.unix != nil {
		g.Go(func() error { return serveError("serve on "+s.opts.Socket, srv.Serve(s.unix)) })
	}
	g.Go(func() error {
		<-ctx.Done()
		s.shutdown(srv)
		return nil
	})
	return g.Wait()
}

func serveError(what string, err error) error {
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

// shutdown stops the server within shutdownGrace plus closeGrace.
func (s *Server) shutdown(srv *http.Server) {
	s.endStreams()
	grace, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	if err := srv.Shutdown(grace); err == nil {
		return
	}
	s.endBase()
	_ = srv.Close()
	done := make(chan struct{})
	go func() { s.active.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(closeGrace):
		s.opts.Logger.Warn("timed out waiting for requests to finish at shutdown")
	}
}

func (s *Server) httpServer() *http.Server {
	return &http.Server{
		Handler:           s,
		ReadHeaderTimeout: s.head,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		// Any client can cause these errors, such as failed handshakes, so log them at debug level.
		ErrorLog:    slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return context.WithValue(s.base, streamsKey{}, s.streams) },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if local, ok := c.RemoteAddr().(localAddr); ok {
				return context.WithValue(ctx, localKey{}, local)
			}
			return ctx
		},
		ConnState: markCertified,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxStreams,
			SendPingTimeout:      api.SignOfLife,
			PingTimeout:          pingTimeout,
			WriteByteTimeout:     writeStall,
		},
	}
}

// ServeHTTP applies the rate limit and dispatches the request to REST or gRPC.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.active.Add(1)
	defer s.active.Done()
	if wait := s.limiter.wait(r, time.Now()); wait > 0 {
		refuse(w, r, wait)
		return
	}
	if s.opts.GRPC == nil || !isGRPC(r) {
		s.opts.Handler.ServeHTTP(w, r)
		return
	}
	if r.URL.Path == enrolCall { // the only unauthenticated call; gRPC buffers all input
		r.Body = http.MaxBytesReader(w, r.Body, maxRegistration)
	}
	if !staysOpen(r.URL.Path) {
		// The deadline applies only to this HTTP/2 stream.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(s.call))
	}
	// A call may stay open indefinitely, so cancel it at shutdown.
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.streams, cancel)()
	s.opts.GRPC.ServeHTTP(w, r.WithContext(ctx))
}

// staysOpen reports whether a gRPC method is a long-lived client stream.
func staysOpen(path string) bool {
	switch path {
	case "/piccolo.v1.NodeAgentService/Attach",
		"/piccolo.v1.NodeAgentService/Stream",
		"/piccolo.v1.MasterService/Stream":
		return true
	}
	return false
}

// Context keys: localKey for the localAddr of a request on the local socket, and streamsKey for the context that is
// canceled when shutdown begins.
type (
	localKey   struct{}
	streamsKey struct{}
)

// stopping returns a channel that is closed when the request's server begins to shut down, or nil if there is no
// Server.
func stopping(ctx context.Context) <-chan struct{} {
	streams, ok := ctx.Value(streamsKey{}).(context.Context)
	if !ok {
		return nil
	}
	return streams.Done()
}

// userTimeout is how long sent data may stay unacknowledged before the kernel closes the connection. It detects a peer
// that lost power even if the connection is never idle.
const userTimeout = 20 * time.Second

// listenTCP listens on address and enforces the connection limits.
func listenTCP(address string, max, maxPerIP int) (net.Listener, error) {
	config := net.ListenConfig{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3},
		// Accepted connections inherit the option from the listener.
		Control: func(_, _ string, c syscall.RawConn) error { return wire.SetUserTimeout(c, userTimeout) },
	}
	l, err := config.Listen(context.Background(), "tcp", address)
	if err != nil {
		if errors.Is(err, syscall.EADDRINUSE) {
			err = fmt.Errorf("%w: run `ss -ltnp` to see which process uses the port", err)
		}
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return &boundedListener{Listener: l, max: max, maxPerIP: maxPerIP}, nil
}

// boundedListener closes a new connection if its address already has maxPerIP open. When max connections are open, it
// evicts the oldest one without a node certificate, so that a few hosts cannot occupy them all.
type boundedListener struct {
	net.Listener
	max, maxPerIP int

	mu   sync.Mutex
	open []*countedConn // oldest first
}

// Accept returns the next connection that is within the limits.
func (l *boundedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		counted := &countedConn{Conn: c, l: l, ip: clientNet(c.RemoteAddr().String())}
		if l.enter(counted) {
			return counted, nil
		}
		_ = c.Close()
	}
}

func (l *boundedListener) enter(c *countedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	same := 0
	for _, o := range l.open {
		if o.ip == c.ip {
			same++
		}
	}
	if same >= l.maxPerIP {
		return false
	}
	if len(l.open) >= l.max {
		i := slices.IndexFunc(l.open, func(o *countedConn) bool { return !o.certified.Load() })
		if i < 0 {
			return false
		}
		_ = l.open[i].Conn.Close() // its handler sees the error and exits
		l.open = slices.Delete(l.open, i, i+1)
	}
	l.open = append(l.open, c)
	return true
}

type countedConn struct {
	net.Conn
	l  *boundedListener
	ip netip.Addr
	// certified is true once a node has presented its certificate, or a child cluster its credential.
	certified atomic.Bool
}

func (c *countedConn) Close() error {
	c.l.mu.Lock()
	c.l.open = slices.DeleteFunc(c.l.open, func(o *countedConn) bool { return o == c })
	c.l.mu.Unlock()
	return c.Conn.Close()
}

// markCertified is the server's ConnState hook. It protects connections with a verified certificate.
func markCertified(c net.Conn, state http.ConnState) {
	if t, ok := c.(*tls.Conn); ok && state == http.StateActive && len(t.ConnectionState().VerifiedChains) > 0 {
		markKnown(t)
	}
}

// markKnown protects a connection from eviction.
func markKnown(c net.Conn) {
	if t, ok := c.(*tls.Conn); ok {
		if counted, ok := t.NetConn().(*countedConn); ok {
			counted.certified.Store(true)
		}
	}
}

// clientNet returns the address that identifies a client: its IPv4 address or its IPv6 /64, since a host can use any
// address in its /64.
func clientNet(hostport string) netip.Addr {
	ap, err := netip.ParseAddrPort(hostport)
	if err != nil {
		return netip.Addr{}
	}
	ip := ap.Addr().Unmap().WithZone("")
	if ip.Is6() {
		p, _ := ip.Prefix(64)
		return p.Addr()
	}
	return ip
}

// listenUnix listens on the local socket at path, accessible only to its owner. It removes a stale socket left by a
// killed daemon.
func listenUnix(path string, max int) (net.Listener, error) {
	if err := clearSocket(path); err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		_ = l.Close()
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	return netutil.LimitListener(&peerListener{l}, max), nil
}

func clearSocket(path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != os.ModeSocket:
		return errors.New("the file exists and is not a socket: move or remove it")
	}
	c, err := net.DialTimeout("unix", path, time.Second)
	switch {
	case err == nil:
		_ = c.Close()
		return fmt.Errorf("%w: another piccolo daemon is listening on it", syscall.EADDRINUSE)
	case !errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("%w: cannot determine whether another process is listening: %w", syscall.EADDRINUSE, err)
	}
	return os.Remove(path)
}

// peerListener looks up the peer's user ID for each connection.
type peerListener struct{ net.Listener }

// Accept returns the next connection whose peer credentials can be read.
func (l *peerListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if uid, err := peerUID(c); err == nil {
			return &localConn{Conn: c, addr: localAddr{uid: uid}}, nil
		}
		_ = c.Close()
	}
}

// localConn exposes the peer's user ID as the remote address, which stays accessible when the connection is wrapped.
type localConn struct {
	net.Conn
	addr localAddr
}

func (c *localConn) RemoteAddr() net.Addr { return c.addr }

// localAddr is the remote address of a connection to the local socket.
type localAddr struct{ uid uint32 }

func (localAddr) Network() string  { return "unix" }
func (a localAddr) String() string { return fmt.Sprintf("local socket, user %d", a.uid) }

const (
	// maxClients limits the limiter's memory. The least recently seen client is evicted and starts with a full bucket
	// if it returns.
	maxClients = 1024
	// nodeFactor multiplies the rate limit for nodes.
	nodeFactor = 10
	// enrolPerSecond and enrolBurst limit join attempts from one address. They allow ten boards behind one router, but
	// not guessing secrets.
	enrolPerSecond = 2
	enrolBurst     = 20
	// enrolCall is the gRPC equivalent of registerNode.
	enrolCall = "/piccolo.v1.NodeAgentService/RegisterNode"
)

// limiter is a per-client rate limiter.
type limiter struct {
	perSecond rate.Limit
	burst     int

	mu      sync.Mutex
	clients *simplelru.LRU[string, *rate.Limiter]
}

func newLimiter(perSecond float64, burst int) (*limiter, error) {
	clients, err := simplelru.NewLRU[string, *rate.Limiter](maxClients, nil)
	if err != nil {
		return nil, err
	}
	return &limiter{perSecond: rate.Limit(perSecond), burst: burst, clients: clients}, nil
}

// wait returns how long the client must wait before retrying, or 0 if the request is allowed.
func (l *limiter) wait(r *http.Request, now time.Time) time.Duration {
	if _, local := r.Context().Value(localKey{}).(localAddr); local {
		return 0
	}
	withSecret := []string{registerNode.Route, api.RegisterCluster.Route, api.SignIn.Route, "POST " + enrolCall}
	signsIn := r.Method == http.MethodPost && r.URL.Path == console.SessionPath
	if slices.Contains(withSecret, "POST "+r.URL.Path) || signsIn {
		return l.reserve("enrol "+clientNet(r.RemoteAddr).String(), enrolPerSecond, enrolBurst, now)
	}
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		if peer, err := pki.PeerID(*r.TLS); err == nil {
			return l.reserve("node "+peer.ID, nodeFactor*l.perSecond, nodeFactor*l.burst, now)
		}
	}
	return l.reserve("ip "+clientNet(r.RemoteAddr).String(), l.perSecond, l.burst, now)
}

func (l *limiter) reserve(client string, perSecond rate.Limit, burst int, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	bucket, ok := l.clients.Get(client)
	if !ok {
		bucket = rate.NewLimiter(perSecond, burst)
		l.clients.Add(client, bucket)
	}
	reservation := bucket.ReserveN(now, 1)
	delay := reservation.DelayFrom(now)
	if delay > 0 {
		reservation.CancelAt(now)
	}
	return delay
}

// refuse responds to a rate-limited request.
func refuse(w http.ResponseWriter, r *http.Request, wait time.Duration) {
	seconds := int(math.Ceil(wait.Seconds()))
	w.Header().Set("Retry-After", strconv.Itoa(max(seconds, 1)))
	if isGRPC(r) {
		// gRPC clients read only the status.
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	writeError(w, r, &api.Error{Kind: api.KindTooMany, Message: "too many requests from this client",
		Hint: fmt.Sprintf("try again in %d s", max(seconds, 1))})
}

func isGRPC(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}
