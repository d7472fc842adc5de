package client

import (
	"bytes"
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
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

const (
	// maxAnswer bounds what is read of one answer, in bytes.
	maxAnswer = 32 << 20
	// maxProblem bounds what is read of an error.
	maxProblem = 64 << 10
	// maxTries is how often a request is sent when the server is there but cannot
	// answer it just now.
	maxTries = 3
)

// HTTPOptions of an HTTP client. Exactly one of Socket and Server is needed.
type HTTPOptions struct {
	// Socket is the path of the local socket of a daemon on this machine.
	Socket string
	// Server is a master's URL, https://host:port.
	Server string
	// Fallbacks are the URLs of the cluster's other masters, https://host:port. They
	// are dialled in this order where Server does not answer.
	Fallbacks []string
	// FellBack, if not nil, hears which master is lost and which one is asked in its
	// place, as host:port. It is called while a connection is made.
	FellBack func(lost, answers string)
	// TLS is needed with Server: pki.ClientTLS, or pki.EnrolTLS where only
	// the CA's fingerprint is known. It may hold a client certificate.
	TLS *tls.Config
	// Token is an API token; empty for none.
	Token auth.Secret
	// Timeout of one call, its repetitions included; not of Watch. Default
	// 15 s: a list with figures waits up to 5 s for the nodes.
	Timeout time.Duration
	// Silence is how long a watch stream may say nothing before it counts as
	// lost. Default 40 s; the server gives a sign of life every 15 s.
	Silence time.Duration
}

func (o *HTTPOptions) validate() error {
	if o.Timeout == 0 {
		o.Timeout = 15 * time.Second
	}
	if o.Silence == 0 {
		o.Silence = 40 * time.Second
	}
	switch {
	case (o.Socket == "") == (o.Server == ""):
		return errors.New("client: exactly one of Socket and Server is needed")
	case o.Timeout < 0 || o.Silence < 0:
		return errors.New("client: Timeout and Silence must not be negative")
	case o.Server == "":
		return nil
	case o.TLS == nil:
		return errors.New("client: Server needs TLS")
	}
	for _, server := range append([]string{o.Server}, o.Fallbacks...) {
		u, err := url.Parse(server)
		if err != nil || u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil || u.Fragment != "" {
			return api.Invalidf("server %.100q is not valid", server).WithHint("write it as https://10.0.0.1:7443")
		}
	}
	return nil
}

// HTTP talks to one server over REST. Its errors are *api.Error, but for the
// cancellation of the caller's context. Its methods may be called by many
// goroutines at once.
type HTTP struct {
	opts HTTPOptions
	// name is how errors call the server, base what URLs begin with.
	name, base string
	http       *http.Client
	transport  *http.Transport
	// stale: answers need not be the newest.
	stale bool
}

// NewHTTP checks the options. It connects to nothing.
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
		// HTTP/1.1, because the transport of HTTP/2 forgets why a connection
		// ended: that the server refused the certificate, for one.
		config := o.TLS.Clone()
		config.NextProtos = []string{"http/1.1"}
		d := &dialer{config: config, fellBack: func(lost, answers string) {
			t.CloseIdleConnections() // all calls are to reach the same master
			if o.FellBack != nil {
				o.FellBack(lost, answers)
			}
		}}
		for _, server := range o.Fallbacks {
			d.fallbacks = append(d.fallbacks, strings.Trim(strings.TrimPrefix(server, "https:"), "/"))
		}
		t.DialTLSContext = d.dial
	}
	c.http = &http.Client{
		Transport: t,
		// The API never redirects, and a token must not follow to elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

// Close lets idle connections go.
func (c *HTTP) Close() { c.transport.CloseIdleConnections() }

// Do makes one call: path with its query, in as the JSON body where it is not
// nil, and the answer into out where that is not nil. The time is that of the
// last word from a master where the answer is not live. A GET is repeated when
// the server cannot answer it now or the connection broke, and anything else when
// the server says that it has not begun it: a busy one may not hear the others in time.
func (c *HTTP) Do(ctx context.Context, method, path string, in, out any) (*time.Time, error) {
	return c.call(ctx, method, path, in, out, method == http.MethodGet)
}

// call is Do. What is idempotent is repeated as a GET is.
func (c *HTTP) call(ctx context.Context, method, path string, in, out any, idempotent bool) (*time.Time, error) {
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, api.Invalidf("write the request: %w", err)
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
		if !again.worth || !idempotent && !again.unbegun {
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

// repeat says whether a failed call may go better the next time.
type repeat struct {
	worth bool
	// unbegun: the server has not begun what it was asked for.
	unbegun bool
	// after is how many seconds the server asked to wait, 0 for no wish.
	after int
}

// once sends one request and reads its answer.
func (c *HTTP) once(ctx context.Context, method, path string, body []byte, out any) (*time.Time, repeat, error) {
	res, again, err := c.send(ctx, method, path, body, http.Header{"Accept": {"application/json"}})
	if err != nil {
		return nil, again, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, maxAnswer+1))
	if err != nil {
		return nil, repeat{worth: true}, c.explain(ctx, err)
	}
	if len(text) > maxAnswer {
		return nil, repeat{}, &api.Error{Kind: api.KindTooLarge, Message: fmt.Sprintf("the answer of %s is larger than %d bytes", c.name, maxAnswer)}
	}
	asOf := readAsOf(res)
	if out == nil {
		return asOf, repeat{}, nil
	}
	if raw, ok := out.(*[]byte); ok {
		*raw = text
		return asOf, repeat{}, nil
	}
	if err := json.Unmarshal(text, out); err != nil {
		return nil, repeat{}, c.notPiccolo(fmt.Errorf("its answer cannot be read: %w", err))
	}
	return asOf, repeat{}, nil
}

// send returns the answer if it is a good one. The caller closes its body.
func (c *HTTP) send(ctx context.Context, method, path string, body []byte, head http.Header) (*http.Response, repeat, error) {
	if body != nil {
		head.Set("Content-Type", "application/json")
		if method == http.MethodPatch {
			head.Set("Content-Type", "application/merge-patch+json")
		}
	}
	r, err := c.request(ctx, method, path, bytes.NewReader(body), head)
	if err != nil {
		return nil, repeat{}, err
	}
	return c.exchange(r)
}

// request is one with the token.
func (c *HTTP) request(ctx context.Context, method, path string, body io.Reader, head http.Header) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, api.Invalidf("ask %s: %w", c.name, err)
	}
	r.Header = head
	r.Header.Set(api.FormatHeader, strconv.Itoa(topology.Format))
	if c.opts.Token != "" {
		r.Header.Set("Authorization", "Bearer "+c.opts.Token.Reveal())
	}
	return r, nil
}

