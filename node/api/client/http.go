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

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

const (
	// maxAnswer is the maximum size of a response body, in bytes.
	maxAnswer = 32 << 20
	// maxProblem is the maximum size of an error body, in bytes.
	maxProblem = 64 << 10
	// maxTries is the number of attempts when the server is temporarily unavailable.
	maxTries = 3
)

// HTTPOptions configures an HTTP client. Exactly one of Socket and Server must be set.
type HTTPOptions struct {
	// Socket is the path of the local daemon's socket.
	Socket string
	// Server is a master's URL, https://host:port.
	Server string
	// Fallbacks are the URLs of the other masters, https://host:port. They are tried in order if Server is unreachable
	// or stopping.
	Fallbacks []string
	// FellBack, if not nil, is called during dialing with the host:port of the unreachable master and of its
	// replacement.
	FellBack func(lost, answers string)
	// TLS is required with Server. Use pki.ClientTLS, or pki.EnrolTLS if only the CA fingerprint is known. It may
	// include a client certificate.
	TLS *tls.Config
	// Token is an optional API token.
	Token auth.Secret
	// Timeout limits each call except Watch, including retries. The default is 15s, because a list with metrics waits
	// up to 5s for the nodes.
	Timeout time.Duration
	// Silence is how long a stream may be idle before it is considered lost. The default is 40s; the server sends a
	// keepalive every 15s.
	Silence time.Duration
}

func (o *HTTPOptions) validate() error {
	o.Timeout = cmp.Or(o.Timeout, 15*time.Second)
	o.Silence = cmp.Or(o.Silence, 40*time.Second)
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
		if err != nil || u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil || u.Fragment != "" {
			return api.Invalidf("invalid server %.100q", server).WithHint("use the form https://10.0.0.1:7443")
		}
	}
	return nil
}

