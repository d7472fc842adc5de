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
	// CookieName is the name of the session cookie. Its prefix restricts the cookie to one host and to TLS.
	CookieName = "__Host-piccolo"
	// ProofHeader must accompany the cookie. Where a browser cannot set headers, the query parameter "proof" replaces
	// it. Browsers send cookies to every port of a host, including those of apps, whereas page storage is specific to
	// one port.
	ProofHeader = "Piccolo-Proof"
	// TicketLifetime is how long a ticket can be used to move a session to another master.
	TicketLifetime = 3 * time.Minute
	// clockSlack is how far ahead the clock of the issuing master may be.
	clockSlack = 5 * time.Minute
	// cookieLifetime is longer than a session, so that an expired session can be distinguished from none.
	cookieLifetime = 7 * 24 * time.Hour
	// The contexts differ from those before format 6, so that a master that ignores sign-outs shares no session with
	// one that applies them.
	cookieContext, ticketContext = "revocable cookie", "revocable ticket"
)

// Sealer encrypts with a key shared by all masters. Open fails if the context differs from the one passed to Seal.
type Sealer interface {
	Seal(context, plain []byte) []byte
	Open(context, sealed []byte) ([]byte, error)
}

// Session is a credential that a browser holds for a limited time. The server checks on each request that the
// credential is valid and that the user has not signed out.
type Session struct {
	// ID is the same on all masters to which the session has moved. User is the name of its user or key.
	ID, User string
	Bearer   auth.Secret
	Until    time.Time
	// Proof is the value that a request must carry in addition to the cookie.
	Proof string
}

// Proves reports whether r carries the given proof.
func Proves(r *http.Request, proof string) bool {
	shown := cmp.Or(r.Header.Get(ProofHeader), r.URL.Query().Get("proof"))
	return shown != "" && subtle.ConstantTimeCompare([]byte(shown), []byte(proof)) == 1
}

// Sessions encrypts and decrypts cookies and tickets.
type Sessions struct {
	Sealer Sealer
	Now    func() time.Time
}

// sealed is the content of a cookie or ticket. Times are Unix seconds.
type sealed struct {
	ID     string `json:"i"`
	User   string `json:"n"`
	Bearer string `json:"b"`
	At     int64  `json:"a"`
	Until  int64  `json:"u"`
	Proof  string `json:"p"`
}

// Cookie returns the cookie that stores s in a browser.
func (k Sessions) Cookie(s Session) *http.Cookie {
	return cookie(k.seal(cookieContext, s), int(cookieLifetime.Seconds()))
}

// NoCookie returns a cookie that deletes the session cookie.
func NoCookie() *http.Cookie { return cookie("", -1) }

func cookie(value string, maxAge int) *http.Cookie {
	return &http.Cookie{
		Name:     CookieName,
		Value:    value,
		Path:     "/",
		MaxAge:   maxAge,
		Secure:   true,
		HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
	}
}

// Ticket returns a value that a page can present to another master to get a cookie for the same session.
func (k Sessions) Ticket(s Session) string { return k.seal(ticketContext, s) }

// OpenCookie returns the session in a cookie value. It fails if the session has expired.
func (k Sessions) OpenCookie(value string) (Session, error) {
	return k.open(cookieContext, value, auth.SessionLifetime)
}

// OpenTicket returns the session in a ticket. It fails if the session or the ticket has expired.
func (k Sessions) OpenTicket(ticket string) (Session, error) {
	return k.open(ticketContext, ticket, TicketLifetime)
}

func (k Sessions) seal(context string, s Session) string {
	content := sealed{s.ID, s.User, s.Bearer.Reveal(), k.Now().Unix(), s.Until.Unix(), s.Proof}
	plain, _ := json.Marshal(content) // cannot fail
	return base64.RawURLEncoding.EncodeToString(k.Sealer.Seal([]byte(context), plain))
}

func (k Sessions) open(context, text string, lifetime time.Duration) (Session, error) {
	var s sealed
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		b, err = k.Sealer.Open([]byte(context), b)
	}
	if err != nil || json.Unmarshal(b, &s) != nil {
		return Session{}, Ended("the session is not valid for this cluster or this version of Piccolo", "sign in again")
	}
	now := k.Now()
	at := time.Unix(s.At, 0)
	until := time.Unix(s.Until, 0).UTC()
	switch {
	case at.After(now.Add(clockSlack)):
		ahead := topology.Roughly(at.Sub(now))
		return Session{}, Ended("the session started "+ahead+" in the future: a master's clock is wrong",
			ClockHint(now))
	case !now.Before(until):
		return Session{}, Ended("the session expired "+topology.Roughly(now.Sub(until))+" ago", ClockHint(now))
	case now.After(at.Add(lifetime)):
		return Session{}, Ended("the session was not transferred to this master in time", ClockHint(now))
	}
	return Session{s.ID, s.User, auth.Secret(s.Bearer), until, s.Proof}, nil
}

// ClockHint returns the hint for an expiry that may have been caused by a wrong clock.
func ClockHint(now time.Time) string {
	return "sign in again; this master's clock reads " + now.UTC().Format("2006-01-02 15:04 UTC") + ": " +
		"if that is wrong, run `timedatectl` on the master"
}

// Ended returns the error for a session that is no longer valid. On page load, the console shows only messages that
// begin with "the session".
func Ended(message, hint string) error {
	return &api.Error{Kind: api.KindUnauthenticated, Message: message, Hint: hint, Err: auth.ErrUnauthenticated}
}
