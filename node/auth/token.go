package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// Kind is a token's prefix, which encodes its purpose and version.
type Kind string

const (
	// KindJoin lets a machine join the cluster.
	KindJoin Kind = "pic1"
	// KindAPI lets an administrator use the API.
	KindAPI Kind = "pica"
)

// what returns the name of the kind for messages.
func (k Kind) what() string {
	if k == KindAPI {
		return "API key"
	}
	return "join token"
}

func (k Kind) article() string {
	if k == KindAPI {
		return "an " + k.what()
	}
	return "a " + k.what()
}

const (
	fingerprintLength = 32
	idLength          = 10
	secretLength      = 56
	tokenLength       = 4 + 1 + fingerprintLength + 1 + idLength + 1 + secretLength
	// maxTokenInput limits the input to the parser, including surrounding quotes and spaces.
	maxTokenInput = 512
	randomBytes   = 32
	checkBytes    = 3
)

// Errors for a malformed token. Every parse error also matches ErrBadToken.
var (
	ErrBadToken        = errors.New("not a valid token")
	ErrTokenEmpty      = errors.New("token is empty")
	ErrTokenTooLong    = errors.New("token is too long")
	ErrTokenTruncated  = errors.New("token is incomplete")
	ErrTokenPrefix     = errors.New("not a piccolo token")
	ErrTokenKind       = errors.New("wrong kind of token")
	ErrTokenCharacters = errors.New("token contains invalid characters")
	ErrTokenMistyped   = errors.New("checksum mismatch")
)

// Lowercase base32 needs no escaping in a shell or URL, and a double click selects all of it. 35 bytes encode to
// exactly 56 characters, so each secret has only one encoding.
var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

var (
	fingerprintPattern = lean.Regexp(`^[0-9a-f]{32}$`)
	idPattern          = lean.Regexp(`^[a-z2-7]{10}$`)
	tokenCharacters    = lean.Regexp(`^[a-z0-9.]*$`)
	tokenInText        = lean.Regexp(`([0-9a-f]{32}\.[a-z2-7]{10}\.)[a-z2-7]+`)
)

// Redact hides the secret part of every token in text.
func Redact(text string) string { return tokenInText.ReplaceAllString(text, "${1}"+redacted) }

// Token is a parsed or new token: <kind>.<fingerprint>.<id>.<secret>.
type Token struct {
	Kind Kind
	// Fingerprint pins the cluster's CA: 32 hex digits, see pki.Fingerprint.
	Fingerprint string
	// ID identifies the token's record on the masters. It is not secret.
	ID string
	// Secret is 256 random bits plus a checksum over the whole token, which distinguishes a mistyped token from an
	// unknown one.
	Secret Secret
}

// Reveal returns the full token, including its secret.
func (t Token) Reveal() string {
	return t.head() + "." + t.Secret.Reveal()
}

func (t Token) head() string { return string(t.Kind) + "." + t.Fingerprint + "." + t.ID }

// String returns the token without its secret.
func (t Token) String() string { return t.head() + "." + redacted }

// LogValue returns the token without its secret.
func (t Token) LogValue() slog.Value { return slog.StringValue(t.String()) }

func newToken(kind Kind, fingerprint string) (Token, error) {
	if !fingerprintPattern.MatchString(fingerprint) {
		return Token{}, fmt.Errorf("option Fingerprint %.40q is not 32 hex digits", fingerprint)
	}
	id := make([]byte, 7)
	raw := make([]byte, randomBytes, randomBytes+checkBytes)
	_, _ = rand.Read(id) // never fails
	_, _ = rand.Read(raw)
	t := Token{Kind: kind, Fingerprint: fingerprint, ID: encoding.EncodeToString(id)[:idLength]}
	t.Secret = Secret(encoding.EncodeToString(append(raw, t.checkSum(raw)...)))
	return t, nil
}

