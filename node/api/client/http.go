package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

const (
	// maxAnswer is the maximum size of a response body, in bytes.
	maxAnswer = 32 << 20
	// maxProblem is the maximum size of an error body, in bytes.
	maxProblem = 64 << 10
	// retryTime is how long a request is repeated after its first failure, and restartTime how long a Repeatable one is
	// after an interruption, which may be the restart of a node that it needs.
	retryTime, restartTime = 5 * time.Second, 30 * time.Second
)

// HTTPOptions configures an HTTP client. Exactly one of Socket and Server must be set.
type HTTPOptions struct {
	// Socket is the path of the local daemon's socket.
	Socket string
	// Server is a master's URL, https://host:port.
	Server string
	// Fallbacks are the URLs of the other masters, https://host:port. They are tried in order if Server is unreachable
	// or cannot serve a request.
	Fallbacks []string
	// FellBack, if not nil, is called during dialing with the host:port of the unreachable master and of its
	// replacement.
	FellBack func(lost, answers string)
	// Waiting, if not nil, is called before each call that neither streams nor transfers data, and its result afterward.
	Waiting func() (end func())
	// TLS is required with Server. Use pki.ClientTLS, or pki.EnrolTLS if only the CA fingerprint is known. It may
	// include a client certificate.
	TLS *tls.Config
	// Token is an optional API token.
	Token auth.Secret
	// Timeout limits each call except Watch, including retries. The default is 15s, because a list with metrics waits
	// up to 5s for the nodes. A read that times out gets the same time again at the next master.
	Timeout time.Duration
	// Silence is how long a stream may be idle before it is considered lost. The default is 40s; the server sends a
	// keepalive every 15s.
	Silence time.Duration
}

func (o *HTTPOptions) validate() error {
	o.Timeout = cmp.Or(o.Timeout, 15*time.Second)
	o.Silence = cmp.Or(o.Silence, 40*time.Second)
	if o.Waiting == nil {
		o.Waiting = func() func() { return func() {} }
	}
	switch {
	case (o.Socket == "") == (o.Server == ""):
		return errors.New("client: exactly one of Socket and Server is required")
	case o.Timeout < 0 || o.Silence < 0:
		return errors.New("client: Timeout and Silence must not be negative")
	case o.Server == "":
		return nil
	case o.TLS == nil:
		return errors.New("client: Server requires TLS")
	}
	for _, server := range append([]string{o.Server}, o.Fallbacks...) {
		u, err := url.Parse(server)
		if err != nil || !isHTTPSOrigin(u) {
			return api.Invalidf("invalid server %.100q", server).WithHint("use the form https://10.0.0.1:7443")
		}
	}
	return nil
}

// isHTTPSOrigin reports whether u consists only of the scheme https, a host and an optional port.
func isHTTPSOrigin(u *url.URL) bool {
	if u.Scheme != "https" || u.Host == "" || u.User != nil {
		return false
	}
	return strings.Trim(u.Path, "/") == "" && u.RawQuery == "" && u.Fragment == ""
}

// HTTP is a REST client for one server. Its errors are *api.Error, except when the caller's context is canceled. It is
// safe for concurrent use.
type HTTP struct {
	opts HTTPOptions
	// name identifies the server in errors. base is the URL prefix.
	name, base string
	http       *http.Client
	transport  *http.Transport
	// dialer has no masters for a socket.
	dialer *dialer
	// stale allows stale reads.
	stale bool
}

