package rest

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// serveConsole registers the console's static files, which are not part of the API.
func (h *Handler) serveConsole() {
	files := console.NewFiles(console.Options{CA: h.opts.CA, Masters: h.opts.Service.MasterOrigins})
	h.mux.Handle("GET "+console.Path, files)
	for _, pattern := range []string{"GET /{$}", "GET /ui"} {
		h.mux.Handle(pattern, http.RedirectHandler(console.Path, http.StatusFound))
	}
}

func (h *Handler) sessions() console.Sessions {
	return console.Sessions{Sealer: h.opts.Sealer, Now: h.opts.Service.Now}
}

// session returns the session in the request's cookie. It returns nil if there is no cookie, if the proof does not
// match, or if the request has a bearer token, which takes precedence.
func (h *Handler) session(r *http.Request) (*console.Session, error) {
	cookie, err := r.Cookie(console.CookieName)
	if err != nil || h.opts.Sealer == nil || len(r.Header.Values("Authorization")) > 0 {
		return nil, nil
	}
	s, err := h.sessions().OpenCookie(cookie.Value)
	if err != nil || !console.Proves(r, s.Proof) {
		return nil, err
	}
	return &s, nil
}

// holder authenticates the credential in s and returns its principal. It fails if the user has signed out.
func (h *Handler) holder(r *http.Request, s console.Session) (auth.Principal, error) {
	p, err := h.opts.Authenticate(api.WithOrigin(r.Context(), h.origin(r)), s.Bearer.Reveal())
	switch {
	case errors.Is(err, auth.ErrTokenExpired):
		return p, console.Ended("the session has ended: its token has expired", console.ClockHint(h.opts.Service.Now()))
	case errors.Is(err, auth.ErrUnauthenticated):
		return p, console.Ended("the session has ended: its token or user was removed, or the password was changed",
			"sign in again")
	case err != nil:
		return p, err
	}
	ended, err := h.opts.Service.Hooks.SignOuts.Ended(r.Context(), p.User(), s.ID, s.Until)
	if ended {
		return auth.Principal{}, console.Ended("the session has ended: its user has signed out", "sign in again")
	}
	return p, err
}

// openConsoleSession sets the console's cookie, which is valid for the whole API for 12 hours.
var openConsoleSession = op.Op[api.ConsoleSignIn, api.ConsoleSession]{
	ID: "openConsoleSession", Route: "POST " + console.SessionPath, Summary: "sign in to the console",
	ServedBy: op.AnyNode, Flags: op.Public | op.NoWait, Audit: op.Unaudited[api.ConsoleSignIn], // newSession audits
}

func (h *Handler) openSession(c call, r api.ConsoleSignIn) error {
	if h.opts.Sealer == nil {
		return api.Unavailablef("sign in: this node is not a master").WithHint("open the console on a master")
	}
	s, err := h.newSession(c, r)
	if err != nil {
		return err
	}
	if c.principal, err = h.holder(c.Request, s); err != nil {
		return err
	}
	s.ID = cmp.Or(s.ID, rand.Text()) // a ticket has one
	s.User = c.principal.User()
	s.Proof = rand.Text()
	http.SetCookie(c.w, h.sessions().Cookie(s))
	return h.answerSession(c, &s)
}

// newSession verifies the credential in r, which must contain exactly one.
func (h *Handler) newSession(c call, r api.ConsoleSignIn) (console.Session, error) {
	service := h.opts.Service
	isEmpty := func(s string) bool { return s == "" }
	switch given := slices.DeleteFunc([]string{r.Token, r.Ticket, r.Name + r.Password}, isEmpty); {
	case len(given) != 1:
		return console.Session{}, api.Invalidf("sign in: provide either a token, or a name and a password")
	case r.Ticket != "":
		return h.sessions().OpenTicket(r.Ticket)
	case r.Token == "":
		request := api.SignInRequest{Name: r.Name, Password: r.Password}
		s, err := api.SignIn.Run(c.Context(), service.Router, auth.Anonymous(), request)
		return console.Session{Bearer: auth.Secret(s.Token), Until: s.ExpiresAt}, err
	}
	token, err := auth.ParseAPIToken(r.Token)
	if err != nil {
		return console.Session{}, console.Ended(err.Error(), tokenHint)
	}
	p, err := h.opts.Authenticate(c.Context(), token.Reveal())
	switch {
	case errors.Is(err, auth.ErrTokenExpired):
		hint := strings.Replace(console.ClockHint(service.Now()), "again", "with another token", 1)
		return console.Session{}, console.Ended("the token has expired", hint)
	case errors.Is(err, auth.ErrUnauthenticated):
		return console.Session{}, console.Ended("unknown token: it was removed, or belongs to another cluster",
			tokenHint)
	case err != nil:
		return console.Session{}, err
	}
	service.RecordSignIn(c.Context(), p)
	return console.Session{
		Bearer: auth.Secret(token.Reveal()),
		Until:  service.Now().Add(auth.SessionLifetime).UTC().Truncate(time.Second),
	}, nil
}

