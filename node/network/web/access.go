package web

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/crypto/bcrypt"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/workload"
)

const (
	// A client may send maxGuesses different wrong passwords for a user, and then one for each guessPause.
	maxGuesses = 10
	guessPause = 5 * time.Second
	// maxGuessers limits the guessers that a node remembers, separately for known and unknown users.
	maxGuessers = 1024
)

// admit reports whether a request meets a website's restrictions, and answers it if not.
func (s *Server) admit(w http.ResponseWriter, r *http.Request, site workload.Web, from origin) bool {
	allowed, _ := site.Access.Networks() // an invalid list allows no client
	if site.Access.AllowFrom != "" && (from.hidden || !contains(allowed, from.client)) {
		http.Error(w, "This website is not available from "+from.client.String()+".", http.StatusForbidden)
		return false
	}
	if site.Access.BasicAuth == "" {
		return true
	}
	s.mu.RLock()
	users := s.users[site.Access]
	s.mu.RUnlock()
	if users == nil {
		http.Error(w, "This node has not received the website's passwords yet.", http.StatusServiceUnavailable)
		return false
	}
	status := http.StatusUnauthorized
	if name, password, sent := r.BasicAuth(); sent {
		status = s.guard.check(r.Context(), guesserOf(from.client, site.Access, name), users[name], password)
	}
	switch status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="`+site.Host+site.Path+`", charset="UTF-8"`)
		http.Error(w, "This website requires a user name and password.", status)
	case http.StatusTooManyRequests:
		http.Error(w, "Too many wrong passwords. Try again in a minute.", status)
	}
	return status == http.StatusOK
}

func contains(networks []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(a) })
}

// user is one login of a website.
type user struct {
	// hash is from bcrypt, or nil if the secret has the password itself.
	hash []byte
	// known is the SHA-256 of the password. With a hash, the first login sets it, so that later requests are fast.
	known atomic.Pointer[[sha256.Size]byte]
}

func (u *user) knows(sum [sha256.Size]byte) bool {
	known := u.known.Load()
	return known != nil && subtle.ConstantTimeCompare(known[:], sum[:]) == 1
}

// guard verifies passwords, and limits the guesses and the CPU time that clients get.
type guard struct {
	hashing chan struct{} // capacity 1

	mu sync.Mutex
	// known and unknown are separate so that invented names cannot evict a user's entry.
	known, unknown *simplelru.LRU[guesser, *guesses]
}

func newGuard() *guard {
	known, _ := simplelru.NewLRU[guesser, *guesses](maxGuessers, nil) // the size is valid
	unknown, _ := simplelru.NewLRU[guesser, *guesses](maxGuessers, nil)
	return &guard{hashing: make(chan struct{}, 1), known: known, unknown: unknown}
}

// guesser identifies a client that logs in as one user of one version of a secret. Many people can share an address.
type guesser struct {
	network         netip.Prefix
	secret, version string
	user            [sha256.Size]byte // a hash, because the client chooses the name's length
}

func guesserOf(client netip.Addr, a workload.WebAccess, name string) guesser {
	network, _ := client.Prefix(min(client.BitLen(), 64)) // an IPv6 client can use any address of its network
	return guesser{
		network: network,
		secret:  a.BasicAuth,
		version: a.Version,
		user:    sha256.Sum256([]byte(name)),
	}
}

// guesses is the state of a guesser.
type guesses struct {
	mu   sync.Mutex
	left *rate.Limiter
	// wrong holds fingerprints of the latest wrong passwords. Repeating one, as a device with an old password does,
	// reveals nothing, and so is not counted.
	wrong []uint64
}

func (g *guard) guessesOf(who guesser, known bool) *guesses {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := g.unknown
	if known {
		all = g.known
	}
	found, ok := all.Get(who)
	if !ok {
		found = &guesses{left: rate.NewLimiter(rate.Every(guessPause), maxGuesses)}
		all.Add(who, found)
	}
	return found
}

// check returns the HTTP status for a password. u is nil for an unknown user.
func (g *guard) check(ctx context.Context, who guesser, u *user, password string) int {
	tried := g.guessesOf(who, u != nil)
	sum := sha256.Sum256([]byte(password))
	fingerprint := binary.BigEndian.Uint64(sum[:])
	tried.mu.Lock()
	defer tried.mu.Unlock()
	switch {
	case slices.Contains(tried.wrong, fingerprint):
		return http.StatusUnauthorized
	case tried.left.Tokens() < 1: // also for the right password, or guessing could continue
		return http.StatusTooManyRequests
	case u == nil:
	case u.knows(sum):
		return http.StatusOK
	case u.hash != nil:
		select {
		case g.hashing <- struct{}{}:
			defer func() { <-g.hashing }()
		case <-ctx.Done():
			return http.StatusTooManyRequests
		}
		if bcrypt.CompareHashAndPassword(u.hash, []byte(password)) == nil {
			u.known.Store(&sum)
			return http.StatusOK
		}
	}
	tried.left.Reserve()
	tried.wrong = append(tried.wrong[max(0, len(tried.wrong)+1-maxGuesses):], fingerprint)
	return http.StatusUnauthorized
}

// loadUsers fetches new and changed passwords, and reports whether any fetch failed. Unlike a certificate, a replaced
// password is not used in the meantime.
func (s *Server) loadUsers(ctx context.Context) (missing bool) {
	s.mu.RLock()
	routes := s.routes
	have := s.users
	s.mu.RUnlock()
	next := map[workload.WebAccess]map[string]*user{}
	for host, paths := range routes {
		for _, r := range paths {
			access := r.Web.Access
			next[access] = have[access]
			if access.BasicAuth == "" || next[access] != nil {
				continue
			}
			var err error
			if next[access], err = s.fetchUsers(ctx, access); err != nil {
				s.opts.Logger.Warn("website is closed until its passwords are available", "host", host, "error", err)
				missing = true
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users = next
	return missing
}

func (s *Server) fetchUsers(ctx context.Context, access workload.WebAccess) (map[string]*user, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	content, err := s.opts.Passwords(ctx, access)
	if err != nil {
		return nil, err
	}
	logins, err := workload.ParseWebLogins(content)
	if err != nil {
		return nil, err
	}
	users := map[string]*user{}
	for name, login := range logins {
		users[name] = new(user)
		if login.Hashed {
			users[name].hash = []byte(login.Password)
		} else {
			users[name].known.Store(new(sha256.Sum256([]byte(login.Password))))
		}
	}
	return users, nil
}
