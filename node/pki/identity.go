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

// Identity is a node's key and, once the node has joined, its certificate and
// the cluster's CA, in the files node.key, node.crt and ca.crt of a data
// directory (0600 all). It is safe for concurrent use within one process; the
// data directory's lock keeps others out.
type Identity struct {
	dir string
	key *ecdsa.PrivateKey
	id  string

	mu   sync.Mutex
	leaf *x509.Certificate
	ca   *x509.Certificate
	// unsaved is why leaf is not in node.crt, nil where it is.
	unsaved error
}

// CreateKey makes a node's key in a data directory. A directory that has one
// already is left as it is: fs.ErrExist.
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

// LoadIdentity reads what CreateKey and SaveCertificate have written. Without
// a key the error matches fs.ErrNotExist; without a certificate the node has
// not joined yet and Certificate is nil. A key that others can read
// (ErrPermissions), a damaged file (ErrBadKey, ErrBadCertificate) and a
// certificate of another key (ErrWrongKey) are refused. An expired certificate
// is not: the node can still prove who it is. Errors are *FileError.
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

// LoadMember is LoadIdentity for a node that has joined. A certificate that is
// missing or damaged is not refused, but told as lost: the key and the CA are
// enough to get another one.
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
		return &FileError{CACrtFile, fmt.Errorf("load cluster's CA: %w", err)}
	}
	i.ca = ca
	return nil
}

// loadCertificate reads node.crt, when the CA is there.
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
		return nil, fmt.Errorf("derive node id: %w", err)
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

// check accepts a chain whose leaf is of this key and was issued by ca.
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

// ID is the node's id, which is derived from its key.
func (i *Identity) ID() string { return i.id }

// Derive makes a key of n bytes for one purpose from the node's own key. Nobody
// else can make it, it is the same as long as the node is this node, and it is
// gone with the node's key.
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

// Certificate is the node's certificate, nil before it has one.
func (i *Identity) Certificate() *x509.Certificate {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.leaf
}

// CA is the certificate of the cluster's CA, nil before the node has joined.
func (i *Identity) CA() *x509.Certificate {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.ca
}

// CSR is a fresh certificate request in DER, signed by the node's key. It asks
// for nothing: the registrar decides what a certificate says.
func (i *Identity) CSR() ([]byte, error) {
	template := &x509.CertificateRequest{Subject: pkix.Name{CommonName: commonName(i.id)}}
	der, err := x509.CreateCertificateRequest(rand.Reader, template, i.key)
	if err != nil {
		return nil, fmt.Errorf("make certificate request: %w", err)
	}
	return der, nil
}

// SaveCertificate checks and keeps a new certificate: the node's and the CA's
// in PEM. It must be of this node's key (ErrWrongKey) and issued by this
// cluster's CA; a node that has joined never changes its CA (ErrOtherCluster).
// caPEM may be nil when the node has joined. Each file is replaced atomically,
// the CA's first, so that a power cut leaves the node either not joined or
// joined. The CA certificate of a first call must have been pinned (EnrolTLS).
func (i *Identity) SaveCertificate(chainPEM, caPEM []byte) error {
	return i.saveCertificate(chainPEM, caPEM, false)
}

// saveCertificate is SaveCertificate. With unsaved, a certificate that only could not be written
// is no error, and the node's anyway.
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
			return fmt.Errorf("save node certificate: a CA with fingerprint %s instead of %s: %w", Fingerprint(given), Fingerprint(ca), ErrOtherCluster)
		}
		ca = given
	}
	if ca == nil {
		return fmt.Errorf("save node certificate: %w of the CA was given", ErrNoCertificate)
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
	i.leaf, i.ca, i.unsaved = leaf, ca, err
	return nil
}

// notSaved is why the certificate in use is lost with this process, nil where it is not.
func (i *Identity) notSaved() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.unsaved
}

// tlsCertificate is the certificate with its chain and key; nil before the
// node has one.
func (i *Identity) tlsCertificate() *tls.Certificate {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.leaf == nil {
		return nil
	}
	return &tls.Certificate{Certificate: [][]byte{i.leaf.Raw, i.ca.Raw}, PrivateKey: i.key, Leaf: i.leaf}
}

// Source is the certificate that a node shows now. A renewed one takes its
// place without a restart: it is what the TLS configurations ask at each
// handshake. Connections that stand keep the certificate they began with. It
// is safe for concurrent use.
type Source struct {
	identity *Identity
	clock    *Clock
	current  atomic.Pointer[tls.Certificate]
}

// NewSource starts with the certificate of an enrolled identity;
// ErrNoCertificate for one that is not. Its NotBefore is proof for the clock.
// Where the certificate is lost, and only the CA is there, the source begins
// with an empty one that ended at the zero time: like any other that ran out,
// it is never shown, and waits for Replace.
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

// Current is the certificate in use. It must not be changed. NotAfter is zero
// where it is lost.
func (s *Source) Current() *x509.Certificate { return s.current.Load().Leaf }

// CA is the certificate of the cluster's CA.
func (s *Source) CA() *x509.Certificate { return s.identity.CA() }

// Replace checks a new chain in PEM, keeps it on disk and only then shows it
// to peers. An error leaves the certificate in use as it was.
func (s *Source) Replace(chainPEM []byte) error { return s.replace(chainPEM, false) }

// Renew is Replace for a node that stays what it is. A full disk does not keep it from
// its new certificate: where only writing fails it is shown anyway, and the
// Renewer says so and tries again. What reads node.crt has the old one until then.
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

// GetCertificate is for tls.Config of a server.
func (s *Source) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return s.current.Load(), nil
}

// GetClientCertificate is for tls.Config of a client. A certificate that has
// certainly expired is not shown, because a server would break off: the node is then a
// stranger to the server, which may still renew what belongs to its key.
func (s *Source) GetClientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	cert := s.current.Load()
	if !s.clock.maybe(cert.Leaf.NotAfter) {
		return new(tls.Certificate), nil
	}
	return cert, nil
}