// NewHTTP validates the options and returns a client. It does not connect.
func NewHTTP(o HTTPOptions) (*HTTP, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	t := &http.Transport{
		MaxIdleConnsPerHost:   4,
		IdleConnTimeout:       30 * time.Second,
		ResponseHeaderTimeout: o.Timeout,
	}
	c := &HTTP{opts: o, transport: t, dialer: &dialer{}}
	if o.Socket != "" {
		c.name = "the daemon at " + o.Socket
		c.base = "http://piccolo"
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", o.Socket)
		}
	} else {
		c.name = strings.TrimRight(o.Server, "/")
		c.base = c.name
		// Use HTTP/1.1, because the HTTP/2 transport hides why a connection was closed, such as a rejected certificate.
		config := o.TLS.Clone()
		config.NextProtos = []string{"http/1.1"}
		d := &dialer{config: config, masters: []string{hostOf(o.Server)}, fellBack: func(lost, answers string) {
			t.CloseIdleConnections() // all calls must go to the same master
			if o.FellBack != nil {
				o.FellBack(lost, answers)
			}
		}}
		for _, server := range o.Fallbacks {
			d.masters = append(d.masters, hostOf(server))
		}
		c.dialer = d
		t.DialTLSContext = d.dial
	}
	c.http = &http.Client{
		Transport: t,
		// The API never redirects, and the token must not be sent to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

// Close closes idle connections.
func (c *HTTP) Close() { c.transport.CloseIdleConnections() }

// Do sends a request to path, which may include a query. It sends in as the JSON body and decodes the response into
// out; either may be nil. If the response is not live, the returned time is that of the server's last contact with a
// master.
//
// A request that the server has not started is repeated, at the next master if there is one. So is an interrupted one,
// if it is a read or Repeatable. Otherwise the error of an interrupted change says that its outcome is unknown.
func (c *HTTP) Do(ctx context.Context, method, path string, in, out any) (asOf *time.Time, err error) {
	if c.stale && method == http.MethodGet {
		sign := "?"
		if strings.Contains(path, "?") {
			sign = "&"
		}
		path += sign + "stale=1"
	}
	var body []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return nil, api.Invalidf("encode the request: %w", err)
		}
	}
	read := reads(method, path)
	defer c.opts.Waiting()()
	err = c.failOver(ctx, read, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
		defer cancel()
		return c.repeat(ctx, read, func() (err error) {
			asOf, err = c.once(ctx, method, path, body, out)
			return err
		})
	})
	return asOf, err
}

// failOver makes a call. If it is a read that a master has left unanswered, failOver makes it once more at the next
// master. One that loses power does not close its connections, so only the timeout reveals the loss.
func (c *HTTP) failOver(ctx context.Context, read bool, call func() error) error {
	err := call()
	unanswered := errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, errUnreachable)
	hasFallback := len(c.dialer.masters) > 1
	if !read || !unanswered || !hasFallback || ctx.Err() != nil {
		return err
	}
	c.dialer.skip(c.dialer.last.Load())
	c.Close()
	return call()
}

// reads reports whether a request changes nothing.
func reads(method, path string) bool {
	_, query, _ := strings.Cut(path, "?")
	values, _ := url.ParseQuery(query) // the server rejects an invalid query
	return method == http.MethodGet || values.Get("dry_run") == "true"
}

// repeat calls attempt again while its request has not started, or was interrupted and is a read or Repeatable. The
// time in which a server works on the request does not count toward the limit.
func (c *HTTP) repeat(ctx context.Context, read bool, attempt func() error) error {
	limit := retryTime
	waited := time.Duration(0)
	var unknown error // of an attempt that may have taken effect
	for n := 0; ; n++ {
		began := time.Now()
		asked := c.dialer.next.Load()
		err := attempt()
		e, ok := errors.AsType[*api.Error](err)
		if !ok {
			return err
		}
		interrupted := errors.Is(e, op.ErrInterrupted)
		switch {
		case n == 0 && errors.Is(e, errUnreachable) && !interrupted: // nothing suggests that a server will return
			return err
		case e.NotStarted:
			if n > 0 {
				waited += time.Since(began)
			}
			err = cmp.Or(unknown, err)
		case op.IsRepeatable(ctx) && interrupted:
			limit = restartTime
			unknown = err
			op.Report(ctx, op.Progress{Text: "trying again after an interruption"})
		case !read || !interrupted && e.Kind != api.KindTooMany:
			return err
		}
		pause := min(max(time.Second, waited), limit-waited)
		if pause <= 0 || ctx.Err() != nil {
			return err
		}
		if e.NotStarted {
			c.dialer.skip(asked)
			c.Close()
			if n < len(c.dialer.masters)-1 {
				continue
			}
		}
		waited += pause
		if !wake.Sleep(ctx, pause) {
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			return err
		}
	}
}

// once makes a single attempt.
func (c *HTTP) once(ctx context.Context, method, path string, body []byte, out any) (*time.Time, error) {
	res, err := c.sendOnce(ctx, method, path, body, http.Header{"Accept": {"application/json"}})
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, maxAnswer+1))
	if err != nil {
		return nil, c.failed(res.Request, err, false)
	}
	if len(text) > maxAnswer {
		return nil, &api.Error{
			Kind:    api.KindTooLarge,
			Message: fmt.Sprintf("the response from %s is larger than %d bytes", c.name, maxAnswer),
		}
	}
	if raw, ok := out.(*[]byte); ok {
		*raw = text
	} else if out != nil {
		if err := json.Unmarshal(text, out); err != nil {
			return nil, c.notPiccolo(fmt.Errorf("cannot decode the response: %w", err))
		}
	}
	return readAsOf(res), nil
}

