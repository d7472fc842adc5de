package web

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// This file implements forward_auth, with the protocol of Traefik and Caddy: the login service gets each request's
// headers in a GET request. A 2xx status admits the request, and any other response goes to the client.

const (
	// loginTimeout limits the exchange with the login service. It includes the dialTimeout.
	loginTimeout = 15 * time.Second
	// maxLoginBody is how much of an approval's body is read, so that its connection can be used again.
	maxLoginBody = 4 << 10
)

// errAdmitted keeps the login service's approval from being sent to the client.
var errAdmitted = errors.New("the login service has admitted the request")

// askLogin reports whether the route's login service admits a request, and answers the request if not. It stores the
// user's identity in routed.
func (s *Server) askLogin(w http.ResponseWriter, r *http.Request, routed *request) (admitted bool) {
	login, has := routed.route.Web.Login("")
	if !has {
		return true
	}
	// The login service may exempt a path such as /public, and read /public/../admin as a part of it.
	if readPath(r.URL.EscapedPath()).climbs {
		refuseSpelling(w)
		return false
	}
	question := *routed
	question.route = routed.route.toLogin()
	question.asksFor = &routed.route
	ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), target{}, &question), loginTimeout)
	defer cancel()

	proxy := *s.loginProxy
	proxy.ModifyResponse = func(answer *http.Response) error {
		if answer.StatusCode < http.StatusOK {
			return fmt.Errorf("unexpected status %d", answer.StatusCode)
		}
		if answer.StatusCode >= http.StatusMultipleChoices {
			return nil
		}
		_, _ = io.CopyN(io.Discard, answer.Body, maxLoginBody)
		routed.identity = http.Header{}
		for _, name := range routed.route.Web.Access.ForwardAuth.HeaderNames() {
			routed.identity[http.CanonicalHeaderKey(name)] = answer.Header.Values(name)
		}
		for _, cookie := range answer.Header.Values("Set-Cookie") { // the session may have been renewed
			w.Header().Add("Set-Cookie", cookie)
		}
		return errAdmitted
	}
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
		if admitted = errors.Is(err, errAdmitted); admitted {
			return
		}
		s.opts.Logger.Debug("cannot ask the login service", "host", routed.host, "error", err)
		http.Error(w, "This website is closed because its login service is not responding. "+
			"Run `piccolo status` for details.", http.StatusServiceUnavailable)
	}
	proxy.Rewrite = func(p *httputil.ProxyRequest) { describe(p.Out.Header, r, routed) }
	proxy.ServeHTTP(w, loginRequest(ctx, login.URL, r.Header))
	return admitted
}

// toLogin returns the route to the login service of r.
func (r Route) toLogin() Route {
	login, _ := r.Web.Login("")
	return Route{To: r.Login, From: r.From, Web: workload.Web{TLS: login.URL.Scheme == "https"}}
}

// loginRequest returns a request without a body that has a client's headers.
func loginRequest(ctx context.Context, address url.URL, sent http.Header) *http.Request {
	r := &http.Request{Method: http.MethodGet, URL: &address, Host: address.Host, Header: sent.Clone()}
	// These are about the client's body or the website's page. The content type would also select gRPC.
	removeHeaders(r.Header, "Upgrade", "Expect", "Content-*", "Range", "If-*")
	return r.WithContext(ctx)
}

// describe sets the headers from which the login service learns about the request r. It removes every other header
// from which a login service might read another URL, method or user.
func describe(h http.Header, r *http.Request, routed *request) {
	removeHeaders(h, routed.identityHeaders...)
	removeHeaders(h, "X-Forwarded-*", "X-Original-*", "X-Rewrite-Url", "X-Real-Ip")
	from := routed.from
	from.host = routed.hostForLogin()
	from.setHeaders(h)
	h.Set("X-Forwarded-Method", r.Method)
	h.Set("X-Forwarded-Uri", r.URL.RequestURI())
}

// hostForLogin returns the host whose rules the login service applies. A trusted proxy may state its port, but no other
// name: many proxies pass on a client's X-Forwarded-Host, which could name a website that admits everyone.
func (r *request) hostForLogin() string {
	if name, stated := splitHost(r.from.host); name == r.host {
		return stated
	}
	return r.hostHeader
}

// identityHeadersOf returns the headers that no client of a host may send, or nil if the host has no login service.
// They apply to all its paths, because the services of one host often run the same program.
func identityHeadersOf(routes []Route) (names []string) {
	if !slices.ContainsFunc(routes, func(r Route) bool { return r.Web.Access.Forwards() }) {
		return nil
	}
	// A service may trust the headers of a well-known login service even if the Compose file does not list them.
	names = []string{
		"Remote-User", "Remote-Groups", "Remote-Email", "Remote-Name", "Remote-Sub",
		"X-Forwarded-User", "X-Forwarded-Groups", "X-Forwarded-Email", "X-Forwarded-Preferred-Username",
		"X-Forwarded-Access-Token", "X-Auth-Request-*", "X-Authentik-*", "X-Webauth-*", "X-Remote-User",
	}
	for _, r := range routes {
		names = append(names, r.Web.Access.ForwardAuth.HeaderNames()...)
	}
	// A credential is not a claim: the login service and the host's other services need it, and verify it.
	return slices.DeleteFunc(names, func(name string) bool { return matchesHeader(name, "Authorization") })
}

// removeHeaders removes the headers that match a name, or a prefix followed by *. It ignores case and the kind of
// punctuation, because CGI and PHP give Remote-User, Remote_User and Remote.User the same variable.
func removeHeaders(h http.Header, patterns ...string) {
	for sent := range h {
		if slices.ContainsFunc(patterns, func(pattern string) bool { return matchesHeader(sent, pattern) }) {
			delete(h, sent)
		}
	}
}

func matchesHeader(name, pattern string) bool {
	pattern, isPrefix := strings.CutSuffix(pattern, "*")
	if len(name) < len(pattern) || len(name) > len(pattern) && !isPrefix {
		return false
	}
	for i := range len(pattern) {
		if foldHeaderByte(name[i]) != foldHeaderByte(pattern[i]) {
			return false
		}
	}
	return true
}

func foldHeaderByte(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		return c
	}
	return '-'
}
