package pki

import (
	"crypto/ecdsa"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
)

// Identity holds a node's key and, once the node has joined, its certificate and the CA certificate. They are stored in
// a data directory as node.key, node.crt and ca.crt, with mode 0600. Identity is safe for concurrent use within one
// process; the data directory lock excludes other processes.
type Identity struct {
	dir string
	key *ecdsa.PrivateKey
	id  string

	mu   sync.Mutex
	leaf *x509.Certificate
	ca   *x509.Certificate
	// unsaved is the error from writing leaf to node.crt, if any.
	unsaved error
}

// CreateKey generates a node key in a data directory. It returns fs.ErrExist if the directory already has one.
func CreateKey(dir string) (*Identity, error) {
	path := filepath.Join(dir, NodeKeyFile)
	if _, err := os.Lstat(path); err == nil {
		return nil, fmt.Errorf("create node key %s: %w", path, fs.ErrExist)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("create node key: %w", err)
	}
	key, err := newKey()
	if err != nil {
		return nil, fmt.Errorf("create node key: %w", err)
	}
	b, err := encodeKey(key)
	if err != nil {
		return nil, fmt.Errorf("create node key: %w", err)
	}
	if err := writeFile(path, b); err != nil {
		return nil, fmt.Errorf("create node key: %w", err)
	}
	return newIdentity(dir, key)
}

// LoadIdentity reads the files written by CreateKey and SaveCertificate. If there is no key, the error matches
// fs.ErrNotExist. If there is no certificate, the node has not joined yet and Certificate returns nil. LoadIdentity
// rejects a key that other users can read (ErrPermissions), a corrupt file (ErrBadKey, ErrBadCertificate) and a
// certificate for a different key (ErrWrongKey). It accepts an expired certificate, because the node can still prove
// its identity. Errors are of type *FileError.
func LoadIdentity(dir string) (*Identity, error) {
	id, err := loadIdentity(dir)
	if err != nil {
		return nil, err
	}
	if _, err := os.Lstat(filepath.Join(dir, NodeCrtFile)); errors.Is(err, fs.ErrNotExist) {
		return id, nil
	}
	if err := id.loadCA(); err != nil {
		return nil, err
	}
	return id, id.loadCertificate()
}

// LoadMember is like LoadIdentity for a node that has joined. A missing or corrupt certificate is reported in lost
// instead of err, because the key and the CA certificate are enough to request a new one.
func LoadMember(dir string) (id *Identity, lost, err error) {
	if id, err = loadIdentity(dir); err != nil {
		return nil, nil, err
	}
	if err := id.loadCA(); err != nil {
		return nil, nil, err
	}
	switch err := id.loadCertificate(); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, ErrBadCertificate):
		return id, err, nil
	case err != nil:
		return nil, nil, err
	}
	return id, nil, nil
}

func loadIdentity(dir string) (*Identity, error) {
	key, err := loadKey(filepath.Join(dir, NodeKeyFile))
	if err != nil {
		return nil, &FileError{NodeKeyFile, fmt.Errorf("load node key: %w", err)}
	}
	return newIdentity(dir, key)
}

func (i *Identity) loadCA() error {
	ca, err := loadCACertificate(filepath.Join(i.dir, CACrtFile))
	if err != nil {
		return &FileError{CACrtFile, fmt.Errorf("load cluster CA: %w", err)}
	}
	i.ca = ca
	return nil
}

// loadCertificate reads node.crt. The CA must already be loaded.
func (i *Identity) loadCertificate() error {
	crt := filepath.Join(i.dir, NodeCrtFile)
	chain, err := readBounded(crt, maxPEMFile)
	if err != nil {
		return &FileError{NodeCrtFile, fmt.Errorf("load node certificate: %w", err)}
	}
	leaf, err := i.check(chain, i.ca)
	if err != nil {
		return &FileError{NodeCrtFile, fmt.Errorf("load node certificate %s: %w", crt, err)}
	}
	i.leaf = leaf
	return nil
}

