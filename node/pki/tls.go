package pki

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/topology"
)

// DialTimeout is the timeout for Dial, including name resolution and the handshake.
const DialTimeout = 5 * time.Second

// alpn returns the protocols of every Piccolo port. It returns a new slice because callers may append to it.
func alpn() []string { return []string{"h2", "http/1.1"} }

// ServerTLS returns the TLS 1.3 configuration for a master's listener. A client certificate is optional; the API
// decides what a client without one may do (see PeerID). A presented certificate must belong to this cluster and be
// valid according to clock. Removed nodes are rejected by the API, which can report the reason.
func ServerTLS(source *Source, clock *Clock) *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(source.CA())
	cluster := source.CA().Subject.Organization[0]
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     alpn(),
		GetCertificate: source.GetCertificate,
		ClientAuth:     tls.VerifyClientCertIfGiven,
		ClientCAs:      pool,
		Time:           clock.Now,
		// A resumed session could carry over a verification from before the node was removed.
		SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return nil
			}
			peer, err := PeerID(state)
			if err != nil {
				return err
			}
			if peer.Cluster != cluster {
				return fmt.Errorf("check certificate of node %s: %w", peer.ID, ErrOtherCluster)
			}
			return nil
		},
	}
}

// ClientOptions configures a connection to a master.
type ClientOptions struct {
	// CA is the pinned CA certificate, as on an administrator's machine. It is required if Source is nil; otherwise the
	// Source's CA is used.
	CA *x509.Certificate
	// Source provides the client certificate. If nil, none is presented.
	Source *Source
	// Anonymous withholds the Source's certificate. A node sets it to renew an expired certificate.
	Anonymous bool
	// Clock is used to validate the master's certificate, and is raised to its NotBefore.
	Clock *Clock
	// Doubting accepts a master certificate that has expired according to an unconfirmed clock, unless the expiry is
	// proven. A master whose clock is ahead can only detect that by connecting to the others.
	Doubting bool
}

func (o *ClientOptions) validate() error {
	if o.Source != nil {
		o.CA = o.Source.CA()
	}
	switch {
	case o.CA == nil:
		return errors.New("option CA or Source is required")
	case o.Clock == nil:
		return errors.New("option Clock is required")
	}
	return checkCA(o.CA)
}

// ClientTLS returns the configuration that nodes and administrators use to connect to a master. The peer must present a
// master certificate issued by the cluster's CA; the dialed name or address is irrelevant. The handshake fails with
// ErrNotPiccolo, ErrOtherCluster, ErrNotAMaster, ErrExpired or ErrClock. Use Dial or Explain to classify errors from
// crypto/tls itself.
//
// If the clock is behind the certificate's NotBefore, it is raised to that time and the handshake continues: the CA's
// signature proves that the time has passed.
func ClientTLS(o ClientOptions) (*tls.Config, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("configure TLS for a master connection: %w", err)
	}
	c := baseClient()
	c.Time = o.Clock.Now
	if o.Source != nil && !o.Anonymous {
		c.GetClientCertificate = o.Source.GetClientCertificate
	}
	c.VerifyConnection = func(state tls.ConnectionState) error {
		peer, err := verifyMaster(state, o.CA)
		if err != nil {
			return fmt.Errorf("check the master's certificate: %w", err)
		}
		leaf := state.PeerCertificates[0]
		if behind := o.Clock.Now().Before(leaf.NotBefore); behind {
			o.Clock.Raise(leaf.NotBefore)
		}
		if err := checkTime(leaf, o.Clock.Now()); err != nil && !(o.Doubting && o.Clock.mayBeValid(leaf.NotAfter)) {
			return fmt.Errorf("check certificate of master %s: %w", peer.ID, err)
		}
		return nil
	}
	return c, nil
}

// baseClient disables the default verification, which can only check names and addresses. Every caller must set
// VerifyConnection. crypto/tls still verifies that the peer holds the key of its certificate.
func baseClient() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         alpn(),
		ServerName:         MasterDNSName,
		InsecureSkipVerify: true,
	}
}

func verifyMaster(state tls.ConnectionState, ca *x509.Certificate) (Peer, error) {
	if len(state.PeerCertificates) == 0 {
		return Peer{}, fmt.Errorf("%w: no certificate presented", ErrNotPiccolo)
	}
	peer, err := verifyIssued(state.PeerCertificates[0], ca)
	if err != nil {
		return Peer{}, err
	}
	if peer.Role != topology.RoleMaster {
		return Peer{}, fmt.Errorf("node %s: %w", peer.ID, ErrNotAMaster)
	}
	return peer, nil
}

// Pinned holds the CA certificate pinned by an EnrolTLS handshake.
type Pinned struct {
	ca atomic.Pointer[x509.Certificate]
}

// CAPEM returns the CA certificate as a PEM block, or nil if no handshake has succeeded yet.
func (p *Pinned) CAPEM() []byte {
	ca := p.ca.Load()
	if ca == nil {
		return nil
	}
	return encodePEM(ca)
}

