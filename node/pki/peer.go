package pki

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// Zone is the DNS zone for names in certificates. Every node certificate contains ID.Zone. The "internal" TLD is
	// reserved for private use, so no outside party can own such a name.
	Zone = "piccolo.internal"
	// MasterDNSName appears only in master certificates and is never resolved. etcd peers check it (TLSInfo.ServerName
	// and AllowedHostnames), because etcd can match DNS names but not URIs.
	MasterDNSName = "master." + Zone
)

var nodeIDPattern = lean.Regexp(`^n-[0-9a-f]{12}$`)

// Peer is the identity that a certificate asserts.
type Peer struct {
	Cluster string
	ID      string
	Role    topology.Role
}

// uri returns the canonical form of the peer in a certificate: piccolo://cluster/<cluster>/node/<id>?role=<role>.
func (p Peer) uri() *url.URL {
	return &url.URL{
		Scheme:   "piccolo",
		Host:     "cluster",
		Path:     "/" + p.Cluster + "/node/" + p.ID,
		RawQuery: url.Values{"role": {string(p.Role)}}.Encode(),
	}
}

var uriPath = lean.Regexp(`^/([a-z0-9-]{1,63})/node/(n-[0-9a-f]{12})$`)

// parseURI accepts only the canonical form that uri returns.
func parseURI(u *url.URL) (Peer, error) {
	m := uriPath.FindStringSubmatch(u.Path)
	if m == nil {
		return Peer{}, fmt.Errorf("%w: the URI does not name a node", ErrBadCertificate)
	}
	p := Peer{Cluster: m[1], ID: m[2], Role: topology.Role(u.Query().Get("role"))}
	if !p.Role.Valid() || topology.ValidateName(p.Cluster) != nil || p.uri().String() != u.String() {
		return Peer{}, fmt.Errorf("%w: malformed URI", ErrBadCertificate)
	}
	return p, nil
}

// CertificatePeer returns the peer named in a node certificate. It checks that the certificate is consistent: it has
// one URI, the common name has the same ID, and the ID matches the key. It does not verify the issuer. A certificate
// without a Piccolo URI yields ErrNotPiccolo.
func CertificatePeer(cert *x509.Certificate) (Peer, error) {
	if len(cert.URIs) != 1 || cert.URIs[0].Scheme != "piccolo" {
		return Peer{}, fmt.Errorf("%w: its certificate has no piccolo URI", ErrNotPiccolo)
	}
	p, err := parseURI(cert.URIs[0])
	if err != nil {
		return Peer{}, err
	}
	pub, err := p256(cert.PublicKey)
	if err != nil {
		return Peer{}, fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	id, err := NodeID(pub)
	if err != nil {
		return Peer{}, fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	if id != p.ID || cert.Subject.CommonName != commonName(p.ID) {
		return Peer{}, fmt.Errorf("%w: issued to node %s: %w", ErrBadCertificate, p.ID, ErrWrongKey)
	}
	return p, nil
}

func commonName(id string) string { return "node:" + id }

func serialHex(cert *x509.Certificate) string { return fmt.Sprintf("%032x", cert.SerialNumber) }

// PeerID returns the identity of the client on a connection accepted with ServerTLS. It returns ErrNoCertificate if the
// client presented no certificate; the API decides what such a client may do. It rejects a chain that crypto/tls did
// not verify.
func PeerID(state tls.ConnectionState) (Peer, error) {
	if len(state.PeerCertificates) == 0 {
		return Peer{}, fmt.Errorf("identify peer: %w presented", ErrNoCertificate)
	}
	if len(state.VerifiedChains) == 0 || len(state.VerifiedChains[0]) == 0 {
		return Peer{}, fmt.Errorf("identify peer: %w: issuer not verified", ErrBadCertificate)
	}
	p, err := CertificatePeer(state.VerifiedChains[0][0])
	if err != nil {
		return Peer{}, fmt.Errorf("identify peer: %w", err)
	}
	return p, nil
}
