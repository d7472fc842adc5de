package auth

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
)

// redacted is printed in place of a secret.
const redacted = "[secret]"

// Secret is a string that must not appear in logs, errors or responses. Printing or encoding it yields "[secret]"; only
// Reveal returns the text.
type Secret string

// Reveal returns the plain text.
func (s Secret) Reveal() string { return string(s) }

// String hides the text.
func (s Secret) String() string { return redacted }

// Format hides the text from every verb of fmt.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// LogValue hides the text from slog.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalText hides the text from JSON, YAML and similar encoders. To store a secret in a file, write the result of
// Reveal.
func (s Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// HashSecret returns the SHA-256 of a secret in hex, for storage. That is safe for token secrets, whose 256 random bits
// cannot be brute-forced. Use HashPassword for passwords.
func HashSecret(s Secret) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}

// Verify reports whether hash matches s, in constant time. An empty or malformed hash matches no secret.
func Verify(hash string, s Secret) bool {
	return subtle.ConstantTimeCompare([]byte(hash), []byte(HashSecret(s))) == 1
}