// EnrolTLS returns the configuration for connecting to a master with only a token. The peer's chain must contain the CA
// with the token's fingerprint (see Fingerprint), and that CA must have issued the peer a master certificate. The
// handshake fails with ErrNotPiccolo, ErrWrongFingerprint, ErrNotAMaster, ErrExpired or ErrClock. Unlike ClientTLS, it
// does not tolerate a wrong clock, since the user is present to set it.
func EnrolTLS(fingerprint string, clock *Clock) (*tls.Config, *Pinned, error) {
	if b, err := hex.DecodeString(fingerprint); err != nil || len(b) != 16 {
		return nil, nil, fmt.Errorf("pin certificate authority: fingerprint %.40q is not 32 hex digits", fingerprint)
	}
	if clock == nil {
		return nil, nil, errors.New("pin certificate authority: Clock is required")
	}
	pinned := new(Pinned)
	c := baseClient()
	c.Time = clock.Now
	c.VerifyConnection = func(state tls.ConnectionState) error {
		ca, err := findCA(state.PeerCertificates, fingerprint)
		if err != nil {
			return fmt.Errorf("check the master's certificate: %w", err)
		}
		peer, err := verifyMaster(state, ca)
		if err != nil {
			return fmt.Errorf("check the master's certificate: %w", err)
		}
		if err := checkTime(state.PeerCertificates[0], clock.Now()); err != nil {
			return fmt.Errorf("check certificate of master %s: %w", peer.ID, err)
		}
		pinned.ca.Store(ca)
		return nil
	}
	return c, pinned, nil
}

// findCA returns the CA certificate with the given fingerprint from the chain.
func findCA(chain []*x509.Certificate, fingerprint string) (*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, fmt.Errorf("%w: no certificate presented", ErrNotPiccolo)
	}
	found := ""
	for _, cert := range chain[1:] {
		if checkCA(cert) != nil {
			continue
		}
		found = Fingerprint(cert)
		if subtle.ConstantTimeCompare([]byte(found), []byte(fingerprint)) == 1 {
			return cert, nil
		}
	}
	if _, err := CertificatePeer(chain[0]); err != nil {
		return nil, err
	}
	if found == "" {
		return nil, fmt.Errorf("%w: no CA certificate presented", ErrNotPiccolo)
	}
	return nil, fmt.Errorf("%w: the peer has %s, the token has %s (the token is for another cluster, "+
		"or the connection is being intercepted)", ErrWrongFingerprint, found, fingerprint)
}

// redialAfter is the retry interval for an unanswered connection attempt. The kernel retransmits after 1, 2 and 4
// seconds, which is too slow when a link comes back.
const redialAfter = 700 * time.Millisecond

// dialTCP dials address and retries on timeouts until ctx is done.
func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: redialAfter}
	for {
		conn, err := d.DialContext(ctx, "tcp", address)
		if late := (net.Error)(nil); err == nil || ctx.Err() != nil || !errors.As(err, &late) || !late.Timeout() {
			return conn, err
		}
	}
}

// ErrSilent means that the peer accepted the connection but did not respond, as happens on an overloaded machine.
var ErrSilent = errors.New("no response")

// Dial connects and completes the TLS handshake within DialTimeout or the deadline of ctx. Errors are classified by
// Explain.
func Dial(ctx context.Context, address string, config *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, DialTimeout)
	defer cancel()
	raw, err := dialTCP(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		if ctx.Err() != nil {
			return nil, fmt.Errorf("TLS handshake with %s: %w: %w", address, ErrSilent, ctx.Err())
		}
		return nil, fmt.Errorf("TLS handshake with %s: %w", address, Explain(err))
	}
	if conn.ConnectionState().NegotiatedProtocol == "" {
		raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w: it offers neither h2 nor http/1.1", address, ErrNotPiccolo)
	}
	return conn, nil
}

// NeighbourTLS returns the configuration for connecting to the node with the given ID, which need not be a master.
// Source and Clock are required. Unlike ClientTLS, it does not use the peer's certificate to advance the clock.
func NeighbourTLS(o ClientOptions, id string) (*tls.Config, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("configure TLS for a node connection: %w", err)
	}
	if o.Source == nil {
		return nil, errors.New("configure TLS for a node connection: option Source is required")
	}
	c := baseClient()
	c.Time = o.Clock.Now
	c.GetClientCertificate = o.Source.GetClientCertificate
	c.VerifyConnection = func(state tls.ConnectionState) error {
		if len(state.PeerCertificates) == 0 {
			return fmt.Errorf("check certificate of node %s: %w: no certificate presented", id, ErrNotPiccolo)
		}
		leaf := state.PeerCertificates[0]
		peer, err := verifyIssued(leaf, o.CA)
		if err == nil && peer.ID != id {
			err = fmt.Errorf("issued to node %s: %w", peer.ID, ErrWrongKey)
		}
		if err == nil {
			err = checkTime(leaf, o.Clock.Now())
		}
		if err != nil {
			return fmt.Errorf("check certificate of node %s: %w", id, err)
		}
		return nil
	}
	return c, nil
}