const tokenHint = "run `sudo piccolo key create NAME --role admin` on a master to create an API key"

// getConsoleSession returns the caller and its permissions.
var getConsoleSession = op.Op[op.None, api.ConsoleSession]{
	ID: "getConsoleSession", Route: "GET " + console.SessionPath, Summary: "show the console session",
	Needs: auth.HealthRead, ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (h *Handler) showSession(c call, _ op.None) error {
	s, err := h.session(c.Request)
	if err != nil {
		return err
	}
	return h.answerSession(c, s)
}

func (h *Handler) answerSession(c call, s *console.Session) error {
	out, err := h.opts.Service.ConsoleSession(c.principal)
	if s != nil {
		out.ExpiresAt = s.Until
		out.Ticket = h.sessions().Ticket(*s)
		out.Proof = s.Proof
	}
	return answer(c, out, err)
}

// closeConsoleSession ends the session on all masters, and removes the cookie. It needs no authentication, so that it
// also works for an expired session.
var closeConsoleSession = op.Op[op.None, op.None]{
	ID: "closeConsoleSession", Route: "DELETE " + console.SessionPath, Summary: "sign out of the console",
	ServedBy: op.AnyNode, Flags: op.Public | op.NoWait, Audit: op.Unaudited[op.None],
}

func (h *Handler) closeSession(c call, _ op.None) error {
	http.SetCookie(c.w, console.NoCookie())
	s, _ := h.session(c.Request) // nil if it is not valid anyway
	if s == nil {
		return noContent(c, nil)
	}
	service := h.opts.Service
	p, err := h.holder(c.Request, *s)
	if errors.Is(err, auth.ErrUnauthenticated) { // it has already ended
		return noContent(c, nil)
	}
	if err == nil {
		defer service.RecordSignOut(c.Context(), p)
	}
	if err := service.Hooks.SignOuts.End(c.Context(), s.User, s.ID, s.Until); err != nil {
		node := service.Self.Status().Name
		h.opts.Logger.Warn("cannot store a sign-out yet", "user", s.User, "error", err)
		return api.Unavailablef("the session has ended only on %s so far: the cluster accepts no changes", node).
			WithHint("it ends on all masters as soon as that is possible; "+
				"if %s restarts before that, change the password or remove the key", node)
	}
	return noContent(c, nil)
}

// checkOrigin rejects cross-origin browser requests that change something or open a WebSocket.
func (h *Handler) checkOrigin(r *http.Request) error {
	if r.Header.Get("Upgrade") != "" { // check as a POST, because a GET would always pass
		r = &http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}
	}
	err := h.browser.Check(r)
	origin := r.Header.Get("Origin")
	if err == nil || h.opts.Service.Knowledge.Topology().Config.Trusts(origin) {
		return nil
	}
	return &api.Error{
		Kind:    api.KindDenied,
		Message: "cross-origin requests are not allowed",
		Err:     err,
		Hint: fmt.Sprintf("if %q is your reverse proxy, add it to trusted_origins with `piccolo topology apply`",
			topology.Shorten(origin)),
	}
}

// dropBrowserHeaders removes the cookie and origin headers from a request that has been checked and is being forwarded.
func dropBrowserHeaders(h http.Header) {
	for _, name := range []string{"Cookie", console.ProofHeader, "Origin", "Sec-Fetch-Site"} {
		h.Del(name)
	}
}
