package pki

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	// DefaultLifetime is how long a node's certificate is valid.
	DefaultLifetime = 90 * 24 * time.Hour
	// MinLifetime and MaxLifetime bound what SignNode accepts.
	MinLifetime = time.Minute
	MaxLifetime = 366 * 24 * time.Hour
	// MaxCSR bounds a certificate request, in bytes of DER.
	MaxCSR = 4 << 10
	// maxSANs bounds how many addresses and names a certificate may carry.
	maxSANs = 32
)

// dnsPattern is a host name of RFC 1123 labels, without wildcards.
var dnsPattern = regexp.MustCompile(`^(?i:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)(\.(?i:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?))*$`)

// NodeProfile is what the registrar, and never the node's request, puts into
// a certificate.
type NodeProfile struct {
	// ID must be the id of the request's key. Key is that key, PKIX in DER, where it is
	// known: an id has 48 bits of it only, for which others can be found.
	ID   string
	Key  []byte
	Role topology.Role
	// IPs and DNSNames are for clients that check addresses, such as browsers;
	// no node of the cluster relies on them. At most 32 together.
	IPs      []netip.Addr
	DNSNames []string
	// Lifetime from now; 0 means DefaultLifetime. MinLifetime to MaxLifetime.
	Lifetime time.Duration
}

func (p NodeProfile) validate() error {
	switch {
	case !nodeIDPattern.MatchString(p.ID):
		return fmt.Errorf("option ID %q is not a node's id", p.ID)
	case !p.Role.Valid():
		return fmt.Errorf("option Role %q is neither %q nor %q", p.Role, topology.RoleMaster, topology.RoleSub)
	case p.Lifetime < MinLifetime || p.Lifetime > MaxLifetime:
		return fmt.Errorf("option Lifetime %v is not between %v and %v", p.Lifetime, MinLifetime, MaxLifetime)
	case len(p.IPs)+len(p.DNSNames) > maxSANs:
		return fmt.Errorf("option IPs and DNSNames: %d are too many, at most %d are allowed", len(p.IPs)+len(p.DNSNames), maxSANs)
	}
	for _, ip := range p.IPs {
		if !ip.IsValid() || ip.IsUnspecified() || ip.IsMulticast() {
			return fmt.Errorf("option IPs: %v is not the address of a node", ip)
		}
	}
	for _, name := range p.DNSNames {
		if err := validateDNSName(name); err != nil {
			return fmt.Errorf("option DNSNames: %w", err)
		}
	}
	return nil
}

func validateDNSName(name string) error {
	lower := strings.ToLower(name)
	if len(name) > 253 || !dnsPattern.MatchString(name) {
		return fmt.Errorf("%.64q is not a host name", name)
	}
	if lower == Zone || strings.HasSuffix(lower, "."+Zone) {
		return fmt.Errorf("%q is within %s, where the authority alone gives names", name, Zone)
	}
	return nil
}

// ParseCSR checks a certificate request in DER of at most MaxCSR bytes: it must
// be signed by the key that it carries, an ECDSA P-256 key. It returns the id
// of the node with that key. All else that the request says is ignored. Errors
// match ErrBadCSR.
func ParseCSR(der []byte) (id string, err error) {
	_, id, err = parseCSR(der)
	return id, err
}

func parseCSR(der []byte) (*x509.CertificateRequest, string, error) {
	if len(der) == 0 || len(der) > MaxCSR {
		return nil, "", fmt.Errorf("read certificate request: %w: it has %d bytes, 1 to %d are expected", ErrBadCSR, len(der), MaxCSR)
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: %w", ErrBadCSR, err)
	}
	// The key's kind first: a signature over an unexpected key is not worth
	// computing.
	pub, err := p256(csr.PublicKey)
	if err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: %w", ErrBadCSR, err)
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: it is not signed by its own key: %w", ErrBadCSR, err)
	}
	id, err := NodeID(pub)
	if err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: %w", ErrBadCSR, err)
	}
	return csr, id, nil
}

