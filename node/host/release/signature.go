package release

import (
	"errors"
	"fmt"
	"strings"

	"aead.dev/minisign"

	"piccolo.io/piccolo/topology/textfile"
)

var (
	// ErrUntrusted means that the signature was not made with any of the given keys.
	ErrUntrusted = errors.New("the release is signed with an untrusted key")
	// ErrSignature means that the signature is missing or corrupt, or that the manifest was modified.
	ErrSignature = errors.New("invalid release signature")
)

// Verify parses and returns the manifest if it has a valid signature from one of the keys.
func Verify(manifest, signature []byte, keys []string) (Manifest, error) {
	if len(signature) == 0 {
		return Manifest{}, fmt.Errorf("%w: %s is missing; copy the whole release", ErrSignature, SignatureFile)
	}
	var s minisign.Signature
	if s.UnmarshalText(signature) != nil {
		return Manifest{}, fmt.Errorf("%w: %s is damaged; copy the release again", ErrSignature, SignatureFile)
	}
	err := fmt.Errorf("%w: %016X", ErrUntrusted, s.KeyID)
	for _, text := range keys {
		key, bad := publicKey(text)
		if bad != nil || key.ID() != s.KeyID {
			continue
		}
		if minisign.Verify(key, manifest, signature) {
			return Parse(manifest)
		}
		err = fmt.Errorf("%w: %s was changed after it was signed; copy the release again", ErrSignature, ManifestFile)
	}
	return Manifest{}, err
}

// ParseKey parses a minisign public key, given as the whole file or its last line, and returns that line.
func ParseKey(text string) (string, error) {
	key, err := publicKey(text)
	if err != nil {
		return "", err
	}
	return key.String(), nil
}

// KeyID returns the ID that minisign shows for a public key, or "" if the key is invalid.
func KeyID(key string) string {
	k, err := publicKey(key)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%016X", k.ID())
}

// publicKey parses a public key. Its errors never quote text, which may be a private key.
func publicKey(text string) (key minisign.PublicKey, err error) {
	line := strings.TrimSpace(textfile.Decode(text))
	if strings.HasPrefix(line, "untrusted comment:") {
		_, line, _ = strings.Cut(line, "\n")
	}
	line = strings.TrimSpace(line)
	if strings.Contains(line, "\n") || key.UnmarshalText([]byte(line)) != nil {
		return key, errors.New("invalid minisign public key: specify the .pub file, " +
			"or its 56-character line that starts with RW")
	}
	return key, nil
}
