package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	caLifetime = 20 * 365 * 24 * time.Hour
	// backdate lets boards whose clock is slightly behind accept a new certificate immediately. Short-lived
	// certificates are backdated by less.
	backdate = time.Hour
	// caCommonName is the common name of every cluster's CA. The organization is the cluster name.
	caCommonName = "piccolo cluster CA"
)

// CA is a cluster's certificate authority. It exists only on masters and is safe for concurrent use.
type CA struct {
	cert  *x509.Certificate
	key   *ecdsa.PrivateKey
	clock *Clock
}

// NewCA creates the CA of a new cluster: an ECDSA P-256 key and a certificate valid for 20 years. If the system clock
// is suspect, the validity starts at the last proven time. The cluster name must pass topology.ValidateName. NewCA
// returns ErrClock if the clock is decades in the future; Clock corrects a clock that is in the past.
func NewCA(cluster string, clock *Clock) (*CA, error) {
	if err := topology.ValidateName(cluster); err != nil {
		return nil, fmt.Errorf("create certificate authority: cluster %w", err)
	}
	now := clock.Now()
	if !clock.plausible() {
		return nil, fmt.Errorf("create certificate authority: %w: it reads %s; set the clock and try again",
			ErrClock, stamp(now))
	}
	key, err := newKey()
	if err != nil {
		return nil, fmt.Errorf("create certificate authority: %w", err)
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: caCommonName, Organization: []string{cluster}},
		NotBefore:             clock.issueFrom().Add(-backdate),
		NotAfter:              now.Add(caLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("create certificate authority: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("create certificate authority: %w", err)
	}
	clock.Raise(cert.NotBefore)
	return &CA{cert: cert, key: key, clock: clock}, nil
}

// LoadCA reads ca.crt and ca.key from a data directory. It fails if the key is accessible to other users
// (ErrPermissions), is corrupt (ErrBadKey) or does not match the certificate (ErrWrongKey).
func LoadCA(dir string, clock *Clock) (*CA, error) {
	cert, err := loadCACertificate(filepath.Join(dir, CACrtFile))
	if err != nil {
		return nil, fmt.Errorf("load certificate authority: %w", err)
	}
	keyPath := filepath.Join(dir, CAKeyFile)
	key, err := loadKey(keyPath)
	if err != nil {
		return nil, fmt.Errorf("load certificate authority: %w", err)
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, fmt.Errorf("load certificate authority: %s: %w (%s)",
			filepath.Join(dir, CACrtFile), ErrWrongKey, keyPath)
	}
	clock.Raise(cert.NotBefore)
	return &CA{cert: cert, key: key, clock: clock}, nil
}

// Save writes ca.key and ca.crt to a data directory with mode 0600. It returns fs.ErrExist rather than overwrite a CA
// with a different key.
func (ca *CA) Save(dir string) error {
	keyPath := filepath.Join(dir, CAKeyFile)
	if _, err := os.Lstat(keyPath); err == nil {
		old, err := loadKey(keyPath)
		if err != nil || !old.Equal(ca.key) {
			return fmt.Errorf("save certificate authority: %s: %w", keyPath, fs.ErrExist)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("save certificate authority: %w", err)
	}
	key, err := encodeKey(ca.key)
	if err != nil {
		return fmt.Errorf("save certificate authority: %w", err)
	}
	if err := writeFile(keyPath, key); err != nil {
		return fmt.Errorf("save certificate authority: %w", err)
	}
	if err := writeFile(filepath.Join(dir, CACrtFile), ca.PEM()); err != nil {
		return fmt.Errorf("save certificate authority: %w", err)
	}
	return nil
}

// Certificate returns the CA certificate. The caller must not modify it.
func (ca *CA) Certificate() *x509.Certificate { return ca.cert }

// PEM returns the CA certificate as a PEM block.
func (ca *CA) PEM() []byte { return encodePEM(ca.cert) }

// Cluster returns the cluster name that the CA was created with.
func (ca *CA) Cluster() string { return ca.cert.Subject.Organization[0] }

// Fingerprint returns the fingerprint that tokens use to pin this CA.
func (ca *CA) Fingerprint() string { return Fingerprint(ca.cert) }

// Fingerprint returns the first 16 bytes of the SHA-256 of a DER-encoded CA certificate, as 32 hex digits.
func Fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:16])
}