// SignNode makes a node's certificate for the key of a request (see ParseCSR)
// and the given profile, and returns it with the CA's behind it, in PEM. A request whose key is not the profile's node gives
// ErrWrongKey. The certificate is backdated by up to an hour, or to the last time
// that is proven where this machine's clock is doubted, and never outlives the CA.
func (ca *CA) SignNode(csrDER []byte, p NodeProfile) ([]byte, error) {
	if p.Lifetime == 0 {
		p.Lifetime = DefaultLifetime
	}
	csr, id, err := parseCSR(csrDER)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %.32s: %w", p.ID, err)
	}
	if err := p.validate(); err != nil {
		return nil, fmt.Errorf("sign certificate of node %.32s: %w", p.ID, err)
	}
	if id != p.ID {
		return nil, fmt.Errorf("sign certificate of node %s: the request is of %s: %w", p.ID, id, ErrWrongKey)
	}
	if len(p.Key) > 0 && !bytes.Equal(csr.RawSubjectPublicKeyInfo, p.Key) {
		return nil, fmt.Errorf("sign certificate of node %s: the request is of another key with that id: %w", p.ID, ErrWrongKey)
	}
	template, err := ca.template(p)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", p.ID, err)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, csr.PublicKey, ca.key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", p.ID, err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", p.ID, err)
	}
	// A master that forgot this time in a power cut would not accept the
	// certificates that it has issued. The node's record is written anyway.
	ca.clock.Raise(leaf.NotBefore)
	if err := ca.clock.Save(); err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", p.ID, err)
	}
	return encodePEM(leaf, ca.cert), nil
}

// usages of a node's certificate: a sub only dials, and must not pass for a
// server with anybody who trusts the CA.
func usages(r topology.Role) []x509.ExtKeyUsage {
	if r == topology.RoleMaster {
		return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}
	}
	return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
}

// validity of a certificate that is made now.
func (ca *CA) validity(lifetime time.Duration) (notBefore, notAfter time.Time, err error) {
	now := ca.clock.Now()
	if !ca.clock.plausible() || !now.Before(ca.cert.NotAfter) {
		return now, now, fmt.Errorf("the certificate authority: %w", &ClockError{Now: now, NotBefore: ca.cert.NotBefore, NotAfter: ca.cert.NotAfter})
	}
	notBefore = ca.clock.issueFrom().Add(-min(backdate, lifetime/10))
	if notBefore.Before(ca.cert.NotBefore) {
		notBefore = ca.cert.NotBefore
	}
	notAfter = now.Add(lifetime)
	if notAfter.After(ca.cert.NotAfter) {
		notAfter = ca.cert.NotAfter
	}
	return notBefore, notAfter, nil
}

func (ca *CA) template(p NodeProfile) (*x509.Certificate, error) {
	notBefore, notAfter, err := ca.validity(p.Lifetime)
	if err != nil {
		return nil, err
	}
	names := append([]string{p.ID + "." + Zone}, p.DNSNames...)
	if p.Role == topology.RoleMaster {
		names = append(names, MasterDNSName)
	}
	ips := make([]net.IP, 0, len(p.IPs))
	for _, ip := range p.IPs {
		ips = append(ips, net.IP(ip.Unmap().AsSlice()))
	}
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: commonName(p.ID)},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           usages(p.Role),
		BasicConstraintsValid: true,
		DNSNames:              names,
		IPAddresses:           ips,
		URIs:                  []*url.URL{Peer{Cluster: ca.Cluster(), ID: p.ID, Role: p.Role}.uri()},
	}, nil
}

// HostLifetime is how long a host's certificate is valid.
const HostLifetime = 90 * 24 * time.Hour

// SignHost makes a key and a certificate for the name of a host that an app has, both in PEM.
// It is no node's: it bears no id.
func (ca *CA) SignHost(host string) ([]byte, error) {
	if err := validateDNSName(host); err != nil {
		return nil, fmt.Errorf("sign certificate of host: %w", err)
	}
	notBefore, notAfter, err := ca.validity(HostLifetime)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", host, err)
	}
	key, err := newKey()
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", host, err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{Organization: []string{ca.Cluster()}}, NotBefore: notBefore, NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
		DNSNames: []string{host},
	}, ca.cert, &key.PublicKey, ca.key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", host, err)
	}
	private, err := encodeKey(key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", host, err)
	}
	return append(encodePEM(&x509.Certificate{Raw: der}), private...), nil
}

// AccountKey is the cluster's key with ACME directories: each master has the same.
func (ca *CA) AccountKey() (crypto.Signer, error) {
	secret, err := ca.key.Bytes()
	if err != nil {
		return nil, fmt.Errorf("derive the key of the ACME account: %w", err)
	}
	for n := 0; ; n++ { // not every number is a key, though nearly each is
		seed, err := hkdf.Key(sha256.New, secret, nil, fmt.Sprintf("piccolo ACME account %d", n), 32)
		if err != nil {
			return nil, fmt.Errorf("derive the key of the ACME account: %w", err)
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed); err == nil {
			return key, nil
		}
	}
}
