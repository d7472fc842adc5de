package console

import (
	"cmp"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

const (
	// CookieName has the prefix with which a browser keeps a cookie to one host and to TLS.
	CookieName = "__Host-piccolo"
	// ProofHeader, or the parameter proof where a browser can set no header, goes with the cookie. A browser sends a
	// cookie to every port of its host, also to apps; what the page keeps stays with its own port.
	ProofHeader = "Piccolo-Proof"
	// TicketLifetime is how long a ticket takes a session to another master.
	TicketLifetime = 3 * time.Minute
	// clockSlack is by how much the clock of the master that has sealed something may be ahead.
	clockSlack = 5 * time.Minute
	// cookieLifetime outlasts the session, so that its end can be told apart from never having signed in.
	cookieLifetime = 7 * 24 * time.Hour
)

// Sealer encrypts with a key that all masters have. Open fails for another context.
type Sealer interface {
	Seal(context, plain []byte) []byte
	Open(context, sealed []byte) ([]byte, error)
}

// Session is a credential that a browser holds for a time. The credential is checked with each request, so that
// nothing is stored, and what revokes it ends the session.
type Session struct {
	Bearer auth.Secret
	Until  time.Time
	// Proof is what a request must have beside the cookie.
	Proof string
}

// Proves reports whether a request has this proof.
func Proves(r *http.Request, proof string) bool {
	shown := cmp.Or(r.Header.Get(ProofHeader), r.URL.Query().Get("proof"))
	return shown != "" && subtle.ConstantTimeCompare([]byte(shown), []byte(proof)) == 1
}

// Sessions seals and opens cookies and tickets.
type Sessions struct {
	Sealer Sealer
	Now    func() time.Time
}

// sealed is a cookie's or a ticket's content. Times are Unix seconds.
type sealed struct {
	Bearer string `json:"b"`
	At     int64  `json:"a"`
	Until  int64  `json:"u"`
	Proof  string `json:"p"`
}

// Cookie keeps s in a browser.
func (k Sessions) Cookie(s Session) *http.Cookie {
	return cookie(k.seal("cookie", s), int(cookieLifetime.Seconds()))
}

// NoCookie takes the cookie out of a browser.
func NoCookie() *http.Cookie { return cookie("", -1) }

func cookie(value string, maxAge int) *http.Cookie {
	return &http.Cookie{Name: CookieName, Value: value, Path: "/", MaxAge: maxAge, Secure: true, HttpOnly: true, SameSite: http.SameSiteStrictMode}
}

// Ticket is what a page shows to another master to get a cookie of the same session there.
func (k Sessions) Ticket(s Session) string { return k.seal("ticket", s) }

// OpenCookie returns the session of a cookie's value, unless it has ended.
func (k Sessions) OpenCookie(value string) (Session, error) {
	return k.open("cookie", value, auth.SessionLifetime)
}

// OpenTicket returns the session of a ticket, unless either has ended.
func (k Sessions) OpenTicket(ticket string) (Session, error) {
	return k.open("ticket", ticket, TicketLifetime)
}

func (k Sessions) seal(context string, s Session) string {
	plain, _ := json.Marshal(sealed{s.Bearer.Reveal(), k.Now().Unix(), s.Until.Unix(), s.Proof}) // plain values
	return base64.RawURLEncoding.EncodeToString(k.Sealer.Seal([]byte(context), plain))
}

func (k Sessions) open(context, text string, lifetime time.Duration) (Session, error) {
	var s sealed
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		b, err = k.Sealer.Open([]byte(context), b)
	}
	if err != nil || json.Unmarshal(b, &s) != nil {
		return Session{}, Ended("the session is not one of this cluster", "sign in again")
	}
	now, at, until := k.Now(), time.Unix(s.At, 0), time.Unix(s.Until, 0).UTC()
	switch {
	case at.After(now.Add(clockSlack)):
		return Session{}, Ended("the session began "+topology.Roughly(at.Sub(now))+" after this master's time: a clock is wrong", ClockHint(now))
	case !now.Before(until):
		return Session{}, Ended("the session ended "+topology.Roughly(now.Sub(until))+" ago", ClockHint(now))
	case now.After(at.Add(lifetime)):
		return Session{}, Ended("the session was not taken to this master in time", ClockHint(now))
	}
	return Session{auth.Secret(s.Bearer), until, s.Proof}, nil
}

// ClockHint is what to do about an end that only a wrong clock may have brought.
func ClockHint(now time.Time) string {
	return "sign in again; this master's clock says " + now.UTC().Format("2006-01-02 15:04 UTC") + ": if that is wrong, `timedatectl` on it tells why"
}

// Ended is the error of a session that opens nothing any more.
func Ended(message, hint string) error {
	return &api.Error{Kind: api.KindUnauthenticated, Message: message, Hint: hint, Err: auth.ErrUnauthenticated}
}
