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
	// backdate lets boards whose clock is a little behind accept a new
	// certificate at once. Short-lived certificates are backdated by less.
	backdate = time.Hour
	// caCommonName is the subject of every cluster's CA; the cluster's name is
	// its organisation.
	caCommonName = "piccolo cluster CA"
)

// CA is a cluster's certificate authority. Only masters have one. It is safe
// for concurrent use.
type CA struct {
	cert  *x509.Certificate
	key   *ecdsa.PrivateKey
	clock *Clock
}

// NewCA makes the authority of a new cluster: an ECDSA P-256 key and a
// certificate of 20 years, which begins at the last time that is proven where the
// clock is doubted. The name is one that topology.ValidateName accepts. A clock
// decades in the future is refused with ErrClock; one in the past is corrected by
// the Clock.
func NewCA(cluster string, clock *Clock) (*CA, error) {
	if err := topology.ValidateName(cluster); err != nil {
		return nil, fmt.Errorf("make certificate authority: cluster %w", err)
	}
	now := clock.Now()
	if !clock.plausible() {
		return nil, fmt.Errorf("make certificate authority: %w: it says %s; set the clock and try again", ErrClock, stamp(now))
	}
	key, err := newKey()
	if err != nil {
		return nil, fmt.Errorf("make certificate authority: %w", err)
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
		return nil, fmt.Errorf("make certificate authority: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("make certificate authority: %w", err)
	}
	clock.Raise(cert.NotBefore)
	return &CA{cert: cert, key: key, clock: clock}, nil
}

// LoadCA reads ca.crt and ca.key from a data directory. It fails where the key
// is open to others (ErrPermissions), damaged (ErrBadKey), or not the
// certificate's (ErrWrongKey).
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
		return nil, fmt.Errorf("load certificate authority: %s: %w (%s)", filepath.Join(dir, CACrtFile), ErrWrongKey, keyPath)
	}
	clock.Raise(cert.NotBefore)
	return &CA{cert: cert, key: key, clock: clock}, nil
}

// Save writes ca.key and ca.crt (0600 both) into a data directory. An existing
// authority with another key is never overwritten: fs.ErrExist.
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

// Certificate is the CA's own certificate. It must not be changed.
func (ca *CA) Certificate() *x509.Certificate { return ca.cert }

// PEM is the CA's own certificate as a PEM block.
func (ca *CA) PEM() []byte { return encodePEM(ca.cert) }

// Cluster is the name under which the CA was made.
func (ca *CA) Cluster() string { return ca.cert.Subject.Organization[0] }

// Fingerprint is what tokens carry to pin this authority.
func (ca *CA) Fingerprint() string { return Fingerprint(ca.cert) }

// Fingerprint is the first 16 bytes of the SHA-256 of a CA's certificate in
// DER, as 32 hex digits.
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

// parseChain reads PEM certificates: at least one, at most four, nothing else.
func parseChain(b []byte) ([]*x509.Certificate, error) {
	const most = 4
	if len(b) > maxPEMFile {
		return nil, fmt.Errorf("%w: %d bytes are too many", ErrBadCertificate, len(b))
	}
	var certs []*x509.Certificate
	for rest := bytes.TrimSpace(b); len(rest) > 0; rest = bytes.TrimSpace(rest) {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil || block.Type != pemCertificate || len(certs) == most {
			return nil, fmt.Errorf("%w: 1 to %d PEM blocks of type %q are expected", ErrBadCertificate, most, pemCertificate)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrBadCertificate, err)
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("%w: it is empty", ErrBadCertificate)
	}
	return certs, nil
}

// ParseCACertificate reads the PEM of a cluster's CA certificate.
func ParseCACertificate(b []byte) (*x509.Certificate, error) {
	certs, err := parseChain(b)
	if err != nil {
		return nil, fmt.Errorf("read CA certificate: %w", err)
	}
	if len(certs) != 1 {
		return nil, fmt.Errorf("read CA certificate: %w: there are %d, one is expected", ErrBadCertificate, len(certs))
	}
	if err := checkCA(certs[0]); err != nil {
		return nil, fmt.Errorf("read CA certificate: %w", err)
	}
	return certs[0], nil
}

// checkCA accepts what NewCA makes.
func checkCA(cert *x509.Certificate) error {
	if !cert.IsCA || !cert.BasicConstraintsValid || len(cert.Subject.Organization) != 1 ||
		topology.ValidateName(cert.Subject.Organization[0]) != nil || cert.Subject.CommonName != caCommonName {
		return fmt.Errorf("%w: it is not a cluster's certificate authority", ErrBadCertificate)
	}
	if _, err := p256(cert.PublicKey); err != nil {
		return fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	if err := cert.CheckSignatureFrom(cert); err != nil {
		return fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	return nil
}

// verifyIssued checks that ca signed leaf for what its role needs, at whatever
// time, and returns whom it names.
func verifyIssued(leaf, ca *x509.Certificate) (Peer, error) {
	peer, err := CertificatePeer(leaf)
	if err != nil {
		return Peer{}, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	// The time is judged by checkTime, which can tell a wrong clock from an
	// expired certificate; here it must only not stand in the way.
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

// checkTime judges a certificate that is known to be genuine and was in use
// just now. Before its start the clock is wrong, because the CA has signed it
// already. After its end it has expired; where the clock is further past the
// end than the certificate was ever valid, the clock is the likelier culprit,
// since a running master renews at two thirds.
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
	return fmt.Errorf("%w: it ended at %s, and this machine's clock says %s", ErrExpired, stamp(leaf.NotAfter), stamp(now))
}
