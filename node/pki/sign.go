package pki

import (
	"bytes"
	"cmp"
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
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// DefaultLifetime is the default validity period of a node certificate.
	DefaultLifetime = 90 * 24 * time.Hour
	// MinLifetime and MaxLifetime limit the lifetime that SignNode accepts.
	MinLifetime = time.Minute
	MaxLifetime = 366 * 24 * time.Hour
	// MaxCSR is the maximum size of a DER-encoded certificate request, in bytes.
	MaxCSR = 4 << 10
	// maxSANs is the maximum number of addresses and names in a certificate.
	maxSANs = 32
)

// dnsPattern matches an RFC 1123 host name without wildcards.
var dnsPattern = lean.Regexp(`^(?i:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)(\.(?i:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?))*$`)

// NodeProfile describes the content of a node certificate. It comes from the registrar, never from the node's request.
type NodeProfile struct {
	// ID must match the request's key. Key is that key in PKIX DER form, if known. It is compared as well, because an
	// ID covers only 48 bits and a colliding key can be found.
	ID   string
	Key  []byte
	Role topology.Role
	// IPs and DNSNames are for clients that verify addresses, such as browsers. Nodes do not rely on them. The combined
	// limit is 32.
	IPs      []netip.Addr
	DNSNames []string
	// Lifetime counts from now and must be between MinLifetime and MaxLifetime. Zero means DefaultLifetime.
	Lifetime time.Duration
	// Until extends the validity if it is later than the end of Lifetime, for peers whose time is still ahead.
	Until time.Time
}

func (p NodeProfile) validate() error {
	switch {
	case !nodeIDPattern.MatchString(p.ID):
		return fmt.Errorf("option ID %q is not a node ID", p.ID)
	case !p.Role.Valid():
		return fmt.Errorf("invalid option Role %q: must be %q or %q", p.Role, topology.RoleMaster, topology.RoleSub)
	case p.Lifetime < MinLifetime || p.Lifetime > MaxLifetime:
		return fmt.Errorf("invalid option Lifetime %v: must be between %v and %v", p.Lifetime, MinLifetime, MaxLifetime)
	case len(p.IPs)+len(p.DNSNames) > maxSANs:
		return fmt.Errorf("too many IPs and DNSNames (%d): the limit is %d", len(p.IPs)+len(p.DNSNames), maxSANs)
	}
	for _, ip := range p.IPs {
		if !ip.IsValid() || ip.IsUnspecified() || ip.IsMulticast() {
			return fmt.Errorf("option IPs: %v is not a valid node address", ip)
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
		return fmt.Errorf("%.64q is not a valid host name", name)
	}
	if lower == Zone || strings.HasSuffix(lower, "."+Zone) {
		return fmt.Errorf("%q is in the reserved zone %s", name, Zone)
	}
	return nil
}

// ParseCSR validates a DER-encoded certificate request and returns the node ID of its key. The request must be at most
// MaxCSR bytes and be signed with its own ECDSA P-256 key. All other fields are ignored. Errors match ErrBadCSR.
func ParseCSR(der []byte) (id string, err error) {
	_, id, err = parseCSR(der)
	return id, err
}

func parseCSR(der []byte) (*x509.CertificateRequest, string, error) {
	if len(der) == 0 || len(der) > MaxCSR {
		return nil, "", fmt.Errorf("read certificate request: %w: size is %d bytes, must be between 1 and %d",
			ErrBadCSR, len(der), MaxCSR)
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: %w", ErrBadCSR, err)
	}
	// Check the key type first, to avoid verifying a signature with an unexpected key.
	pub, err := p256(csr.PublicKey)
	if err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: %w", ErrBadCSR, err)
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: not signed with its own key: %w", ErrBadCSR, err)
	}
	id, err := NodeID(pub)
	if err != nil {
		return nil, "", fmt.Errorf("read certificate request: %w: %w", ErrBadCSR, err)
	}
	return csr, id, nil
}

// SignNode issues a node certificate for the key of a request (see ParseCSR) with the given profile. It returns the
// certificate followed by the CA certificate, in PEM, or ErrWrongKey if the key does not match the profile. The
// certificate is backdated by up to an hour, or to the last proven time if the system clock is suspect. It never
// outlives the CA.
func (ca *CA) SignNode(csrDER []byte, p NodeProfile) ([]byte, error) {
	p.Lifetime = cmp.Or(p.Lifetime, DefaultLifetime)
	csr, id, err := parseCSR(csrDER)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %.32s: %w", p.ID, err)
	}
	if err := p.validate(); err != nil {
		return nil, fmt.Errorf("sign certificate of node %.32s: %w", p.ID, err)
	}
	if id != p.ID {
		return nil, fmt.Errorf("sign certificate of node %s: the request is from %s: %w", p.ID, id, ErrWrongKey)
	}
	if len(p.Key) > 0 && !bytes.Equal(csr.RawSubjectPublicKeyInfo, p.Key) {
		return nil, fmt.Errorf("sign certificate of node %s: the request has a different key with the same ID: %w",
			p.ID, ErrWrongKey)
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
	// Persist the time, or after a power failure the master could reject certificates that it issued itself. The node
	// record is written to disk at this point anyway.
	ca.clock.Raise(leaf.NotBefore)
	if err := ca.clock.Save(); err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", p.ID, err)
	}
	return encodePEM(leaf, ca.cert), nil
}

// usages returns the extended key usages for a role. A sub is only a client and must not be able to pose as a server to
// anyone who trusts the CA.
func usages(r topology.Role) []x509.ExtKeyUsage {
	if r == topology.RoleMaster {
		return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}
	}
	return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
}

// validity returns the validity period for a certificate issued now.
func (ca *CA) validity(lifetime time.Duration) (notBefore, notAfter time.Time, err error) {
	now := ca.clock.Now()
	if !ca.clock.plausible() || !now.Before(ca.cert.NotAfter) {
		clockErr := &ClockError{Now: now, NotBefore: ca.cert.NotBefore, NotAfter: ca.cert.NotAfter}
		return now, now, fmt.Errorf("certificate authority: %w", clockErr)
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
	if p.Until.After(notAfter) {
		notAfter = p.Until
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

// HostLifetime is the validity period of a host certificate.
const HostLifetime = 90 * 24 * time.Hour

// SignHost generates a key and a certificate for an app's host name and returns both in PEM. The certificate contains
// no node ID.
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
		Subject:               pkix.Name{Organization: []string{ca.Cluster()}},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
		DNSNames:              []string{host},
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

// Derive derives a 32-byte key for the given purpose from the CA's private key. It is the same on every master, and in
// a cluster that was restored from a backup.
func (ca *CA) Derive(purpose string) ([]byte, error) {
	secret, err := ca.key.Bytes()
	if err != nil {
		return nil, fmt.Errorf("derive a key for %s: %w", purpose, err)
	}
	return hkdf.Key(sha256.New, secret, nil, "piccolo "+purpose, 32)
}

// AccountKey returns the cluster's ACME account key, which is the same on every master.
func (ca *CA) AccountKey() (crypto.Signer, error) {
	for n := 0; ; n++ { // in rare cases a seed is not a valid key
		seed, err := ca.Derive(fmt.Sprint("ACME account ", n))
		if err != nil {
			return nil, err
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed); err == nil {
			return key, nil
		}
	}
}