func encodePEM(certs ...*x509.Certificate) []byte {
	var out []byte
	for _, c := range certs {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: pemCertificate, Bytes: c.Raw})...)
	}
	return out
}

// parseChain parses one to four PEM certificates and rejects any other content.
func parseChain(b []byte) ([]*x509.Certificate, error) {
	const most = 4
	if len(b) > maxPEMFile {
		return nil, fmt.Errorf("%w: too large (%d bytes)", ErrBadCertificate, len(b))
	}
	var certs []*x509.Certificate
	for rest := bytes.TrimSpace(b); len(rest) > 0; rest = bytes.TrimSpace(rest) {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil || block.Type != pemCertificate || len(certs) == most {
			return nil, fmt.Errorf("%w: expected 1 to %d PEM blocks of type %q",
				ErrBadCertificate, most, pemCertificate)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrBadCertificate, err)
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("%w: empty input", ErrBadCertificate)
	}
	return certs, nil
}

// ParseCACertificate parses a cluster's PEM-encoded CA certificate.
func ParseCACertificate(b []byte) (*x509.Certificate, error) {
	certs, err := parseChain(b)
	if err != nil {
		return nil, fmt.Errorf("read CA certificate: %w", err)
	}
	if len(certs) != 1 {
		return nil, fmt.Errorf("read CA certificate: %w: expected one certificate, got %d",
			ErrBadCertificate, len(certs))
	}
	if err := checkCA(certs[0]); err != nil {
		return nil, fmt.Errorf("read CA certificate: %w", err)
	}
	return certs[0], nil
}

// checkCA verifies that cert has the form that NewCA produces.
func checkCA(cert *x509.Certificate) error {
	isCA := cert.IsCA && cert.BasicConstraintsValid
	organization := cert.Subject.Organization
	namesCluster := len(organization) == 1 && topology.ValidateName(organization[0]) == nil
	if !isCA || !namesCluster || cert.Subject.CommonName != caCommonName {
		return fmt.Errorf("%w: not a cluster CA certificate", ErrBadCertificate)
	}
	if _, err := p256(cert.PublicKey); err != nil {
		return fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	if err := cert.CheckSignatureFrom(cert); err != nil {
		return fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	return nil
}

// verifyIssued verifies that ca signed leaf with the key usages of its role, and returns the peer that leaf names. It
// ignores the current time.
func verifyIssued(leaf, ca *x509.Certificate) (Peer, error) {
	peer, err := CertificatePeer(leaf)
	if err != nil {
		return Peer{}, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	// Verify at a time when both certificates are valid. checkTime checks the real time, because it can distinguish a
	// wrong clock from an expired certificate.
	at := leaf.NotBefore
	if at.Before(ca.NotBefore) {
		at = ca.NotBefore
	}
	for _, usage := range usages(peer.Role) {
		_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage}})
		if err != nil {
			return Peer{}, fmt.Errorf("node %s of cluster %s: %w: %w", peer.ID, peer.Cluster, ErrOtherCluster, err)
		}
	}
	if peer.Cluster != ca.Subject.Organization[0] {
		return Peer{}, fmt.Errorf("node %s of cluster %s: %w", peer.ID, peer.Cluster, ErrOtherCluster)
	}
	return peer, nil
}

// checkTime checks the validity period of a verified certificate that a peer has just presented. A time before
// NotBefore means that the local clock is wrong, because the CA has already signed the certificate. A time after
// NotAfter means that the certificate has expired, unless it is late by more than the certificate's whole lifetime.
// Then a wrong clock is more likely, since a running master renews after two thirds of the lifetime.
func checkTime(leaf *x509.Certificate, now time.Time) error {
	clock := &ClockError{Now: now, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}
	past := now.Sub(leaf.NotAfter)
	switch {
	case now.Before(leaf.NotBefore):
		return clock
	case past <= 0:
		return nil
	case past > leaf.NotAfter.Sub(leaf.NotBefore) && past > 24*time.Hour:
		return clock
	}
	return fmt.Errorf("%w: valid until %s, but this machine's clock reads %s",
		ErrExpired, stamp(leaf.NotAfter), stamp(now))
}
