package rest

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// rootHeader marks a forwarded request that came from root on the forwarding master. It is trusted only from masters.
const rootHeader = "Piccolo-Root"

// fromHeader carries the original source of a forwarded request.
const fromHeader = "Piccolo-From"

// passToLeader forwards the request if another master is the leader.
func (h *Handler) passToLeader(c *call, long bool) (passed bool, err error) {
	if c.principal.Kind == auth.KindNode && c.principal.Role == topology.RoleMaster && c.Header.Get(rootHeader) != "" {
		c.principal = auth.Local(c.principal.ID, c.principal.Role)
	}
	if h.opts.Leader == nil {
		return false, nil
	}
	leader, err := h.awaitLeader(c.Context())
	if err != nil || leader.Address == "" {
		return false, err
	}
	if c.principal.Kind == auth.KindNode { // the forwarded request would carry this master's certificate
		if err := auth.Authorize(c.principal, auth.MastersTalk, auth.Cluster()); err != nil {
			return false, err
		}
	}
	session, err := h.session(c.Request)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	go func() { // a connection to a leader that lost power would hang for a long time
		defer cancel()
		for now := leader; now.Address == leader.Address; now, _ = h.awaitLeader(ctx) {
			select {
			case <-now.Changed: // a busy master may lose contact with the same leader for a moment
			case <-ctx.Done():
				return
			}
		}
	}()
	c.Request = c.WithContext(ctx)
	if session != nil { // the leader gets only the credential, so it would not notice a sign-out
		go h.whileAllowed(ctx, *c, func(auth.Principal) error { return nil }, func() {}, func(error) { cancel() })
	}
	via := leader.Via
	if long {
		via = leader.ViaLong
	}
	relay(*c, via, func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "https", Host: leader.Address})
		// Restore the header in case "Connection: Authorization" removed it. Without it, the leader would treat the
		// request as this master's own.
		r.Out.Header["Authorization"] = r.In.Header["Authorization"]
		if session != nil {
			r.Out.Header.Set("Authorization", "Bearer "+session.Bearer.Reveal())
		}
		dropBrowserHeaders(r.Out.Header)
		r.Out.Header.Del(rootHeader)
		r.Out.Header.Set(fromHeader, api.Origin(ctx))
		if c.principal.Kind == auth.KindLocal {
			r.Out.Header.Set(rootHeader, "1")
		}
	}, "the leader")
	return true, nil
}

// awaitLeader returns the leader. Unless that is this master, it first holds the request until a leader has responded,
// so that nothing is sent to one that has just died.
func (h *Handler) awaitLeader(ctx context.Context) (Leader, error) {
	if leader, err := h.opts.Leader(); err == nil && leader.Address == "" {
		return leader, nil
	}
	if err := h.opts.Service.Hold(ctx); err != nil {
		return Leader{}, err
	}
	return h.opts.Leader()
}

// relay proxies a request. It removes the deadlines if the caller is authenticated.
func relay(c call, via http.RoundTripper, rewrite func(*httputil.ProxyRequest), to string) {
	if c.principal.Kind != "" {
		rc := http.NewResponseController(c.w)
		_ = rc.SetReadDeadline(time.Time{})
		_ = rc.SetWriteDeadline(time.Time{})
	}
	clear(c.w.Header())                             // the upstream response has its own headers
	if c.Header.Get("Content-Type") == binaryType { // the response reports progress during the upload
		_ = http.NewResponseController(c.w).EnableFullDuplex() // HTTP/2 always is
		skipBody(c.w, c.Request)
	}
	ctx, unsent := op.TraceDial(c.Context())
	p := &httputil.ReverseProxy{
		Transport: via, Rewrite: rewrite, FlushInterval: -1,
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, _ error) {
			e := api.Interruptedf("request to %s: connection lost", to).WithHint("try again in a moment")
			if e.NotStarted = unsent(); !e.NotStarted && r.Method != http.MethodGet {
				e = e.OutcomeUnknown()
			}
			writeError(w, r, e)
		},
	}
	p.ServeHTTP(&relayWriter{c.w}, c.WithContext(ctx))
}

// relayWriter exempts an upgraded connection from deadlines and eviction.
type relayWriter struct{ http.ResponseWriter }

func (w *relayWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *relayWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	markKnown(conn)
	return conn, buffered, conn.SetDeadline(time.Time{})
}