func (t Token) checkSum(raw []byte) []byte {
	h := sha256.New()
	h.Write([]byte(t.head()))
	h.Write(raw)
	return h.Sum(nil)[:checkBytes]
}

// ParseJoinToken parses a join token, ignoring surrounding spaces and quotes. The error never quotes the input, and
// matches both ErrBadToken and a more specific cause.
func ParseJoinToken(s string) (Token, error) { return parseToken(s, KindJoin) }

// ParseAPIToken is like ParseJoinToken for an API key.
func ParseAPIToken(s string) (Token, error) { return parseToken(s, KindAPI) }

func parseToken(s string, want Kind) (Token, error) {
	t, err := splitToken(s, want)
	if err != nil {
		return Token{}, fmt.Errorf("read %s: %w: %w", want.what(), ErrBadToken, err)
	}
	return t, nil
}

func splitToken(s string, want Kind) (Token, error) {
	if len(s) > maxTokenInput {
		return Token{}, fmt.Errorf("%w: %d bytes, expected %d", ErrTokenTooLong, len(s), tokenLength)
	}
	s = strings.Trim(textfile.Decode(s), " \t\r\n\v\f\u00a0\"'`“”‘’")
	if s == "" {
		return Token{}, fmt.Errorf("%w: create one with `piccolo token create` on a master", ErrTokenEmpty)
	}
	if err := checkKind(s, want); err != nil {
		return Token{}, err
	}
	if i := strings.IndexAny(s, " \t\r\n"); i >= 0 {
		return Token{}, fmt.Errorf("%w: space or line break at position %d (was it split across lines?)",
			ErrTokenCharacters, i+1)
	}
	if !tokenCharacters.MatchString(s) {
		return Token{}, fmt.Errorf("%w: only a-z, 0-9 and '.' are allowed", ErrTokenCharacters)
	}
	if len(s) > tokenLength {
		return Token{}, fmt.Errorf("%w: %d characters, expected %d", ErrTokenTooLong, len(s), tokenLength)
	}
	return checkParts(s, want)
}

func checkKind(s string, want Kind) error {
	prefix, _, dotted := strings.Cut(s, ".")
	other := KindAPI
	if want == KindAPI {
		other = KindJoin
	}
	switch {
	case prefix == string(want):
		return nil
	case prefix == string(other):
		return fmt.Errorf("%w: got %s, expected %s, which starts with %q",
			ErrTokenKind, other.article(), want.article(), string(want)+".")
	case !dotted && strings.HasPrefix(string(want), s):
		return fmt.Errorf("%w: only the prefix is present", ErrTokenTruncated)
	}
	return fmt.Errorf("%w: %s starts with %q", ErrTokenPrefix, want.article(), string(want)+".")
}

func checkParts(s string, want Kind) (Token, error) {
	parts := strings.Split(s, ".")
	if len(s) < tokenLength || len(parts) < 4 {
		return Token{}, fmt.Errorf("%w: got %d of %d characters", ErrTokenTruncated, len(s), tokenLength)
	}
	if len(parts) > 4 || !fingerprintPattern.MatchString(parts[1]) || !idPattern.MatchString(parts[2]) {
		return Token{}, fmt.Errorf("%w: expected KIND.FINGERPRINT.ID.SECRET", ErrTokenCharacters)
	}
	t := Token{Kind: want, Fingerprint: parts[1], ID: parts[2], Secret: Secret(parts[3])}
	raw, err := encoding.DecodeString(parts[3])
	if err != nil || len(raw) != randomBytes+checkBytes {
		return Token{}, fmt.Errorf("%w: only a-z and 2-7 are allowed in the last part", ErrTokenCharacters)
	}
	if string(t.checkSum(raw[:randomBytes])) != string(raw[randomBytes:]) {
		return Token{}, fmt.Errorf("%w: the token was mistyped or corrupted", ErrTokenMistyped)
	}
	return t, nil
}
