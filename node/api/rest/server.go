package rest

import (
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

	"github.com/hashicorp/golang-lru/simplelru"
	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/pki"
)

// Limits that need no choice.
const (
	// headerTimeout bounds the TLS handshake and the request's head.
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	maxHeader     = 64 << 10
	// maxStreams on one HTTP/2 connection: a node's log streams, and room for its other calls.
	maxStreams = 128
	// pingTimeout after a ping, an HTTP/2 peer that has not answered is gone.
	pingTimeout = 10 * time.Second
	// writeStall ends an HTTP/2 connection whose peer takes nothing.
	writeStall = 20 * time.Second
	// callTimeout is how long the message of a gRPC call may take to arrive.
	// Calls that stay open have their own bound for the first message.
	callTimeout = 10 * time.Second
	// shutdownGrace is how long requests that are under way may take when
	// the server stops; closeGrace is for the rest to notice that it did.
	shutdownGrace = 2 * time.Second
	closeGrace    = time.Second
)

// Options of a Server. At least one of Listen and Socket is needed.
type Options struct {
	// Handler serves REST.
	Handler http.Handler
	// GRPC serves HTTP/2 requests of content type application/grpc on the
	// TLS port. Without it there is none.
	GRPC http.Handler
	// Listen is the host:port of the TLS listener; empty for none.
	Listen string
	// TLS is needed with Listen. It must ask for client certificates and
	// verify the ones that are shown.
	TLS *tls.Config
	// Socket is the path of the local socket; empty for none.
	Socket string
	// MaxConnections bounds the open connections of each listener, and
	// MaxConnectionsPerIP those from one address, beyond which new ones are
	// closed. Beyond the first, those of the local socket wait, and one of the
	// TLS port takes the place of the oldest that shows no node's certificate.
	// Defaults 256 and 64.
	MaxConnections      int
	MaxConnectionsPerIP int
	// Rate of requests per second and Burst that one address may make; a
	// node with its certificate may make ten times as many, and the local
	// socket has no bound. Defaults 100 and 200.
	Rate   float64
	Burst  int
	Logger *slog.Logger
}

