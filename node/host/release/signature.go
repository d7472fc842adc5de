package release

import (
	"errors"
	"fmt"
	"strings"

	"aead.dev/minisign"
)

const byteOrderMark = "\ufeff"

var (
	// ErrUntrusted means that none of the given keys has made the signature.
	ErrUntrusted = errors.New("the release is signed with a key that is not trusted")
	// ErrSignature means that the signature is missing or damaged, or that the manifest was changed.
	ErrSignature = errors.New("the signature of the release is not valid")
)

// Verify returns the manifest if one of the keys has signed exactly these bytes.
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

// ParseKey reads a public key of minisign, the file or its last line, and returns that line.
func ParseKey(text string) (string, error) {
	key, err := publicKey(text)
	if err != nil {
		return "", err
	}
	return key.String(), nil
}

// KeyID is the name that minisign shows for a public key, and empty for what is no key.
func KeyID(key string) string {
	k, err := publicKey(key)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%016X", k.ID())
}

// publicKey never repeats the text in an error: it may be a private key.
func publicKey(text string) (key minisign.PublicKey, err error) {
	line := strings.TrimSpace(strings.TrimPrefix(text, byteOrderMark))
	if strings.HasPrefix(line, "untrusted comment:") {
		_, line, _ = strings.Cut(line, "\n")
	}
	line = strings.TrimSpace(line)
	if strings.Contains(line, "\n") || key.UnmarshalText([]byte(line)) != nil {
		return key, errors.New("this is not a public key of minisign: give the .pub file, or its line of 56 characters that begins with RW")
	}
	return key, nil
}