// exchange returns the answer to r if it is a good one. The caller closes its body.
func (c *HTTP) exchange(r *http.Request) (*http.Response, repeat, error) {
	res, err := c.http.Do(r)
	if err != nil {
		return nil, repeat{worth: broken(err)}, c.explain(r.Context(), err)
	}
	if res.StatusCode >= 200 && res.StatusCode < 300 {
		return res, repeat{}, nil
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

// refusal is the error that an answer carries, and whether to ask again.
func (c *HTTP) refusal(res *http.Response) (repeat, error) {
	text, err := io.ReadAll(io.LimitReader(res.Body, maxProblem))
	if res.StatusCode == http.StatusRequestedRangeNotSatisfiable { // of http.ServeContent, which writes no Problem
		return repeat{}, api.Conflictf("ask %s: what it has ends before the part that was asked for", c.name)
	}
	media, _, _ := mime.ParseMediaType(res.Header.Get("Content-Type"))
	var p api.Problem
	if err != nil || media != api.ProblemType || json.Unmarshal(text, &p) != nil {
		return repeat{}, c.notPiccolo(fmt.Errorf("it answered %s", res.Status))
	}
	p.Status = res.StatusCode
	again := repeat{worth: res.StatusCode == http.StatusTooManyRequests || res.StatusCode == http.StatusServiceUnavailable}
	if n, err := strconv.Atoi(res.Header.Get("Retry-After")); err == nil && n > 0 {
		again.after = n
		again.unbegun = res.StatusCode == http.StatusServiceUnavailable
	}
	return again, p.Err()
}

// notPiccolo is for an answer that no Piccolo gives.
func (c *HTTP) notPiccolo(cause error) error {
	return &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("ask %s: this does not look like a piccolo of this version: %v", c.name, cause),
		Hint: "is it the address of a piccolo master?", Err: cause}
}

// broken reports whether a connection that stood was lost, so that another
// one may carry the same request.
func broken(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// explain turns a failure to reach the server into words and a kind.
func (c *HTTP) explain(ctx context.Context, err error) error {
	// The caller's own end is not the server's fault.
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		err = wrapped.Err // without the method and a made-up URL
	}
	err = pki.Explain(err)
	if e := c.explainSocket(err); e != nil {
		return e
	}
	e := &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("ask %s: %v", c.name, err), Err: err,
		Hint: "is the address right, and does piccolo run there?"}
	switch {
	case errors.Is(err, errNoMaster):
		e.Hint = "do the masters run, and is this machine on their network?"
	case errors.Is(err, context.DeadlineExceeded):
		e.Message = fmt.Sprintf("ask %s: no answer in time", c.name)
		e.Hint = "try again; on the machine itself, `journalctl --namespace +piccolo -u piccolo` shows what it is doing"
	case errors.Is(err, pki.ErrOtherCluster), errors.Is(err, pki.ErrWrongFingerprint):
		e.Kind = api.KindDenied
		e.Hint = "the server is not of the cluster that was pinned: if it is another one, or was recreated, `piccolo login` there; if not, somebody else answers there"
	case errors.Is(err, pki.ErrNotAMaster):
		e.Hint = "give the address of a master"
	case errors.Is(err, pki.ErrExpired), errors.Is(err, pki.ErrRevoked), errors.Is(err, pki.ErrBadCertificate):
		e.Kind, e.Hint = api.KindDenied, ""
	case errors.Is(err, pki.ErrNotPiccolo):
		e.Hint = "is it the address of a piccolo master? Masters listen on port 7443"
	case errors.Is(err, pki.ErrClock):
		e.Hint = ""
	}
	return e
}