// send is like sendOnce, but repeats a request that has not started, and a read that got no response.
func (c *HTTP) send(ctx context.Context, method, path string, head http.Header) (res *http.Response, err error) {
	read := reads(method, path)
	attempt := func() (err error) {
		res, err = c.sendOnce(ctx, method, path, nil, head)
		return err
	}
	err = c.failOver(ctx, read, func() error { return c.repeat(ctx, false, attempt) })
	return res, err
}

// sendOnce is like exchange, for a request with a JSON body or none.
func (c *HTTP) sendOnce(
	ctx context.Context,
	method, path string,
	body []byte,
	head http.Header,
) (*http.Response, error) {
	if body != nil {
		head.Set("Content-Type", "application/json")
		if method == http.MethodPatch {
			head.Set("Content-Type", "application/merge-patch+json")
		}
	}
	r, err := c.request(ctx, method, path, bytes.NewReader(body), head)
	if err != nil {
		return nil, err
	}
	return c.exchange(r)
}

// request builds a request with the token and format headers.
func (c *HTTP) request(
	ctx context.Context,
	method, path string,
	body io.Reader,
	head http.Header,
) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, api.Invalidf("request to %s: %w", c.name, err)
	}
	r.Header = head
	r.Header.Set(api.FormatHeader, strconv.Itoa(topology.Format))
	if c.opts.Token != "" {
		r.Header.Set("Authorization", "Bearer "+c.opts.Token.Reveal())
	}
	return r, nil
}

// exchange sends r and returns the response unless its status is an error. The caller must close the body.
func (c *HTTP) exchange(r *http.Request) (*http.Response, error) {
	ctx, unsent := op.TraceDial(r.Context())
	res, err := c.http.Do(r.WithContext(ctx))
	if err != nil {
		return nil, c.failed(r, err, unsent())
	}
	if res.StatusCode < 300 {
		return res, nil
	}
	defer res.Body.Close()
	return nil, c.refusal(res)
}

// errUnreachable is the cause of an error if no connection could be made.
var errUnreachable = errors.New("unreachable")

// failed is like explain, and also states what has become of the request.
func (c *HTTP) failed(r *http.Request, cause error, unsent bool) error {
	err := c.explain(r.Context(), cause)
	e, ok := errors.AsType[*api.Error](err)
	if !ok || e.Kind != api.KindUnavailable {
		return err
	}
	if broken(cause) {
		e.Err = errors.Join(e.Err, op.ErrInterrupted)
	}
	if unsent {
		e.NotStarted = true
		e.Err = errors.Join(e.Err, errUnreachable)
	} else if !reads(r.Method, r.URL.RequestURI()) {
		return e.OutcomeUnknown()
	}
	return e
}

func readAsOf(res *http.Response) *time.Time {
	t, err := time.Parse(time.RFC3339Nano, res.Header.Get(api.AsOfHeader))
	if err != nil {
		return nil
	}
	return &t
}

// refusal returns the error in a response.
func (c *HTTP) refusal(res *http.Response) error {
	text, err := io.ReadAll(io.LimitReader(res.Body, maxProblem))
	if res.StatusCode == http.StatusRequestedRangeNotSatisfiable {
		// sent by http.ServeContent, without a problem document
		return api.Conflictf("request to %s: the requested range is beyond the end of the data", c.name)
	}
	media, _, _ := mime.ParseMediaType(res.Header.Get("Content-Type"))
	var p api.Problem
	if err != nil || media != api.ProblemType || json.Unmarshal(text, &p) != nil {
		return c.notPiccolo(fmt.Errorf("unexpected status %s", res.Status))
	}
	p.Status = res.StatusCode
	return p.Err()
}

// notPiccolo returns the error for a response that a Piccolo server would not send.
func (c *HTTP) notPiccolo(cause error) error {
	return &api.Error{
		Kind:    api.KindUnavailable,
		Message: fmt.Sprintf("request to %s: not a compatible piccolo server: %v", c.name, cause),
		Hint:    "check that this is the address of a piccolo master",
		Err:     cause,
	}
}