func newIdentity(dir string, key *ecdsa.PrivateKey) (*Identity, error) {
	id, err := NodeID(&key.PublicKey)
	if err != nil {
		return nil, fmt.Errorf("derive node ID: %w", err)
	}
	return &Identity{dir: dir, key: key, id: id}, nil
}

func loadCACertificate(path string) (*x509.Certificate, error) {
	b, err := readBounded(path, maxPEMFile)
	if err != nil {
		return nil, err
	}
	cert, err := ParseCACertificate(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return cert, nil
}

// check verifies that the leaf of a chain matches the node's key and was issued by ca.
func (i *Identity) check(chainPEM []byte, ca *x509.Certificate) (*x509.Certificate, error) {
	chain, err := parseChain(chainPEM)
	if err != nil {
		return nil, err
	}
	leaf := chain[0]
	if !i.key.PublicKey.Equal(leaf.PublicKey) {
		return nil, fmt.Errorf("%w (%s)", ErrWrongKey, filepath.Join(i.dir, NodeKeyFile))
	}
	if _, err := verifyIssued(leaf, ca); err != nil {
		return nil, err
	}
	return leaf, nil
}

// ID returns the node ID, which is derived from the key.
func (i *Identity) ID() string { return i.id }

// Derive derives an n-byte key for the given purpose from the node's private key. The result is stable for the life of
// the node key and cannot be computed without it.
func (i *Identity) Derive(purpose string, n int) ([]byte, error) {
	secret, err := i.key.Bytes()
	if err != nil {
		return nil, fmt.Errorf("derive a key for %s: %w", purpose, err)
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "piccolo "+purpose, n)
	if err != nil {
		return nil, fmt.Errorf("derive a key for %s: %w", purpose, err)
	}
	return key, nil
}

// Certificate returns the node certificate, or nil if there is none yet.
func (i *Identity) Certificate() *x509.Certificate {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.leaf
}

// CA returns the cluster's CA certificate, or nil if the node has not joined.
func (i *Identity) CA() *x509.Certificate {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.ca
}

// CSR returns a new DER-encoded certificate request signed with the node's key. It requests no attributes; the
// registrar decides the content of the certificate.
func (i *Identity) CSR() ([]byte, error) {
	template := &x509.CertificateRequest{Subject: pkix.Name{CommonName: commonName(i.id)}}
	der, err := x509.CreateCertificateRequest(rand.Reader, template, i.key)
	if err != nil {
		return nil, fmt.Errorf("create certificate request: %w", err)
	}
	return der, nil
}

// SaveCertificate validates and stores a PEM-encoded node certificate and CA certificate. The node certificate must
// match the node's key (ErrWrongKey) and be issued by the cluster's CA, which never changes once the node has joined
// (ErrOtherCluster). On the first call the CA certificate must have been pinned with EnrolTLS; afterwards caPEM may be
// nil.
//
// Each file is replaced atomically, the CA certificate first, so a power failure leaves the node either fully joined or
// not joined.
func (i *Identity) SaveCertificate(chainPEM, caPEM []byte) error {
	return i.saveCertificate(chainPEM, caPEM, false)
}

// saveCertificate implements SaveCertificate. If unsaved is true, a failure to write node.crt is not an error and the
// certificate is used anyway.
func (i *Identity) saveCertificate(chainPEM, caPEM []byte, unsaved bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	ca := i.ca
	if caPEM != nil {
		given, err := ParseCACertificate(caPEM)
		if err != nil {
			return fmt.Errorf("save node certificate: %w", err)
		}
		if ca != nil && !ca.Equal(given) {
			return fmt.Errorf("save node certificate: CA fingerprint is %s, expected %s: %w",
				Fingerprint(given), Fingerprint(ca), ErrOtherCluster)
		}
		ca = given
	}
	if ca == nil {
		return fmt.Errorf("save node certificate: %w provided for the CA", ErrNoCertificate)
	}
	leaf, err := i.check(chainPEM, ca)
	if err != nil {
		return fmt.Errorf("save node certificate: %w", err)
	}
	if i.ca == nil {
		if err := writeFile(filepath.Join(i.dir, CACrtFile), encodePEM(ca)); err != nil {
			return fmt.Errorf("save node certificate: %w", err)
		}
	}
	if err = writeFile(filepath.Join(i.dir, NodeCrtFile), encodePEM(leaf, ca)); err != nil {
		err = fmt.Errorf("save node certificate: %w", err)
		if !unsaved {
			return err
		}
	}
	i.leaf = leaf
	i.ca = ca
	i.unsaved = err
	return nil
}

// notSaved returns the error that kept the current certificate from being written to disk, if any.
func (i *Identity) notSaved() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.unsaved
}