// forwardToChild forwards a request to the API of a child cluster.
func (h *Handler) forwardToChild(c call) error {
	name := c.PathValue("cluster")
	prefix := "/clusters/" + name
	if !strings.HasPrefix(c.URL.Path, prefix+"/api/") {
		return api.NotFoundf("path %s not found", topology.Shorten(c.URL.Path)).
			WithHint("use an API path such as GET /clusters/%s/api/v1/status", topology.Shorten(name))
	}
	if c.Header.Get("Upgrade") != "" {
		return &api.Error{
			Kind:    api.KindDenied,
			Err:     auth.ErrDenied,
			Message: "running commands in containers requires a direct login to the cluster",
			Hint:    "use `piccolo login` to log in to a master of " + topology.Shorten(name),
		}
	}
	to, user, err := h.opts.Service.ReachCluster(c.principal, name)
	if err != nil {
		return err
	}
	// The child never sees the credential, so keep rechecking it here until the response ends.
	ctx, cancel := context.WithCancelCause(c.Context())
	c.Request = c.WithContext(ctx)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer cancel(nil)
	checking.Go(func() {
		h.whileAllowed(ctx, c, func(p auth.Principal) error {
			_, _, err := h.opts.Service.ReachCluster(p, name)
			return err
		}, func() {}, cancel)
	})
	relay(c, childTransport{to}, func(r *httputil.ProxyRequest) {
		r.Out.URL = &url.URL{
			Scheme: "http", Host: "cluster", RawQuery: c.URL.RawQuery,
			Path: strings.TrimPrefix(c.URL.Path, prefix), RawPath: strings.TrimPrefix(c.URL.RawPath, prefix),
		}
		dropBrowserHeaders(r.Out.Header)
		for _, own := range []string{"Authorization", rootHeader, workload.RightsHeader} {
			r.Out.Header.Del(own)
		}
		r.Out.Header.Set(workload.UserHeader, user)
		r.Out.Header.Set(fromHeader, api.Origin(c.Context()))
		if rights := c.principal.Rights; rights != nil {
			text, _ := json.Marshal(rights) // cannot fail
			r.Out.Header.Set(workload.RightsHeader, string(text))
		}
	}, "cluster "+name)
	return nil
}

// childTransport prevents a child cluster from running scripts or setting cookies in the console's origin.
type childTransport struct{ http.RoundTripper }

func (t childTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := t.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	res.Header.Del("Set-Cookie")
	res.Header.Del("Service-Worker-Allowed")
	res.Header.Set("X-Content-Type-Options", "nosniff")
	res.Header.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	return res, nil
}

// openClusterSession opens the connection over which this cluster sends requests to a child. The child uses HTTP/1.1
// with `Upgrade: piccolo-cluster`, and its registered credential as the bearer token. After the 101 response, the
// parent is the HTTP/2 client and the child the server.
var openClusterSession = op.Op[string, op.None]{
	ID: "openClusterSession", Route: "GET /api/v1/clusters/{cluster}/session", Summary: "open a child's session",
	ServedBy: op.Leader, Flags: op.Public | op.NoWait,
}

func (h *Handler) clusterSession(c call, id string) error {
	_, credential, _ := strings.Cut(c.Header.Get("Authorization"), " ")
	if credential == "" {
		return fmt.Errorf("%w: a child cluster requires a token or a client certificate", auth.ErrUnauthenticated)
	}
	if err := c.mayUpgrade(workload.ClusterProtocol, "a cluster session"); err != nil {
		return err
	}
	masters, err := h.opts.Service.AdmitCluster(id, auth.Secret(credential))
	if err != nil {
		return err
	}
	if err := c.checkChild(); err != nil {
		return err
	}
	header := http.Header{workload.MastersHeader: {strings.Join(masters, ",")}}
	conn, buffered, err := h.upgrade(c, workload.ClusterProtocol, header)
	if err != nil {
		return err
	}
	markKnown(conn)
	disableKeepalives(conn)
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	if streams, ok := ctx.Value(streamsKey{}).(context.Context); ok { // end the session at shutdown
		defer context.AfterFunc(streams, cancel)()
	}
	h.opts.Service.Hooks.Children.Hold(ctx, id, &bufferedConn{conn, buffered})
	return nil
}

// checkChild rejects a child cluster that would drop the settings of the apps that it is sent.
func (c call) checkChild() error { return topology.Compatible("the child cluster", c.format()) }

// disableKeepalives disables TCP keepalives, which cost more than HTTP/2 pings on a metered link.
func disableKeepalives(conn net.Conn) {
	if t, ok := conn.(*tls.Conn); ok {
		if counted, ok := t.NetConn().(*countedConn); ok {
			if tcp, ok := counted.Conn.(*net.TCPConn); ok {
				_ = tcp.SetKeepAlive(false) // best effort
			}
		}
	}
}

// bufferedConn is a connection whose reads return already buffered data first.
type bufferedConn struct {
	net.Conn
	r *bufio.Reader
}

func (c *bufferedConn) Read(b []byte) (int, error) { return c.r.Read(b) }

// endClusterSession removes a child cluster at its own request. The bearer token is its registered credential.
var endClusterSession = op.Op[string, op.None]{
	ID: "endClusterSession", Route: "DELETE /api/v1/clusters/{cluster}/session", Summary: "detach from the parent",
	ServedBy: op.Leader, Flags: op.Public | op.NoWait, Audit: op.Unaudited[string],
}

func (h *Handler) endClusterSession(c call, id string) error {
	_, credential, _ := strings.Cut(c.Header.Get("Authorization"), " ")
	if credential == "" {
		return fmt.Errorf("%w: a child cluster requires a token or a client certificate", auth.ErrUnauthenticated)
	}
	return noContent(c, h.opts.Service.DismissCluster(c.Context(), id, auth.Secret(credential)))
}