// broken reports whether an established connection was lost, so that the request can be retried on a new one.
func broken(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// explain converts a connection error to an *api.Error with a hint.
func (c *HTTP) explain(ctx context.Context, err error) error {
	// Cancellation by the caller is not a server error.
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err // drop the method and the placeholder URL
	}
	err = pki.Explain(err)
	if e := c.explainSocket(err); e != nil {
		return e
	}
	e := &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("request to %s: %v", c.name, err), Err: err,
		Hint: "check the address and that piccolo is running there"}
	switch {
	case errors.Is(err, errNoMaster):
		e.Hint = "check that the masters are running and that this machine is on their network"
	case errors.Is(err, context.DeadlineExceeded):
		e.Message = fmt.Sprintf("request to %s: timed out", c.name)
		e.Hint = "try again, or run `journalctl --namespace +piccolo -u piccolo` on that node to see its logs"
	case errors.Is(err, pki.ErrOtherCluster), errors.Is(err, pki.ErrWrongFingerprint):
		e.Kind = api.KindDenied
		e.Hint = "the server does not belong to the pinned cluster: " +
			"run `piccolo login` if this is a different or recreated cluster; " +
			"otherwise another host is using this address"
	case errors.Is(err, pki.ErrNotAMaster):
		e.Hint = "use the address of a master"
	case errors.Is(err, pki.ErrExpired), errors.Is(err, pki.ErrRevoked), errors.Is(err, pki.ErrBadCertificate):
		e.Kind = api.KindDenied
		e.Hint = ""
	case errors.Is(err, pki.ErrNotPiccolo):
		e.Hint = "check that this is the address of a piccolo master; masters listen on port 7443"
	case errors.Is(err, pki.ErrClock):
		e.Hint = ""
	}
	return e
}

// explainSocket explains errors of the local socket and returns nil for all others.
func (c *HTTP) explainSocket(err error) error {
	if c.opts.Socket == "" {
		return nil
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return &api.Error{
			Kind:    api.KindUnavailable,
			Message: fmt.Sprintf("cannot connect to the piccolo daemon on this machine (%s)", c.opts.Socket),
			Hint:    "run `systemctl status piccolo` to check that it is running",
			Err:     err,
		}
	case errors.Is(err, fs.ErrPermission):
		return &api.Error{
			Kind:    api.KindDenied,
			Message: fmt.Sprintf("the daemon's socket %s is accessible only to root", c.opts.Socket),
			Hint:    "use sudo, or `piccolo login` to a master",
			Err:     err,
		}
	}
	return nil
}

// fallbackTimeout is the dial timeout per master when there are fallbacks.
const fallbackTimeout = 2 * time.Second

// errNoMaster is appended to the error of the first master.
var errNoMaster = errors.New("no other master is reachable")

// dialer connects to the server or to the first reachable fallback. Failover happens before a request is written, so no
// request is sent twice.
type dialer struct {
	config *tls.Config
	// masters has the host:port of the server, and then of the fallbacks.
	masters  []string
	fellBack func(lost, answers string)
	// last is the index of the master that was reached last; 0 is the server. next is where the next dial starts. It is
	// usually the same, so an unreachable master causes only one delay.
	last, next atomic.Int64
}

func hostOf(server string) string { return strings.Trim(strings.TrimPrefix(server, "https:"), "/") }

// skip makes the next dial start behind the master with the given index.
func (d *dialer) skip(at int64) {
	if len(d.masters) > 1 {
		d.next.CompareAndSwap(at, (at+1)%int64(len(d.masters)))
	}
}

func (d *dialer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	if len(d.masters) == 1 {
		return pki.Dial(ctx, address, d.config)
	}
	masters := append([]string{address}, d.masters[1:]...)
	begin := d.next.Load()
	var first error
	for i := range masters {
		at := (int(begin) + i) % len(masters)
		conn, err := d.try(ctx, masters[at])
		if err == nil {
			d.next.Store(int64(at))
			if last := d.last.Swap(int64(at)); last != int64(at) {
				d.fellBack(masters[last], masters[at])
			}
			return conn, nil
		}
		if i == 0 {
			first = err
		}
		if ctx.Err() != nil || !lost(first) {
			return nil, first
		}
	}
	if errors.Is(first, context.DeadlineExceeded) {
		// on a slow link every master times out, so retry with the full timeout
		if conn, err := pki.Dial(ctx, address, d.config); err == nil {
			return conn, nil
		}
	}
	return nil, fmt.Errorf("%w; %w", first, errNoMaster)
}

func (d *dialer) try(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, fallbackTimeout)
	defer cancel()
	return pki.Dial(ctx, address, d.config)
}

// lost reports whether err means that the master is unreachable or no longer a master, as opposed to an untrusted peer.
func lost(err error) bool {
	var failed *net.OpError
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pki.ErrNotAMaster) {
		return true
	}
	return errors.As(err, &failed) && failed.Op == "dial"
}