// tlsCertificate returns the certificate with its chain and key, or nil if there is none yet.
func (i *Identity) tlsCertificate() *tls.Certificate {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.leaf == nil {
		return nil
	}
	return &tls.Certificate{Certificate: [][]byte{i.leaf.Raw, i.ca.Raw}, PrivateKey: i.key, Leaf: i.leaf}
}

// Source provides the node's current certificate. The TLS configurations query it on each handshake, so a renewed
// certificate takes effect without a restart. Established connections keep their original certificate. Source is safe
// for concurrent use.
type Source struct {
	identity *Identity
	clock    *Clock
	current  atomic.Pointer[tls.Certificate]
}

// NewSource returns a Source for an enrolled identity and raises the clock to the certificate's NotBefore. It returns
// ErrNoCertificate if the identity is not enrolled. If the identity has a CA but lost its certificate, the Source
// starts with an empty certificate that expired at the zero time. Like any expired certificate, it is never presented
// and stays until Replace is called.
func NewSource(identity *Identity, clock *Clock) (*Source, error) {
	s := &Source{identity: identity, clock: clock}
	cert := identity.tlsCertificate()
	switch {
	case cert != nil:
		clock.Raise(cert.Leaf.NotBefore)
	case identity.CA() != nil:
		cert = &tls.Certificate{Leaf: new(x509.Certificate)}
	default:
		return nil, fmt.Errorf("use certificate of node %s: %w", identity.ID(), ErrNoCertificate)
	}
	s.current.Store(cert)
	return s, nil
}

// Current returns the certificate in use. The caller must not modify it. NotAfter is zero if the certificate was lost.
func (s *Source) Current() *x509.Certificate { return s.current.Load().Leaf }

// CA returns the cluster's CA certificate.
func (s *Source) CA() *x509.Certificate { return s.identity.CA() }

// Replace validates a new PEM chain, writes it to disk and then starts using it. On error the current certificate stays
// in use.
func (s *Source) Replace(chainPEM []byte) error { return s.replace(chainPEM, false) }

// Renew is like Replace for a renewal that changes nothing else about the node. If only the write fails, for example on
// a full disk, the new certificate is used anyway, and the Renewer logs the failure and retries. Until then node.crt
// holds the old certificate.
func (s *Source) Renew(chainPEM []byte) error { return s.replace(chainPEM, true) }

func (s *Source) replace(chainPEM []byte, unsaved bool) error {
	if err := s.identity.saveCertificate(chainPEM, nil, unsaved); err != nil {
		return err
	}
	cert := s.identity.tlsCertificate()
	s.clock.Raise(cert.Leaf.NotBefore)
	s.current.Store(cert)
	return nil
}

// GetCertificate implements tls.Config.GetCertificate.
func (s *Source) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return s.current.Load(), nil
}

// GetClientCertificate implements tls.Config.GetClientCertificate. It withholds a certificate that has definitely
// expired, because the server would abort the handshake. The node then connects anonymously and can still have the
// certificate for its key renewed.
func (s *Source) GetClientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	cert := s.current.Load()
	if !s.clock.mayBeValid(cert.Leaf.NotAfter) {
		return new(tls.Certificate), nil
	}
	return cert, nil
}