// explainSocket returns nil for what has nothing to do with the local socket.
func (c *HTTP) explainSocket(err error) error {
	if c.opts.Socket == "" {
		return nil
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("no piccolo daemon answers on this machine (%s)", c.opts.Socket),
			Hint: "is piccolo running? `systemctl status piccolo`", Err: err}
	case errors.Is(err, fs.ErrPermission):
		return &api.Error{Kind: api.KindDenied, Message: fmt.Sprintf("the daemon's socket %s is for root only", c.opts.Socket),
			Hint: "use sudo, or `piccolo login` to a master", Err: err}
	}
	return nil
}

// masterPatience bounds the connection to one master where there are others to
// ask.
const masterPatience = 2 * time.Second

// errNoMaster follows what the first master's silence was.
var errNoMaster = errors.New("nor can another master be reached")

// dialer connects to the server, or to the first of the fallbacks that answers.
// Nothing of a request is sent before that, so that none is sent twice.
type dialer struct {
	config    *tls.Config
	fallbacks []string // host:port
	fellBack  func(lost, answers string)
	// last is which answered last, 0 for the server: the next connection begins
	// there, so that a lost master costs its time only once.
	last atomic.Int64
}

func (d *dialer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	if len(d.fallbacks) == 0 {
		return pki.Dial(ctx, address, d.config)
	}
	masters := append([]string{address}, d.fallbacks...)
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
	if errors.Is(first, context.DeadlineExceeded) { // on a slow link all are
		if conn, err := pki.Dial(ctx, address, d.config); err == nil {
			return conn, nil
		}
	}
	return nil, fmt.Errorf("%w; %w", first, errNoMaster)
}

func (d *dialer) try(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, masterPatience)
	defer cancel()
	return pki.Dial(ctx, address, d.config)
}

// lost reports whether nobody has answered, or a node of the cluster that is no master
// any more, rather than somebody wrong.
func lost(err error) bool {
	var op *net.OpError
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pki.ErrNotAMaster) || errors.As(err, &op) && op.Op == "dial"
}