func (o Options) withDefaults() Options {
	for _, f := range []struct {
		field *int
		value int
	}{{&o.MaxConnections, 256}, {&o.MaxConnectionsPerIP, 64}, {&o.Burst, 200}} {
		if *f.field == 0 {
			*f.field = f.value
		}
	}
	if o.Rate == 0 {
		o.Rate = 100
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

func (o Options) validate() error {
	switch {
	case o.Handler == nil:
		return errors.New("rest: Handler is missing")
	case o.Listen == "" && o.Socket == "":
		return errors.New("rest: Listen or Socket is needed")
	case o.Listen != "" && o.TLS == nil:
		return errors.New("rest: Listen needs TLS")
	case o.MaxConnections < 0, o.MaxConnectionsPerIP < 0, o.Burst < 0, o.Rate < 0:
		return errors.New("rest: MaxConnections, MaxConnectionsPerIP, Burst and Rate must not be negative")
	}
	return nil
}

// Server is the node's one door: the TLS port and the local socket.
type Server struct {
	opts    Options
	limiter *limiter
	tcp     net.Listener
	unix    net.Listener
	// streams ends before base: first what would stay open for ever, then
	// every request.
	streams, base       context.Context
	endStreams, endBase context.CancelFunc
	active              sync.WaitGroup
	// head is headerTimeout and call callTimeout, shorter in tests.
	head, call time.Duration
}

// New checks the options and binds the listeners. Either Run or Close must
// follow.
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

// Addr is the address of the TLS listener, nil where there is none.
func (s *Server) Addr() net.Addr {
	if s.tcp == nil {
		return nil
	}
	return s.tcp.Addr()
}

// Close lets the listeners go when Run is never called.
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

// Run serves until ctx ends or a listener fails. At the end streams are ended
// first, other requests may take two more seconds, and what is left is cut.
// It may be called once.
func (s *Server) Run(ctx context.Context) error {
	defer s.endBase()
	srv := s.httpServer()
	g, ctx := errgroup.WithContext(ctx)
	if s.tcp != nil {
		srv.TLSConfig = s.opts.TLS.Clone() // the server adds to it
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

// shutdown ends everything within shutdownGrace and closeGrace.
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
		s.opts.Logger.Warn("requests did not end in time and were left behind")
	}
}

func (s *Server) httpServer() *http.Server {
	return &http.Server{
		Handler:           s,
		ReadHeaderTimeout: s.head,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		// Handshakes that fail and the like: anybody can cause them.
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

// ServeHTTP bounds the rate and hands the request to REST or gRPC.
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
	if r.URL.Path == enrolCall { // the one call that strangers may make; gRPC buffers all that comes
		r.Body = http.MaxBytesReader(w, r.Body, maxRegistration)
	}
	if !staysOpen(r.URL.Path) {
		// It ends with this request's stream.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(s.call))
	}
	// A call may stay open for ever, so it ends when the server stops.
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.streams, cancel)()
	s.opts.GRPC.ServeHTTP(w, r.WithContext(ctx))
}

// staysOpen reports whether messages of a gRPC call may come at any time.
func staysOpen(path string) bool {
	switch path {
	case "/piccolo.v1.NodeAgentService/Attach", "/piccolo.v1.NodeAgentService/Stream", "/piccolo.v1.MasterService/Stream":
		return true
	}
	return false
}

// localKey finds the localAddr of a request that came over the local socket,
// streamsKey the context that ends when the server begins to stop.
type (
	localKey   struct{}
	streamsKey struct{}
)

// stopping is closed when the server of this request begins to stop; without
// a Server it never is.
func stopping(ctx context.Context) <-chan struct{} {
	streams, ok := ctx.Value(streamsKey{}).(context.Context)
	if !ok {
		return nil
	}
	return streams.Done()
}

// userTimeout is how long data that was sent may stay unacknowledged before
// the kernel gives a connection up: a peer that lost its power is noticed
// although there is always something on the way to it.
const userTimeout = 20 * time.Second

// listenTCP binds address with the bounds on connections in front.
func listenTCP(address string, max, maxPerIP int) (net.Listener, error) {
	config := net.ListenConfig{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3},
		// Accepted connections take it over from the listener.
		Control: func(_, _ string, c syscall.RawConn) error {
			var err error
			if e := c.Control(func(fd uintptr) {
				err = setUserTimeout(fd, userTimeout)
			}); e != nil {
				return e
			}
			return err
		},
	}
	l, err := config.Listen(context.Background(), "tcp", address)
	if err != nil {
		if errors.Is(err, syscall.EADDRINUSE) {
			err = fmt.Errorf("%w: does another program use the port? `ss -ltnp` shows it", err)
		}
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return &boundedListener{Listener: l, max: max, maxPerIP: maxPerIP}, nil
}

// boundedListener closes a connection at once when its address has maxPerIP of
// them open already. Where there are max in all, the oldest without a node's
// certificate makes room: a few machines cannot take all there are.
type boundedListener struct {
	net.Listener
	max, maxPerIP int

	mu   sync.Mutex
	open []*countedConn // the oldest first
}

// Accept returns the next connection that is within the bounds.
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
		_ = l.open[i].Conn.Close() // whoever serves it notices
		l.open = slices.Delete(l.open, i, i+1)
	}
	l.open = append(l.open, c)
	return true
}

type countedConn struct {
	net.Conn
	l  *boundedListener
	ip netip.Addr
	// certified: a node has shown its certificate, or a child cluster its credential.
	certified atomic.Bool
}

func (c *countedConn) Close() error {
	c.l.mu.Lock()
	c.l.open = slices.DeleteFunc(c.l.open, func(o *countedConn) bool { return o == c })
	c.l.mu.Unlock()
	return c.Conn.Close()
}