// HTTP is a REST client for one server. Its errors are *api.Error, except when the caller's context is canceled. It is
// safe for concurrent use.
type HTTP struct {
	opts HTTPOptions
	// name identifies the server in errors. base is the URL prefix.
	name, base string
	http       *http.Client
	transport  *http.Transport
	// dialer is nil for a socket.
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
	c := &HTTP{opts: o, transport: t}
	if o.Socket != "" {
		c.name, c.base = "the daemon at "+o.Socket, "http://piccolo"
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
		c.dialer, t.DialTLSContext = d, d.dial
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
// A GET is retried if the server is temporarily unavailable or the connection is lost. Other requests are retried only
// if the server reports that it has not started them, as a busy master may when it cannot reach the others in time.
func (c *HTTP) Do(ctx context.Context, method, path string, in, out any) (*time.Time, error) {
	if c.stale && method == http.MethodGet {
		sign := "?"
		if strings.Contains(path, "?") {
			sign = "&"
		}
		path += sign + "stale=1"
	}
	return c.call(ctx, method, path, in, out, method == http.MethodGet)
}

// call implements Do. An idempotent request is retried like a GET.
func (c *HTTP) call(ctx context.Context, method, path string, in, out any, idempotent bool) (*time.Time, error) {
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, api.Invalidf("encode the request: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	var last error
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, Multiplier: 2, RandomizationFactor: 0.2, MaxInterval: time.Second}
	asOf, err := backoff.Retry(ctx, func() (*time.Time, error) {
		asOf, again, err := c.once(ctx, method, path, body, out)
		if last = err; err == nil {
			return asOf, nil
		}
		if !again.possible || !idempotent && !again.notStarted {
			return asOf, backoff.Permanent(err)
		}
		if again.after > 0 {
			return asOf, backoff.RetryAfter(again.after)
		}
		return asOf, err
	}, backoff.WithBackOff(wait), backoff.WithMaxTries(maxTries), backoff.WithMaxElapsedTime(c.opts.Timeout))
	if err != nil && last != nil && !errors.Is(ctx.Err(), context.Canceled) {
		err = last
	}
	return asOf, err
}

// retry describes whether and when a failed call can be retried.
type retry struct {
	possible bool
	// notStarted is true if the server has not started the operation.
	notStarted bool
	// after is the Retry-After value in seconds, or 0.
	after int
}

// once makes a single attempt.
func (c *HTTP) once(ctx context.Context, method, path string, body []byte, out any) (*time.Time, retry, error) {
	res, again, err := c.send(ctx, method, path, body, http.Header{"Accept": {"application/json"}})
	if err != nil {
		return nil, again, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, maxAnswer+1))
	if err != nil {
		return nil, retry{possible: true}, c.explain(ctx, err)
	}
	if len(text) > maxAnswer {
		return nil, retry{}, &api.Error{Kind: api.KindTooLarge, Message: fmt.Sprintf("the response from %s is larger than %d bytes", c.name, maxAnswer)}
	}
	asOf := readAsOf(res)
	if out == nil {
		return asOf, retry{}, nil
	}
	if raw, ok := out.(*[]byte); ok {
		*raw = text
		return asOf, retry{}, nil
	}
	if err := json.Unmarshal(text, out); err != nil {
		return nil, retry{}, c.notPiccolo(fmt.Errorf("cannot decode the response: %w", err))
	}
	return asOf, retry{}, nil
}

// send sends a request and returns the response if its status is 2xx. The caller must close the body.
func (c *HTTP) send(ctx context.Context, method, path string, body []byte, head http.Header) (*http.Response, retry, error) {
	if body != nil {
		head.Set("Content-Type", "application/json")
		if method == http.MethodPatch {
			head.Set("Content-Type", "application/merge-patch+json")
		}
	}
	r, err := c.request(ctx, method, path, bytes.NewReader(body), head)
	if err != nil {
		return nil, retry{}, err
	}
	return c.exchange(r)
}

// request builds a request with the token and format headers.
func (c *HTTP) request(ctx context.Context, method, path string, body io.Reader, head http.Header) (*http.Request, error) {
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

// exchange sends r and returns the response if its status is 2xx. The caller must close the body. If a master is
// stopping and has not started the operation, the request goes to the next one.
func (c *HTTP) exchange(r *http.Request) (res *http.Response, again retry, err error) {
	if c.dialer == nil || r.Body != nil && r.GetBody == nil {
		return c.roundTrip(r)
	}
	for left := len(c.dialer.masters) - 1; ; left-- {
		asked := c.dialer.last.Load()
		if res, again, err = c.roundTrip(r); left == 0 || !again.notStarted || !errors.Is(err, op.ErrInterrupted) {
			return res, again, err
		}
		c.dialer.skip(asked)
		if r = r.Clone(r.Context()); r.Body != nil {
			if r.Body, err = r.GetBody(); err != nil {
				return nil, retry{}, err
			}
		}
	}
}

func (c *HTTP) roundTrip(r *http.Request) (*http.Response, retry, error) {
	res, err := c.http.Do(r)
	if err != nil {
		return nil, retry{possible: broken(err)}, c.explain(r.Context(), err)
	}
	if res.StatusCode >= 200 && res.StatusCode < 300 {
		return res, retry{}, nil
	}
	defer res.Body.Close()
	again, err := c.refusal(res)
	return nil, again, err
}

func readAsOf(res *http.Response) *time.Time {
	t, err := time.Parse(time.RFC3339Nano, res.Header.Get(api.AsOfHeader))
	if err != nil {
		return nil
	}
	return &t
}

// refusal returns the error in a response and whether to retry.
func (c *HTTP) refusal(res *http.Response) (retry, error) {
	text, err := io.ReadAll(io.LimitReader(res.Body, maxProblem))
	if res.StatusCode == http.StatusRequestedRangeNotSatisfiable { // sent by http.ServeContent, without a problem document
		return retry{}, api.Conflictf("request to %s: the requested range is beyond the end of the data", c.name)
	}
	media, _, _ := mime.ParseMediaType(res.Header.Get("Content-Type"))
	var p api.Problem
	if err != nil || media != api.ProblemType || json.Unmarshal(text, &p) != nil {
		return retry{}, c.notPiccolo(fmt.Errorf("unexpected status %s", res.Status))
	}
	p.Status = res.StatusCode
	again := retry{possible: res.StatusCode == http.StatusTooManyRequests || res.StatusCode == http.StatusServiceUnavailable}
	if n, err := strconv.Atoi(res.Header.Get("Retry-After")); err == nil && n > 0 {
		again.after = n
		again.notStarted = res.StatusCode == http.StatusServiceUnavailable
	}
	return again, p.Err()
}

// notPiccolo returns the error for a response that a Piccolo server would not send.
func (c *HTTP) notPiccolo(cause error) error {
	return &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("request to %s: not a compatible piccolo server: %v", c.name, cause),
		Hint: "check that this is the address of a piccolo master", Err: cause}
}

// broken reports whether an established connection was lost, so that the request can be retried on a new one.
func broken(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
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
		e.Hint = "the server does not belong to the pinned cluster: run `piccolo login` if this is a different or recreated cluster; otherwise another host is using this address"
	case errors.Is(err, pki.ErrNotAMaster):
		e.Hint = "use the address of a master"
	case errors.Is(err, pki.ErrExpired), errors.Is(err, pki.ErrRevoked), errors.Is(err, pki.ErrBadCertificate):
		e.Kind, e.Hint = api.KindDenied, ""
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
		return &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("cannot connect to the piccolo daemon on this machine (%s)", c.opts.Socket),
			Hint: "run `systemctl status piccolo` to check that it is running", Err: err}
	case errors.Is(err, fs.ErrPermission):
		return &api.Error{Kind: api.KindDenied, Message: fmt.Sprintf("the daemon's socket %s is accessible only to root", c.opts.Socket),
			Hint: "use sudo, or `piccolo login` to a master", Err: err}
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
	// last is the index of the master that was reached last; 0 is the server. The next dial starts there, so an
	// unreachable master causes only one delay.
	last atomic.Int64
}

func hostOf(server string) string { return strings.Trim(strings.TrimPrefix(server, "https:"), "/") }

// skip makes the next dial start behind the master with the given index.
func (d *dialer) skip(at int64) {
	if next := (at + 1) % int64(len(d.masters)); d.last.CompareAndSwap(at, next) {
		d.fellBack(d.masters[at], d.masters[next])
	}
}

func (d *dialer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	if len(d.masters) == 1 {
		return pki.Dial(ctx, address, d.config)
	}
	masters := append([]string{address}, d.masters[1:]...)
	begin := d.last.Load()
	var first error
	for i := range masters {
		at := (int(begin) + i) % len(masters)
		conn, err := d.try(ctx, masters[at])
		if err == nil {
			if i > 0 && d.last.CompareAndSwap(begin, int64(at)) {
				d.fellBack(masters[begin], masters[at])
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
	if errors.Is(first, context.DeadlineExceeded) { // on a slow link every master times out, so retry with the full timeout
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
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pki.ErrNotAMaster) || errors.As(err, &failed) && failed.Op == "dial"
}
