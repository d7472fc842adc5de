package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"

	"piccolo.io/piccolo/topology"
)

const (
	// MinPassword is in characters, MaxPassword in bytes.
	MinPassword = 8
	MaxPassword = 256
	// These are OWASP's minimum argon2id parameters. A board can spare 19 MiB for one hash at a time.
	argonMemory, argonPasses = 19 << 10, 2
	argonPrefix              = "$argon2id$v=19$m=19456,t=2,p=1$"
)

// ValidatePassword rejects a password that is too short or too long. The error never quotes the password.
func ValidatePassword(p Secret) error {
	if utf8.RuneCountInString(p.Reveal()) < MinPassword || len(p) > MaxPassword {
		return topology.Invalidf("a password must have at least %d characters and at most %d bytes",
			MinPassword, MaxPassword)
	}
	return nil
}

// HashPassword returns the hash to store for a password, in the PHC string format.
func HashPassword(p Secret) string {
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	return hashPassword(p, salt)
}

func hashPassword(p Secret, salt []byte) string {
	key := argon2.IDKey([]byte(p), salt, argonPasses, argonMemory, 1, 32)
	return argonPrefix + base64.RawStdEncoding.EncodeToString(salt) + "$" + base64.RawStdEncoding.EncodeToString(key)
}

// HasPassword reports whether p is the user's password. It takes the same time for a user without a password and for
// the zero record.
func (u UserRecord) HasPassword(p Secret) bool {
	text, _, _ := strings.Cut(strings.TrimPrefix(u.Password, argonPrefix), "$")
	salt, _ := base64.RawStdEncoding.DecodeString(text) // an invalid salt produces a different hash
	return subtle.ConstantTimeCompare([]byte(hashPassword(p, salt)), []byte(u.Password)) == 1
}

// SessionLifetime is how long a password session is valid.
const SessionLifetime = 12 * time.Hour

// sessionPrefix starts a session token: pics.USER.END.SIGNATURE.
const sessionPrefix = "pics."

// Session returns a bearer token for the user. The token is signed with the password hash, so every master accepts it
// without storing anything, and a password change invalidates it.
func (u UserRecord) Session(until time.Time) Secret {
	head := sessionPrefix + u.Name + "." + strconv.FormatInt(until.Unix(), 10)
	mac := hmac.New(sha256.New, []byte(u.Password))
	mac.Write([]byte(head))
	return Secret(head + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil)))
}

// ParseSession returns the user and expiry claimed by a session token, without verifying them. ok is false for any
// other kind of token.
func ParseSession(bearer string) (user string, until time.Time, ok bool) {
	rest, ok := strings.CutPrefix(bearer, sessionPrefix)
	user, rest, _ = strings.Cut(rest, ".")
	end, _, _ := strings.Cut(rest, ".")
	seconds, err := strconv.ParseInt(end, 10, 64)
	return user, time.Unix(seconds, 0), ok && err == nil && topology.ValidateName(user) == nil
}

// CheckSession returns the user's principal if bearer is an unexpired session of that user. The zero record accepts no
// session.
func (u UserRecord) CheckSession(bearer string, now time.Time) (Principal, error) {
	_, until, ok := ParseSession(bearer)
	if !ok || u.Password == "" || !hmac.Equal([]byte(u.Session(until)), []byte(bearer)) || !now.Before(until) {
		return Principal{}, fmt.Errorf("%w: the session has ended: sign in again", ErrUnauthenticated)
	}
	return Holder(u.Name, u.Rights), nil
}