// markCertified is told by the server when a connection is in use.
func markCertified(c net.Conn, state http.ConnState) {
	if t, ok := c.(*tls.Conn); ok && state == http.StateActive && len(t.ConnectionState().VerifiedChains) > 0 {
		markKnown(t)
	}
}

// markKnown keeps a connection from making room for another one.
func markKnown(c net.Conn) {
	if t, ok := c.(*tls.Conn); ok {
		if counted, ok := t.NetConn().(*countedConn); ok {
			counted.certified.Store(true)
		}
	}
}

// clientNet is what counts as one client: an IPv4 address, or an IPv6
// network of 64 bits, since whoever has one address there has them all.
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

// listenUnix binds the local socket at path, for its owner only. A socket
// that nobody answers at is what a killed daemon left, and is taken away.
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
		return errors.New("there is a file that is not a socket: move it away")
	}
	c, err := net.DialTimeout("unix", path, time.Second)
	switch {
	case err == nil:
		_ = c.Close()
		return fmt.Errorf("%w: another piccolo answers there", syscall.EADDRINUSE)
	case !errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("%w: whether somebody answers there is not known: %w", syscall.EADDRINUSE, err)
	}
	return os.Remove(path)
}

// peerListener asks the kernel who is at the other end.
type peerListener struct{ net.Listener }

// Accept returns the next connection whose peer the kernel names.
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

// localConn carries the peer's user as its address, which stays visible
// through whatever wraps the connection.
type localConn struct {
	net.Conn
	addr localAddr
}

func (c *localConn) RemoteAddr() net.Addr { return c.addr }

// localAddr is the far end of a connection to the local socket.
type localAddr struct{ uid uint32 }

func (localAddr) Network() string  { return "unix" }
func (a localAddr) String() string { return fmt.Sprintf("local socket, user %d", a.uid) }

const (
	// maxClients bounds the limiter's memory. Whoever asked longest ago is
	// forgotten first, and begins with a full bucket if it comes back.
	maxClients = 1024
	// nodeFactor is how much more often a node may ask than anybody else.
	nodeFactor = 10
	// enrolPerSecond and enrolBurst bound attempts to join from one address:
	// enough for ten boards behind one router, too few to try secrets.
	enrolPerSecond = 2
	enrolBurst     = 20
	// enrolCall is the gRPC side of registerPath.
	enrolCall = "/piccolo.v1.NodeAgentService/RegisterNode"
)

// limiter bounds how often each client may ask.
type limiter struct {
	perSecond rate.Limit
	burst     int

	mu      sync.Mutex
	clients *simplelru.LRU
}

func newLimiter(perSecond float64, burst int) (*limiter, error) {
	clients, err := simplelru.NewLRU(maxClients, nil)
	if err != nil {
		return nil, err
	}
	return &limiter{perSecond: rate.Limit(perSecond), burst: burst, clients: clients}, nil
}

// wait returns how long the client must wait before it may ask, 0 for now.
func (l *limiter) wait(r *http.Request, now time.Time) time.Duration {
	if _, local := r.Context().Value(localKey{}).(localAddr); local {
		return 0
	}
	if slices.Contains([]string{registerPath, clusterPath, enrolCall, sessionsPath}, r.URL.Path) ||
		r.Method == http.MethodPost && r.URL.Path == console.SessionPath {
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
	var bucket *rate.Limiter
	if v, ok := l.clients.Get(client); ok {
		bucket = v.(*rate.Limiter)
	} else {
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

// refuse answers a request that came too early.
func refuse(w http.ResponseWriter, r *http.Request, wait time.Duration) {
	seconds := int(math.Ceil(wait.Seconds()))
	w.Header().Set("Retry-After", strconv.Itoa(max(seconds, 1)))
	if isGRPC(r) {
		// Its clients read the status only.
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	writeError(w, r, &api.Error{Kind: api.KindTooMany, Message: "requests come faster than this server takes them from one client",
		Hint: fmt.Sprintf("try again in %d s", max(seconds, 1))})
}

func isGRPC(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}
