package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
)

const (
	pemKey         = "PRIVATE KEY"
	pemCertificate = "CERTIFICATE"
)

// NodeID returns the node ID for a public key: "n-" followed by the first 12 hex digits of the SHA-256 of the
// DER-encoded SPKI. The key must be ECDSA P-256.
func NodeID(pub *ecdsa.PublicKey) (string, error) {
	if err := checkP256(pub); err != nil {
		return "", err
	}
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return "", fmt.Errorf("encode public key: %w", err)
	}
	sum := sha256.Sum256(der)
	return "n-" + hex.EncodeToString(sum[:6]), nil
}

func p256(pub any) (*ecdsa.PublicKey, error) {
	k, ok := pub.(*ecdsa.PublicKey)
	if !ok {
		return nil, fmt.Errorf("unsupported key type %T: must be ECDSA P-256", pub)
	}
	return k, checkP256(k)
}

func checkP256(k *ecdsa.PublicKey) error {
	if k == nil || k.Curve == nil {
		return errors.New("missing key: an ECDSA P-256 key is required")
	}
	if k.Curve != elliptic.P256() {
		return fmt.Errorf("unsupported curve %s: must be P-256", k.Curve.Params().Name)
	}
	return nil
}

func newKey() (*ecdsa.PrivateKey, error) {
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}

func encodeKey(k *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		return nil, fmt.Errorf("encode private key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: der}), nil
}

// parseKey never includes the input in its errors.
func parseKey(b []byte) (*ecdsa.PrivateKey, error) {
	block, rest := pem.Decode(b)
	if block == nil || block.Type != pemKey || len(rest) > 0 {
		return nil, fmt.Errorf("%w: expected one PEM block of type %q", ErrBadKey, pemKey)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%w: corrupt data", ErrBadKey)
	}
	k, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%w: unsupported key type %T: must be ECDSA P-256", ErrBadKey, parsed)
	}
	if err := checkP256(&k.PublicKey); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadKey, err)
	}
	return k, nil
}

// loadKey reads a private key from a file that only its owner can read.
func loadKey(path string) (*ecdsa.PrivateKey, error) {
	b, err := readPrivate(path)
	if err != nil {
		return nil, err
	}
	k, err := parseKey(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return k, nil
}
